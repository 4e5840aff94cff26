//! The life of a task. `docs/internals/architecture.md` has its diagram.
//!
//! This file moves a task between the `queues`, the indexes that list the tasks that can start, that run, and whose
//! records can expire. There are two ways to move:
//!
//! * [`Tasks::transit`] changes the state of a task, for example from running to done. For a finished task it calls
//!   `close`, which frees the task's permits and lets the tasks that wait for it continue.
//! * [`Tasks::settle`] keeps the state, and checks again which queue the task belongs in. Suppose that a task waits for
//!   a permit, and gets it. The code for limits updates its own table, and then calls `settle`, which finds that the
//!   task has no hold left and queues it for the master.
//!
//! Each *feature*, such as limits or jobs, has such a table in a field of `Tasks`, and the functions here keep these
//! tables informed. A *stopping* attempt has lost its grant, but its handler may still run, so it keeps its permits.
//!
//! The modules below this one decide when a task moves:
//!
//! | module | decides |
//! |---|---|
//! | `submission` | if a task is recorded |
//! | `work_hashes` | if its idempotency key belongs to other work |
//! | `holds` | if it may start |
//! | `attempts` | its grants, their outcomes, and its end |
//! | `safeguards` | which restrictions it gets from its worker |
//! | `losses` | if an attempt that was lost with its worker counts as a failure |
//! | `declines` | if it tries another worker after one has declined it |
//! | `replays` | which dead tasks run again, and in which order |
//! | `replay_marks` | if a task was replayed, in old logs |
//! | `reruns` | what a replay or the retry of a job inherits |
//! | `resubmissions` | which new task makes a replay needless |
//! | `depths` | when it gets a greater depth (see `definition/parents`), because another task waits for it |
//! | `retention` | if its record may be removed |
//! | `expiry` | when its record is removed |
//! | `purges` | which tasks an operator ends or removes together |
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
mod safeguards;
pub(super) mod submission;
pub(super) mod waiting;
pub(super) mod work_hashes;

use super::{Record, Removal, Tasks};
use crate::types::{ClusterTime, TaskId};
use crate::{ClusterChange, TaskStage, TaskState};

impl Tasks {
    /// Moves a task to the queue that its holds or its retention reasons require. Returns the change to report to the
    /// master. The caller can drop it if the task is new, restored or finished.
    pub(super) fn settle(&mut self, id: TaskId) -> Option<ClusterChange> {
        // A running task has neither holds nor retention reasons to act on.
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

    /// Gives a task another state. Records are stored in a compact, *packed* form, so the caller must first unpack the
    /// record with `records.open`, and make all other changes to it. The caller also notifies the master.
    fn transit(&mut self, id: TaskId, state: TaskState) {
        // The task history must see a finishing task before its record is packed.
        self.collect_ending(id, &state);

        // Change the state. The closure sees the changed record and the old state, before the record is packed again.
        // `end` is the time at which the record expires, which only a finished task has.
        let stage = state.stage();
        let (end, is_replayable) = self.records.set_state(id, state, self.rules, |record, old| {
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
            (record.expires_at(), record.is_replayable(self.rules))
        });
        // If the task is a member of a job, update the counts of that job.
        self.follow_member(id);

        if let Some(end) = end {
            if is_replayable {
                // Remembers the tasks that it still waited for, so that its replay can wait for their replays.
                self.keep_unmet(id);
            }
            self.plans.remove(id);
            self.close(id, end, is_replayable);
        } else if stage == TaskStage::Pending {
            // Each attempt needs its own permits, so the last attempt's permits are freed, and `settle` lets the task
            // queue for new ones. A stopping attempt still uses its permits (D14 in `docs/internals/rules.md`). And if
            // the task could not use permits anyway, for example because it sleeps, `settle` frees them itself.
            let must_free_permits = !self.stopping.has(id) && !self.is_set_aside(id);
            if must_free_permits {
                self.permits.set_aside(id);
            }
            self.settle(id);
        }
    }

    /// Gives a pending task the time of its next attempt, after the last one has stopped, was undone or has paused.
    /// Returns the change for the master, unless a hold keeps the task out of the queue.
    pub(super) fn resume_at(&mut self, id: TaskId, not_before: ClusterTime) -> Option<ClusterChange> {
        self.records.open(id, None).expect("the task is pending");
        self.transit(id, TaskState::Pending { not_before });
        // `returned` is the queue of the tasks that wait for a further attempt.
        let is_queued = self.queues.returned().contains(&id);
        // Despite its name, this change reports any new time for the next attempt.
        is_queued.then(|| ClusterChange::Undone(Box::new(self.records[&id].record().for_master(&self.runners))))
    }

    /// Frees the permits and other things that a finished task has held, unless its attempt is stopping. Its record
    /// expires at `end`.
    ///
    /// The flag of `permits.on_end` says that the task may run again, by a replay or a retry of its job. The names of
    /// its limits are then kept.
    pub(super) fn close(&mut self, id: TaskId, end: ClusterTime, is_replayable: bool) {
        if self.stopping.has(id) {
            return;
        }
        if self.workflows.is_closing(id) {
            // A closing task frees its permits, because the children of its undo tasks may need them. But it reserves
            // its `one_per` key, which lets only one task with that key run at a time, for these tasks. `end_closing`
            // frees everything else later.
            self.permits.reserve_key(id, true);
            return self.permits.on_end(id, true);
        }
        self.free_record_and_followers(id, end);
        let may_run_again = is_replayable || self.jobs.has(id);
        self.permits.on_end(id, may_run_again);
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
        // If the task is a replay, `join_lineage` lists it among the replays of the original task, and `add_alias` lets
        // clients find it by the original's idempotency key.
        self.join_lineage(&record);
        self.lineages.add_alias(&record);
        // Update the index of failed hook tasks, and keep the uploads that the task uses from being removed.
        self.dead_hooks.note(&record);
        self.uploads.hold(record.options.uploads());
        self.queues.enter(&record);
        self.records.add(record)
    }
}
