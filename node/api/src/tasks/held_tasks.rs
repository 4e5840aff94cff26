//! Held tasks, which may have run before a restore or a recovery: `/v1/held-tasks:release` and `/v1/held-tasks:drop`.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::endpoint::Body;
use crate::types::Schema;

endpoints! {
    group "tasks";

    /// Let tasks run that a restore or a recovery holds.
    RELEASE: Endpoint<(), Body<WantedHeldTasks>, DecidedTasks> =
        POST "/v1/held-tasks:release", "releaseHeldTasks", repeatable;

    /// Cancel tasks that a restore or a recovery holds.
    DROP: Endpoint<(), Body<WantedHeldTasks>, DecidedTasks> = POST "/v1/held-tasks:drop", "dropHeldTasks", repeatable;
}

/// The held tasks to release or to drop. Exactly one of `tasks`, `kind` and `all` is set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WantedHeldTasks {
    /// The ids of the tasks, at most 1000. Those that are not held stay as they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<String>,
    /// All held tasks of this kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// All held tasks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// With `kind` or `all`: only tasks that were submitted after this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// The release or the cancellation of held tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct DecidedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of tasks that this request has released or dropped.
    pub count: u64,
    /// The value of `after` for the next request, if there may be more tasks.
    pub next: Option<String>,
}
