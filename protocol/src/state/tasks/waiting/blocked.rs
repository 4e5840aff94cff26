//! The master's view of the tasks that have given their permits back, because no worker can run them now (M5).

use super::{Need, Place, WaitingTasks};
use crate::state::tasks::limits::permits::Stage;
use crate::types::TaskId;

impl WaitingTasks {
    /// Returns the first such task of each need with resources.
    pub(crate) fn blocked(&self) -> impl Iterator<Item = (Place, Need)> {
        let firsts = std::iter::successors(self.blocked.get_min(), |(need, _)| {
            self.blocked.get_next(&(need.clone(), TaskId(u64::MAX)))
        });
        firsts.filter(|(need, _)| !need.resources.is_empty()).map(|&(_, id)| {
            let task = &self.slot_bound.limited[&id];
            (task.place(id), task.need())
        })
    }

    /// Returns true if this is such a task.
    pub(crate) fn is_blocked(&self, task: TaskId) -> bool {
        self.stage(task) == Some(Stage::Paused)
    }

    /// Returns true if a task names limits, has its permits, and waits for a worker.
    pub(crate) fn has_permits(&self, task: TaskId) -> bool {
        self.stage(task) == Some(Stage::Admitted)
    }

    fn stage(&self, task: TaskId) -> Option<Stage> {
        self.slot_bound.limited.get(&task).map(|task| task.stage)
    }
}
