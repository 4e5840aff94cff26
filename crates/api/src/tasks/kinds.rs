//! Task types and drained workers: `/v1/kinds`, `/v1/nodes/{node}/drain` and `undrain`.
//!
//! To *hand over* its files, a node copies task outputs and logs to other voters or to the output store, so that they
//! outlive the node.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_state::{KindPause, KindView};

use crate::endpoint::Name;
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "kinds";

    /// List the task types.
    LIST: Endpoint<(), PageQuery, Kinds> = GET "/v1/kinds", "listKinds";

    /// Pause a task type, so that no new attempts start.
    PAUSE: Endpoint<Name, (), ChangedKind> = POST "/v1/kinds/{kind}/pause", "pauseKind", repeatable;

    /// Drain a task type, so that no new tasks are accepted.
    DRAIN: Endpoint<Name, (), ChangedKind> = POST "/v1/kinds/{kind}/drain", "drainKind", repeatable;

    /// Resume a paused or draining task type.
    RESUME: Endpoint<Name, (), ChangedKind> = POST "/v1/kinds/{kind}/resume", "resumeKind", repeatable;

    group "administration";

    /// Drain a node, so that it gets no new attempts, even after a restart. Once idle, it starts to hand over its
    /// files.
    DRAIN_NODE: Endpoint<Name, DrainQuery, DrainedNode> = POST "/v1/nodes/{node}/drain", "drainNode", repeatable;

    /// Undrain a node, so that it gets attempts again.
    UNDRAIN_NODE: Endpoint<Name, (), DrainedNode> = POST "/v1/nodes/{node}/undrain", "undrainNode", repeatable;
}

rows!(Kinds<Kind> in kinds);

query! {
    /// The query of [`DRAIN_NODE`].
    DrainQuery {
        /// The maximum time to wait for the node's attempts to finish, up to one minute.
        wait: Option<Duration>,
    }
}

words! {
    /// The state of a task type.
    KindState {
        /// Tasks are accepted, and their attempts start.
        Open = "open",
        /// Tasks are accepted, but no attempt starts.
        Paused = "paused",
        /// New tasks are rejected. Existing tasks continue.
        Draining = "draining",
    }
}

/// A task type. The API calls it a kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Kind {
    /// The name of the task type.
    pub kind: String,
    /// The state of the task type.
    pub state: KindState,
    /// The number of tasks that wait for a worker.
    pub pending: u64,
    /// The number of tasks that are assigned to a worker.
    pub assigned: u64,
    /// The number of live nodes that run this task type.
    pub nodes: u32,
}

/// One page of task types, sorted by name. A task type is listed if a live node runs it, if it has unfinished tasks, or
/// if it is paused.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Kinds<T = Kind> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The task types.
    pub kinds: Vec<T>,
    /// The value of `after` for the next page, if there may be more task types.
    pub next: Option<String>,
}

/// The state of a node after it was drained or undrained.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DrainedNode {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// True if the worker gets no tasks.
    pub is_drained: bool,
    /// The number of tasks that are still assigned to the worker.
    pub running: u32,
    /// The number of files that the node still has to hand over. Present after a drain, if the node has reported the
    /// number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_outputs: Option<u64>,
    /// An explanation if several nodes have the given name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A task type after its state was changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangedKind {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the task type.
    pub kind: String,
    /// The new state.
    pub state: KindState,
}

impl From<KindView> for Kind {
    fn from(KindView { kind, pause, pending, assigned }: KindView) -> Self {
        // The view does not contain the number of nodes, so the caller must set it.
        Self { kind, state: pause.into(), pending, assigned, nodes: 0 }
    }
}

impl From<Option<KindPause>> for KindState {
    fn from(pause: Option<KindPause>) -> Self {
        match pause {
            None => Self::Open,
            Some(KindPause::Paused) => Self::Paused,
            Some(KindPause::Draining) => Self::Draining,
        }
    }
}
