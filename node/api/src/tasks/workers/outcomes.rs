//! The reports with which a worker ends an attempt.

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
    /// The fence of the attempt.
    pub fence: u64,
    /// The output of the task.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// Changes that are written together with the result, in the form of the lines of `TENURE_EFFECTS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
    /// A flaw of the output, which its readers are told. The first 256 bytes are kept.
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
    /// The fence of the attempt.
    pub fence: u64,
    /// The output of the task.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
}

/// The answer to several results.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RecordedResults {
    /// The schema of this document.
    pub schema: Schema,
    /// The fences of the results that are recorded. Send any other one to `complete`, which has the reason.
    pub recorded: Vec<u64>,
}

/// An attempt that its worker hands back. That is no failure, unless it is the tenth attempt or a later one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseAttempt {
    /// The fence of the attempt.
    pub fence: u64,
    /// The reason, which the task shows if this counts as a failure.
    pub message: String,
}

/// The failure of an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FailAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt.
    pub fence: u64,
    /// The reason.
    pub message: String,
    /// False if another attempt would fail, too. The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<bool>,
    /// The wait before the next attempt, instead of the backoff. It is cut to 30 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// The output of the attempt before it failed.
    #[serde(default)]
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
}

/// An attempt whose handler has stopped at a step. The next attempt begins when that step has ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SuspendAttempt {
    /// The id of the attempt, such as `t42#1`.
    pub attempt: String,
    /// The fence of the attempt.
    pub fence: u64,
    /// The name of the step. It is empty with `restart`, and with a `pause` that belongs to no step.
    pub name: String,
    /// The names of further steps. The next attempt begins when any step has ended, or may be tried again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<String>,
    /// An obstacle that an operator must remove, such as a stored value that the code cannot read. The task is then
    /// shown as a problem, and its next attempt begins within a minute. The first 4 KiB are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<String>,
    /// With `pause`: true if the next attempt must wait until a client resumes the task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_resume: bool,
    /// The last progress of the attempt, which the task shows while it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<LastProgress>,
    /// The next round, if the task begins anew.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<NextRound>,
}

/// The progress that an attempt reports when it is suspended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct LastProgress {
    /// The part of the work that is done, from 0 to 1, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fraction: Option<f64>,
    /// The progress in words.
    pub text: String,
}

/// A new beginning of a task under its id and its once key. Its steps are removed, and none of them is undone.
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
    /// Headers that replace all those of the task. By default, they stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// Changes that are written together with the restart, in the form of the lines of `TENURE_EFFECTS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Value>,
}

/// The answer to a result that was recorded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedAttempt {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the attempt.
    pub attempt: String,
    /// The state of the task.
    pub state: TaskState,
}
