//! The wait of the results of short members of jobs, so that several share an entry.
//!
//! An entry costs each node an fsync, messages and thread switches: together more than a short command. A job needs
//! throughput, and nobody waits for a single member. So its results wait while most of the short members still run. Those
//! keep the workers busy during the commit.
//!
//! # Invariants
//!
//! * No guarantee depends on the wait, which is like a delay in the network. It ends after [`WAIT_MAX`] at the latest.
//! * Any other result ends the wait: a failure, that of a longer member, or that of a task without a job.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::state::{LiveTask, Outcome};
use crate::types::{Fence, Nanos};

/// The current wait, and the members whose results may come during it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ResultWait {
    /// The recent grants of members without a result, each with its time.
    recent: BTreeMap<Fence, Nanos>,
    /// The number of results that wait, and the end of their wait.
    waiting: Option<(usize, Nanos)>,
}

impl ResultWait {
    /// Records a grant, if its task belongs to a job.
    pub(super) fn on_granted(&mut self, now: Nanos, task: &LiveTask) {
        if let Some(grant) = task.assigned.filter(|_| task.options.job().is_some()) {
            self.forget_long(now);
            self.recent.insert(grant.fence, now);
        }
    }

    /// Begins a wait. All earlier results must be proposed, so that none waits twice.
    pub(super) fn begin(&mut self, now: Nanos) {
        self.waiting = Some((0, now + WAIT_MAX));
    }

    /// Counts a result, and ends the wait unless further ones are worth it.
    pub(super) fn on_result(&mut self, now: Nanos, fence: Fence, outcome: &Outcome) {
        self.forget_long(now);
        let may_wait = self.recent.remove(&fence).is_some() && matches!(outcome, Outcome::Done { .. });
        let enough = self.recent.len().min(RESULTS_MAX);
        let counted = self.waiting.map(|(results, end)| (results + 1, end));
        self.waiting = counted.filter(|(results, _)| may_wait && *results < enough);
    }

    /// Returns the time from which on results are proposed.
    pub(super) fn end(&self) -> Nanos {
        self.waiting.map_or(Nanos(0), |(_, end)| end)
    }

    fn forget_long(&mut self, now: Nanos) {
        while self.recent.first_key_value().is_some_and(|(_, granted)| now.since(*granted) > SHORT) {
            self.recent.pop_first();
        }
    }
}

/// The longest time from the grant of a short member to its result. Beside a longer one, an entry costs little.
const SHORT: Duration = Duration::from_millis(20);

/// The longest wait. The slots of the waiting results are idle meanwhile.
const WAIT_MAX: Duration = Duration::from_millis(3);

/// The number of results that end the wait. From there on, the replica gathers by itself, because the entry is crowded.
const RESULTS_MAX: usize = 4;
