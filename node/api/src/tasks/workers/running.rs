//! The reports of a worker while its attempts run: heartbeats, checkpoints, waits, undo tasks and output.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::diagnostic::{Code, Diagnostic};
use crate::types::{Encoding, NewTask, Schema, TaskProgress, coded, given};

/// A sign of life of a worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct WorkerHeartbeat {
    /// The fences of all attempts that the worker has.
    pub held: Vec<u64>,
    /// The fences of those in `held` that were told to stop, and still run. They count as stopping for one more lease, and
    /// are left out of `stop`. Send it only if the registration had `knows_stopping`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopping: Vec<u64>,
    /// Time to wait until an attempt must stop. It is at most half of the worker's `ttl_ms`.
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
    /// The fence of the attempt.
    pub fence: u64,
    /// The part of the work that is done, from 0 to 1, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fraction: Option<f64>,
    /// The progress in words.
    #[serde(default)]
    pub text: String,
}

impl AttemptProgress {
    /// Returns the progress of the attempt with this fence.
    #[must_use]
    pub fn new(fence: u64, TaskProgress { fraction, text }: TaskProgress) -> Self {
        Self { fence, fraction, text }
    }
}

/// The answer to a sign of life.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WorkerOrders {
    /// The schema of this document.
    pub schema: Schema,
    /// The fences of the attempts that must stop: the task was cancelled, or its time is over, or another worker may run
    /// it.
    pub stop: Vec<u64>,
    /// True if the node is shutting down.
    pub is_leaving: bool,
}

/// The state with which the next attempt continues, if this one is lost or fails.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewCheckpoint {
    /// The fence of the attempt.
    pub fence: u64,
    /// The state.
    pub checkpoint: String,
    /// The encoding of `checkpoint`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint_encoding: Option<Encoding>,
}

/// The wait of an attempt for another task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptWait {
    /// The fence of the attempt.
    pub fence: u64,
    /// The id of the oldest task for which it waits. Null if the wait has ended.
    pub task: Option<String>,
}

/// A task that runs only if an attempt ends without a result, and then undoes a side effect.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewUndo {
    /// The fence of the attempt.
    pub fence: u64,
    /// The undo task. It has no once key, no limits, and waits for no time or task. `queue` is implied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<NewTask>,
    /// The kind of the task. With the following fields, it is a short form instead of `task`.
    #[serde(default)]
    pub kind: String,
    /// The input of the task.
    #[serde(default)]
    pub payload: String,
    /// The encoding of `payload`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_encoding: Option<Encoding>,
    /// Texts by name that each attempt of the task gets, such as a request id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Amounts that each attempt of the task needs, as for a new task.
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
                Ok(NewTask { kind, payload_base64: coded(&payload).0, headers, resources, ..NewTask::default() })
            }
            _ => Err(invalid("give either `task`, or `kind` with `payload`, `headers` and `resources`".to_owned())),
        }
    }
}

/// Output of an attempt while it runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewOutput {
    /// The fence of the attempt.
    pub fence: u64,
    /// The number of bytes that the attempt has written before these. With it, a repeated request stores nothing twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The output.
    pub output: String,
    /// The encoding of `output`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
}
