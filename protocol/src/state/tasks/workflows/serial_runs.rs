//! The runs of a schedule without overlaps, which keep its key between their attempts once they have a step (W13).
//!
//! # Invariants
//!
//! * A run reserves the key while it has it. So a step that a client has sent or a replay has taken over does not count.
//! * The reservation follows from the record and the steps of the run. A change of the schedule does not affect it.

use crate::mutants::{Bug, is_on};
use crate::state::Delivery;
use crate::state::tasks::Tasks;
use crate::state::tasks::definition::once_keys::OVERLAP;
use crate::types::TaskId;

impl Tasks {
    /// Reserves the key of a task whose attempt has changed a step, if it is such a run.
    pub(super) fn keep_key_of_schedule(&mut self, id: TaskId) {
        if self.permits.plain_key(id).is_some_and(|key| self.belongs_to_begun_run(id, key)) {
            self.permits.keep_key(id);
        }
    }

    /// Returns true if a task is a run that reserves this key, or a descendant, for which that run may wait.
    pub(in crate::state::tasks) fn belongs_to_begun_run(&self, id: TaskId, key: &str) -> bool {
        let schedule = key.strip_suffix(OVERLAP).filter(|_| !is_on(Bug::RunsBesideSleepingRun));
        schedule.is_some_and(|name| self.path_to_root(id).last().is_some_and(|root| self.is_begun_run(root, name)))
    }

    fn is_begun_run(&self, id: TaskId, schedule: &str) -> bool {
        let Some(record) = self.records.get(&id).map(|stored| stored.record()) else { return false };
        let options = record.options();
        // A replay has the key of its schedule, but not the name.
        let is_run = options.schedule.as_deref() == Some(schedule) || options.replay_of.is_some();
        // Other runs never sleep, and must not stop their schedule while a restore holds them.
        let may_wait = record.spec().delivery != Delivery::AtMostOnce;
        is_run && may_wait && self.workflows.steps_after(id, "").any(|stored| stored.record.attempt > 0)
    }
}
