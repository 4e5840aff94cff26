//! The answer about a task in cluster versions 3 to 7. It has a subset of the facts in [`TaskDetails`].
//!
//! The conversion goes both ways. `describe` builds this answer for a process of an earlier release that asks for it. A
//! current client that receives it from an old cluster converts it to `TaskDetails`. The answer has no field for a
//! task's options, so they travel as labels in its `spec` (see `labels`).

use serde::{Deserialize, Serialize};

use super::labels::write_labels;
use crate::types::TaskId;
use crate::version::Version;
use crate::{PackedOptions, State, TaskDefinition, TaskDetails, TaskLimits, TaskPart, TaskSpec, TaskStage};

/// The description of a task, and how many of its attempts went wrong.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Description {
    /// The task's id.
    pub task: TaskId,
    /// The state of the task, without its details.
    pub stage: TaskStage,
    /// The task as its submitter described it. The input is empty if the query did not ask for it, or if the task is
    /// done.
    pub spec: TaskSpec,
    /// Attempts that failed or timed out. They count as used retries.
    pub failures: u32,
    /// Attempts whose worker died. They do not count as used retries. At
    /// [`MAX_DEATHS`](crate::bounds::MAX_DEATHS) the task fails.
    pub deaths: u32,
    /// The task that replays this one, if there is one.
    pub replay: Option<TaskId>,
    /// The limits that the task names. They are empty if it has ended and is not dead.
    pub limits: TaskLimits,
}

impl State {
    pub(crate) fn describe(&self, tasks: &[TaskId], with_input: bool) -> Vec<Option<Description>> {
        let describe = |TaskDetails { task, stage, definition, failures, deaths, replay, .. }| {
            let TaskDefinition { mut spec, plan, mut options } = definition;
            // Workers of earlier releases read the trace from the labels in this answer. But a client that asks for the
            // input may submit the task again as a replay, which must not inherit the trace.
            options.trace.take_if(|_| with_input && self.version >= Version::V4);
            write_labels(&mut spec, options);
            Description { task, stage, spec, failures, deaths, replay, limits: plan.limits }
        };
        let found = self.tasks.details(tasks, if with_input { TaskPart::Input } else { TaskPart::Brief }, self.time);
        found.into_iter().map(|details| details.map(describe)).collect()
    }
}

impl From<Description> for TaskDetails {
    fn from(Description { task, stage, spec, failures, deaths, replay, limits }: Description) -> Self {
        let definition = TaskDefinition::of_record(spec, limits, &PackedOptions::default());
        Self { failures, deaths, replay, ..Self::new(task, stage, definition) }
    }
}
