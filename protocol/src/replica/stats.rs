//! Numbers of a replica that operators watch.

use super::{Replica, TaskTimes};
use crate::effects::Part;
use crate::state::StateStats;

/// Numbers about the cluster and its tasks, read at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stats {
    /// The numbers of the replicated state. They are equal on all nodes that applied the same entries.
    pub state: StateStats,
    /// The times and ends of the tasks that this node has counted as master.
    pub tasks: TaskTimes,
}

impl Replica {
    /// Returns the numbers that operators watch, or `None` if this node does not hold the log.
    #[must_use]
    pub fn stats(&self) -> Option<Stats> {
        (self.part() != Part::Outside).then(|| Stats { state: self.state.stats(), tasks: self.task_times.counts() })
    }
}
