//! Holds: the reasons why a pending task may not start.
//!
//! Suppose that a task depends on another task, and also names a concurrency limit. Each of these features records for
//! itself whether it holds the task back. This file asks them all, and keeps the task out of the master's queues until
//! it may start. It also keeps the task from taking a permit while it could not use one.

use crate::ClusterChange;
use crate::mutants::{Bug, is_on};
use crate::tasks::{Record, Tasks};
use crate::types::TaskId;

/// A reason why a pending task is not granted, although the time of its next attempt has come.
///
/// A task whose last attempt is stopping or being undone needs no hold: it is pending until
/// [`NEVER`](crate::types::ClusterTime::NEVER).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tasks) enum Hold {
    /// It waits for its start, or for other tasks.
    Plan,
    /// It waits for an operator after a restore or a recovery, because the original cluster may have run it.
    InDoubt,
    /// It is a workflow that is suspended until one of its steps has ended.
    Sleep,
    /// It waits for the permits of its limits.
    Permit,
    /// Its job lets no further member start. It stays in its queue, because the master skips the queues of such a job.
    Job,
}

impl Tasks {
    /// Returns the first reason why a pending task may not start.
    pub(in crate::tasks) fn hold(&self, id: TaskId) -> Option<Hold> {
        if self.plans.holds_back(id) {
            Some(Hold::Plan)
        } else if self.in_doubt.is_held(id) {
            Some(Hold::InDoubt)
        } else if self.workflows.is_asleep(id) {
            Some(Hold::Sleep)
        } else if self.permits.holds_back(id) {
            Some(Hold::Permit)
        } else {
            self.jobs.holds_back(id).then_some(Hold::Job)
        }
    }

    /// Returns true if a task must neither have permits nor wait for them, because it could not use them.
    pub(in crate::tasks) fn is_set_aside(&self, id: TaskId) -> bool {
        matches!(self.hold(id), Some(Hold::Plan | Hold::InDoubt | Hold::Sleep))
    }

    /// Moves a pending task according to its holds: out of all queues, into the queues in which tasks wait for the
    /// permits of limits, or into a queue of the master. Returns the change that the master must be told of, if there
    /// is one.
    pub(super) fn settle_pending(&mut self, task: &Record) -> Option<ClusterChange> {
        let id = task.id();
        if !self.is_set_aside(id) {
            // The task queues up for its permits: immediately for its first attempt, and otherwise when its next
            // attempt is due.
            self.permits.end_set_aside(id, (task.attempts > 0).then(|| task.not_before()));
        } else if !(is_on(Bug::SleepsWithPermits) && self.workflows.is_asleep(id)) {
            self.permits.set_aside(id);
        }
        let is_queued = matches!(self.hold(id), None | Some(Hold::Job));
        if !self.queues.set_queued(task, is_queued) {
            return None;
        }
        // The master reads the queues of first attempts directly, so it only needs a notice that a task is due. It
        // keeps its own copy of each task that has had an attempt, so it must be told when such a task enters or leaves
        // its queue.
        match (task.attempts, is_queued) {
            (0, true) => Some(ClusterChange::Due(id)),
            (0, false) => None,
            (_, true) => Some(ClusterChange::Readmitted(Box::new(task.for_master(&self.runners)))),
            (_, false) => Some(ClusterChange::HeldBack(id)),
        }
    }
}
