//! Erasure: the removal of finished tasks on request, with their outputs, logs and history.
//!
//! The replicated state removes the records and keeps the ids forever. Each node reads these ids and removes its own
//! files, so a node that was down does it when it returns.

use imbl::OrdMap;

use crate::numbered::numbered;
use crate::types::{ClusterTime, TaskId};

/// A set of task ids, stored as ranges that neither overlap nor touch. A copy is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TaskSet(OrdMap<TaskId, TaskId>);

numbered! {
    /// The answer to [`Operation::Erase`](crate::Operation::Erase).
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Erased {
        /// The number of the named tasks that are erased, by this request or an earlier one.
        pub count: u64,
    } and {
        /// The named tasks that have not ended, or whose records are still needed.
        1 => pub kept: Vec<TaskId>,
    }
}

numbered! {
    /// The answer to [`Query::Erasures`](crate::Query::Erasures).
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Erasures {
        /// The time of the answering state.
        pub time: ClusterTime,
    } and {
        /// The first and the last id of at most 1,000 further ranges. Empty at the end of the list.
        1 => pub ranges: Vec<(TaskId, TaskId)>,
    }
}

impl TaskSet {
    /// Adds the tasks from `first` to `last`, both included.
    pub fn insert(&mut self, mut first: TaskId, mut last: TaskId) {
        if first > last {
            return;
        }
        // The range is widened by one on each side, so that stored ranges which only touch it are merged, too.
        let (before, after) = (TaskId(first.0.saturating_sub(1)), TaskId(last.0.saturating_add(1)));
        while let Some((begin, end)) = self.last_range_in(before, after) {
            self.0.remove(&begin);
            (first, last) = (first.min(begin), last.max(end));
        }
        self.0.insert(first, last);
    }

    /// Returns true if the set has this task.
    #[must_use]
    pub fn contains(&self, task: TaskId) -> bool {
        self.overlaps(task, task)
    }

    /// Returns true if the set has one of the tasks from `first` to `last`, both included.
    #[must_use]
    pub fn overlaps(&self, first: TaskId, last: TaskId) -> bool {
        !self.is_empty() && first <= last && self.last_range_in(first, last).is_some()
    }

    /// Returns true if the set has no task.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the last stored range that overlaps `first..=last`. The map leads from the first id of a range to its
    /// last id.
    fn last_range_in(&self, first: TaskId, last: TaskId) -> Option<(TaskId, TaskId)> {
        self.0.get_prev(&last).map(|(begin, end)| (*begin, *end)).filter(|(_, end)| *end >= first)
    }
}

#[cfg(test)]
mod tests;
