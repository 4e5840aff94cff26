//! The facts about a task for which [`TaskView`](crate::state::tasks::TaskView) has no field.

use serde::{Deserialize, Serialize};

use crate::state::bounds::MAX_PAGE;
use crate::state::tasks::{TaskStage, Tasks};
use crate::types::TaskId;

/// One task in the answer to [`Query::Details`](crate::state::Query::Details).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskDetails {
    /// The task's id.
    pub task: TaskId,
    /// The stage in which the task has these details.
    pub stage: TaskStage,
    /// The worker's warning about the result, if the task is done.
    pub warning: Option<String>,
    /// The task for which its live attempt waits.
    pub awaits: Option<TaskId>,
    /// True if it ends with no session, whatever its once key says.
    pub is_detached: bool,
}

impl Tasks {
    /// Returns the details of those of these tasks that have a record.
    pub(in crate::state) fn details(&self, tasks: &[TaskId]) -> Vec<TaskDetails> {
        tasks.iter().take(MAX_PAGE).filter_map(|&task| self.details_of(task)).collect()
    }

    fn details_of(&self, task: TaskId) -> Option<TaskDetails> {
        let stored = self.records.get(&task)?;
        let stage = stored.stage();
        Some(TaskDetails {
            task,
            stage,
            warning: self.reports.warning_of(task).filter(|_| stage == TaskStage::Done).map(str::to_owned),
            awaits: self.reports.awaited_by(task),
            is_detached: stored.record().options.is_detached(),
        })
    }
}
