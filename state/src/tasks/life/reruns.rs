//! Runs finished work again: a new task takes the place of a finished one.
//!
//! A **replay** repeats a dead task, which has failed permanently or was lost. Its idempotency key names that task, so
//! a client can also send it as an ordinary submission. A **retry** repeats members of a job. Both call
//! [`Tasks::run_again`].

use std::time::Duration;

use crate::answer::require;
use crate::compat::replayed_task;
use crate::tasks::Tasks;
use crate::tasks::definition::owners::OptionOwner;
use crate::tasks::records::record::Record;
use crate::types::TaskId;
use crate::version::Version;
use crate::{
    Depth, Options, PackedOptions, RefusalCode, Refused, Resumed, Step, TaskChanges, TaskDefinition, TaskPlan,
    TaskSpec, TaskStage, replay_key,
};

impl TaskStage {
    /// Returns true if the task has failed permanently or was lost.
    #[must_use]
    pub fn is_dead(self) -> bool {
        matches!(self, Self::Failed | Self::Lost)
    }
}

impl Options {
    /// Returns true if a task with these options can be replayed after its cancellation, because nothing else runs its
    /// work again: it is a replay itself, or the undo task of a step.
    #[must_use]
    pub fn is_replayable_if_cancelled(&self) -> bool {
        self.replay_of.is_some() || self.undoes_step
    }
}

impl Record {
    /// Returns true if the task can be replayed, so that the state keeps its limits and the tasks that it waited for.
    pub(in crate::tasks) fn is_replayable(&self, version: Version) -> bool {
        match self.state().stage() {
            TaskStage::Cancelled => version >= Version::V8 && self.options().is_replayable_if_cancelled(),
            stage => stage.is_dead(),
        }
    }
}

impl Tasks {
    /// Returns true if a task has a record, and can be replayed.
    pub(in crate::tasks) fn is_replayable(&self, task: TaskId) -> bool {
        self.records.get(&task).is_some_and(|stored| stored.record().is_replayable(self.version))
    }

    /// Returns the task that a new task replays, if it has a record.
    pub(in crate::tasks) fn replayed_by(&self, spec: &TaskSpec) -> Option<TaskId> {
        let dead = replayed_task(&spec.kind, spec.once_key.as_deref()).filter(|_| self.version >= Version::V8)?;
        // Any client can name a task, but only one that may use its kind can repeat its work.
        self.records.get(&dead)?.record().has_work_of(spec).then_some(dead)
    }

    /// Refuses the replays of a submission that cannot take the place of their dead tasks.
    pub(super) fn check_replays(&self, replayed: &[(u32, TaskId)]) -> Result<(), Refused> {
        replayed.iter().try_for_each(|&(_, dead)| self.check_independent(dead))?;
        require(!replayed.iter().any(|&(_, dead)| self.jobs.is_stopping(dead)), RefusalCode::JOB_BUSY, 0)
    }

    /// Refuses to replay a child, because its parent handles its outcome, or a task that is still closing. Also refuses
    /// a replay while a task that a signal has started for the same key is unfinished (W24 in
    /// `docs/internals/rules.md`).
    pub(super) fn check_independent(&self, dead: TaskId) -> Result<(), Refused> {
        let parent = self.parent_of_dead(dead);
        require(parent.is_none(), RefusalCode::REPLAYED_CHILD, parent.unwrap_or_default().0)?;
        let rival = self.rival_of(dead);
        require(rival.is_none(), RefusalCode::REPLAYED_RIVAL, rival.unwrap_or_default().0)?;
        require(!self.workflows.is_closing(dead), RefusalCode::REPLAYED_EARLY, dead.0)
    }

    /// Records the replay of a dead task. If the task is a member of a stopped job, the job resumes.
    pub(super) fn record_replay(
        &mut self,
        dead: TaskId,
        spec: TaskSpec,
        plan: Option<&TaskPlan>,
        options: &PackedOptions,
        step: &mut Step<'_>,
    ) -> TaskId {
        let mut options = options.unpack();
        options.job = self.jobs.resume_for(dead);
        self.run_again(dead, TaskDefinition { spec, plan: plan.cloned().unwrap_or_default(), options }, step)
    }

