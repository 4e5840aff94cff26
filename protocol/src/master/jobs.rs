//! The master's view of how many further members of each job may start.
//!
//! The log refuses a grant beyond the limit of a job (J4). The master counts its decisions in flight only to make no
//! such grant, so a wrong count costs time and breaks no promise.

use std::collections::BTreeMap;

use crate::state::WaitingTasks;
use crate::types::{JobId, TaskId};

/// The members of jobs about which a decision is in flight through the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct MembersInFlight {
    /// Those that get a grant.
    pub(super) starting: BTreeMap<TaskId, JobId>,
}

/// The room of jobs during one placement.
pub(super) struct JobRoom<'a> {
    waiting: &'a WaitingTasks,
    /// The part of each job's room that decisions have taken, and of which the log does not know yet.
    taken: BTreeMap<JobId, i64>,
}

impl<'a> JobRoom<'a> {
    pub(super) fn new(waiting: &'a WaitingTasks, in_flight: &MembersInFlight) -> Self {
        let mut taken = BTreeMap::<JobId, i64>::new();
        in_flight.starting.values().for_each(|job| *taken.entry(*job).or_default() += 1);
        Self { waiting, taken }
    }

    /// Returns true if one more task of this job may start. A task without a job always may.
    pub(super) fn has(&self, job: Option<JobId>) -> bool {
        job.is_none_or(|job| self.waiting.room_of(job) > self.taken.get(&job).copied().unwrap_or(0))
    }

    /// Counts the grant of a task.
    pub(super) fn take(&mut self, job: Option<JobId>) {
        if let Some(job) = job {
            *self.taken.entry(job).or_default() += 1;
        }
    }
}
