//! The requests that cancel, withdraw or purge tasks, and their responses.
//!
//! *Cancelling* ends one task, whether it is waiting or running. *Withdrawing* cancels listed tasks only if they have
//! never had an attempt. *Purging* removes the tasks that match a filter: either waiting tasks, or the records of done
//! and cancelled tasks.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::types::Schema;

/// A request to cancel a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelTask {
    /// The reason, which is shown with the task.
    #[serde(default)]
    pub reason: String,
}

/// The tasks to withdraw. A task is cancelled only if it has never had an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WithdrawTasks {
    /// The ids of the tasks, at most 1000.
    pub tasks: Vec<String>,
    /// The reason, which is shown to clients that are waiting for the tasks.
    #[serde(default)]
    pub reason: String,
}

/// The requested tasks that are cancelled and never had an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct WithdrawnTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The ids of the tasks. Their records expire within seconds.
    pub tasks: Vec<String>,
}

/// Selects the tasks to remove. A task must match all given filters.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PurgeTasks {
    /// Selects only tasks of this task type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Selects only tasks that were submitted within this period before the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Selects only tasks that were submitted after the task with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Selects only tasks that were submitted before the task with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Removes the records and idempotency keys of done and cancelled tasks, instead of removing waiting tasks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub ended: bool,
    /// Confirms that a request without a filter applies to all tasks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// The reason, which is shown to clients that are waiting for the tasks.
    #[serde(default)]
    pub reason: String,
}

/// The result of a purge.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PurgedTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of removed tasks.
    pub purged: u64,
    /// The value of `after` for the next request, if there may be more tasks to remove.
    pub next: Option<String>,
}
