//! The voters of the cluster, leadership transfer, and the bootstrap of a cluster.
//!
//! The *roster* says which nodes vote, and a `Seat` is one node in one of its lists. Before a node is removed, it
//! *hands over* its files: it copies task outputs, logs and its task history to other voters or to the output store.
//! `round` is the id of one such handover.

use serde::{Deserialize, Serialize};

use crate::endpoint::{Name, UnparsedBody};
use crate::types::Schema;

endpoints! {
    group "cluster";

    /// Read the voters, and the requested changes to the voting membership.
    GET: Endpoint<(), (), RosterStatus> = GET "/v1/roster", "getRoster";

    group "administration";

    /// Request that a node becomes a voter.
    PROMOTE: Endpoint<Name, (), RosterStatus> = POST "/v1/nodes/{node}/promote", "promoteNode", repeatable;

    /// Request that a node is not a voter.
    DEMOTE: Endpoint<Name, (), RosterStatus> = POST "/v1/nodes/{node}/demote", "demoteNode", repeatable;

    /// Make a node hand over its outputs, the logs of failed attempts and its history to the other voters or the store.
    HAND_OVER: Endpoint<Name, HandOverQuery, HandOver> = POST "/v1/nodes/{node}/hand-over", "handOverFiles", repeatable;

    /// Remove a node from the cluster, unless it has files that it cannot hand over within three seconds.
    REMOVE: Endpoint<Name, RemoveNodeQuery, RosterStatus> = POST "/v1/nodes/{node}/remove", "removeNode", repeatable;

    /// Transfer leadership to another voter.
    TRANSFER: Endpoint<(), UnparsedBody<TransferTarget>, Transferred> = POST "/v1/master/transfer", "transferMaster" {
        .optional_body()
    };

    /// Bootstrap the cluster without waiting for some addresses of the join list.
    FOUND: Endpoint<(), UnparsedBody<Without>, Founded> = POST "/v1/found", "foundCluster", repeatable;
}

query! {
    /// The query of [`HAND_OVER`].
    HandOverQuery {
        /// The `round` from an earlier response, to read the progress of that handover. Without it, a new handover
        /// starts.
        round: Option<u32>,
    }
}

query! {
    /// The query of [`REMOVE`].
    RemoveNodeQuery {
        /// Removes the node immediately, even if files are lost as a result.
        force: bool,
        /// The `round` of a handover that has just finished. Without it, a new handover starts.
        round: Option<u32>,
    }
}

/// The progress of a node that is handing over its files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct HandOver {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// The id of this handover.
    pub round: u32,
    /// The number of files that remain. If the node is not responding, this is the number of outputs with a single copy
    /// that it last reported.
    pub files: u64,
    /// The total size of these files, as far as it is known.
    pub bytes: u64,
    /// True until the node has tried to hand over every file.
    pub is_working: bool,
    /// The reason why some files remain.
    pub obstacle: Option<String>,
}

/// The response to `GET /v1/roster`, and to a request that changes the voters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RosterStatus {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The target number of voters, or zero before the cluster is created.
    pub target: u8,
    /// The voters.
    pub voters: Vec<Seat>,
    /// The nodes that hold or receive the log, and do not vote.
    pub learners: Vec<Seat>,
    /// The nodes that an operator has excluded from voting.
    pub excluded: Vec<Seat>,
    /// The nodes that an operator has promoted, but that are not voters yet.
    pub preferred: Vec<Seat>,
    /// The reason why the next change to the voters has to wait, or null if no change is waiting.
    pub waits_for: Option<String>,
    /// The id of the node that is promoted or demoted. Included only in the response to a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// An explanation if several nodes have the given name, and otherwise null. Included only in the response to a
    /// change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<Option<String>>,
}

/// A node in one of the lists of the roster, such as the voters or the learners.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Seat {
    /// The id of the node.
    pub node: String,
    /// The name of the node.
    pub label: String,
    /// True if the node responds to the master and keeps up with the log. Null if the master has not checked it.
    pub is_here: Option<bool>,
    /// True if the node is a learner that holds the whole log except the newest entries, so that it can become a voter.
    /// False for a voter. Null if the master has not checked it.
    pub is_caught_up: Option<bool>,
    /// The zone of a voter. Absent if the voter has no zone or no session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// True for a voter that runs with `--never-vote` and is waiting for another node to replace it. Otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub never_votes: bool,
}

/// The body of `POST /v1/master/transfer`. It may be empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferTarget {
    /// The name or id of the new master. The default is the voter with the most complete log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The response to `POST /v1/master/transfer`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Transferred {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the new master.
    pub master: String,
    /// The name of the new master.
    pub master_label: String,
    /// The epoch of the new master.
    pub epoch: u64,
    /// The id of the previous master, or null if the responding node did not know a master.
    pub from: Option<String>,
}

/// The body of `POST /v1/found`, which bootstraps the cluster although some addresses will not respond.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Without {
    /// The addresses in the join list that will not respond.
    pub without: Vec<String>,
}

/// The response to `POST /v1/found`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Founded {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The addresses that the node will not wait for.
    pub without: Vec<String>,
}
