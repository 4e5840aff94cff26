//! The requests that cancel, withdraw or purge tasks, and their answers.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::types::Schema;

/// The cancellation of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelTask {
    /// The reason, which is shown with the task.
    #[serde(default)]
    pub reason: String,
}

/// Tasks to cancel, unless they have had an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WithdrawTasks {
    /// The ids of the tasks, at most 1000.
    pub tasks: Vec<String>,
    /// The reason, which clients that wait for the tasks see.
    #[serde(default)]
    pub reason: String,
}

/// Those of the requested tasks that are cancelled and never had an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct WithdrawnTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// Their ids. Their records expire within seconds.
    pub tasks: Vec<String>,
}

/// The tasks to remove. All given conditions must hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PurgeTasks {
    /// Only tasks of this kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only tasks that were submitted within this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Only tasks that were submitted after this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Only tasks that were submitted before this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Removes the records of done and cancelled tasks, with their once keys, instead of waiting tasks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub ended: bool,
    /// Confirms that all tasks are meant if there is no condition.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// The reason, which clients that wait for the tasks see.
    #[serde(default)]
    pub reason: String,
}

/// The removal of waiting tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PurgedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of removed tasks.
    pub purged: u64,
    /// The value of `after` for the next request, if there may be more tasks to remove.
    pub next: Option<String>,
}
