//! The erasure of ended tasks: `/v1/tasks:erase`.

use serde::{Deserialize, Serialize};

use crate::endpoint::Body;
use crate::types::Schema;

endpoints! {
    group "tasks";

    /// Erase ended tasks with their outputs, logs and history, on all nodes. Needs cluster version 9.
    ERASE: Endpoint<(), Body<EraseTasks>, ErasedTasks> = POST "/v1/tasks:erase", "eraseTasks", repeatable;
}

/// Tasks to erase.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EraseTasks {
    /// The ids of the tasks, at most 1000. Their records may have expired.
    pub tasks: Vec<String>,
    /// The time to wait until the nodes have removed the files of all erased tasks, at most a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

/// The result of an erasure. A named task that is neither counted nor kept is unknown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ErasedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of the named tasks that are erased. It includes earlier erasures, unless the token has a prefix.
    pub count: u64,
    /// The named tasks that have not ended and stopped, belong to a job, or are needed by another task.
    pub kept: Vec<String>,
    /// With `wait_ms`: the nodes that have not confirmed the removal. They remove their files as soon as they can.
    pub unreached: Vec<UnreachedNode>,
    /// The places that no erasure reaches, in words.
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
    /// The reason, in words.
    pub reason: String,
}

impl UnreachedNode {
    /// Joins the name of a node and the reason.
    #[must_use]
    pub fn new(node: String, reason: String) -> Self {
        Self { node, reason }
    }
}
