//! The tasks that an attempt needs although they are not its children. They inherit a depth below it (D41).
//!
//! This saves time, and progress does not depend on it: a task that the search misses gets an overdue slot.

use std::collections::{BTreeSet, VecDeque};

use super::deadlocks::Vertex;
use crate::state::tasks::Tasks;
use crate::state::{ClusterChange, Depth, Options, Step, TaskStage};
use crate::types::TaskId;

impl Tasks {
    /// Moves the tasks that a waiting attempt needs below it.
    pub(in crate::state::tasks) fn deepen_awaited(&mut self, waiter: TaskId, step: &mut Step<'_>) {
        let Some(depth) = self.records.get(&waiter).map(|it| it.record().options.depth().below()) else { return };
        for task in self.needed_by(waiter) {
            self.deepen(task, depth, step);
        }
    }

    /// Returns a task and the nearest ones that it waits for, directly or through others.
    fn needed_by(&self, waiter: TaskId) -> BTreeSet<TaskId> {
        let (mut found, mut open) = (BTreeSet::new(), VecDeque::from([waiter]));
        while found.len() < NEEDED_MAX
            && let Some(task) = open.pop_front()
        {
            if found.insert(task) {
                open.extend(self.obstacles(task).into_iter().take(NEEDED_MAX).filter_map(|vertex| match vertex {
                    Vertex::Task(other) | Vertex::Claimed(_, other) => Some(other),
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

    /// Gives a task at least this depth, if it waits for its first attempt. The master has its own copy of any other.
    pub(in crate::state::tasks) fn deepen(&mut self, id: TaskId, depth: Depth, step: &mut Step<'_>) {
        let pending = self.records.get(&id).filter(|stored| stored.stage() == TaskStage::Pending);
        if pending.map(|stored| stored.record()).is_none_or(|it| it.attempts > 0 || it.options.depth() >= depth) {
            return;
        }
        self.permits.set_depth(id, depth);
        self.requeue(id, |record| record.options = Options { depth, ..record.options.unpack() }.into());
        if self.is_queued(id) {
            step.changes.push(ClusterChange::Due(id));
        }
    }
}

/// The number of tasks that the search for one report visits, and the number of members of a job that it adds.
const NEEDED_MAX: usize = 64;
