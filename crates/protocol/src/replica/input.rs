//! Inputs of a replica, and the status that it reports.
//!
//! The *replica* is the state machine that runs consensus and applies the log on one node. An *image* is the encoded
//! state, as in a snapshot. A node *without a place in the log* is neither a voter nor a learner.
//!
//! Inputs come from other replicas, from clients, from this node's store, links and gossip, and from the *master*, the
//! state machine beside the leader's replica that assigns tasks. The master's decisions carry their epoch, so that the
//! replica can drop them if that epoch has ended. Labels such as F7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{AppliedEntry, ClockMessage, Departure, WrongClock};
use crate::client::{Request, Response};
use crate::history::{History, Span};
use crate::master::WorkerRenewal;
use crate::types::{Epoch, Incarnation, NodeId};
use crate::version::Version;
use crate::waits::TaskWait;
use crate::{archive, consensus, founding, image};
use tenure_state::Command;

/// Inputs of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A deadline may have passed.
    Tick,
    /// A consensus message from another replica.
    Consensus {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: consensus::Message,
    },
    /// A message from another replica about the bootstrap of the cluster or about its master.
    Founding {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: founding::Message,
    },
    /// A message from another replica about an image of the state.
    Image {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: image::Message,
    },
    /// A message about the archive, from another replica or from the archiver of this node's files.
    Archive {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: archive::Message,
    },
    /// The master's announcement to a node without the log.
    Leads {
        /// The authenticated sender.
        from: NodeId,
        /// The committed entries of its epoch.
        span: Span,
    },
    /// A message from another replica about wall clocks.
    Clock {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: ClockMessage,
    },
    /// A message from another replica about its shutdown.
    Departure {
        /// The authenticated sender.
        from: NodeId,
        /// The incarnation of the sender.
        incarnation: Incarnation,
        /// The progress of its shutdown.
        departure: Departure,
    },
    /// A node with the log has reported the least progress among the other nodes that shut down.
    SlowestDeparture(Departure),
    /// The store has finished work on an image.
    ImageDone(image::ImageWorkDone),
    /// A heavy entry has been applied on a separate thread, as the replica requested with an
    /// [`Errand`](super::Errand).
    Applied(Box<AppliedEntry>),
    /// The node at an address of the join list is known. It may be this node.
    Resolved {
        /// The position of the address in the join list, counted from zero.
        place: usize,
        /// The node at this address.
        node: NodeId,
    },
    /// An operator's order to bootstrap the cluster without these addresses of the join list (F1 in
    /// `docs/internals/rules.md`).
    FoundWithout {
        /// The positions of the addresses in the join list, counted from zero.
        places: BTreeSet<usize>,
    },
    /// Gossip or a link has shown a cluster with the same name. This node must never bootstrap another one.
    ClusterExists,
    /// Another cluster with the same name has a voter that belongs at this node's address.
    Claimed {
        /// The other cluster.
        cluster: crate::types::ClusterId,
    },
    /// A client's request, direct or forwarded.
    Request {
        /// The authenticated sender: the client itself, or the node that forwards. For its own client, it is this node.
        from: NodeId,
        /// The request.
        request: Request,
    },
    /// The response to a request that this node has forwarded to the leader.
    Response(Response),
    /// Decisions of the master, in order.
    Propose {
        /// The epoch in which they were made (F7).
        epoch: Epoch,
        /// The decisions.
        commands: Vec<Command>,
    },
    /// The master's request to renew the sessions of workers. The response is [`crate::master::Input::Renewed`].
    Renew {
        /// The epoch of the master.
        epoch: Epoch,
        /// The requests of the workers.
        renewals: Vec<WorkerRenewal>,
    },
    /// Changes the voters and learners, as decided in this epoch. [`Status::voters`] shows the result.
    Configure {
        /// The epoch in which this was decided (F7).
        epoch: Epoch,
        /// The new voters and learners.
        target: consensus::TargetConfig,
    },
    /// Transfers leadership, so that another node becomes the master.
    Transfer {
        /// The transfer target. With `None`, the best one is chosen.
        to: Option<NodeId>,
    },
    /// This node is about to stop. From here on, it starts an election only if the cluster has had no leader for long,
    /// and it is no transfer target. It keeps a leadership that it has until it is told to transfer it.
    Leave,
    /// The shutdown of this node has made this progress. [`Status::is_needed`] says when the node may exit.
    Depart(Departure),
    /// The master of this epoch has stopped, as the replica has requested before a leadership transfer.
    Surrendered {
        /// Its epoch.
        epoch: Epoch,
    },
    /// The master's grants for tasks that are being submitted. The replica has announced these tasks with
    /// [`crate::master::Input::Submitting`], so that the grants can follow the submissions in the same entry.
    Placed {
        /// The epoch in which they were decided (F7).
        epoch: Epoch,
        /// The grants. There are none if no worker has a free slot.
        commands: Vec<Command>,
    },
    /// The master's response to [`crate::master::Input::Explain`], with which a client asks why tasks wait.
    Explained {
        /// The number of the request.
        context: u64,
        /// The reasons. `None` if this node is not master.
        waits: Option<Vec<TaskWait>>,
    },
    /// The store has made all batches of writes up to this one durable.
    Persisted {
        /// The number of the batch.
        seq: u64,
    },
    /// The store has failed permanently.
    StorageFailed {
        /// The error message of the store.
        why: String,
    },
    /// A node seems to be dead; see [`consensus::Input::Evidence`].
    Evidence {
        /// The node.
        node: NodeId,
        /// The incarnation that seems to be dead.
        incarnation: Incarnation,
    },
    /// The link that comes up next is to a node with an older build.
    OlderPeer {
        /// The peer.
        node: NodeId,
        /// The newest cluster version that its build may speak.
        speaks: Version,
    },
    /// The link that comes up next is to a node with this history.
    PeerHistory {
        /// The peer.
        node: NodeId,
        /// The history that it has sent when the link opened.
        history: History,
    },
    /// A link to this peer came up.
    LinkUp {
        /// The peer.
        node: NodeId,
        /// The incarnation of the peer.
        incarnation: Incarnation,
    },
    /// The link to this peer broke.
    LinkDown {
        /// The peer.
        node: NodeId,
    },
    /// Gossip reports a member, alive or gone.
    Member {
        /// The member.
        node: NodeId,
        /// The address of the member.
        address: SocketAddr,
        /// A hash of the member's name. It is equal for two members with the same name.
        name: u64,
        /// True if the member is alive.
        is_alive: bool,
        /// True if the member is ephemeral: it loses its data when it restarts.
        is_ephemeral: bool,
        /// True if the member is an observer: it needs the log also while it has no vote.
        is_observer: bool,
    },
    /// Gossip has forgotten a member.
    Forgotten {
        /// The member.
        node: NodeId,
    },
    /// Gossip suspects that a node has failed.
    Suspected {
        /// The suspected node.
        node: NodeId,
    },
}