    /// Records the task that repeats a finished one. The new task takes over the old task's steps and its position in a
    /// job. It inherits the in-doubt mark, with which a task waits for an operator after a restore (see
    /// `in_doubt_marks`). If the old task ran at the scheduling depth of hooks, so does the new one.
    pub(in crate::tasks) fn run_again(&mut self, old: TaskId, next: TaskDefinition, step: &mut Step<'_>) -> TaskId {
        let TaskDefinition { mut spec, plan, mut options } = next;
        if self.version >= Version::V9 {
            options.origin = Some(Box::new(self.origin_of(old)));
        } else if spec.once_key.is_some() {
            // Up to version 8, the record of a replay is the only sign that its dead task was replayed (see
            // `replay_marks`).
            spec.keep = self.revive_purged(old).unwrap_or(spec.keep);
        }
        let (mark, is_member) = (self.in_doubt_mark_of_replay(old), options.job.is_some());
        let options = self.inherit_steps(old, self.records.last_id().next(), options);
        let id = self.create(&spec, Some(&plan), options.into(), step);
        if self.records[&old].record().options.depth() == Depth::HOOK {
            self.deepen(id, Depth::HOOK, step);
        }
        self.link(old, id);
        if is_member {
            self.jobs.replace_task(old, id);
            self.settle(old);
        }
        if let Some(mark) = mark {
            self.mark_in_doubt(id, mark);
        }
        id
    }

    /// Returns the definition with which a finished task runs again. It has the task's limits, but no idempotency key,
    /// start time or deadline. Each option has an owner, which determines how long it applies (see
    /// `definition/owners`). The definition keeps the options whose owner lasts at least as long as `kept`.
    pub(in crate::tasks) fn repetition_of(
        &self,
        old: TaskId,
        kept: OptionOwner,
        changes: &TaskChanges,
    ) -> TaskDefinition {
        let record = self.records[&old].record();
        let spec = TaskSpec { once_key: None, keep: self.keep_before_purge(old), ..record.spec().clone() };
        let mut task = TaskDefinition::of_record(spec, self.permits.named_by(old), &record.options);
        task.options = task.options.up_to(kept);
        task.spec.priority = self.jobs.priority_for(old).unwrap_or(task.spec.priority);
        changes.apply_to(&mut task);
        task
    }

    /// Returns the retention period of a recorded task. A purge cancels a task and sets that period to zero. For such a
    /// task, this returns the period of the latest predecessor in its lineage that was not purged.
    pub(in crate::tasks) fn keep_before_purge(&self, id: TaskId) -> Duration {
        let mut records = self.lineages.back_from(id).map(|task| self.records[&task].record());
        let unpurged = records.find(|it| !it.spec().keep.is_zero() || it.state().stage() != TaskStage::Cancelled);
        unpurged.map_or(Duration::ZERO, |it| it.spec().keep)
    }

    /// Returns the task that has taken over the work of this one, such as its replay.
    pub(in crate::tasks) fn successor_of(&self, record: &Record) -> Option<TaskId> {
        if !record.state().stage().is_final() {
            return None;
        }
        // Up to version 8, a replay is found only by its idempotency key, which names the dead task (see
        // `replay_marks`).
        let marked = || self.records.once_keys().get(&*replay_key(&record.spec().kind, record.id())).copied();
        self.lineages.successor(record.id()).or_else(marked)
    }

    /// Returns the task that the idempotency key of a replay names, if it has a record and this kind.
    pub(super) fn named_by_replay(&self, kind: &str, key: &str) -> Option<TaskId> {
        replayed_task(kind, Some(key)).filter(|dead| self.is_of_kind(*dead, kind))
    }

    pub(in crate::tasks) fn is_of_kind(&self, task: TaskId, kind: &str) -> bool {
        self.records.get(&task).is_some_and(|stored| stored.record().spec().kind == kind)
    }

    /// Returns the original task of which a recorded task is a replay or a retry, or the task itself. A replay from
    /// version 8 does not store its origin, so this follows the lineage.
    pub(in crate::tasks) fn origin_of(&self, id: TaskId) -> Resumed {
        let mut first = Resumed { task: id, once_key: None };
        for task in self.lineages.back_from(id) {
            let record = self.records[&task].record();
            if let Some(origin) = record.options.origin() {
                return origin.clone();
            }
            first = Resumed { task, once_key: record.spec().once_key.clone() };
            // Origins determine the order of replays. A task that was submitted anew, and ended while it still waited
            // for other tasks (`unmet_of`), may depend on tasks that are younger than its predecessor. So it is its own
            // origin.
            if record.options().replay_of.is_none() && self.unmet_of(task).is_some() {
                break;
            }
        }
        first
    }
}
