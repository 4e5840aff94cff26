//! The polls of a worker, and the attempts that it gets.
//!
//! An attempt that waits lends its slot, so the worker can receive more attempts meanwhile. It is a *parent* if it
//! waits for other tasks. A worker *hands back* an attempt when it gives it up through no fault of the task.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{Encoding, Schema};

/// A worker's request for attempts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PollTasks {
    /// The maximum number of attempts to return. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// The maximum time to wait for the first attempt, up to half of the worker's `ttl_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The fencing tokens of all attempts that the worker holds. An attempt that was delivered earlier and is missing
    /// from this list ends, unless this poll repeats the poll that delivered it, with the same `Idempotency-Key`.
    /// Without that header, a poll returns nothing as long as this list contains an attempt whose outcome was just
    /// reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<Vec<u64>>,
    /// The fencing tokens of the attempts that are waiting. A waiting attempt does not occupy a slot.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<u64>,
    /// The fencing tokens of the attempts in `waiting` that wait for other tasks. Their slots are given to child tasks,
    /// not to more parents.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<u64>,
    /// True to let the node prefetch attempts beyond the worker's slots, starting with this poll, as long as the tasks
    /// are short. The worker must then keep track of its free slots and set `max` accordingly.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prefetch: bool,
}

/// The attempts that a poll returns.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PolledTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The attempts. Empty if the wait has expired.
    pub tasks: Vec<PolledTask>,
    /// True if the poll had `prefetch`, and more attempts are ready at the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_more: bool,
    /// True if the node is shutting down. The worker should either move to another node, or finish its attempts and
    /// then register at another node.
    pub is_leaving: bool,
}

/// An attempt that is assigned to a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PolledTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fencing token of the attempt. It is larger than the token of every earlier attempt.
    pub fence: u64,
    /// The task type.
    pub kind: String,
    /// The input of the task.
    pub payload: Option<String>,
    /// The encoding of `payload`.
    pub payload_encoding: Option<Encoding>,
    /// The headers of the task, if it has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The resources that are reserved for the attempt, if its task requests any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The ids of the GPUs that are reserved for the attempt, if any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// The environment variables that describe these resources to a program, such as `CUDA_VISIBLE_DEVICES`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// An idempotency key for the task's side effects. It is the same in all attempts of the task.
    pub once_key: String,
    /// True if the task has stored steps. If it is false, the attempt does not need to read them.
    pub has_steps: bool,
    /// True if a step of the parent task submitted this task and is waiting for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// True if the task is the undo task of a step, or the replay of such an undo task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undoes_step: bool,
    /// The step that the task undoes, if the cluster has recorded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undoes: Option<crate::types::UndoneStep>,
    /// The prefix of the idempotency keys of the task's steps. The key of a step is `STEP_KEY/NAME`. In the name, first
    /// replace each `%` with `%25`, and then each `/` with `%2F`. For example, the step `a/b` has the key
    /// `STEP_KEY/a%2Fb`. A replay that inherits the steps keeps the prefix.
    pub step_key: String,
    /// The number of times that the workflow has restarted, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The scheduled time of this run (RFC 3339), if a schedule submitted the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_at: Option<String>,
    /// True for an at-most-once task, which ends as `lost` if this attempt is handed back.
    pub at_most_once: bool,
    /// The time limit for the attempt, counted from this poll. 0 means no limit.
    pub timeout_ms: u64,
    /// The time for which the attempt may keep running after the worker's lease has expired, while the worker tries to
    /// resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survive_outage_ms: Option<u64>,
    /// The id of the task that submitted this task, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The last checkpoint of an earlier attempt, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<String>,
    /// The encoding of `checkpoint`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_encoding: Option<Encoding>,
    /// The previous attempt, if there is one that may have started and was not suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousAttempt>,
    /// True if the task has paused before, so that an operator may have replaced its input. Absent in a first attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub was_paused: Option<bool>,
    /// True if an earlier attempt has failed with `has_crashed`, so the task should get a process of its own.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_crashed: bool,
    /// The span of the attempt (W3C Trace Context), if the task has a trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
    /// The `tracestate` of that span, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracestate: Option<String>,
}

/// An earlier attempt, which ended without a result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PreviousAttempt {
    /// The number of the attempt, counted from 1.
    pub number: u32,
    /// The number of earlier attempts that were handed back before they started, or were suspended at a step.
    pub skipped: u32,
    /// The id of the node that ran the attempt, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The way in which the attempt ended.
    pub end: PreviousEnd,
    /// The error message, if the attempt failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

words! {
    /// The way in which an attempt ended without a result. All values except `failed` and `unknown` are also values of
    /// `ReleaseCause`.
    PreviousEnd {
        /// The attempt has failed.
        Failed = "failed",
        /// The worker is dead.
        Evidence = "evidence",
        /// The worker's session ended.
        SessionEnded = "session-ended",
        /// The worker no longer held the attempt.
        NotHeld = "not-held",
        /// The attempt exceeded its time limit.
        TimedOut = "timed-out",
        /// The worker handed the attempt back.
        HandedBack = "handed-back",
        /// The node could not determine how the attempt ended.
        Unknown = "unknown",
    }
}
