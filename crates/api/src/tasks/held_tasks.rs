//! Held tasks, which may have run before a restore or a recovery: `/v1/held-tasks:release` and `/v1/held-tasks:drop`.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::endpoint::UnparsedBody;
use crate::types::Schema;

endpoints! {
    group "tasks";

    /// Release tasks that are held after a restore or a recovery, so that they can run.
    RELEASE: Endpoint<(), UnparsedBody<WantedHeldTasks>, DecidedTasks> =
        POST "/v1/held-tasks:release", "releaseHeldTasks", repeatable;

    /// Cancel tasks that are held after a restore or a recovery.
    DROP: Endpoint<(), UnparsedBody<WantedHeldTasks>, DecidedTasks> = POST "/v1/held-tasks:drop", "dropHeldTasks", repeatable;
}

/// Selects the held tasks to release or drop. Set exactly one of `tasks`, `kind` and `all`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WantedHeldTasks {
    /// The ids of the tasks, at most 1000. Tasks that are not held are not affected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<String>,
    /// Selects all held tasks of this task type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Selects all held tasks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// With `kind` or `all`: selects only tasks that were submitted after the task with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// The result of releasing or dropping held tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct DecidedTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of tasks that this request has released or dropped.
    pub count: u64,
    /// The value of `after` for the next request, if there may be more tasks.
    pub next: Option<String>,
}
