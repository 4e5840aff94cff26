//! Numbers of a replica that operators watch.

use super::{Replica, TaskTimes};
use crate::effects::Part;
use crate::state::StateFigures;

/// Numbers about the cluster and its tasks, read at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Figures {
    /// The numbers of the replicated state. They are equal on all nodes that applied the same entries.
    pub state: StateFigures,
    /// The times and ends of the tasks that this node has counted as master.
    pub tasks: TaskTimes,
}

impl Replica {
    /// Returns the numbers that operators watch, or `None` if this node does not hold the log.
    #[must_use]
    pub fn figures(&self) -> Option<Figures> {
        (self.part() != Part::Outside).then(|| Figures { state: self.state.figures(), tasks: self.task_times.counts() })
    }
}
