//! Stalls: work that makes no progress although all its processes are alive, such as a deadlock.
//!
//! For example, two tasks may each wait for the other's result, or a process may never release a shard that it should
//! give up. No session expires in such cases, so an operator needs to be told. Each feature finds its own stalls, and
//! this file collects them into one answer. The search is bounded, and can be limited to the names with one prefix.

use serde::{Deserialize, Serialize};

use crate::bounds::MAX_PAGE;
use crate::types::TaskId;
use crate::{Deadlock, PausedTasks, State, StuckActor, StuckShards};

/// The answer to [`Query::Stalls`](crate::Query::Stalls).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stalls {
    /// The tasks that wait for each other.
    pub deadlocks: Vec<Deadlock>,
    /// The shards that are not released.
    pub shards: Vec<StuckShards>,
    /// True if the answer may be incomplete, because there were too many waits, pauses, revocations or busy kinds of
    /// actor to check all of them.
    pub is_cut: bool,
    /// One task that a deadlock outside the prefix has stopped, with its kind. Only if `deadlocks` is empty.
    pub blocked: Option<(TaskId, String)>,
    /// One stuck actor of each kind that has some, and the singletons that do not start.
    pub actors: Vec<StuckActor>,
    /// The tasks that are paused, because they cannot continue with their steps.
    pub paused: Vec<PausedTasks>,
}

impl State {
    /// Returns the stalls of the kinds and sets whose names begin with the prefix.
    #[doc(hidden)]
    pub fn stalls(&self, prefix: &str) -> Stalls {
        let found = self.tasks.deadlocks(prefix);
        let mut sets = self.rights.shards.stuck(prefix, self.time);
        let shards = sets.by_ref().take(MAX_PAGE).flatten().collect();
        let mut kinds = self.stuck_actors(prefix);
        let actors = kinds.by_ref().take(ACTOR_KINDS_MAX).flatten().collect();
        let (paused, has_more_paused) = self.tasks.paused_tasks(prefix);
        let is_cut = found.is_cut || has_more_paused || kinds.next().is_some() || sets.next().is_some();
        Stalls { deadlocks: found.cycles, shards, is_cut, blocked: found.blocked, actors, paused }
    }
}

/// The number of kinds of actor with waiting messages that one query visits.
const ACTOR_KINDS_MAX: usize = 128;
