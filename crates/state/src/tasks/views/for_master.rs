//! The tasks as the master sees them.
//!
//! The master works on a copy of the unfinished tasks, which these methods of `Tasks` provide in three groups: the
//! *waiting* tasks have had no attempt, the *returned* tasks are pending again after an attempt, and the *assigned*
//! tasks are granted to a worker. The first two groups can be very large, so their copies share memory with the state.
//!
//! `self.runners` records which external worker has run each attempt. The master gets it as a part of a task's
//! history of failures.

use imbl::OrdMap;

use crate::mutants::{Bug, is_on};
use crate::tasks::Tasks;
use crate::types::{SessionId, TaskId};
use crate::{LiveTask, ReturnedTasks, WaitingTasks};

impl Tasks {
    /// Returns the tasks that wait for their first attempt, with the facts that decide which of them may start. The
    /// copy is cheap.
    pub(crate) fn waiting(&self) -> WaitingTasks {
        self.queues
            .waiting()
            .clone()
            // The number of further members that each job may start.
            .with_jobs(self.jobs.room())
            // The deadlines of the tasks, and the limits whose permits they need.
            .with_plans(&self.plans, &self.permits)
            // The tasks that are left out of the queues for permits, because their requirements are blocked.
            .with_blocked(&self.permits, &self.records)
    }

    /// Returns the pending tasks that have had an attempt. The copy is cheap.
    pub(crate) fn returned(&self) -> ReturnedTasks {
        if is_on(Bug::ForgetsReturned) {
            return ReturnedTasks::default();
        }
        ReturnedTasks::new(self.queues.returned().clone(), OrdMap::clone(&self.records), self.runners.clone())
    }

    /// Returns the assigned tasks. A workflow that has restarted with a new input is returned with that input.
    pub fn assigned(&self) -> Vec<LiveTask> {
        self.queues
            .granted()
            .values()
            .flatten()
            .filter_map(|id| Some(self.records.get(id)?.record().for_master(&self.runners)))
            .map(|task| self.with_round_input(task))
            .collect()
    }

    /// Returns the number of attempts that are granted to a session.
    pub(crate) fn held_by(&self, session: SessionId) -> u32 {
        self.queues.granted().get(&session).map_or(0, |tasks| tasks.len() as u32)
    }

    /// Returns true if a task is in one of the indexes from which the master places tasks.
    pub fn is_queued(&self, id: TaskId) -> bool {
        self.records.get(&id).is_some_and(|stored| self.queues.is_queued(&stored.record()))
    }

    /// Returns true if the live attempt of a task follows a suspension.
    pub(crate) fn has_woken(&self, id: TaskId) -> bool {
        self.records.get(&id).is_some_and(|stored| stored.record().has_woken())
    }
}
