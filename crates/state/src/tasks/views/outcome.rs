//! A task with everything that a client needs to use its result.

use bytes::Bytes;

use crate::numbered::numbered;
use crate::tasks::{FailureCause, TaskState, TaskView, Tasks};
use crate::types::TaskId;

numbered! {
    /// The answer to [`Query::TaskOutcome`](crate::Query::TaskOutcome).
    ///
    /// Every wait over HTTP reads one. So it has only those [details](crate::TaskDetails) that belong to the result.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct TaskOutcome {
        /// The task's state, output and history.
        pub view: TaskView,
    } and {
        /// The worker's warning about the result, if the task is done.
        1 => pub warning: Option<String>,
        /// The cause of its failure, if it has failed and the cause is known.
        2 => pub failure: Option<FailureCause>,
        /// Its output until it was cancelled.
        3 => pub cancelled_output: Option<Bytes>,
    }
}

impl Tasks {
    pub(crate) fn outcome_of(&self, task: TaskId) -> Option<TaskOutcome> {
        let mut outcome = TaskOutcome::new(self.view(task)?);
        match outcome.view.state {
            TaskState::Done { .. } => outcome.warning = self.reports.notes_of(task).warning,
            TaskState::Failed { .. } => outcome.failure = self.failure_of(task),
            TaskState::Cancelled { .. } => outcome.cancelled_output = self.reports.notes_of(task).output,
            TaskState::Pending { .. } | TaskState::Assigned { .. } | TaskState::Lost { .. } => {}
        }
        Some(outcome)
    }
}
