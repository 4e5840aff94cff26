//! Dead tasks, grouped by their error: `/v1/tasks:dead`.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::types::{Schema, TaskState};

endpoints! {
    group "tasks";

    /// List dead tasks in groups with the same kind and error.
    LIST: Endpoint<(), DeadGroupsQuery, DeadGroups> = GET "/v1/tasks:dead", "groupDeadTasks";
}

query! {
    /// The query of [`LIST`].
    DeadGroupsQuery {
        /// Only tasks of this kind.
        kind: Option<String>,
        /// Only tasks that were submitted within this time.
        since: Option<std::time::Duration>,
        /// Only tasks that were submitted after this one.
        after: Option<String>,
    }
}

/// The groups of at most 10,000 dead tasks, the largest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeadGroups {
    /// The schema of this document.
    pub schema: Schema,
    /// The groups. A group of a later page continues the one with the same `kind`, `state` and `pattern`.
    pub groups: Vec<DeadGroup>,
    /// The value of `after` for the next page, if there may be more dead tasks.
    pub next: Option<String>,
}

/// Dead tasks of one kind whose errors differ only in numbers, paths and quoted texts. Exit codes and HTTP statuses do
/// separate groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeadGroup {
    /// The kind of the tasks.
    pub kind: String,
    /// `failed` or `lost`. Lost tasks may have run, and were not allowed to run twice.
    pub state: TaskState,
    /// The error with `…` in the place of numbers, paths and quoted texts. Empty for lost tasks.
    pub pattern: String,
    /// The error of the newest task, at most 300 characters.
    pub example: String,
    /// The ids of the tasks, oldest first. `/v1/tasks:replay` and `/v1/tasks:drop` take them.
    pub tasks: Vec<String>,
    /// The cluster time at which the last of these tasks ended, in milliseconds.
    pub ended_ms: u64,
    /// True if the newest task still waited for other tasks when it died.
    #[serde(skip_serializing_if = "Not::not")]
    pub needs_others: bool,
}
