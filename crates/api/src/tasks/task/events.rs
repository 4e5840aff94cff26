//! The events in the history of a task.

use serde::{Deserialize, Serialize};

/// An event in the history of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TaskEvent {
    /// The cluster time of the event.
    pub at_ms: u64,
    /// The wall-clock time of the event (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub date: Option<String>,
    /// If this event ends an attempt, the time since the attempt was assigned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// The number of the attempt, counted from 1. It is 0 if the event is about the whole task.
    pub attempt: u32,
    /// The type of the event.
    pub event: TaskEventKind,
    /// A human-readable description of the event.
    pub text: String,
    /// The id of the node to which the attempt was assigned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The name of that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The id of the external worker to which the attempt was assigned. Included whenever the task's `options` are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The name of that worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_name: Option<String>,
    /// True if the assigned attempt was suspended at a step, without a failure. Such an attempt has no further events.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_suspended: bool,
    /// The reason why the attempt was revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<ReleaseCause>,
    /// The error of a failure, at most 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The fencing token of the late result that was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
}

words! {
    /// The type of an event in the history of a task.
    TaskEventKind {
        /// The attempt was assigned to a node.
        Assigned = "assigned",
        /// The attempt was revoked from its node.
        Released = "released",
        /// The result of the attempt was recorded.
        Done = "done",
        /// The attempt has failed.
        Failed = "failed",
        /// The result was rejected, because the attempt had been revoked before the result arrived.
        LateResultRefused = "late-result-refused",
        /// A client has cancelled the task.
        Cancelled = "cancelled",
    }
}

words! {
    /// The reason why an attempt was revoked from its node.
    ReleaseCause {
        /// The worker died: its connection was closed, and a new connection was refused.
        Evidence = "evidence",
        /// The worker's session ended.
        SessionEnded = "session-ended",
        /// The worker no longer holds the attempt.
        NotHeld = "not-held",
        /// The attempt exceeded its time limit.
        TimedOut = "timed-out",
        /// The worker handed the attempt back.
        HandedBack = "handed-back",
    }
}

words! {
    /// The cause of a task's failure.
    FailureCause {
        /// The command, or the process of a function, has ended by itself, with an exit code or a signal.
        Exited = "exited",
        /// The last attempt has exceeded its time limit.
        TimedOut = "timed-out",
        /// The node could not start the command's process, for example because it was out of memory.
        NotStarted = "not-started",
        /// None of the nodes that were tried could use the command's directory.
        NoDirectory = "no-directory",
    }
}

impl From<tenure_state::FailureCause> for FailureCause {
    fn from(cause: tenure_state::FailureCause) -> Self {
        match cause {
            tenure_state::FailureCause::Exited => Self::Exited,
            tenure_state::FailureCause::TimedOut => Self::TimedOut,
            tenure_state::FailureCause::NotStarted => Self::NotStarted,
            tenure_state::FailureCause::NoDirectory => Self::NoDirectory,
        }
    }
}

impl From<tenure_state::ReleaseCause> for ReleaseCause {
    fn from(cause: tenure_state::ReleaseCause) -> Self {
        match cause {
            tenure_state::ReleaseCause::Evidence => Self::Evidence,
            tenure_state::ReleaseCause::SessionEnded => Self::SessionEnded,
            tenure_state::ReleaseCause::NotHeld => Self::NotHeld,
            tenure_state::ReleaseCause::TimedOut => Self::TimedOut,
            tenure_state::ReleaseCause::HandedBack => Self::HandedBack,
        }
    }
}
