//! Stalls: work that has stopped although all its processes live.

use serde::{Deserialize, Serialize};

use crate::state::bounds::MAX_PAGE;
use crate::state::{Deadlock, State, StuckShards};

/// The answer to [`Query::Stalls`](crate::state::Query::Stalls).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stalls {
    /// The tasks that wait for each other.
    pub deadlocks: Vec<Deadlock>,
    /// The shards that are not released.
    pub shards: Vec<StuckShards>,
    /// True if there were too many waits or revocations to look at all.
    pub is_cut: bool,
}

impl State {
    /// Returns the stalls of the kinds and sets whose names begin with the prefix.
    pub(in crate::state) fn stalls(&self, prefix: &str) -> Stalls {
        let (deadlocks, is_cut) = self.tasks.deadlocks(prefix);
        let mut sets = self.rights.shards.stuck(prefix, self.time);
        let shards = sets.by_ref().take(MAX_PAGE).flatten().collect();
        Stalls { deadlocks, shards, is_cut: is_cut || sets.next().is_some() }
    }
}
