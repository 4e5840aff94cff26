//! The types with which workers and clients change and read the steps of a workflow.
//!
//! * `StepAction` changes one step, and `StepQuery` reads steps.
//! * `Suspension` is the outcome of an attempt that cannot continue yet. The task then *waits* for a step to end, or is
//!   *paused* by an obstacle (`StepPause`), or restarts.
//! * `Remedy` is an operator's way to end a pause.
//!
//! Suppose that a workflow charges a card, and then waits for an approval. Its worker sends `Undo` to record the
//! refund, runs the charge, and sends `Store` with its value. It then sends `AwaitSignal`, and ends the attempt with
//! `Suspension::Wait`. A client later sends `Signal`, which ends the wait, so that the next attempt can begin.
//!
//! A step has a *kind*, such as a sleep or a wait for a signal, which determines the actions that apply to it.
//!
//! Each action travels together with a task id and the name of a step. The actions with a `fence` come from the worker
//! of an attempt, and the others from any client. The constants in the `size` methods are generous allowances for the
//! fields of fixed size.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bounds::{MAX_STEP_NAME, MAX_TASK_STEPS};
use crate::bounds::{MAX_TEXT, check_size, cut};
use crate::tasks::definition::check_headers;
use crate::types::{Fence, TaskId};
use crate::wire::MAX_VALUE;
#[cfg(doc)]
use crate::{Answer, RefusalCode, StepRecord, bounds::STEP_PAUSE};
use crate::{JobTask, Refused, TaskDefinition, TaskEffect, When, check_result};

/// A change of one step. The response is [`Answer::Step`], which has the stored [`StepRecord`].
///
/// Every action is safe to repeat: it does not change a step that already reflects it. An action with a fencing token
/// is refused with [`Refused::NotHeld`] unless the token belongs to the live attempt. An action on a step of another
/// kind is refused with [`RefusalCode::STEP_KIND`], and one that exceeds the quota with [`Refused::Quota`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StepAction {
    /// Records the task that undoes the step, before its code runs.
    Undo {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The undo task.
        by: Box<TaskDefinition>,
    },
    /// Stores the value that the code of the step has returned, and applies its effects.
    Store {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The value.
        value: Bytes,
        /// The effects. If one is refused, nothing changes.
        effects: Vec<TaskEffect>,
        /// The time for which the code has run.
        took: Duration,
    },
    /// Stores that the code of the step has failed permanently.
    Fail {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The error. It is cut to 4 KiB.
        message: String,
        /// The time for which the code has run.
        took: Duration,
    },
    /// Begins a sleep.
    Sleep {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The end of the sleep.
        until: When,
    },
    /// Begins the wait for a signal.
    AwaitSignal {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The time at which the wait ends without a signal.
        until: When,
    },
    /// Submits children. With the last one, the wait for all of them begins.
    Children {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The children.
        part: Box<NewChildren>,
    },
    /// Sends the single signal with this name, even if the task does not wait for it yet. The value is stored in the
    /// step of that name. To send a series of signals under one name, use `Send`.
    Signal(Bytes),
    /// Ends a sleep, also before it has begun, or lets a wait for a signal time out.
    Skip,
    /// Does the same as [`Self::Fail`], and stores [`StepRecord::error_detail`].
    FailWithDetail {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The error. It is cut to 4 KiB.
        message: String,
        /// The detail, at most 16 KiB.
        detail: String,
        /// The time for which the code has run.
        took: Duration,
    },
    /// Records that the step is to blame if the attempt fails. A worker sends this when the step's code is about to
    /// run, or when the handler has returned the step's stored error. A replay runs the blamed step again, and keeps
    /// the outcomes before it. A new outcome ends the blame.
    Blame {
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// Begins the wait for the first of several signals, sleeps and steps with children. The step is stored with the
    /// same kind as one that `AwaitSignal` begins, `StepKind::Signal`.
    First {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The names of the signals and steps that compete.
        of: Vec<String>,
        /// The time at which the wait ends without a winner.
        until: When,
    },
    /// Appends a signal to the task's queue for this name, from which the task's waits take signals. Unlike `Signal`,
    /// it can deliver many values under one name, and has no step of its own. The response is [`Answer::Ok`].
    Send {
        /// The id by which a duplicate is recognised, of 1 to 128 bytes.
        id: String,
        /// The value.
        value: Bytes,
    },
    /// Stores that the code of the step has failed, and runs again after a delay.
    Retry {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The number of the failed try, counted from 1. The action changes nothing unless this is one more than the
        /// stored number.
        tries: u32,
        /// The error. It is cut to the length of a line in the task's history.
        message: String,
        /// The delay before the next try.
        pause: Duration,
    },
    /// Stores whether the task takes the new or the old branch of code that a deployment has changed. See
    /// [`StepRecord::is_patch`].
    Patch {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The decision, in the worker's encoding.
        value: Bytes,
    },
    /// Withdraws a wait for a signal, because the handler has cancelled the wait or has not reached it. The wait then
    /// takes no signal until it begins again. If it has already taken a signal that no code has received, that signal
    /// is put back, so that another wait can take it.
    Withdraw {
        /// The fencing token of the attempt.
        fence: Fence,
        /// True if the code has cancelled the wait, and false if the attempt has not reached it.
        is_cancelled: bool,
        /// In old data, an earlier attempt may have queued the signal of a cancelled wait again. This is the id that it
        /// would have used. If the queue knows the id, the signal is not put back a second time.
        requeued_as: Option<String>,
    },
    /// Records that the finished step has won a race between branches of the handler, as in `select!`, so that later
    /// attempts get the same winner. See [`StepRecord::losers`].
    Win {
        /// The fencing token of the attempt.
        fence: Fence,
        /// The names of the steps that have lost. They are added to the stored ones, of which there are at most 16.
        losers: Vec<String>,
        /// True if the branch of a loser was not cancelled, so that the handler may still await that step and receive
        /// its outcome. Later attempts read this from `StepRecord::is_open_race`.
        is_open: bool,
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
    /// Their tasks, with the rules of the members of a job. A child that an earlier request has already created is
    /// compared with its task here by kind and input.
    pub tasks: Vec<JobTask>,
    /// The task that undoes the step. It counts only in the first request.
    pub undo: Option<TaskDefinition>,
}

/// A query about the steps of one task, in the order of their names. The response is [`Answer::Steps`].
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

/// The reason why an attempt has ended although its task continues. It uses no retry, and undoes no step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Suspension {
    /// The next attempt begins when the step with this name has ended, or when its retry delay is over.
    Wait(String),
    /// The next attempt begins within [`STEP_PAUSE`]. Until then, the task is shown as a problem.
    Pause(StepPause),
    /// Like [`Self::Wait`], for whichever of these steps ends first.
    Any(Vec<String>),
    /// A pause that waits for a [`Remedy`], because each further attempt would repeat a side effect. The task is then
    /// called halted. This is unrelated to the held tasks after a restore.
    Hold(StepPause),
    /// The task begins anew, without its steps.
    Restart(Box<Restart>),
}

