//! Operations on steps, queries about them, and the outcome of an attempt that cannot go on yet.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bounds::MAX_STEP_NAME;
use crate::numbered::Numbered as _;
use crate::state::bounds::{MAX_TEXT, check_size, cut};
#[cfg(doc)]
use crate::state::{Answer, RefusalCode, StepRecord, bounds::STEP_PAUSE};
use crate::state::{JobTask, Refused, TaskDefinition, TaskEffect, When};
use crate::types::{Fence, TaskId};
use crate::version::Version;

/// A change of one step. Answered with [`Answer::Step`], which has the stored [`StepRecord`].
///
/// Each can be repeated: it leaves a step as it is that has this fact already. One with a fence is refused with
/// [`Refused::NotHeld`] unless that is the fence of the live attempt. One that meets a step of another kind is refused
/// with [`RefusalCode::STEP_KIND`], and one without room with [`Refused::Quota`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StepAction {
    /// Records the task that undoes the step, before its code runs.
    Undo {
        /// The fence of the attempt.
        fence: Fence,
        /// The undo task.
        by: Box<TaskDefinition>,
    },
    /// Stores the value that the code of the step has returned, and applies its effects.
    Store {
        /// The fence of the attempt.
        fence: Fence,
        /// The value.
        value: Bytes,
        /// The effects. If one is refused, nothing changes.
        effects: Vec<TaskEffect>,
        /// The time for which the code has run.
        took: Duration,
    },
    /// Stores that the code of the step has failed for good.
    Fail {
        /// The fence of the attempt.
        fence: Fence,
        /// The error. It is cut to 4 KiB.
        message: String,
        /// The time for which the code has run.
        took: Duration,
    },
    /// Begins a sleep.
    Sleep {
        /// The fence of the attempt.
        fence: Fence,
        /// Its end.
        until: When,
    },
    /// Begins the wait for a signal.
    AwaitSignal {
        /// The fence of the attempt.
        fence: Fence,
        /// The time at which it ends without one.
        until: When,
    },
    /// Submits children. With the last one, the wait for all of them begins.
    Children {
        /// The fence of the attempt.
        fence: Fence,
        /// The children.
        part: Box<NewChildren>,
    },
    /// Sends a signal with this value, also before the task waits for it.
    Signal(Bytes),
    /// Ends a sleep, also before it has begun, or lets a wait for a signal time out.
    Skip,
    /// Does the same as [`Self::Fail`], and stores [`StepRecord::error_detail`].
    FailWithDetail {
        /// The fence of the attempt.
        fence: Fence,
        /// The error. It is cut to 4 KiB.
        message: String,
        /// The detail, at most 16 KiB.
        detail: String,
        /// The time for which the code has run.
        took: Duration,
    },
    /// Records that the step is to blame if the attempt fails: its code is about to run, or the handler has returned its
    /// stored error. A replay runs it again, and keeps the outcomes before it. A new outcome ends the blame.
    Blame {
        /// The fence of the attempt.
        fence: Fence,
    },
}

/// A part of the children of a step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewChildren {
    /// The number of all children of the step.
    pub total: u64,
    /// The number of the first one in this part, counted from 1.
    pub first: u64,
    /// Their tasks, with the rules of the members of a job. Those that exist are compared by kind and input.
    pub tasks: Vec<JobTask>,
    /// The task that undoes the step. Only that of the first request counts.
    pub undo: Option<TaskDefinition>,
}

/// A query about the steps of one task, in the order of their names. Answered with [`Answer::Steps`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepQuery {
    /// The task.
    pub task: TaskId,
    /// Only names after this one.
    pub after: String,
    /// Only the step with this name.
    pub only: Option<String>,
    /// False if the values shall be left empty.
    pub with_values: bool,
}

/// The reason why an attempt has ended although its task goes on. It uses no retry, and undoes no step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Suspension {
    /// The next attempt begins when the step with this name has ended.
    Wait(String),
    /// The next attempt begins after [`STEP_PAUSE`]. Until then, the task is shown as a problem.
    Pause(StepPause),
}

