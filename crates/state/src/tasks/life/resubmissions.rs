//! Resubmissions: a new task that has the kind and the freed idempotency key of a dead task becomes its successor.
//!
//! Suppose that the task with the key `invoice-7` has failed, and the application later submits `invoice-7` again. An
//! operator who then replays all dead tasks must not run it a third time. The key identifies the work, whatever the
//! input is. The new task inherits nothing from the dead one.
//!
//! The link is made at the submission or at the failure, whichever is later. A replay that is still unfinished gets no
//! link, because it may succeed, and the replays of the tasks that depend on it must then use its result.
//!
//! A dead task with signals that it has not received gets no such successor, because only its replay can receive them.

use crate::answer::require;
use crate::tasks::Tasks;
use crate::types::TaskId;
use crate::{RefusalCode, Refused, TaskSpec, TaskStage};

impl Tasks {
    /// Returns the dead task that a new task supersedes. This is also the task that the key of a replay names, if the
    /// input differs.
    pub(super) fn superseded_by(&self, spec: &TaskSpec) -> Option<TaskId> {
        let key = spec.once_key.as_deref()?;
        let is_same = |old: &TaskId| self.is_replayable(*old) && self.is_of_kind(*old, &spec.kind);
        let resubmitted = || self.lineages.has_aliases().then(|| self.newest_with_key(key))?.filter(is_same);
        self.named_by_replay(&spec.kind, key).or_else(resubmitted)
    }

    /// Refuses a new task that would supersede a dead task with signals.
    pub(super) fn check_resubmission(&self, spec: &TaskSpec) -> Result<(), Refused> {
        let Some(dead) = self.superseded_by(spec).filter(|dead| self.keeps_signals(*dead)) else { return Ok(()) };
        require(!self.is_fresh(spec) || self.replayed_by(spec).is_some(), RefusalCode::KEY_WITH_SIGNALS, dead.0)
    }

    /// Returns true if a task is dead, and has signals for its replay.
    fn keeps_signals(&self, task: TaskId) -> bool {
        self.rules.protects_signals_of_dead_tasks()
            && self.stage(task).is_some_and(TaskStage::is_dead)
            && self.workflows.undelivered_signal(task).is_some()
    }

    /// Links a replay that has just failed or was lost to a resubmission that was made while it ran.
    pub(super) fn yield_to_resubmission(&mut self, dead: TaskId) {
        if let Some(younger) = self.resubmission_of(dead).filter(|_| !self.keeps_signals(dead)) {
            self.link(dead, younger);
        }
    }

    /// Returns the task that was submitted after this replay, with the kind and the idempotency key of its original.
    fn resubmission_of(&self, replay: TaskId) -> Option<TaskId> {
        let record = self.records[&replay].record();
        let newest = self.newest_with_key(record.options.origin()?.once_key.as_deref()?)?;
        // The newest task with the key may itself be a replay, so follow its links back to the submitted task.
        let first = self.lineages.back_from(newest).last()?;
        (first > replay && self.is_of_kind(first, &record.spec().kind)).then_some(first)
    }
}
