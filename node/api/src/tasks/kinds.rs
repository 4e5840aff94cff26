//! Kinds of task, and drained workers: `/v1/kinds`, `/v1/nodes/{node}/drain` and `undrain`.

use std::time::Duration;

use protocol::state::{KindPause, KindView};
use serde::{Deserialize, Serialize};

use crate::endpoint::Name;
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "kinds";

    /// List the kinds of task.
    LIST: Endpoint<(), PageQuery, Kinds> = GET "/v1/kinds", "listKinds";

    /// Start no attempts of a kind.
    PAUSE: Endpoint<Name, (), ChangedKind> = POST "/v1/kinds/{kind}/pause", "pauseKind", repeatable;

    /// Accept no new tasks of a kind.
    DRAIN: Endpoint<Name, (), ChangedKind> = POST "/v1/kinds/{kind}/drain", "drainKind", repeatable;

    /// End a pause or a drain.
    RESUME: Endpoint<Name, (), ChangedKind> = POST "/v1/kinds/{kind}/resume", "resumeKind", repeatable;

    group "administration";

    /// Give a node no attempts, even after its restart. If it runs none, it begins to hand its files over.
    DRAIN_NODE: Endpoint<Name, DrainQuery, DrainedNode> = POST "/v1/nodes/{node}/drain", "drainNode", repeatable;

    /// Give a node attempts again.
    UNDRAIN_NODE: Endpoint<Name, (), DrainedNode> = POST "/v1/nodes/{node}/undrain", "undrainNode", repeatable;
}

rows!(Kinds<Kind> in kinds, next |page, _| page.next.as_deref());

query! {
    /// The query of [`DRAIN_NODE`].
    DrainQuery {
        /// The time to wait until its attempts have ended, at most a minute.
        wait: Option<Duration>,
    }
}

words! {
    /// The state of a kind of task.
    KindState {
        /// Tasks are accepted, and their attempts start.
        Open = "open",
        /// Tasks are accepted, but no attempt starts.
        Paused = "paused",
        /// No new task is accepted. Those that exist continue.
        Draining = "draining",
    }
}

/// A kind of task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Kind {
    /// The name of the kind.
    pub kind: String,
    /// The state of the kind.
    pub state: KindState,
    /// The number of tasks that wait for a worker.
    pub pending: u64,
    /// The number of tasks that are assigned to a worker.
    pub assigned: u64,
    /// The number of live nodes that run the kind.
    pub nodes: u32,
}

/// One page of the kinds that live nodes run, or that have unfinished tasks, or are paused, in the order of their
/// names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Kinds<T = Kind> {
    /// The schema of this document.
    pub schema: Schema,
    /// The kinds.
    pub kinds: Vec<T>,
    /// The value of `after` for the next page, if there may be more kinds.
    pub next: Option<String>,
}

/// A node whose worker was drained, or gets tasks again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DrainedNode {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// True if the worker gets no tasks.
    pub is_drained: bool,
    /// The number of tasks that are still assigned to the worker.
    pub running: u32,
    /// The number of files that the node has yet to hand over. Present after a drain, if the node has told it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_outputs: Option<u64>,
    /// An explanation if several nodes have the given name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A kind after a change of its state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangedKind {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the kind.
    pub kind: String,
    /// Its new state.
    pub state: KindState,
}

impl From<KindView> for Kind {
    fn from(KindView { kind, pause, pending, assigned }: KindView) -> Self {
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
