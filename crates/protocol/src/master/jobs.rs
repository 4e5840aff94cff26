//! The master's count of how many more members of each job may start.
//!
//! A job can limit how many of its members, its tasks, run concurrently. The replicated state rejects a grant beyond
//! that limit (J4 in `docs/internals/rules.md`). The master counts its decisions in flight only to avoid proposing such
//! a grant, so a wrong count costs time but breaks no guarantee.

use std::collections::BTreeMap;

use crate::types::{JobId, TaskId};
use tenure_state::WaitingTasks;

/// The members of jobs about which a decision is in flight through the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct MembersInFlight {
    /// The members whose grant is proposed.
    pub(super) starting: BTreeMap<TaskId, JobId>,
    /// The members whose result is proposed.
    pub(super) finishing: BTreeMap<TaskId, JobId>,
}

/// The number of further members that each job may start, during one *placement*: a pass in which the master assigns
/// waiting tasks to workers.
pub(super) struct JobRoom<'a> {
    waiting: &'a WaitingTasks,
    /// For each job, the proposed grants minus the proposed results. The replicated state does not include them yet.
    taken: BTreeMap<JobId, i64>,
}

impl<'a> JobRoom<'a> {
    pub(super) fn new(waiting: &'a WaitingTasks, in_flight: &MembersInFlight) -> Self {
        let mut taken = BTreeMap::<JobId, i64>::new();
        in_flight.starting.values().for_each(|job| *taken.entry(*job).or_default() += 1);
        in_flight.finishing.values().for_each(|job| *taken.entry(*job).or_default() -= 1);
        Self { waiting, taken }
    }

    /// Returns true if one more task of this job may start. A task without a job always may.
    pub(super) fn has(&self, job: Option<JobId>) -> bool {
        self.remaining(job) > 0
    }

    /// Returns the number of further tasks of this job that may start.
    pub(super) fn remaining(&self, job: Option<JobId>) -> usize {
        let Some(job) = job else { return usize::MAX };
        let taken = self.taken.get(&job).copied().unwrap_or(0);
        self.waiting.room_of(job).saturating_sub(taken).try_into().unwrap_or(0)
    }

    /// Counts the grant of a task.
    pub(super) fn take(&mut self, job: Option<JobId>) {
        if let Some(job) = job {
            *self.taken.entry(job).or_default() += 1;
        }
    }
}
