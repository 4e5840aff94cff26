//! The requests with which a client lets a waiting or paused workflow continue.

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::value::RawValue;

use crate::endpoint::{Name, UnparsedBody};
use crate::types::{ChangedStep, Encoding, NewTask, Schema};

endpoints! {
    group "tasks";

    /// Send a signal to a task, even before the task waits for it. Returns 412 if the signal already has a different
    /// value or has timed out.
    SIGNAL: Endpoint<(Name, Name), UnparsedBody<NewSignal>, ChangedStep> =
        POST "/v1/tasks/{id}/signals/{name}", "sendSignal", repeatable { .optional_body() };

    /// Queue a signal. The task receives the signals with the same name in order, each exactly once.
    QUEUE: Endpoint<(Name, Name), UnparsedBody<QueueSignal>, QueuedSignal> =
        POST "/v1/tasks/{id}/signals/{name}/queue", "queueSignal" { .optional_body() };

    /// Queue a signal in the unfinished task with an idempotency key, and start that task if there is none.
    START: Endpoint<(), UnparsedBody<SignalWithStart>, SignalledTask> = POST "/v1/signals", "signalWithStart";

    /// Resume a paused task, optionally with a correction. Returns 412 if the task is not paused.
    RESUME: Endpoint<Name, UnparsedBody<ResumeTask>, ResumedTask> =
        POST "/v1/tasks/{id}/resume", "resumeTask" { .optional_body() };
}

/// The value of a signal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewSignal {
    /// The value, at most 256 KiB. A string is stored unchanged, and any other value is stored as its JSON text. Rust
    /// and Python handlers parse the stored value as JSON. The default is an empty value.
    #[serde(default, deserialize_with = "text_or_json")]
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub value: String,
    /// The encoding of `value`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
}

/// A signal to append to the signal queue of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct QueueSignal {
    /// The value, at most 256 KiB. A string is stored unchanged, and any other value is stored as its JSON text. Rust
    /// and Python handlers parse the stored value as JSON. The default is an empty value.
    #[serde(default, deserialize_with = "text_or_json")]
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub value: String,
    /// The encoding of `value`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// An id of 1 to 128 bytes that makes the request safe to repeat. The task remembers the ids of its queued signals
    /// and of the last 1,000 signals that it has consumed. The default is a random id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// A signal that a task has accepted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct QueuedSignal {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub task: String,
    /// The name of the signal.
    pub name: String,
    /// The id of the signal.
    pub id: String,
}

/// A signal for the unfinished task with an idempotency key, and the task to start if there is none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SignalWithStart {
    /// The task. It needs a `once_key`, and cannot have dependencies or run at most once.
    pub task: NewTask,
    /// The name of the signal.
    pub name: String,
    /// The value, at most 256 KiB. A string is stored unchanged, and any other value is stored as its JSON text. Rust
    /// and Python handlers parse the stored value as JSON. The default is an empty value.
    #[serde(default, deserialize_with = "text_or_json")]
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub value: String,
    /// The encoding of `value`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// An id of 1 to 128 bytes that makes the request safe to repeat, even after the task has finished, for as long as
    /// it is not archived. The default is a random id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// A signal that a running or newly started task has accepted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct SignalledTask {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub task: String,
    /// The name of the signal.
    pub name: String,
    /// The id of the signal.
    pub id: String,
    /// True if this request has started the task.
    pub is_started: bool,
}

/// The correction with which to resume a paused task. If no field is set, the task simply tries again immediately.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ResumeTask {
    /// The name of the step to which `value` or `rerun` applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// A new value for the step, at most 256 KiB. The code of the step does not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// True to discard the stored outcome of the step, so that it runs again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rerun: bool,
    /// A new input for the task. The stored steps are kept, unless `restart` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// True to run every step again, without undoing anything. The steps get new idempotency keys (`step_key`). Use
    /// this for a task that has reached the maximum number of steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
    /// A result with which to finish the task. No step is undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The encoding of `value`, `input` or `result`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<Encoding>,
    /// True to resume nothing, and to return only the `warning`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preview: bool,
}

/// A task that was resumed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ResumedTask {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub task: String,
    /// A warning about a `rerun`, in two cases. If the step has an undo task, it keeps the undo task of its first run.
    /// If the step is a wait that has taken a queued signal, it takes the next signal, but the steps that have finished
    /// after the wait do not run again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl QueueSignal {
    /// Returns the id of the signal, and generates a random id first if it has none.
    pub fn identify(&mut self) -> &str {
        self.id.get_or_insert_with(random_signal_id)
    }
}

impl SignalWithStart {
    /// Returns the id of the signal, and generates a random id first if it has none.
    pub fn identify(&mut self) -> &str {
        self.id.get_or_insert_with(random_signal_id)
    }
}

/// Returns a random id for a signal.
#[must_use]
pub fn random_signal_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Reads a string, or the exact text of any other JSON value.
fn text_or_json<'de, D: Deserializer<'de>>(source: D) -> Result<String, D::Error> {
    let json = Box::<RawValue>::deserialize(source)?;
    let text = json.get();
    if text.starts_with('"') { serde_json::from_str(text).map_err(de::Error::custom) } else { Ok(text.to_owned()) }
}
