//! The waiting tasks that must not be prefetched.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::mutants::{Bug, is_on};
use crate::tasks::features::limits::permits::LimitedTask;
use crate::tasks::features::plans::Conditions;
use crate::types::TaskId;

/// Tasks whose grant counts as their start, so that they get it only for a free slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct SlotBound {
    /// The at-most-once tasks in the queues. They would be lost with a machine on which they only wait.
    pub(super) at_most_once: OrdSet<TaskId>,
    /// The tasks with limits, whose grants use up a rate. Only the master's copy has them.
    pub(super) limited: OrdMap<TaskId, Arc<LimitedTask>>,
    /// The plans, whose deadlines are checked at the grant. Only the master's copy has them.
    pub(super) planned: OrdMap<TaskId, Conditions>,
}

impl SlotBound {
    pub(super) fn contains(&self, task: TaskId) -> bool {
        (self.at_most_once.contains(&task) && !is_on(Bug::PrefetchesAtMostOnce))
            || self.limited.contains_key(&task)
            || self.planned.get(&task).is_some_and(Conditions::has_deadline)
    }
}
