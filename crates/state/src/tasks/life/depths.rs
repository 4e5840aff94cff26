//! Changes of a pending task's depth. A task that an attempt waits for moves below that attempt, as if it were its
//! child, so that it can use the slot that the attempt lends.

use crate::tasks::Tasks;
use crate::types::TaskId;
use crate::{ClusterChange, Depth, Step, TaskStage};

impl Tasks {
    /// Moves the tasks that a waiting attempt needs below it.
    pub(in crate::tasks) fn deepen_awaited(&mut self, waiter: TaskId, step: &mut Step<'_>) {
        let Some(depth) = self.records.get(&waiter).map(|it| it.record().options.depth().below()) else { return };
        for task in self.needed_by(waiter) {
            self.deepen(task, depth, step);
        }
    }

    /// Gives a task at least this depth, if it waits for its first attempt. Other tasks are not changed, because the
    /// master has its own copy of them.
    pub(in crate::tasks) fn deepen(&mut self, id: TaskId, depth: Depth, step: &mut Step<'_>) {
        let pending = self.records.get(&id).filter(|stored| stored.stage() == TaskStage::Pending);
        if pending.map(|stored| stored.record()).is_none_or(|it| it.attempts > 0 || it.options.depth() >= depth) {
            return;
        }
        self.permits.set_depth(id, depth);
        self.requeue(id, |record| record.options = record.options.with_facts(|facts| facts.depth = depth));
        if self.is_queued(id) {
            step.changes.push(ClusterChange::Due(id));
        }
    }
}
