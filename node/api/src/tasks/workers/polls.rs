//! The polls of a worker, and the attempts that it gets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{Encoding, Schema};

/// A worker's request for attempts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PollTasks {
    /// The maximum number of attempts. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// Time to wait for the first one. It is at most half of the worker's `ttl_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The fences of all attempts that the worker has. Others that it has got before end, unless this request repeats the
    /// one that has got them, with the same `Idempotency-Key`.
    /// Without that header, a poll gets nothing while this names an attempt that was just reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<Vec<u64>>,
    /// The fences of those attempts that wait. They take no slot meanwhile.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<u64>,
    /// The fences of those in `waiting` that wait for other tasks. Their slots go to children, not to further parents.
    /// Send it only if the registration had `knows_parents`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<u64>,
    /// True if the node may keep attempts ready beyond the worker's slots from here on, while its tasks are short. The
    /// worker then counts its slots itself, with `max`. Send it only if the registration had `knows_prefetch`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prefetch: bool,
}

/// Attempts for a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PolledTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The attempts. There are none if the wait has expired.
    pub tasks: Vec<PolledTask>,
    /// True if the poll had `prefetch`, and further attempts wait at the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_more: bool,
    /// True if the node is shutting down. The worker should move to another node, or end its attempts and register there.
    pub is_leaving: bool,
}

/// An attempt for a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PolledTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt. It is larger than that of every earlier attempt.
    pub fence: u64,
    /// The kind of the task.
    pub kind: String,
    /// The input of the task.
    pub payload: Option<String>,
    /// The encoding of `payload`.
    pub payload_encoding: Option<Encoding>,
    /// The headers of the task, if it has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The amounts that are reserved for the attempt, if its task names any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The ids of its GPUs, if it has any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// The environment variables that tell a program these resources, such as `CUDA_VISIBLE_DEVICES`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// A key that is the same in all attempts of this task.
    pub once_key: String,
    /// True if the task has stored steps. Otherwise the attempt need not read any.
    pub has_steps: bool,
    /// True if a step of its parent has submitted the task, and waits for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// True if the task is the undo task of a step, or replays one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undoes_step: bool,
    /// The beginning of the keys of its steps: the key of one is `STEP_KEY/NAME`, with `%25` for each `%` of the name
    /// and then `%2F` for each `/`. A replay keeps it if it takes the steps over.
    pub step_key: String,
    /// The number of times that the task has begun anew, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The date (RFC 3339) for which a schedule has submitted the task, if one has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_at: Option<String>,
    /// True if the task ends as lost when this attempt is handed back.
    pub at_most_once: bool,
    /// The time limit for the attempt, counted from this poll. 0 means no limit.
    pub timeout_ms: u64,
    /// The time for which the attempt may go on after the end of the lease, while the worker tries to resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survive_outage_ms: Option<u64>,
    /// The id of the task that has submitted this one, if a task has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The last checkpoint of an earlier attempt, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<String>,
    /// The encoding of `checkpoint`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_encoding: Option<Encoding>,
    /// The previous attempt, if one may have begun and was not suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousAttempt>,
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
    /// The number of attempts before it that were handed back before they began, or were suspended at a step.
    pub skipped: u32,
    /// The id of the node that ran it, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The way in which it ended.
    pub end: PreviousEnd,
    /// The error message, if it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

words! {
    /// The way in which an attempt ended without a result. All words but the first and the last one are those of a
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
        /// The node could not find out.
        Unknown = "unknown",
    }
}