/// The state of the cluster as one node knows it, read at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Status {
    /// The id of the cluster.
    pub cluster: crate::types::ClusterId,
    /// The role of this node.
    pub role: crate::effects::Role,
    /// The epoch.
    pub epoch: Epoch,
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// On a voter: true if the epoch began with a leadership transfer instead of a timeout.
    pub follows_transfer: bool,
    /// True if that leader works as master, as far as this node can know. The leader itself checks that its no-op is
    /// applied and that a quorum answers. The other nodes check that they heard from it within the election timeout.
    /// For nodes without a place in the log, this time is two renewal periods longer. A node with the
    /// log must also have reached the floor of the cluster versions.
    pub master_fresh: bool,
    /// On the leader: the remaining time of the lease in milliseconds, or zero without a valid lease.
    pub lease_ms: u64,
    /// The commit index.
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The hash of the state at `applied`.
    pub state_hash: u64,
    /// The revision at `applied`.
    pub revision: u64,
    /// The role of this node in the log: voter, learner or neither.
    pub part: crate::effects::Part,
    /// The voters, as far as this node knows. A node without a place in the log does not know them.
    pub voters: Vec<NodeId>,
    /// The learners, which hold the log without a vote.
    pub learners: Vec<NodeId>,
    /// On the leader: the voters that answered within the election timeout.
    pub heard: Vec<NodeId>,
    /// On the leader: the other voters in `heard`, except those that should not take over because they shut down.
    pub successors: Vec<NodeId>,
    /// True if this node has finished its work in a shutdown, but other nodes that shut down still need its vote.
    pub is_needed: bool,
    /// The least progress among the other nodes that shut down, for which the last host of an actor waits.
    pub slowest_departure: Departure,
    /// The last entry that was removed from this node's log. The log begins after it.
    pub log_base: u64,
    /// The last entry in this node's own snapshot, zero if it has none.
    pub snapshot: u64,
    /// The image that this node receives, if the other nodes have removed log entries that it lacks.
    pub fetching: Option<Fetching>,
    /// The event that this node waits for, until it has heard a master or holds a log.
    pub waits_for: Option<founding::BootstrapWait>,
    /// True if this node is a voter and has caught up: at some time since its process began, it held everything that
    /// the leader had committed. "Seated" is the released name for this.
    pub is_seated: bool,
    /// True if this process has once held everything that the leader had committed.
    pub has_caught_up: bool,
    /// The index of a committed entry that a peer has named, but that this node's log lacks. Until it has this entry,
    /// the node votes for no candidate whose log ends before it (E10, E13).
    pub lacks: Option<u64>,
    /// A peer that has seen a committed entry which a majority of the voters lacks. Their disks have gone back in time,
    /// and only a voter that still has the entry can become the master (F46).
    pub gone_back: Option<NodeId>,
    /// The nodes whose wall clocks differ from the majority of the voters, at most 16. A node without the log knows of
    /// none.
    pub wrong_clocks: Vec<WrongClock>,
    /// The version of the cluster, as far as this node has applied the log.
    pub version: Version,
}

/// The progress of an image that this node receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fetching {
    /// The node that sends it.
    pub from: NodeId,
    /// The last entry in it.
    pub last: u64,
    /// The number of chunks that are staged, that is, stored but not installed yet.
    pub staged: u32,
    /// The number of all chunks, or zero before the first one has arrived.
    pub count: u32,
}
