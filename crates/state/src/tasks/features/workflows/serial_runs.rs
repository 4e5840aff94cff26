//! The runs of a schedule that forbids overlaps.
//!
//! A *run* is the task that a schedule has submitted for one tick. Suppose that an hourly run sleeps for two hours. It
//! has no attempt meanwhile, but the next run must not start.
//!
//! The runs exclude each other with a `one_per` key: of all tasks with the same key, one runs at a time. The key is the
//! name of the schedule followed by `OVERLAP`. A task normally holds its key only during an attempt, which is not
//! enough here. So once an attempt of a run has stored a step, the run has *begun*, and keeps the key reserved between
//! its attempts.
//!
//! # Invariants
//!
//! * A run begins its reservation only during an attempt, when it holds the key anyway. So only a step that an attempt
//!   has changed counts. A step that a client has sent or a replay has inherited can exist before the first attempt.
//! * The reservation follows from the record and the steps of the run. A change of the schedule does not affect it.

use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::tasks::definition::once_keys::OVERLAP;
use crate::types::TaskId;
use crate::{Delivery, Options};

impl Tasks {
    /// Reserves a task's key until the task finishes, if the task belongs to a run that has begun. It is called
    /// whenever an attempt has changed a step.
    pub(super) fn keep_key_of_schedule(&mut self, id: TaskId) {
        // `plain_key` is the task's `one_per` key. It is `None` if the task already ranks above the ordinary tasks that
        // wait for that key, for example because an earlier call has made the reservation.
        if self.permits.plain_key(id).is_some_and(|key| self.belongs_to_begun_run(id, key)) {
            self.permits.keep_key(id);
        }
    }

    /// Returns true if a task is a run that reserves this key, or a descendant of such a run. A descendant may use the
    /// key, because the run may be waiting for it.
    pub(in crate::tasks) fn belongs_to_begun_run(&self, id: TaskId, key: &str) -> bool {
        // The key names the schedule. The run is the topmost ancestor of the task, or the task itself.
        let schedule = key.strip_suffix(OVERLAP).filter(|_| !is_on(Bug::RunsBesideSleepingRun));
        schedule.is_some_and(|name| self.path_to_root(id).last().is_some_and(|root| self.is_begun_run(root, name)))
    }

    /// Returns true if an attempt of a task has changed a step. Also returns true for a run that had begun before it
    /// restarted, which has removed its steps (see `restarts`).
    pub(super) fn has_begun(&self, id: TaskId) -> bool {
        // This visits all steps. `attempt` is the last attempt that has changed a step, and zero if none has.
        self.workflows.steps_after(id, "").any(|stored| stored.record.attempt > 0)
            || self.records.get(&id).is_some_and(|stored| stored.record().options.unpack().facts.is_begun_run)
    }

    /// Returns true if a task is a run of this schedule that has begun, and so reserves the schedule's key.
    fn is_begun_run(&self, id: TaskId, schedule: &str) -> bool {
        let has_begun = self.has_begun(id);
        let Some(run) = self.records.get(&id).filter(|_| has_begun).map(|stored| stored.record()) else { return false };
        // An at-most-once run never sleeps, and must not block its schedule while it is held after a restore.
        let may_wait = run.spec().delivery != Delivery::AtMostOnce;
        may_wait && schedule_of_run(&run.options()) == Some(schedule)
    }
}

/// Returns the schedule of a run, or of the replay of one.
pub(super) fn schedule_of_run(options: &Options) -> Option<&str> {
    options.schedule.as_deref().or(options.facts.replayed_schedule.as_deref())
}
