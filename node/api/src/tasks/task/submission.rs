//! New tasks, and the answers to their submission.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::types::{Jitter, Schema, TaskState};

/// A task to record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTask {
    /// The kind of the task, which decides which handler runs it.
    pub kind: String,
    /// The input of the task as any JSON value. The handler gets the exact text that was sent.
    #[serde(default, deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    pub payload: Option<Box<RawValue>>,
    /// The input of the task as text, instead of `payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_text: Option<String>,
    /// The input of the task as base64, instead of `payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    /// Texts by name that each attempt gets, such as a request id. At most 32, with 16 KiB together.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The guarantee about the number of runs. The default is `at-least-once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
    /// The number of retries after failed attempts. The default is 3, or 0 with `at-most-once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// The wait before the first retry. It doubles with every further one. The default is one second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_ms: Option<u64>,
    /// The longest wait before a retry. Without it, the doubling ends at an hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_max_ms: Option<u64>,
    /// The random part of the wait before a retry. The default is `quarter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter: Option<Jitter>,
    /// The time limit for one attempt. The default is 0, which means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Tasks with a higher priority are assigned first. The default is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// A second submission with the same key returns the first task. The header `Idempotency-Key` has precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub once_key: Option<String>,
    /// The time for which the record is kept after the task has ended. The default is one hour. A dead task then only
    /// frees its once key, and stays for four days while there is room.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// The labels that a node must have to run the task.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, String>,
    /// The amounts that each attempt takes of its worker: `cpus`, `memory` in bytes, `gpus`, and at most 16 other names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The tenant of the task. At equal priority, the tenant that holds least goes first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Accepts the task even if no worker has a handler for its kind. It then waits for one.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub queue: bool,
    /// The task starts after this time at the earliest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_in_ms: Option<u64>,
    /// The task starts on this date at the earliest, for example `2026-12-24T02:00:00+01:00`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<String>,
    /// The task fails if it has not ended after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_in_ms: Option<u64>,
    /// The task fails if it has not ended by this date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_at: Option<String>,
    /// The task starts when these tasks are done, such as `t42`. It fails if one of them ends without a result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The tasks in `after` may end in any way.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub any_end: bool,
    /// The names of the limits under which the task runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// Of all tasks with the same value, one runs at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_per: Option<String>,
    /// The time for which an attempt goes on without a master, at most a day. Not with `limits`, `one_per` or
    /// `at-most-once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survive_outage_ms: Option<u64>,
    /// The task is cancelled if this session, such as `s42`, has ended before or during an attempt. Not for schedules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attached_to: Option<String>,
    /// The task that the cluster submits once if this one fails for good or is lost. Without a payload, it gets the
    /// failure. It has at most 8 KiB, and no once key, start, deadline, `after`, `attached_to` or `on_failure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Box<NewTask>>,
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
    /// The guarantee about the number of runs of a task.
    Delivery {
        /// The task runs again if its result is not known.
        AtLeastOnce = "at-least-once",
        /// The task never runs twice. If its worker is lost, the task is lost, too.
        AtMostOnce = "at-most-once",
    }
}

/// Tasks to record together: either all of them are recorded, or none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTasks {
    /// The tasks, at least 1 and at most 1000.
    pub tasks: Vec<NewTask>,
}

/// A task that was recorded, or found by its once key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Recorded {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
    /// True if this request recorded the task. False if an earlier one did, with the same once key.
    pub fresh: bool,
    /// The once key of the task, if it has one.
    pub once_key: Option<String>,
    /// The kind of the earlier task, if `fresh` is false and the node finds its record. If it is not the submitted kind,
    /// the result of that task does not answer this request. It is `(hidden)` if the token may not see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The state of the earlier task, if `kind` names its kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// A warning, if the earlier task has another kind or payload, or has ended without a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The recorded tasks of a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The tasks, in the order of the request.
    pub tasks: Vec<RecordedTask>,
}

/// One task of a batch. It was recorded, or found by its once key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// True if this request recorded the task. False if an earlier one did, with the same once key.
    pub fresh: bool,
    /// The kind of the earlier task, as in the answer to a single submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The state of the earlier task, if `kind` names its kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// A warning, if the earlier task has another kind, or has ended without a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// Deserializes any JSON value, including `null`, as the exact text that was sent. An absent field becomes `None`.
fn raw<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(source).map(Some)
}
