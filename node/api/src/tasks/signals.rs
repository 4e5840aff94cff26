//! The requests with which a client lets a task go on: signals, and the remedies for a pause.

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::value::RawValue;

use crate::endpoint::{Body, Name};
use crate::types::{ChangedStep, Encoding, Schema};

endpoints! {
    group "tasks";

    /// Send a signal, also before the task waits for it; 412 if it has another value or has timed out.
    SIGNAL: Endpoint<(Name, Name), Body<NewSignal>, ChangedStep> =
        POST "/v1/tasks/{id}/signals/{name}", "sendSignal", repeatable { .optional_body() };

    /// Queue a signal. The task takes those of one name in their order, each once.
    QUEUE: Endpoint<(Name, Name), Body<QueueSignal>, QueuedSignal> =
        POST "/v1/tasks/{id}/signals/{name}/queue", "queueSignal" { .optional_body() };

    /// End the pause of a task, with or without a change; 412 if it is not paused.
    RESUME: Endpoint<Name, Body<ResumeTask>, ResumedTask> =
        POST "/v1/tasks/{id}/resume", "resumeTask" { .optional_body() };
}

/// The value of a signal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewSignal {
    /// The value, at most 256 KiB. A string is taken as it is, and anything else as its JSON text. Handlers in Rust and
    /// Python read it as JSON. The default is empty.
    #[serde(default, deserialize_with = "text_or_json")]
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub value: String,
    /// The encoding of `value`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
}

/// A signal for the queue of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct QueueSignal {
    /// The value, at most 256 KiB. A string is taken as it is, and anything else as its JSON text. Handlers in Rust and
    /// Python read it as JSON. The default is empty.
    #[serde(default, deserialize_with = "text_or_json")]
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub value: String,
    /// The encoding of `value`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_encoding: Option<Encoding>,
    /// An id of 1 to 128 bytes, with which the request can be repeated. The task remembers the ids in its queue, and
    /// those of the last 1,000 signals that it has taken. The default is a random one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// A signal that a task has accepted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct QueuedSignal {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub task: String,
    /// The name of the signal.
    pub name: String,
    /// The id of the signal.
    pub id: String,
}

/// The remedy for a paused task. Without any field, the task tries again at once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ResumeTask {
    /// The name of the step for `value` or `rerun`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// The new value of that step, at most 256 KiB. Its code does not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// True to forget the outcome of that step, so that it runs again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rerun: bool,
    /// The new input of the task. Without `restart`, the steps stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// True to run every step again with new keys, and undo nothing. It is for a task at the limit of steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
    /// The result with which the task ends. No step is undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The encoding of `value`, `input` or `result`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<Encoding>,
}

/// A task whose pause has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ResumedTask {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub task: String,
}

impl QueueSignal {
    /// Returns the id of the signal, after drawing one if it has none.
    pub fn identify(&mut self) -> &str {
        self.id.get_or_insert_with(|| format!("{:032x}", rand::random::<u128>()))
    }
}

/// Reads a string, or the exact text of any other JSON value.
fn text_or_json<'de, D: Deserializer<'de>>(source: D) -> Result<String, D::Error> {
    let json = Box::<RawValue>::deserialize(source)?;
    let text = json.get();
    if text.starts_with('"') { serde_json::from_str(text).map_err(de::Error::custom) } else { Ok(text.to_owned()) }
}