/// The beginning of the next *round* of a task: after a restart, it runs from the top, without its earlier steps.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Restart {
    /// The input.
    pub input: Bytes,
    /// The headers that replace all present ones.
    pub headers: Option<BTreeMap<String, String>>,
    /// The effects of the round that ends. If one is refused, the task pauses instead.
    pub effects: Vec<TaskEffect>,
}

/// A way to end the pause of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Remedy {
    /// Runs the task again as it is.
    Retry,
    /// Sets the value of a step with code, or replaces the signal of a wait.
    Value {
        /// The name of the step.
        step: String,
        /// The value.
        value: Bytes,
    },
    /// Forgets the outcome of a step, so that it runs or waits again. It keeps its key and its undo task.
    Rerun {
        /// The name of the step.
        step: String,
    },
    /// Replaces the input, and keeps the steps.
    Input(Bytes),
    /// Lets the task begin anew, with this input or its present one. Nothing is undone.
    Restart(Option<Bytes>),
    /// Ends the task with this result. Nothing is undone.
    Finish(Bytes),
}

/// An obstacle that an operator must remove: a stored value that the code cannot read, or a full cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepPause {
    /// The name of the step. It is empty if the obstacle belongs to no step.
    pub step: String,
    /// The obstacle, in words.
    pub why: String,
}

impl StepAction {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        60 + match self {
            Self::Undo { by, .. } => by.size(),
            Self::Store { value, effects, .. } => value.len() + effects.iter().map(TaskEffect::size).sum::<usize>(),
            Self::Fail { message, .. } | Self::Retry { message, .. } => message.len(),
            Self::FailWithDetail { message, detail, .. } => message.len() + detail.len(),
            Self::Children { part, .. } => {
                part.tasks.iter().map(JobTask::size).chain(part.undo.iter().map(TaskDefinition::size)).sum()
            }
            Self::Signal(value) | Self::Patch { value, .. } => value.len(),
            Self::Send { id, value } => id.len() + value.len(),
            Self::Withdraw { requeued_as, .. } => size_of_texts(requeued_as),
            Self::First { of: names, .. } | Self::Win { losers: names, .. } => size_of_texts(names),
            Self::Sleep { .. } | Self::AwaitSignal { .. } | Self::Skip | Self::Blame { .. } => 0,
        }
    }

    /// Returns the tasks that it may submit.
    pub fn tasks(&self) -> Vec<&TaskDefinition> {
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
            | Self::First { .. }
            | Self::Send { .. }
            | Self::Retry { .. }
            | Self::Patch { .. }
            | Self::Withdraw { .. }
            | Self::Win { .. }
            | Self::Skip => Vec::new(),
        }
    }

    /// Returns the changes of keys and counters that are stored with the step.
    pub fn effects(&self) -> &[TaskEffect] {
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
    pub(crate) fn check(&self) -> Result<(), Refused> {
        check_size(self.after.len().max(self.only.as_ref().map_or(0, String::len)), MAX_STEP_NAME)
    }
}

