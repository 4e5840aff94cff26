//! The reports of a worker while its attempts run: heartbeats, checkpoints, waits, undo tasks and output.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::diagnostic::{Code, Diagnostic};
use crate::types::{Encoding, NewTask, Schema, TaskProgress, coded, given};

/// The heartbeat of a worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct WorkerHeartbeat {
    /// The fencing tokens of all attempts that the worker holds.
    pub held: Vec<u64>,
    /// The fencing tokens of the attempts in `held` that were told to stop but are still running. They count as
    /// stopping for one more lease period, and are not repeated in `stop`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopping: Vec<u64>,
    /// The maximum time for which the node delays its response while no attempt has to stop, up to half of the worker's
    /// `ttl_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The progress of the attempts that report any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub progress: Vec<AttemptProgress>,
}

/// The progress of one of a worker's attempts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AttemptProgress {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The fraction of the work that is done, from 0 to 1, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fraction: Option<f64>,
    /// A human-readable description of the progress.
    #[serde(default)]
    pub text: String,
}

impl AttemptProgress {
    /// Returns the progress of the attempt with this fencing token.
    #[must_use]
    pub fn new(fence: u64, TaskProgress { fraction, text }: TaskProgress) -> Self {
        Self { fence, fraction, text }
    }
}

/// The response to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WorkerOrders {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The fencing tokens of the attempts that must stop, because the task was cancelled, has timed out, or may be run
    /// by another worker.
    pub stop: Vec<u64>,
    /// True if the node is shutting down.
    pub is_leaving: bool,
}

/// A checkpoint: the state from which the next attempt resumes if this attempt fails or is lost.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewCheckpoint {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The state to store.
    pub checkpoint: String,
    /// The encoding of `checkpoint`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_encoding: Option<Encoding>,
}

/// A report that an attempt is waiting for another task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptWait {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The id of the oldest task for which the attempt is waiting. Null if the wait has ended.
    pub task: Option<String>,
}

/// An undo task (compensation), which reverses a side effect. It runs only if the attempt ends without a result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewUndo {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The undo task. It cannot have an idempotency key, limits, a start time or dependencies. `queue` is implied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<NewTask>,
    /// The task type. This field and the following fields are a short form that you can use instead of `task`.
    #[serde(default)]
    pub kind: String,
    /// The input of the task.
    #[serde(default)]
    pub payload: String,
    /// The encoding of `payload`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_encoding: Option<Encoding>,
    /// Named strings that are passed to each attempt of the task, such as a request id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The resources that each attempt needs, as for a new task.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
}

impl NewUndo {
    /// Returns the undo task, in whichever form the request has it.
    pub fn into_task(self) -> Result<NewTask, Diagnostic> {
        let Self { fence: _, task, kind, payload, payload_encoding, headers, resources } = self;
        let invalid = |why| Diagnostic::new(Code::Invalid, why);
        let payload = given(payload, payload_encoding.as_ref()).map_err(invalid)?;
        match task {
            Some(task) if kind.is_empty() && payload.is_empty() && headers.is_empty() && resources.is_empty() => {
                Ok(task)
            }
            None if !kind.is_empty() => {
                // The payload may be any bytes, so it is passed on as base64.
                Ok(NewTask { kind, payload_base64: coded(&payload).0, headers, resources, ..NewTask::default() })
            }
            _ => Err(invalid("give either `task`, or `kind` with `payload`, `headers` and `resources`".to_owned())),
        }
    }
}

/// A chunk of output from a running attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewOutput {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The number of bytes that the attempt wrote before this chunk. If it is set, a repeated request does not store
    /// the chunk twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The output.
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
}
