//! New tasks, and the responses to their submission.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::tasks::options::{attempt_options, plain_options, with_options};
use crate::types::{Jitter, Schema, TaskState};

with_options! {
    /// A task to submit.
    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    #[serde(deny_unknown_fields)]
    pub struct NewTask {
        /// The task type, which determines the handler that runs the task.
        pub kind: String,
        /// The module that defines the task's function. The task does not go to a worker that has registered the task
        /// type with another module.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub module: Option<String>,
        /// The input of the task, as any JSON value. The handler receives the JSON exactly as it was sent.
        #[serde(default, deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
        pub payload: Option<Box<RawValue>>,
        /// The input of the task as a string, as an alternative to `payload`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_text: Option<String>,
        /// The input of the task in base64, as an alternative to `payload`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_base64: Option<String>,
        /// Named strings that are passed to each attempt, such as a request id. A task can have at most 32 headers,
        /// with 16 KiB in total.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub headers: BTreeMap<String, String>,
        /// The delivery guarantee. The default is `at-least-once`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub delivery: Option<Delivery>,
        ..attempt_options,
        /// Tasks with a higher priority are assigned first. The default is 0.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub priority: Option<i32>,
        /// The idempotency key. A second submission with the same key returns the first task, or fails with `conflict`
        /// if its type, module or input differs. The header `Idempotency-Key` takes precedence over this field.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub once_key: Option<String>,
        /// The retention period: how long the record is kept after the task has finished. The default is one hour. With
        /// the default, a dead task frees its idempotency key after that hour, but its record is kept for four days if
        /// there is enough space.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub keep_ms: Option<u64>,
        /// The labels that a node must have to run the task.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub needs: BTreeMap<String, String>,
        /// The resources that each attempt reserves on its worker: `cpus`, `memory` in bytes, `gpus`, and up to 16
        /// custom resources.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub resources: BTreeMap<String, u64>,
        /// The tenant of the task. Among tasks with equal priority, the tenant that currently holds the least capacity
        /// goes first.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tenant: Option<String>,
        /// Accepts the task even if no worker has a handler for its task type. The task then waits for such a worker.
        /// This is not the name of a queue.
        #[serde(default, skip_serializing_if = "Not::not")]
        pub queue: bool,
        /// The minimum delay before the task starts.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub start_in_ms: Option<u64>,
        /// The earliest time at which the task starts, for example `2026-12-24T02:00:00+01:00`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub start_at: Option<String>,
        /// The deadline as a duration. The task fails if it has not finished within this time.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub deadline_in_ms: Option<u64>,
        /// The deadline as a timestamp. The task fails if it has not finished by this time.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub deadline_at: Option<String>,
        /// The ids of the task's dependencies, such as `t42`. The task starts when all of them are done, and fails if
        /// any of them finishes without a result.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub after: Vec<String>,
        /// Starts the task when the tasks in `after` have finished, whether or not they succeeded.
        #[serde(default, skip_serializing_if = "Not::not")]
        pub any_end: bool,
        /// The names of the concurrency and rate limits that apply to the task. Each must be set.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub limits: Vec<String>,
        /// A mutual exclusion key: tasks with the same value run one at a time.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub one_per: Option<String>,
        ..plain_options,
        /// A session, such as `s42`, to which the task is attached. The task is cancelled if the session ends before or
        /// during an attempt. Not available for schedules.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub attached_to: Option<String>,
        /// The failure hook: a task that the cluster submits once if this task fails permanently or is lost. If the
        /// hook has no payload, it receives the failure as its input. Its size is limited to 8 KiB, and it cannot have
        /// an idempotency key, a start time, a deadline, `after`, `attached_to` or `on_failure`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub on_failure: Option<Box<NewTask>>,
    }
}

impl NewTask {
    /// Returns a task with this payload as JSON, and with the defaults.
    #[must_use]
    pub fn new(kind: impl Into<String>, payload: &impl Serialize) -> Self {
        let payload = to_raw_value(payload).expect("payloads are plain data");
        Self { kind: kind.into(), payload: Some(payload), ..Self::default() }
    }
}

words! {
    /// The delivery guarantee of a task, which determines how often it can run.
    Delivery {
        /// The task runs again if its outcome is unknown, for example because its worker died.
        AtLeastOnce = "at-least-once",
        /// The task never runs twice. If its worker is lost, the task ends in the state `lost`.
        AtMostOnce = "at-most-once",
    }
}

/// A batch of tasks to submit atomically: either all of them are created, or none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTasks {
    /// The tasks, at least 1 and at most 1000.
    pub tasks: Vec<NewTask>,
}

/// The result of a submission: a new task, or an existing task with the same idempotency key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Recorded {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
    /// True if this request created the task. False if an earlier request with the same idempotency key did.
    pub fresh: bool,
    /// The idempotency key of the task, if it has one.
    pub once_key: Option<String>,
    /// The task type of the existing task, if `fresh` is false and the node finds the task's record. The value is
    /// `(hidden)` if the client's token may not see the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The state of the existing task, if `kind` shows its task type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// A warning, if the existing task has finished without a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The result of submitting a batch of tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The tasks, in the order of the request.
    pub tasks: Vec<RecordedTask>,
}

/// One task of a batch: a new task, or an existing task with the same idempotency key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// True if this request created the task. False if an earlier request with the same idempotency key did.
    pub fresh: bool,
    /// The task type of the existing task, as in the response to a single submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The state of the existing task, if `kind` shows its task type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// A warning, if the existing task has a different task type, or finished without a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// Deserializes any JSON value, including `null`, as the exact text that was sent. An absent field becomes `None`.
fn raw<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(source).map(Some)
}
