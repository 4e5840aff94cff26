//! The erasure of finished tasks: `/v1/tasks:erase`.

use serde::{Deserialize, Serialize};

use crate::endpoint::UnparsedBody;
use crate::tasks::history::HistoryGap;
use crate::types::Schema;

endpoints! {
    group "tasks";

    /// Erase finished tasks, including their children, hooks, undo tasks, outputs, logs, history and events.
    ERASE: Endpoint<(), UnparsedBody<EraseTasks>, ErasedTasks> = POST "/v1/tasks:erase", "eraseTasks", repeatable;
}

/// Tasks to erase.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EraseTasks {
    /// The ids of the tasks, at most 1000. You can include tasks whose records have already expired.
    #[serde(default)]
    pub tasks: Vec<String>,
    /// An idempotency key. All tasks that were submitted with it are erased, and so are their replays. If one of them
    /// has not finished, all of them are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The maximum time to wait for the nodes to remove the files of all erased tasks, up to one minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

/// The result of an erasure. A requested task that is neither included in `count` nor listed in `kept` is unknown to
/// the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ErasedTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of requested tasks that are erased, including all runs of `key`. It includes tasks that an earlier
    /// request erased, if they are named by id and the client's token is not restricted to a prefix.
    pub count: u64,
    /// The requested tasks that were not erased, because they have not finished and stopped, belong to a job, or are
    /// needed by another task.
    pub kept: Vec<String>,
    /// The number of related tasks that were erased as well: the children, hooks and undo tasks of the erased tasks,
    /// directly or indirectly.
    pub related: u64,
    /// The related tasks that were not erased, for the same reasons as `kept`. Erase them later by their ids.
    pub kept_related: Vec<String>,
    /// The replays of the tasks that were erased by id. A replay is a separate run, so it is not erased.
    pub replays: Vec<String>,
    /// The gaps in the history in which the search may have missed earlier runs or related tasks.
    pub gaps: Vec<HistoryGap>,
    /// With `wait_ms`: the nodes that have not confirmed the removal. These nodes remove their files as soon as they
    /// can.
    pub unreached: Vec<UnreachedNode>,
    /// Descriptions of the places that an erasure does not reach, and where data may therefore remain.
    pub remains: Vec<String>,
}

/// A node that may still have files of erased tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UnreachedNode {
    /// The name of the node.
    pub node: String,
    /// A human-readable reason.
    pub reason: String,
}

impl UnreachedNode {
    /// Joins the name of a node and the reason.
    #[must_use]
    pub fn new(node: String, reason: String) -> Self {
        Self { node, reason }
    }
}
