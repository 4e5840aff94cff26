//! Finds the tasks that a waiting attempt depends on, although they are not its children. They get a depth below the
//! attempt, so that they can use the slot that it lends while it waits.
//!
//! This only saves time. If the search misses a task, that task still starts later, when the waiting parents begin to
//! lend their slots to any task.

use std::collections::{BTreeSet, VecDeque};

use super::deadlocks::Vertex;
use crate::tasks::Tasks;
use crate::types::TaskId;

impl Tasks {
    /// Returns a task and the nearest ones that it waits for, directly or through others.
    pub(in crate::tasks) fn needed_by(&self, waiter: TaskId) -> BTreeSet<TaskId> {
        let (mut found, mut open) = (BTreeSet::new(), VecDeque::from([waiter]));
        while found.len() < NEEDED_MAX
            && let Some(task) = open.pop_front()
        {
            if found.insert(task) {
                open.extend(self.obstacles(task).into_iter().take(NEEDED_MAX).filter_map(|vertex| match vertex {
                    Vertex::Task(other) | Vertex::Reserved(_, other) => Some(other),
                    Vertex::Key(key) => self.permits.turn_of_key(key),
                    Vertex::Limit(name) => self.permits.last_admitted(name),
                    Vertex::Job(_) => None,
                }));
            }
        }
        // A wait for a job names only one member at a time.
        let members = self.reports.awaited_by(waiter).into_iter().flat_map(|task| self.jobs.pending_from(task));
        found.extend(members.take(NEEDED_MAX));
        found
    }
}

/// The number of tasks that the search for one report visits, and the number of members of a job that it adds.
const NEEDED_MAX: usize = 64;
