//! The *returned* tasks, which are pending again after an attempt, as a new master reads them.
//!
//! There can be as many of them as of tasks that wait for their first attempt. But the master needs more facts about
//! each: where it has failed, and when it may run again. Reading all of them first would delay a failover, so the
//! master reads them in parts while it works. Until it has read all, it keeps a copy of the records from the moment at
//! which it began. The copy shares its memory with the state.

use std::hash::{Hash, Hasher};

use imbl::{OrdMap, OrdSet};

use crate::LiveTask;
use crate::tasks::features::runners::Runners;
use crate::tasks::records::stored_task::StoredTask;
use crate::types::TaskId;

/// The pending tasks that have had an attempt, as they were after one entry. It is an iterator that returns the oldest
/// task first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReturnedTasks {
    tasks: OrdSet<TaskId>,
    /// The records of all tasks. Empty if `tasks` is.
    records: OrdMap<TaskId, StoredTask>,
    runners: Runners,
}

impl ReturnedTasks {
    pub(in crate::tasks) fn new(tasks: OrdSet<TaskId>, records: OrdMap<TaskId, StoredTask>, runners: Runners) -> Self {
        let mut returned = Self { tasks, records, runners };
        returned.drop_records_if_empty();
        returned
    }

    /// Returns the number of tasks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Returns true if there are no tasks.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Removes a task that has changed since. Returns true if it was there.
    pub fn forget(&mut self, task: TaskId) -> bool {
        let was_there = self.tasks.remove(&task).is_some();
        if was_there {
            self.drop_records_if_empty();
        }
        was_there
    }

    fn drop_records_if_empty(&mut self) {
        if self.tasks.is_empty() {
            (self.records, self.runners) = Default::default();
        }
    }
}

impl Iterator for ReturnedTasks {
    type Item = LiveTask;

    fn next(&mut self) -> Option<LiveTask> {
        let id = self.tasks.remove_min()?;
        let task = self.records.get(&id).expect("a pending task has a record").record().for_master(&self.runners);
        self.drop_records_if_empty();
        Some(task)
    }
}

impl Hash for ReturnedTasks {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.tasks.hash(state);
    }
}