/// An obstacle that an operator must remove: a stored value that the code cannot read, or a full cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepPause {
    /// The name of the step. It is empty if the input of the task cannot be read.
    pub step: String,
    /// The obstacle, in words.
    pub why: String,
}

impl StepAction {
    /// Returns the first cluster version that has this action.
    pub(crate) fn since(&self) -> Version {
        let own =
            if matches!(self, Self::FailWithDetail { .. } | Self::Blame { .. }) { Version::V9 } else { Version::V8 };
        self.tasks().iter().map(|task| task.options.fields_since()).fold(own, Ord::max)
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        60 + match self {
            Self::Undo { by, .. } => by.size(),
            Self::Store { value, effects, .. } => value.len() + effects.iter().map(TaskEffect::size).sum::<usize>(),
            Self::Fail { message, .. } => message.len(),
            Self::FailWithDetail { message, detail, .. } => message.len() + detail.len(),
            Self::Children { part, .. } => {
                part.tasks.iter().map(JobTask::size).chain(part.undo.iter().map(TaskDefinition::size)).sum()
            }
            Self::Signal(value) => value.len(),
            Self::Sleep { .. } | Self::AwaitSignal { .. } | Self::Skip | Self::Blame { .. } => 0,
        }
    }

    /// Returns the tasks that it may submit.
    pub(crate) fn tasks(&self) -> Vec<&TaskDefinition> {
        match self {
            Self::Undo { by, .. } => vec![by],
            Self::Children { part, .. } => part.tasks.iter().map(|task| &task.definition).chain(&part.undo).collect(),
            Self::Store { .. }
            | Self::Fail { .. }
            | Self::FailWithDetail { .. }
            | Self::Blame { .. }
            | Self::Sleep { .. }
            | Self::AwaitSignal { .. }
            | Self::Signal(_)
            | Self::Skip => Vec::new(),
        }
    }

    pub(crate) fn effects(&self) -> &[TaskEffect] {
        if let Self::Store { effects, .. } = self { effects } else { &[] }
    }
}

impl NewChildren {
    /// Returns a part without an undo task.
    #[must_use]
    pub fn new(total: u64, first: u64, tasks: Vec<JobTask>) -> Self {
        Self { total, first, tasks, undo: None }
    }
}

impl StepQuery {
    /// Returns the query for the first page, with values.
    #[must_use]
    pub fn new(task: TaskId) -> Self {
        Self { task, after: String::new(), only: None, with_values: true }
    }

    /// Refuses a query that is too large.
    pub(in crate::state) fn check(&self) -> Result<(), Refused> {
        check_size(self.after.len().max(self.only.as_ref().map_or(0, String::len)), MAX_STEP_NAME)
    }
}

impl Suspension {
    /// Returns a pause with as much of these texts as the state keeps.
    #[must_use]
    pub fn pause(step: &str, why: &str) -> Self {
        Self::Pause(StepPause { step: cut(step, MAX_STEP_NAME).into(), why: cut(why, MAX_TEXT).into() })
    }

    /// Returns the same with texts that the state keeps.
    #[must_use]
    pub(crate) fn bounded(&self) -> Self {
        match self {
            Self::Wait(name) => Self::Wait(cut(name, MAX_STEP_NAME).into()),
            Self::Pause(StepPause { step, why }) => Self::pause(step, why),
        }
    }

    /// Returns the size of its texts, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Wait(name) => name.len(),
            Self::Pause(StepPause { step, why }) => step.len() + why.len(),
        }
    }

    /// Returns the failure of a task that cannot be suspended. The state stores the text, so it never changes.
    pub(in crate::state::tasks) fn failure(&self) -> &str {
        match self {
            Self::Wait(_) => "the task cannot wait: it runs at most once, or the cluster is too old",
            Self::Pause(pause) => &pause.why,
        }
    }
}
