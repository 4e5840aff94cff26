//! Dead tasks: tasks that failed for good, or were lost.
//!
//! A dead task can be **replayed**: a new task gets the same definition. The once key of the new task names the
//! dead one (`replay_key`), so each dead task is replayed once. The record of the dead task stays until it expires or
//! an operator removes it. A cancelled replay or undo task is replayed in the same way.
//!
//! # Invariants
//!
//! * The record of a replay expires after that of the dead task, so its once key lasts as long as it is needed. Only a
//!   replay that an operator removes may end earlier, and only if it gets no replay of its own.

use std::time::Duration;

use crate::state::answer::require;
use crate::state::compat::{PackedOptions, replayed_task};
use crate::state::tasks::Tasks;
use crate::state::tasks::records::record::Record;
use crate::state::{Options, RefusalCode, Refused, Step, TaskDefinition, TaskPlan, TaskSpec, TaskStage};
use crate::types::TaskId;
use crate::version::Version;

impl TaskStage {
    /// Returns true if the task has failed for good or was lost.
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
    pub(in crate::state::tasks) fn is_replayable(&self, version: Version) -> bool {
        match self.state().stage() {
            TaskStage::Cancelled => version >= Version::V8 && self.options().is_replayable_if_cancelled(),
            stage => stage.is_dead(),
        }
    }
}

impl Tasks {
    /// Returns true if a task has a record, and can be replayed.
    pub(in crate::state::tasks) fn is_replayable(&self, task: TaskId) -> bool {
        self.records.get(&task).is_some_and(|stored| stored.record().is_replayable(self.version))
    }

    /// Returns the task that a new task replays, if it has a record.
    pub(in crate::state::tasks) fn replayed_by(&self, spec: &TaskSpec) -> Option<TaskId> {
        let dead = replayed_task(&spec.kind, spec.once_key.as_deref()).filter(|_| self.version >= Version::V8)?;
        // Any client can name a task, but only one that may use its kind can repeat its work.
        self.records.get(&dead)?.record().has_work_of(spec).then_some(dead)
    }

    /// Refuses the replay of a child, whose parent gets its outcome, and that of a task which is closing, or stopping in its job.
    pub(super) fn check_replays(&self, specs: &[TaskSpec]) -> Result<(), Refused> {
        let replayed = || specs.iter().filter_map(|spec| self.replayed_by(spec));
        for dead in replayed() {
            let parent = self.jobs.parent_of(dead);
            require(parent.is_none(), RefusalCode::REPLAYED_CHILD, parent.unwrap_or_default().0)?;
            require(!self.workflows.is_closing(dead), RefusalCode::REPLAYED_EARLY, dead.0)?;
        }
        require(!replayed().any(|dead| self.jobs.is_stopping(dead)), RefusalCode::JOB_BUSY, 0)
    }

    /// Records a task whose once key names the task that it replays. A stopped job goes on with it.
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

    /// Records the task that repeats an ended one. It takes over the steps, the place in the job, and the doubt.
    pub(in crate::state::tasks) fn run_again(
        &mut self,
        old: TaskId,
        next: TaskDefinition,
        step: &mut Step<'_>,
    ) -> TaskId {
        let TaskDefinition { mut spec, plan, options } = next;
        if let Some(keep) = self.keep_before_purge(old).filter(|_| spec.once_key.is_some()) {
            self.revive_purged(old, keep);
            spec.keep = keep;
        }
        let (doubt, is_member) = (self.doubt_of_replay(old), options.job.is_some());
        let options = self.inherit_steps(old, self.records.last_id().next(), options);
        let id = self.create(&spec, Some(&plan), options.into(), step);
        if is_member {
            self.jobs.replace_task(old, id);
            self.settle(old);
        }
        if let Some(doubt) = doubt {
            self.add_doubt(id, doubt);
        }
        id
    }

    /// Returns the `keep` time of the task that this one replays, if a purge has shortened that of this one.
    fn keep_before_purge(&self, task: TaskId) -> Option<Duration> {
        let replay = self.records.get(&task).filter(|stored| stored.stage() == TaskStage::Cancelled)?.record();
        let keep = self.records.get(&replay.options().replay_of?)?.record().spec().keep;
        (replay.spec().keep < keep).then_some(keep)
    }
}
