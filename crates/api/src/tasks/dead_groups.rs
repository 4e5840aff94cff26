//! Dead tasks, grouped by their error: `/v1/tasks:dead`.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::types::{Schema, TaskState};

endpoints! {
    group "tasks";

    /// List dead tasks, grouped by task type and error.
    LIST: Endpoint<(), DeadGroupsQuery, DeadGroups> = GET "/v1/tasks:dead", "groupDeadTasks";
}

query! {
    /// The query of [`LIST`].
    DeadGroupsQuery {
        /// Selects only tasks of this task type.
        kind: Option<String>,
        /// Selects only tasks that were submitted within this period before the request.
        since: Option<std::time::Duration>,
        /// Selects only tasks that were submitted after the task with this id.
        after: Option<String>,
    }
}

/// One page of dead tasks, grouped by error. A page covers at most 10,000 tasks, and the largest group comes first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeadGroups {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The groups. A group can span several pages: merge the groups that have the same `kind`, `state` and `pattern`.
    pub groups: Vec<DeadGroup>,
    /// The value of `after` for the next page, if there may be more dead tasks.
    pub next: Option<String>,
}

/// Dead tasks of one task type whose errors differ only in numbers, paths and quoted strings. Errors with different
/// exit codes or HTTP statuses are in different groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeadGroup {
    /// The task type.
    pub kind: String,
    /// `failed` or `lost`. A lost task is an at-most-once task that may or may not have run.
    pub state: TaskState,
    /// The error message, with numbers, paths and quoted strings replaced by `…`. Empty for lost tasks.
    pub pattern: String,
    /// The error of the newest task, at most 300 characters.
    pub example: String,
    /// The ids of the tasks, oldest first. You can pass them to `/v1/tasks:replay` or `/v1/tasks:drop`.
    pub tasks: Vec<String>,
    /// The cluster time at which the last of these tasks finished, in milliseconds.
    pub ended_ms: u64,
    /// True if the newest task was still waiting for its dependencies when it failed.
    #[serde(skip_serializing_if = "Not::not")]
    pub needs_others: bool,
}
