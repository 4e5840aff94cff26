//! The reports with which a worker ends an attempt.
//!
//! A worker completes an attempt, fails it, suspends it, or *hands it back*, which means that it gives up an attempt
//! that was interrupted through no fault of the task. `TENURE_EFFECTS` is the environment variable with the path of the
//! file in which a command lists its effects, one per line.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::types::{Encoding, Schema, TaskState};

/// The result of an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CompleteAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The output of the task.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// Changes to keys and counters that are committed atomically with the result. Each has the format of a line in the
    /// `TENURE_EFFECTS` file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
    /// A warning about the output, which is shown to clients that read it. The first 256 bytes are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The results of several attempts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptResults {
    /// The results, at most 1000.
    pub results: Vec<AttemptResult>,
}

/// The result of an attempt that has no effects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptResult {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The output of the task.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// The log of the attempt from its first byte, which saves a request to `log`. The node skips the bytes that it
    /// already has.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub log: String,
    /// The encoding of `log`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_encoding: Option<Encoding>,
}

/// The response to a batch of results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RecordedResults {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The fencing tokens of the results that were recorded. To find out why another result was not recorded, send it
    /// to `complete`.
    pub recorded: Vec<u64>,
}

/// An attempt that its worker hands back. This does not count as a failure, except from the tenth attempt on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseAttempt {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The reason. It is shown with the task if the attempt counts as a failure.
    pub message: String,
}

/// The failure of an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FailAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The error message.
    pub message: String,
    /// False if the task should not be retried, because another attempt would fail too. The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<bool>,
    /// The delay before the next attempt, which overrides the task's backoff. It is capped at 30 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// True if none of the task's code has run, because the worker's machine could not start it. The task then goes to
    /// another worker without using a retry, also if it is at most once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_started: bool,
    /// True if the attempt has ended the process in which it ran. Later attempts of the task are told so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_crashed: bool,
    /// If the failure would end the task, because `retry` is false or no retry is left, the task pauses for this reason
    /// instead. A worker sets it if the attempt has not reached a required step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_if_final: Option<String>,
    /// The output of the attempt before it failed.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
}

/// An attempt whose handler has stopped at a step. The next attempt starts when that step has finished.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SuspendAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The name of the step. Leave it empty with `restart`, or with a `pause` that does not belong to a step.
    pub name: String,
    /// The names of other steps to wait for. The next attempt starts as soon as any of the steps has finished or is due
    /// for a retry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<String>,
    /// A problem that an operator must fix, such as a stored value that the code cannot read. The task then appears in
    /// the list of problems, and its next attempt starts within a minute. The first 4 KiB are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<String>,
    /// With `pause`: true if the next attempt must wait until a client resumes the task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_resume: bool,
    /// The latest progress of the attempt, which is shown while the task waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<LastProgress>,
    /// The next round, if the workflow restarts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<NextRound>,
}

/// The progress that an attempt reports when it is suspended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct LastProgress {
    /// The fraction of the work that is done, from 0 to 1, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fraction: Option<f64>,
    /// A human-readable description of the progress.
    pub text: String,
}

/// A restart of a workflow under the same task id and idempotency key. The stored steps are removed without being
/// undone.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NextRound {
    /// The new input.
    pub payload: String,
    /// The encoding of `payload`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_encoding: Option<Encoding>,
    /// Headers that replace all headers of the task. By default, the headers are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// Changes to keys and counters that are committed atomically with the restart. Each has the format of a line in
    /// the `TENURE_EFFECTS` file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
}

/// The response to a result that was recorded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedAttempt {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the attempt.
    pub attempt: String,
    /// The state of the task.
    pub state: TaskState,
}
