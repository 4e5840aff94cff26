//! Types for the description, the outcome and the view of a task.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bounds::STANDARD_KEEP;
use crate::types::{ClusterTime, Fence, NodeId, Seq, SessionId, TaskId};
use crate::{Suspension, TaskEffect};

/// A task as its submitter describes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskSpec {
    /// The task kind, which decides the handler that runs it.
    pub kind: String,
    /// The handler's input.
    pub payload: Bytes,
    /// The guarantee about the number of runs.
    pub delivery: Delivery,
    /// The number of failed attempts that are followed by another one. Must be zero with [`Delivery::AtMostOnce`].
    pub retries: u32,
    /// The wait before the first retry. It doubles with every further one.
    pub backoff: Duration,
    /// The longest time that one attempt may run; zero means no limit.
    pub timeout: Duration,
    /// Tasks with a higher priority are assigned first.
    pub priority: i32,
    /// The idempotency key. A second submission with the same key returns the task of the first one.
    pub once_key: Option<String>,
    /// Time for which the record and its idempotency key are stored after the task has ended; at least
    /// [`bounds::MIN_KEEP`].
    ///
    /// [`bounds::MIN_KEEP`]: crate::bounds::MIN_KEEP
    pub keep: Duration,
    /// Labels that a worker must have to run this task.
    pub needs: BTreeMap<String, String>,
}

impl TaskSpec {
    /// Returns a task with the defaults: at least once, three retries with a wait that begins at one second and
    /// doubles, no timeout, stored for an hour.
    #[must_use]
    pub fn new(kind: impl Into<String>, payload: impl Into<Bytes>) -> Self {
        Self {
            kind: kind.into(),
            payload: payload.into(),
            delivery: Delivery::AtLeastOnce,
            retries: 3,
            backoff: Duration::from_secs(1),
            timeout: Duration::ZERO,
            priority: 0,
            once_key: None,
            keep: STANDARD_KEEP,
            needs: BTreeMap::new(),
        }
    }

    /// Returns an upper bound of the size in the log, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let needs: usize = self.needs.iter().map(|(key, value)| key.len() + value.len() + 10).sum();
        let key = self.once_key.as_ref().map_or(0, String::len);
        160 + self.kind.len() + self.payload.len() + needs + key
    }
}

/// The guarantee about the number of times that a task runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Delivery {
    /// The task is assigned until the outcome of one attempt is recorded. If a worker vanishes, another attempt
    /// follows.
    #[default]
    AtLeastOnce,
    /// The task never starts twice. If its worker vanishes, it ends as `Lost`.
    AtMostOnce,
}

/// The outcome of an attempt, as its worker reports it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// The attempt was successful.
    Done {
        /// The result.
        output: Bytes,
        /// Changes that are applied by the command that records the result, and only then. If one is refused, the task
        /// fails without a retry.
        effects: Vec<TaskEffect>,
    },
    /// The attempt failed.
    Failed {
        /// The error message.
        message: String,
        /// True if another attempt makes sense.
        retry: bool,
        /// Output that the attempt produced before it failed.
        output: Bytes,
    },
    /// The handler has stopped at a step, and a later attempt resumes there.
    Suspended(Suspension),
    /// The attempt has not started, because the worker's machine lacks something that another one may have.
    Declined {
        /// The error message of the task, if no other worker is left to try.
        message: String,
        /// The output of the task in that case.
        output: Bytes,
        /// True if the worker would run the task if it got the task again, although another worker may suit it better.
        could_run: bool,
        /// The cause of the task's failure, if no other worker is left to try.
        cause: Option<FailureCause>,
    },
    /// The attempt failed like [`Self::Failed`], for a cause that programs can act on.
    Faulted {
        /// The cause.
        cause: FailureCause,
        /// The error message.
        message: String,
        /// True if another attempt makes sense.
        retry: bool,
        /// Output that the attempt produced before it failed.
        output: Bytes,
    },
}

/// The cause of a failure, for programs. The error message describes it for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FailureCause {
    /// The command has exited on its own, with an exit code or a signal.
    Exited,
    /// The attempt has exceeded its time limit.
    TimedOut,
    /// The worker could not start the command's process.
    NotStarted,
    /// The worker could not use the command's directory.
    NoDirectory,
}

impl Outcome {
    /// Returns a successful outcome without effects.
    #[must_use]
    pub fn done(output: impl Into<Bytes>) -> Self {
        Self::Done { output: output.into(), effects: Vec::new() }
    }

    /// Returns a failure, with its cause if that is known.
    #[must_use]
    pub fn failed(cause: Option<FailureCause>, message: String, retry: bool, output: Bytes) -> Self {
        match cause {
            Some(cause) => Self::Faulted { cause, message, retry, output },
            None => Self::Failed { message, retry, output },
        }
    }

    /// Returns the approximate size in the log, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Done { output, effects } => output.len() + effects.iter().map(TaskEffect::size).sum::<usize>(),
            Self::Failed { message, output, .. }
            | Self::Faulted { message, output, .. }
            | Self::Declined { message, output, .. } => message.len() + output.len(),
            Self::Suspended(suspension) => suspension.size(),
        }
    }
}

