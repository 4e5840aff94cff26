//! The list of *blocked* tasks that the state gives to the master.
//!
//! A task under a limit takes a permit before it waits for a worker. Suppose that no worker can run it, because the
//! memory that it needs is held by tasks that wait for their children. The task then returns its permit, so that other
//! tasks can use it, and is called blocked.
//!
//! A task under a limit also gets no permit while an operator has paused its kind. The state treats both cases alike,
//! as `PermitStage::Paused`, so "blocked" in this file includes these tasks.
//!
//! A task without its permits is not in the queues from which the master assigns tasks. But the master must still
//! reserve resources for it, so `WaitingTasks`, the master's view of the waiting tasks, includes this separate list.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::{QueuePosition, Requirements, WaitingTasks};
use crate::tasks::features::limits::permits::{PermitStage, Permits};
use crate::tasks::records::stored_task::StoredTask;
use crate::types::TaskId;

/// The tasks that have no permits because no worker can run them, or because their kind is paused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BlockedTasks {
    /// The tasks, grouped by kind, labels and resources. The `Requirements` in a key have only these three fields set.
    /// The others, such as the nesting depth, have their default values, so `blocked` reads the complete requirements
    /// from `records`.
    tasks: OrdSet<(Arc<Requirements>, TaskId)>,
    /// A copy of the state's map of all task records, which shares its memory with the original. While such a copy
    /// exists, each change of a record is more expensive. So this is empty if no task is blocked.
    records: OrdMap<TaskId, StoredTask>,
}

impl Hash for BlockedTasks {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.tasks.hash(state);
    }
}

impl WaitingTasks {
    /// Adds the blocked tasks, for the master.
    pub(in crate::tasks) fn with_blocked(self, permits: &Permits, records: &OrdMap<TaskId, StoredTask>) -> Self {
        let tasks = permits.all_blocked();
        if tasks.is_empty() {
            return self;
        }
        Self { blocked: BlockedTasks { tasks, records: records.clone() }, ..self }
    }

    /// Returns the first blocked task for each set of requirements that includes resources.
    pub fn blocked(&self) -> impl Iterator<Item = (QueuePosition, Requirements)> {
        let BlockedTasks { tasks, records } = &self.blocked;
        // The next entry after the greatest possible id is the first task with other requirements.
        let firsts = std::iter::successors(tasks.get_min(), move |(requirements, _)| {
            tasks.get_next(&(requirements.clone(), TaskId(u64::MAX)))
        });
        firsts.filter(|(requirements, _)| !requirements.resources.is_empty()).map(move |(_, id)| {
            let record = records.get(id).expect("a pending task has a record").record();
            (record.queue_position(), record.requirements())
        })
    }

    /// Returns true if this task is blocked: it gets no permits because no worker can run it, or its kind is paused.
    pub fn is_blocked(&self, task: TaskId) -> bool {
        // The list above is not indexed by id. So this borrows a map from `slot_bound`, which tracks the tasks that may
        // be assigned only to a free slot. Its map `limited` has every task under a limit, with its `PermitStage`.
        self.slot_bound.limited.get(&task).is_some_and(|task| task.stage == PermitStage::Paused)
    }
}
