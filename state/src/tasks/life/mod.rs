//! The life of a task. `docs/internals/architecture.md` has its diagram.
//!
//! | module | decides |
//! |---|---|
//! | `submission` | if a task is recorded |
//! | `holds` | if it may start |
//! | `attempts` | its grants, their outcomes, and its end |
//! | `losses` | if an attempt that was lost with its worker counts as a failure |
//! | `declines` | if it tries another worker after one has declined it |
//! | `replays` | which dead tasks run again, and in which order |
//! | `replay_marks` | if a task was replayed, up to cluster version 8 |
//! | `reruns` | what a replay or the retry of a job inherits |
//! | `resubmissions` | which new task makes a replay needless |
//! | `depths` | when it gets a greater depth (see `definition/parents`), because another task waits for it |
//! | `retention` | if its record may be removed |
//! | `expiry` | when its record is removed |
//! | `purges` | which tasks an operator ends or removes together |
//!
//! This file has the two functions that move a task between the `queues`: [`Tasks::transit`] if its state changes, and
//! [`Tasks::settle`] if a feature has changed its table.
//!
//! A *hold* is a reason why a task may not start, and a *retention reason* is a reason why its record may not be
//! removed. A *feature*, such as limits or jobs, keeps its own table about tasks, and these reasons follow from the
//! tables. A *stopping* attempt has lost its grant, but its handler may still run.
//!
//! # Invariants
//!
//! * The queue of a task follows from its record, its holds and its retention reasons. So a snapshot stores no queue.

mod attempts;
pub(super) mod declines;
mod depths;
mod expiry;
pub(super) mod holds;
pub(super) mod losses;
pub(super) mod purges;
pub(super) mod queues;
mod replay_marks;
pub(super) mod replays;
mod reruns;
mod resubmissions;
pub(super) mod retention;
pub(super) mod returned;
pub(super) mod submission;
pub(super) mod waiting;

use super::{Record, Removal, Tasks};
use crate::types::{ClusterTime, TaskId};
use crate::{ClusterChange, TaskStage, TaskState};

impl Tasks {
    /// Moves a task to the queue that its holds or its retention reasons require. Returns the change to report to the
    /// master. The caller can drop it if the task is new, restored or finished.
    pub(super) fn settle(&mut self, id: TaskId) -> Option<ClusterChange> {
        let record = self.records.get(&id).filter(|it| it.stage() != TaskStage::Assigned)?.clone().into_record();
        // Only the record of a finished task has an expiry time.
        let Some(end) = record.expires_at() else { return self.settle_pending(&record) };
        if self.may_remove(id, Removal::Expiry) {
            self.queues.enter(&record);
        } else {
            self.queues.remove_finished(end, id);
        }
        None
    }

    /// Gives a task another state. The caller must have unpacked its record with `open` and made all other changes to
    /// it, and notifies the master.
    fn transit(&mut self, id: TaskId, state: TaskState) {
        // The task history must see a finishing task before its record is packed.
        self.collect_ending(id, &state);
        let stage = state.stage();
        let (end, is_replayable) = self.records.set_state(id, state, self.version, |record, old| {
            self.queues.leave(record, old);
            if old.stage() == TaskStage::Assigned || stage.is_final() {
                self.reports.end_attempt(id, stage);
            }
            if let Some(grant) = record.grant() {
                self.queues.enter(record);
                self.permits.on_start(id, grant.since);
            } else if stage.is_final() {
                // A finished task needs no operator's decision after a restore or a recovery.
                self.in_doubt.clear_task_marks(id, &record.spec().kind);
            }
            (record.expires_at(), record.is_replayable(self.version))
        });
        // Updates the counts of the task's job.
        self.follow_member(id);
        if let Some(end) = end {
            if is_replayable {
                // Remembers the tasks that it still waited for, so that its replay can wait for their replays.
                self.keep_unmet(id);
            }
            self.plans.remove(id);
            self.close(id, end, is_replayable);
        } else if stage == TaskStage::Pending {
            // Each attempt needs its own permits, so `set_aside` frees the last attempt's permits, unless that attempt
            // is stopping and still uses them (D14 in `docs/internals/rules.md`).
            // If a hold keeps the task from using permits (`is_set_aside`), `settle` frees them instead.
            if !self.stopping.has(id) && !self.is_set_aside(id) {
                self.permits.set_aside(id);
            }
            self.settle(id);
        }
    }

    /// Gives a pending task the time of its next attempt, after the last one has stopped, was undone or has paused.
    /// Returns the change for the master, unless a hold hides the task.
    pub(super) fn resume_at(&mut self, id: TaskId, not_before: ClusterTime) -> Option<ClusterChange> {
        self.records.open(id, None).expect("the task is pending");
        self.transit(id, TaskState::Pending { not_before });
        let is_queued = self.queues.returned().contains(&id);
        // Despite its name, this change reports any new time for the next attempt.
        is_queued.then(|| ClusterChange::Undone(Box::new(self.records[&id].record().for_master(&self.runners))))
    }

    /// Frees the permits and other things that a finished task has held, unless its attempt is stopping. Its record
    /// expires at `end`.
    pub(super) fn close(&mut self, id: TaskId, end: ClusterTime, is_replayable: bool) {
        if self.stopping.has(id) {
            return;
        }
        if self.workflows.is_closing(id) {
            // A closing task frees its permits, because the children of its undo tasks may need them. It keeps its
            // `one_per` key reserved for these tasks, and `end_closing` frees everything else.
            self.permits.reserve_key(id, true);
            return self.permits.on_end(id, true);
        }
        self.free_record_and_followers(id, end);
        self.permits.on_end(id, is_replayable || self.jobs.has(id));
    }

    /// Lets the record of a finished task expire at `end`, lets the tasks that wait for it continue, and releases the
    /// records that it has pinned.
    pub(super) fn free_record_and_followers(&mut self, id: TaskId, end: ClusterTime) {
        if self.may_remove(id, Removal::Expiry) {
            self.queues.expire_at(end, id);
        }
        self.plans.on_end(id);
        self.pins.on_end(id);
    }

    /// Changes a record in a way that may move it within its queue.
    pub(super) fn requeue(&mut self, id: TaskId, change: impl FnOnce(&mut Record)) {
        self.records.edit(id, |record| {
            match record.expires_at() {
                Some(end) => self.queues.remove_finished(end, id),
                None => self.queues.leave(record, record.state()),
            }
            change(record);
            self.queues.enter(record);
        });
        self.settle(id);
    }

    /// Adds a new or restored record, before any feature knows it. Returns false if its idempotency key was taken.
    pub(super) fn enter(&mut self, record: Record) -> bool {
        // A replay is linked to its original, and can be found by the original's idempotency key.
        self.join_line(&record);
        self.lineages.add_alias(&record);
        self.dead_hooks.note(&record);
        self.uploads.hold(record.options.uploads());
        self.queues.enter(&record);
        self.records.add(record)
    }
}
