//! The master's view of the *blocked* tasks: tasks under limits that have returned their permits, because no worker can
//! run them now (M5 in `docs/internals/rules.md`).
//!
//! For example, waiting parents hold the memory that such a task needs. The task is then in none of the master's
//! queues, so the master gets it from this list.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::{QueuePosition, Requirements, WaitingTasks};
use crate::tasks::features::limits::permits::{PermitStage, Permits};
use crate::tasks::records::stored_task::StoredTask;
use crate::types::TaskId;

/// The tasks that have no permits because no worker can run them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BlockedTasks {
    /// The tasks by their kind, labels and resources. Only a task's record has its complete requirements, because its
    /// depth can change.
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
        // Each search jumps over the remaining tasks with the same requirements.
        let firsts = std::iter::successors(tasks.get_min(), move |(requirements, _)| {
            tasks.get_next(&(requirements.clone(), TaskId(u64::MAX)))
        });
        firsts.filter(|(requirements, _)| !requirements.resources.is_empty()).map(move |(_, id)| {
            let record = records.get(id).expect("a pending task has a record").record();
            (record.queue_position(), record.requirements())
        })
    }

    /// Returns true if this task is blocked.
    pub fn is_blocked(&self, task: TaskId) -> bool {
        // `limited` has all tasks with limits. `Paused` is the stage of a task that could take its permits, but that no
        // worker can run, or whose kind is paused.
        self.slot_bound.limited.get(&task).is_some_and(|task| task.stage == PermitStage::Paused)
    }
}
