//! The voters of the cluster, the transfer of the leadership, and the creation of a cluster.

use serde::{Deserialize, Serialize};

use crate::endpoint::{Body, Name};
use crate::types::Schema;

endpoints! {
    group "cluster";

    /// Read the voters and the requested changes.
    GET: Endpoint<(), (), RosterStatus> = GET "/v1/roster", "getRoster";

    group "administration";

    /// Request a vote for a node.
    PROMOTE: Endpoint<Name, (), RosterStatus> = POST "/v1/nodes/{node}/promote", "promoteNode", repeatable;

    /// Request that a node has no vote.
    DEMOTE: Endpoint<Name, (), RosterStatus> = POST "/v1/nodes/{node}/demote", "demoteNode", repeatable;

    /// Let a node give its outputs, failed logs and history to the other voters or the store.
    HAND_OVER: Endpoint<Name, HandOverQuery, HandOver> = POST "/v1/nodes/{node}/hand-over", "handOverFiles", repeatable;

    /// Remove a node from the cluster, unless it has files that it cannot hand over within three seconds.
    REMOVE: Endpoint<Name, RemoveNodeQuery, RosterStatus> = POST "/v1/nodes/{node}/remove", "removeNode", repeatable;

    /// Transfer the leadership.
    TRANSFER: Endpoint<(), Body<TransferTarget>, Transferred> = POST "/v1/master/transfer", "transferMaster" {
        .optional_body()
    };

    /// Create the cluster without some addresses of the join list.
    FOUND: Endpoint<(), Body<Without>, Founded> = POST "/v1/found", "foundCluster", repeatable;
}

query! {
    /// The query of [`HAND_OVER`].
    HandOverQuery {
        /// The `round` of an earlier answer, to read its progress. Without it, a new hand-over begins.
        round: Option<u32>,
    }
}

query! {
    /// The query of [`REMOVE`].
    RemoveNodeQuery {
        /// Removes the node at once, even if files are lost with it.
        force: bool,
        /// The `round` of a hand-over that has just ended. Without it, a new one begins.
        round: Option<u32>,
    }
}

/// The progress of a node that hands its files over.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct HandOver {
    /// The name and version of this document.
    pub schema: Schema,
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// The id of this hand-over.
    pub round: u32,
    /// The number of files that remain. If the node does not answer, the outputs with one copy that it reported last.
    pub files: u64,
    /// Their size, as far as it is known.
    pub bytes: u64,
    /// True until the node has tried all files.
    pub is_working: bool,
    /// The reason why something remains.
    pub obstacle: Option<String>,
}

/// The answer of `GET /v1/roster` and of a change of the voters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RosterStatus {
    /// The name and version of this document.
    pub schema: Schema,
    /// The wanted number of voters, or zero before the cluster is created.
    pub target: u8,
    /// The voters.
    pub voters: Vec<Seat>,
    /// The nodes that hold or receive the log, and do not vote.
    pub learners: Vec<Seat>,
    /// The nodes that an operator does not want as voters.
    pub excluded: Vec<Seat>,
    /// The nodes that an operator wants as voters and that do not vote yet.
    pub preferred: Vec<Seat>,
    /// The reason why the next change of the voters must wait, or null if there is no such change.
    pub waits_for: Option<String>,
    /// The id of the node to change. Only the answer of a change has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// An explanation if several nodes have the given name, or null. Only the answer of a change has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<Option<String>>,
}

/// A node in the list of voters or in a similar list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Seat {
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// True if the node answers the master and keeps up. Null if the master has not checked it.
    pub is_here: Option<bool>,
    /// True if the node is a learner that holds the whole log except the newest entries, so that it can become a voter.
    /// False for a voter. Null if the master has not checked it.
    pub is_caught_up: Option<bool>,
    /// The zone of a voter. Absent if it has none, or has no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// True for a voter that runs with `--never-vote`, and waits for another node to take its seat. Otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub never_votes: bool,
}

/// The body of `POST /v1/master/transfer`. It may be empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferTarget {
    /// The name or id of the new master. By default, it is the voter that holds most of the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The answer of `POST /v1/master/transfer`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Transferred {
    /// The name and version of this document.
    pub schema: Schema,
    /// The id of the new master.
    pub master: String,
    /// The name of the new master.
    pub master_label: String,
    /// The epoch of the new master.
    pub epoch: u64,
    /// The id of the previous master, or null if the node that answers knew none.
    pub from: Option<String>,
}

/// The body of `POST /v1/found`: create the cluster although some addresses will not answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Without {
    /// The addresses of the join list that will not answer.
    pub without: Vec<String>,
}

/// The answer of `POST /v1/found`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Founded {
    /// The name and version of this document.
    pub schema: Schema,
    /// The addresses that the node will not wait for.
    pub without: Vec<String>,
}