impl Suspension {
    /// Returns the wait for the first of these steps. For a single step it uses `Wait`.
    #[must_use]
    pub fn any(names: Vec<String>) -> Self {
        <[String; 1]>::try_from(names).map_or_else(Self::Any, |[name]| Self::Wait(name))
    }

    /// Returns a pause, with both strings cut to the length that the state stores.
    #[must_use]
    pub fn pause(step: &str, why: &str) -> Self {
        Self::Pause(StepPause::new(step, why))
    }

    /// Like `pause`, for a pause that waits for a remedy.
    #[must_use]
    pub fn hold(step: &str, why: &str) -> Self {
        Self::Hold(StepPause::new(step, why))
    }

    /// Returns this suspension with its strings cut to the length that the state stores. A restart that can never be
    /// recorded becomes a pause.
    #[must_use]
    pub fn bounded(&self) -> Self {
        match self {
            Self::Wait(name) => Self::Wait(cut(name, MAX_STEP_NAME).into()),
            Self::Pause(StepPause { step, why }) => Self::pause(step, why),
            Self::Any(names) => Self::Any(
                names.iter().take(MAX_TASK_STEPS as usize).map(|name| cut(name, MAX_STEP_NAME).into()).collect(),
            ),
            Self::Hold(StepPause { step, why }) => Self::hold(step, why),
            Self::Restart(restart) => restart.check().map_or_else(Self::Pause, |()| self.clone()),
        }
    }

    /// Returns the size of its content, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Wait(name) => name.len(),
            Self::Any(names) => size_of_texts(names),
            Self::Pause(pause) | Self::Hold(pause) => pause.step.len() + pause.why.len(),
            Self::Restart(restart) => restart.size(),
        }
    }

    /// Returns the failure of a task that cannot be suspended. The state stores the text, so it never changes.
    pub(in crate::tasks) fn failure(&self) -> &str {
        match self {
            Self::Wait(_) | Self::Any(_) => "the task cannot wait: it runs at most once, or the cluster is too old",
            Self::Restart(_) => "the task cannot restart: it runs at most once, or the cluster is too old",
            Self::Pause(pause) | Self::Hold(pause) => &pause.why,
        }
    }
}

impl StepPause {
    fn new(step: &str, why: &str) -> Self {
        Self { step: cut(step, MAX_STEP_NAME).into(), why: cut(why, MAX_TEXT).into() }
    }

    /// Returns the pause after a result that was refused. The state stores the text, so it never changes.
    pub(in crate::tasks) fn at_result(why: &str) -> Self {
        Self::new("", &format!("{why}; remove the cause, or end the task with `tenure task resume --result`"))
    }

    /// Returns the pause after a restart that was refused.
    pub(super) fn at_restart(why: &str) -> Self {
        Self::new("", &format!("it cannot restart: {why}; remove the cause, or use `tenure task resume --restart`"))
    }
}

impl Restart {
    /// Returns a restart that keeps the headers, and has no effects.
    #[must_use]
    pub fn new(input: Bytes) -> Self {
        Self { input, headers: None, effects: Vec::new() }
    }

    /// Refuses a restart that no cluster would record.
    fn check(&self) -> Result<(), StepPause> {
        if self.input.len() > MAX_VALUE {
            let why = format!("the input has {} bytes, more than the limit of {MAX_VALUE}", self.input.len());
            return Err(StepPause::at_restart(&why));
        }
        check_result(&self.input, &self.effects).map_err(|why| StepPause::at_restart(&why))?;
        self.headers.iter().try_for_each(check_headers).map_err(|_| StepPause::at_restart("its headers exceed a limit"))
    }

    fn size(&self) -> usize {
        let headers = self.headers.iter().flatten().flat_map(|(name, value)| [name, value]);
        self.input.len() + size_of_texts(headers) + self.effects.iter().map(TaskEffect::size).sum::<usize>()
    }
}

impl Remedy {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        30 + match self {
            Self::Retry | Self::Restart(None) => 0,
            Self::Value { step, value } => step.len() + value.len(),
            Self::Rerun { step } => step.len(),
            Self::Input(bytes) | Self::Restart(Some(bytes)) | Self::Finish(bytes) => bytes.len(),
        }
    }
}

/// Returns an upper bound of the encoded size of these strings, in bytes.
fn size_of_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
    texts.into_iter().map(|text| 5 + text.len()).sum()
}
