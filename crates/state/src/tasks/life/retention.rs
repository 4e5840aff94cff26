//! Retention: the reasons why the record of a finished task may not be removed yet.
//!
//! Suppose that t2 depends on t1, so t2 is a *follower* of t1. Even when the retention period of t1 ends, its record
//! must stay, because t2 may still read the result. `RetentionReason` lists all such reasons, `Removal` lists the
//! causes for removing a record, and `Removal::prevented_by` says which reasons prevent which cause. For example, an
//! operator can drop a dead task that a follower still needs, but that record does not expire.
//!
//! # Invariants
//!
//! * Only [`Tasks::remove`] removes a record, and only if its task has finished.

use crate::TaskStage;
use crate::tasks::{Record, Tasks};
use crate::types::TaskId;

/// A reason why the record of a finished task is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetentionReason {
    /// Its last attempt may still run.
    Stopping,
    /// Its children or its undo tasks have not ended.
    Closing,
    /// It is the current task of a member of a job. A retry of the job gives the member a new task.
    Job,
    /// A follower or its own hook has *pinned* it, because the attempts of that task may read its outcome (D30).
    Pin,
    /// A follower is still recorded as waiting for it, because the state has not passed its end on to that task yet.
    UntoldFollower,
    /// It is the failed undo task of a step, and only its replay can still undo that step.
    FailedUndo,
    /// A dead task has waited for it. The replay of that dead task needs to know whether this task is done or was
    /// replayed.
    DeadFollower,
    /// It is the replay of a dead task that is still stored, and its idempotency key is the only sign that the dead
    /// task was replayed. Without it, that task could be replayed a second time. Only in old logs.
    ReplayMark,
    /// The undo task of one of its steps has failed, and the replay of that task reads the step's value.
    UndoneValue,
    /// It is needed to recognise duplicates of its queued signals.
    SignalIds,
    /// It has finished without receiving some of its queued signals, which is reported to operators.
    Undelivered,
}

/// A cause for the removal of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tasks) enum Removal {
    /// Its retention period has ended.
    Expiry,
    /// It is evicted, because memory is short.
    Eviction,
    /// It moves to the archive before its retention period ends.
    Archive,
    /// It has left its job, because the job is removed, or because a retry has given the member a new task.
    Discard,
    /// An operator drops a dead task.
    Drop,
    /// An operator removes done and cancelled tasks.
    CleanUp,
    /// An operator erases the task.
    Erase,
}

impl Removal {
    /// Returns the retention reasons that prevent this removal.
    const fn prevented_by(self) -> &'static [RetentionReason] {
        use RetentionReason::*;
        match self {
            // The first three reasons say that the task is still in use, and stop every cause but `Discard`.
            Self::Expiry => &[Stopping, Closing, Job, Pin, UndoneValue],
            Self::Eviction | Self::Erase => &[Stopping, Closing, Job, Pin, UntoldFollower],
            // Archiving is optional, so almost every reason postpones it.
            Self::Archive => &[
                Stopping,
                Closing,
                Job,
                Pin,
                UntoldFollower,
                FailedUndo,
                DeadFollower,
                UndoneValue,
                SignalIds,
                Undelivered,
            ],
            // The job itself has let go of the task, so only the needs of other tasks and of operators count.
            Self::Discard => &[Pin, DeadFollower, ReplayMark, UndoneValue, Undelivered],
            // The operator has named this very task, which overrides the needs of other tasks.
            Self::Drop => &[Stopping, Closing, Job],
            Self::CleanUp => &[Stopping, Closing, Job, Pin, UntoldFollower, FailedUndo, ReplayMark, UndoneValue],
        }
    }
}

impl Tasks {
    /// Returns true if this cause may remove the record of a finished task.
    pub(in crate::tasks) fn may_remove(&self, id: TaskId, cause: Removal) -> bool {
        !cause.prevented_by().iter().any(|reason| match reason {
            RetentionReason::Stopping => self.stopping.has(id),
            RetentionReason::Closing => self.workflows.is_closing(id),
            RetentionReason::Job => self.jobs.has(id),
            RetentionReason::Pin => self.pins.has(id),
            RetentionReason::UntoldFollower => self.plans.has_followers(id),
            RetentionReason::FailedUndo => self.workflows.is_failed_undo(id),
            RetentionReason::DeadFollower => self.is_needed_by_dead_follower(id),
            RetentionReason::ReplayMark => self.marks_replay(id),
            RetentionReason::UndoneValue => self.awaits_undo_replay(id),
            RetentionReason::SignalIds => self.rules.retains_for_signals() && self.workflows.has_signal_ids(id),
            RetentionReason::Undelivered => self.is_kept_for_undelivered_signals(id),
        })
    }

    /// Returns true if the record of a task stays for the report about its undelivered signals.
    pub(super) fn is_kept_for_undelivered_signals(&self, id: TaskId) -> bool {
        self.rules.retains_for_signals() && self.workflows.has_undelivered(id)
    }

    /// Returns true if a dead task has waited for this one, and this one is done or was replayed. The replay of that
    /// dead task needs to know this.
    pub(super) fn is_needed_by_dead_follower(&self, id: TaskId) -> bool {
        // `lineages` links a task to its replay, and `unmet` has the unmet dependencies of the tasks that can be
        // replayed.
        let is_done_or_replayed = || self.stage(id) == Some(TaskStage::Done) || self.lineages.successor(id).is_some();
        self.rules.retains_for_replays() && self.unmet.names(id) && is_done_or_replayed()
    }

    /// Removes the record of a finished task with its rows in all tables, unless a retention reason prevents it.
    pub(in crate::tasks) fn remove(&mut self, id: TaskId, cause: Removal) -> Option<Record> {
        if !self.may_remove(id, cause) {
            return None;
        }
        let record = self.records.erase(id);
        self.queues.remove_finished(record.expires_at().expect("only an ended task is removed"), id);

        // Each feature has its own table with rows about tasks.
        self.lineages.forget(&record);
        self.work_hashes.remove(&id);
        self.permits.forget(id);
        self.acknowledged.forget(id);
        self.unmet.forget(id);
        self.dead_hooks.forget(id);
        self.in_doubt.forget(id);
        self.runners.forget(id);
        self.reports.forget(id);
        self.workflows.forget(id);
        self.forget_attachments(id);
        self.uploads.release(record.options.uploads(), cause);

        // A workflow and its replays form a *line*, with shared data about the idempotency keys of their children. This
        // task stops being one of the users of that data.
        self.leave_lineage(&record);
        // If this was a failed undo task, the record of the task whose step it undoes may expire.
        self.review_undone(self.workflows.failed_to_undo(id));
        Some(record)
    }
}