/// A reference to a task by the request that submits it. It is used before the task has an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    /// The client's session.
    pub client: SessionId,
    /// The number of the request within that session.
    pub seq: Seq,
    /// The position of the task in the submission, counted from zero.
    pub place: u32,
}

/// One task of a submission. It was recorded by the submission, or found by its idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Submitted {
    /// The task's id.
    pub task: TaskId,
    /// True if this submission recorded the task.
    pub fresh: bool,
}

/// The reason why an attempt is taken back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReleaseCause {
    /// The worker's connection was closed, and a new connection to it was refused.
    Evidence,
    /// The worker's session ended.
    SessionEnded,
    /// The attempt may have started and is lost, but the task is not blamed for it. Either the worker is alive without
    /// the attempt (F11 in `docs/internals/rules.md`), or it has left, or it has died and the master spares the task,
    /// because something else, such as another attempt that had just begun there, may have killed the worker.
    NotHeld,
    /// The attempt exceeded its timeout.
    TimedOut,
    /// The attempt certainly never started and never will. The worker said so, or the master never sent it.
    HandedBack,
}

/// A task, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TaskView {
    /// The task's id.
    pub id: TaskId,
    /// The task kind.
    pub kind: String,
    /// The state of the task.
    pub state: TaskState,
    /// Number of attempts granted.
    pub attempts: u32,
    /// Its idempotency key.
    pub once_key: Option<String>,
    /// The time of its submission.
    pub submitted: ClusterTime,
    /// The history of the task, oldest line first. If it is too long, the oldest lines are removed.
    pub history: Vec<HistoryLine>,
}

/// The state of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TaskState {
    /// The task waits for a worker.
    Pending {
        /// The earliest time of the next attempt.
        not_before: ClusterTime,
    },
    /// The task is granted to a worker.
    Assigned {
        /// The number of the attempt, counted from one.
        number: u32,
        /// The fencing token of the grant.
        fence: Fence,
        /// The worker.
        node: NodeId,
        /// The worker's session.
        session: SessionId,
        /// The time of the grant.
        since: ClusterTime,
    },
    /// The task ended with a result.
    Done {
        /// The result.
        output: Bytes,
        /// The time of the end.
        at: ClusterTime,
    },
    /// The task failed, and no further attempt follows.
    Failed {
        /// The error message.
        message: String,
        /// Output that the last attempt produced before it failed.
        output: Bytes,
        /// The time of the end.
        at: ClusterTime,
    },
    /// A client cancelled the task.
    Cancelled {
        /// The reason that the client gave.
        reason: String,
        /// The time of the end.
        at: ClusterTime,
    },
    /// The task may run only once, and its worker vanished. It may or may not have run.
    Lost {
        /// The time of the end.
        at: ClusterTime,
    },
}

/// The state of a task without its details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskStage {
    /// See [`TaskState::Pending`].
    Pending,
    /// See [`TaskState::Assigned`].
    Assigned,
    /// See [`TaskState::Done`].
    Done,
    /// See [`TaskState::Failed`].
    Failed,
    /// See [`TaskState::Cancelled`].
    Cancelled,
    /// See [`TaskState::Lost`].
    Lost,
}

impl TaskStage {
    /// All stages, in the order of their declaration.
    pub const ALL: [Self; 6] = [Self::Pending, Self::Assigned, Self::Done, Self::Failed, Self::Cancelled, Self::Lost];

    /// Returns true if the task has ended.
    #[must_use]
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Pending | Self::Assigned)
    }
}

impl TaskState {
    /// Returns the state without its details.
    #[must_use]
    pub fn stage(&self) -> TaskStage {
        match self {
            Self::Pending { .. } => TaskStage::Pending,
            Self::Assigned { .. } => TaskStage::Assigned,
            Self::Done { .. } => TaskStage::Done,
            Self::Failed { .. } => TaskStage::Failed,
            Self::Cancelled { .. } => TaskStage::Cancelled,
            Self::Lost { .. } => TaskStage::Lost,
        }
    }

    /// Returns true if the task has ended.
    #[must_use]
    pub fn is_final(&self) -> bool {
        !matches!(self, Self::Pending { .. } | Self::Assigned { .. })
    }
}

/// One event in the history of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryLine {
    /// The time of the event.
    pub at: ClusterTime,
    /// The number of the attempt; zero if the event is about the whole task.
    pub attempt: u32,
    /// The event.
    pub what: HistoryEvent,
}

impl HistoryLine {
    /// Returns true if this line grants an attempt whose end is not in the history. That attempt is live, or was
    /// suspended at a step.
    #[doc(hidden)]
    #[must_use]
    pub fn is_open_grant(&self, history: &[Self]) -> bool {
        let is_grant = |line: &Self| matches!(line.what, HistoryEvent::Assigned(_));
        is_grant(self) && history.iter().all(|line| line.attempt != self.attempt || is_grant(line))
    }
}

/// The kind of an event in the history of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HistoryEvent {
    /// An attempt was granted to this node. If the attempt was suspended, this is its only line.
    Assigned(NodeId),
    /// The attempt was taken back.
    Released(ReleaseCause),
    /// The attempt's result was recorded.
    Done,
    /// The attempt failed.
    Failed(String),
    /// An outcome arrived with the fencing token of an attempt that had been taken back, and was refused.
    LateResultRefused(Fence),
    /// A client cancelled the task.
    Cancelled,
}
