//! Runs finished work again: a new task takes the place of a finished one.
//!
//! Suppose that t1 is dead, which means that it has failed permanently or was lost. An operator *replays* it, which
//! creates t5 with the same input and the stored steps of t1. If t5 dies, too, its replay is t9. The chain t1, t5, t9
//! is a *lineage*, in which t5 is the *successor* of t1. The first task, t1, is the *origin* of the others (the type
//! `Resumed`). The keys of their steps are derived from the origin, so they stay the same in every replay.
//!
//! A *retry* does the same for the members of a job. Read [`Tasks::run_again`] first, which creates the new task in
//! both cases. `repetition_of` builds its definition, and the `check_…` functions refuse replays that are not allowed.
//!
//! The idempotency key of a replay names its dead task (`replay_key` builds that key, and `replayed_task` parses it).
//! So a client can also send a replay as an ordinary submission, which `replayed_by` recognises.

use std::time::Duration;

use crate::answer::require;
use crate::migration::Rules;
use crate::migration::replayed_task;
use crate::tasks::Tasks;
use crate::tasks::definition::owners::OptionOwner;
use crate::tasks::records::record::Record;
use crate::types::TaskId;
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
        self.replay_of.is_some() || self.facts.undoes_step
    }
}

impl Record {
    /// Returns true if the task can be replayed, so that the state keeps its limits and the tasks that it waited for.
    pub(in crate::tasks) fn is_replayable(&self, rules: Rules) -> bool {
        match self.state().stage() {
            TaskStage::Cancelled => rules.replays_cancelled_tasks() && self.options().is_replayable_if_cancelled(),
            stage => stage.is_dead(),
        }
    }
}

impl Tasks {
    /// Returns true if a task has a record, and can be replayed.
    pub(in crate::tasks) fn is_replayable(&self, task: TaskId) -> bool {
        self.records.get(&task).is_some_and(|stored| stored.record().is_replayable(self.rules))
    }

    /// Returns the task that a new task replays, if it has a record.
    pub(in crate::tasks) fn replayed_by(&self, spec: &TaskSpec) -> Option<TaskId> {
        let dead = replayed_task(&spec.kind, spec.once_key.as_deref()).filter(|_| self.rules.recognises_replays())?;
        // Any client can name a task in a key. So the new task must also have the same kind and input (`has_work_of`),
        // which only a client that may use that kind can submit.
        self.records.get(&dead)?.record().has_work_of(spec).then_some(dead)
    }

    /// Refuses the replays of a submission that cannot take the place of their dead tasks. A member of a job cannot be
    /// replaced while it is closing, or while one of its attempts may still run. The second item of each pair in
    /// `replayed` is the dead task.
    pub(super) fn check_replays(&self, replayed: &[(u32, TaskId)]) -> Result<(), Refused> {
        replayed.iter().try_for_each(|&(_, dead)| self.check_independent(dead))?;
        require(!replayed.iter().any(|&(_, dead)| self.jobs.is_stopping(dead)), RefusalCode::JOB_BUSY, 0)
    }

    /// Refuses to replay a child, because its parent handles its outcome, or a task that is still closing. Also refuses
    /// a task that has a *rival*. For example, the task of a customer has failed, and a later signal-with-start has
    /// started a new task with the same key. A replay would give that key two unfinished tasks.
    pub(super) fn check_independent(&self, dead: TaskId) -> Result<(), Refused> {
        // The last argument of `require` is the id of the task that the refusal names.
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
        options.facts.job = self.jobs.resume_for(dead);
        self.run_again(dead, TaskDefinition { spec, plan: plan.cloned().unwrap_or_default(), options }, step)
    }

    /// Records the task that repeats a finished one. The new task takes over the old task's steps and its position in a
    /// job.
    pub(in crate::tasks) fn run_again(&mut self, old: TaskId, next: TaskDefinition, step: &mut Step<'_>) -> TaskId {
        let TaskDefinition { mut spec, plan, mut options } = next;
        if self.rules.links_replays() {
            options.facts.origin = Some(Box::new(self.origin_of(old)));
        } else if spec.once_key.is_some() {
            // Without links, the record of a replay is the only sign that its dead task was replayed. Suppose that
            // `old` is a replay that an operator has *purged*, which cancels it and sets its retention period to zero.
            // Its record would expire immediately, and the sign would be lost. So `revive_purged` gives it the
            // retention period of its dead task, and the new task gets that period, too.
            spec.keep = self.revive_purged(old).unwrap_or(spec.keep);
        }

        // Create the new task. Its steps are copied first, under the id that `create` is about to assign.
        let (in_doubt_mark, is_member) = (self.in_doubt_mark_of_replay(old), options.facts.job.is_some());
        let options = self.inherit_steps(old, self.records.last_id().next(), options);
        let id = self.create(&spec, Some(&plan), options.into(), step);
        // Hooks are scheduled at a special nesting depth, which their repetitions keep.
        if self.records[&old].record().options.depth() == Depth::HOOK {
            self.deepen(id, Depth::HOOK, step);
        }

        // Make it the successor of the old task, in the lineage and in the job.
        self.link(old, id);
        if is_member {
            self.jobs.replace_task(old, id);
            // The job does not need the old record any more, so it may now be able to expire.
            self.settle(old);
        }
        // After a restore, the lost cluster may have done this work already. The mark then makes the new task wait for
        // an operator.
        if let Some(mark) = in_doubt_mark {
            self.mark_in_doubt(id, mark);
        }
        id
    }

    /// Returns the definition with which a finished task runs again. It has the task's limits, but no idempotency key,
    /// start time or deadline.
    ///
    /// A replay and a retry keep different options. Each option has an `OptionOwner`, which says how long it applies,
    /// and the definition keeps the options that apply at least as long as `kept`. An option of the `Work` survives
    /// both a replay and a retry, whereas an option of the `Submission` survives only a retry.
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
        // Without links, a replay is found only by its idempotency key, which names the dead task.
        let found_by_key = || self.records.once_keys().get(&*replay_key(&record.spec().kind, record.id())).copied();
        self.lineages.successor(record.id()).or_else(found_by_key)
    }

    /// Returns the task that the idempotency key of a replay names, if it has a record and this kind.
    pub(super) fn named_by_replay(&self, kind: &str, key: &str) -> Option<TaskId> {
        replayed_task(kind, Some(key)).filter(|dead| self.is_of_kind(*dead, kind))
    }

    pub(in crate::tasks) fn is_of_kind(&self, task: TaskId, kind: &str) -> bool {
        self.records.get(&task).is_some_and(|stored| stored.record().spec().kind == kind)
    }

    /// Returns the original task of which a recorded task is a replay or a retry, or the task itself. A replay in old
    /// data does not store its origin, so this follows the lineage.
    pub(in crate::tasks) fn origin_of(&self, id: TaskId) -> Resumed {
        // Walk back from `id` through its predecessors, until one has a stored origin or the lineage ends.
        let mut first = Resumed { task: id, once_key: None };
        for task in self.lineages.back_from(id) {
            let record = self.records[&task].record();
            if let Some(origin) = record.options.origin() {
                return origin.clone();
            }
            first = Resumed { task, once_key: record.spec().once_key.clone() };
            // Dead tasks are replayed in the order of their origins, so that a task is replayed after the tasks that it
            // waits for. Suppose that a client has submitted the work anew (no `replay_of`), and that this task ended
            // while it still waited for other tasks (`unmet_of`). Those may be younger than its predecessor, whose
            // origin would then sort before them. So this task is its own origin.
            if record.options().replay_of.is_none() && self.unmet_of(task).is_some() {
                break;
            }
        }
        first
    }
}
