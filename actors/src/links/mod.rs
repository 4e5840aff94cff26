//! Links between nodes, over which they exchange messages as bytes.
//!
//! A link connects this process to one process of another node, and may break at any time. The [`Inbox`] reports when a
//! link comes up and goes down, in order with its messages. There are two implementations: [`cluster`] uses
//! ractor_cluster over our own streams, and [`memory`] connects nodes of one process. They share everything above the
//! bare connection.
//!
//! Each message has a *class*: control, data, bulk or application. Each class of a link has a *window*, which limits
//! the messages and bytes that the receiver has not handled yet. A *target* is an address to which this process wants a
//! link.
//!
//! # Invariants
//!
//! * No code outside this directory knows which implementation is used, or that ractor_cluster exists.
//! * At most one link per peer is current. A link to a newer incarnation replaces an older one, unless the older
//!   process is alive at another address. Messages of the replaced link that are still in the inbox are dropped.
//! * The windows of its classes limit the data in flight to a peer. A window opens again only when the consumer drops
//!   the [`Credit`] of a message. So no queue grows without limit, at either end.
//! * Within one class of one link, messages arrive in the order of sending, once or not at all. Across classes and
//!   links there is no order.
//! * Evidence of death is reported only if the peer's side closed the link *and* a new connection to its address was
//!   refused, both seen by this node. A link that this node closed never leads to evidence.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::Pin;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::{ClusterId, Incarnation, NodeId};

pub mod cluster;
mod counts;
mod envelope;
mod failures;
mod inbox;
mod link;
pub mod memory;
mod packet_loss;
pub mod rebind;
mod table;
pub(crate) mod throttle;
mod window;

pub use counts::DropCounts;
pub use failures::{FailingLink, LinkFault, OtherHistory, Troubles};
pub use inbox::{Credit, Inbox};
pub use link::MAX_CONTROL;
pub use packet_loss::PacketLoss;
pub use tenure_protocol::message::MessageClass;

/// Links to other nodes. Events and messages arrive at the [`Inbox`] that was created with it.
pub trait Links: Send + Sync + 'static {
    /// Sends `body`. `Ok` means accepted, not delivered: the link may break before it arrives.
    ///
    /// # Errors
    ///
    /// [`SendError`], and nothing was sent. A full window of the control class is no error: the message is dropped and
    /// counted.
    fn send(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError>;

    /// Like [`Links::send`], but the message may wait for the next [`Links::flush`], to share a frame with others.
    ///
    /// # Errors
    ///
    /// As [`Links::send`].
    fn gather(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        self.send(to, class, body)
    }

    /// Sends all gathered messages.
    fn flush(&self) {}

    /// Sets the addresses to which there must be links. Replaces the previous list; existing links are kept.
    fn set_targets(&self, targets: Vec<DialTarget>);

    /// Sets the targets that are the addresses of voters. A node of another cluster that answers there is told so, and
    /// gets [`LinkEvent::Claimed`].
    fn set_voter_addresses(&self, _addresses: BTreeSet<SocketAddr>) {}

    /// Sets the cluster of this node. Until then it is in none, and accepts nodes of any cluster with its name.
    fn set_cluster(&self, cluster: ClusterId);

    /// For a process that is in no cluster: returns the cluster of the peer from which it has last received a frame, if
    /// there is one.
    fn peers_cluster(&self) -> ClusterId;

    /// For a process that is in no cluster: returns the cluster of a linked node, once that node has named it.
    fn cluster_of(&self, node: NodeId) -> Option<ClusterId>;

    /// Closes the link to `node`, if there is one. It is dialled again if it is still a target.
    fn close(&self, node: NodeId);

    /// Closes the link to `node`, which has turned out to have another history, and lists it in [`Links::troubles`].
    fn refuse_history(&self, node: NodeId) {
        self.close(node);
    }

    /// Finds out in the background if the process at this address has another history, and if so lists it in
    /// [`Links::troubles`].
    fn check_history(&self, _addr: SocketAddr) {}

    /// Closes the link to `node` if nothing was received on it for `silence`. It is called when gossip suspects a node,
    /// because gossip is wrong too often to close an active link.
    fn close_if_silent(&self, node: NodeId, silence: std::time::Duration);

    /// Searches again for evidence of death of a node whose side closed the link. After each such close, the search
    /// runs automatically for a while. Evidence is reported as an event.
    fn probe(&self, node: NodeId);

    /// Returns the peers whose links are up.
    fn peers(&self) -> Vec<Peer>;

    /// Returns the address at which other nodes reach this one.
    fn address(&self) -> SocketAddr;

    /// Returns the numbers of dropped messages since the start.
    fn counts(&self) -> DropCounts;

    /// Returns the failing links, the failing dials and the packet loss.
    fn troubles(&self) -> Troubles {
        Troubles::default()
    }

    /// Returns the handle for exchanging task logs, outputs and files with other nodes. Links in memory have none.
    fn output(&self) -> Option<cluster::FileExchange> {
        None
    }

    /// Closes all links gracefully. Waits for a limited time until the peers have received everything. The inbox ends
    /// after the last event.
    fn shutdown(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

/// The kind of a process: a node, a client, or a worker that has joined with a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LinkRole {
    /// A node. It listens, and other nodes dial it.
    Node,
    /// A process without a node. It dials nodes and is never dialled.
    Client,
    /// A node that has joined with a token and has no secret. It has links only to nodes that hold the log.
    Worker,
}

impl LinkRole {
    /// Returns true if the process listens, and other nodes dial it.
    #[must_use]
    pub fn is_node(self) -> bool {
        matches!(self, Self::Node | Self::Worker)
    }
}

/// The identity that this process reports to its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkIdentity {
    /// The cluster name with which every node of the cluster was started.
    pub cluster_name: String,
    /// The id of the cluster, or [`ClusterId::NONE`] while this node is in none.
    pub cluster: ClusterId,
    /// The id of this node.
    pub node: NodeId,
    /// The incarnation of this process.
    pub incarnation: Incarnation,
    /// The kind of this process.
    pub role: LinkRole,
}

/// The other end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    /// The node.
    pub node: NodeId,
    /// The incarnation of the peer's process.
    pub incarnation: Incarnation,
    /// The kind of the peer's process.
    pub role: LinkRole,
    /// A number that grows with every link of this process, so that two links are never confused.
    pub generation: u64,
    /// The address at which a node listens, or from which a client connected.
    pub addr: SocketAddr,
}

/// An address to which there must be a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DialTarget {
    /// The address to dial.
    pub addr: SocketAddr,
    /// The node that must answer there. `None` is for an address of the join list: any node is accepted, and reported.
    pub node: Option<NodeId>,
}

/// An event on the links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// The peer of the link that comes up next runs an earlier release.
    Older {
        /// The peer of the link.
        peer: Peer,
        /// The newest cluster version that its build may speak.
        speaks: tenure_protocol::version::Version,
    },
    /// The peer of the link that comes up next has this history, which does not conflict with ours.
    History {
        /// The peer.
        node: NodeId,
        /// Its history.
        history: Box<tenure_protocol::history::History>,
    },
    /// A link can be used in both directions.
    Up(Peer),
    /// A link that was up has ended. Messages in flight may or may not have arrived.
    Down {
        /// The peer of the link.
        peer: Peer,
        /// The reason why it ended.
        why: Closed,
    },
    /// This process of the node seems to be dead: its side closed the link, and its address refused a new connection
    /// (F4). This is only a hint from one node. It may allow an earlier election, but never shortens a promise.
    Evidence {
        /// The node.
        node: NodeId,
        /// The incarnation that died.
        incarnation: Incarnation,
    },
    /// A message arrived.
    Message {
        /// The sender and its link. The sender is authenticated as far as the link is.
        peer: Peer,
        /// The class in which it was sent.
        class: MessageClass,
        /// The message.
        body: Bytes,
    },
    /// The window has opened again after a `Busy`, so the sender can try again.
    Writable {
        /// The peer.
        node: NodeId,
        /// The class of this window.
        class: MessageClass,
    },
    /// A node answered at a target address. It may be this node itself. Reported once, and again when the node there
    /// changes.
    Identified {
        /// The target address.
        addr: SocketAddr,
        /// The node that answered.
        node: NodeId,
    },
    /// Another cluster with the same name has a voter that belongs at the address of this node.
    Claimed {
        /// The other cluster.
        cluster: ClusterId,
    },
    /// No link is possible with the process at this address. Reported once per reason.
    Refused {
        /// The address that was dialled.
        addr: SocketAddr,
        /// The reason.
        why: Refusal,
    },
}

/// The reason why a link ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Closed {
    /// The peer's side closed it: end of stream, a reset, or a leave message.
    ByPeer,
    /// This side closed it.
    BySelf,
    /// Nothing was received for too long.
    Idle,
    /// Bytes could not be written, or were not acknowledged, for too long.
    Stalled,
    /// A newer link to the same node replaced it.
    Replaced,
    /// The peer is in another cluster, or has another history of this one.
    OtherCluster,
    /// The peer broke the rules of the link: it exceeded its window or sent an invalid frame.
    Violation,
}

/// The reason why no link is possible.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// The other side was started with another cluster name.
    #[error("it belongs to the cluster named {theirs:?}")]
    OtherName {
        /// The cluster name of the other side.
        theirs: String,
    },
    /// The other side is in another cluster with the same name.
    #[error("it belongs to another cluster of the same name, {theirs}")]
    OtherCluster {
        /// The cluster id of the other side.
        theirs: ClusterId,
    },
    /// The other side was started with another secret.
    #[error("it was started with another secret")]
    OtherSecret,
    /// Another node than the expected one answers at this address.
    #[error("node {found} answers there instead of {expected}")]
    OtherNode {
        /// The expected node.
        expected: NodeId,
        /// The node that answers.
        found: NodeId,
    },
    /// The address is not on loopback, and unencrypted streams may not leave the machine.
    #[error("{0} is not a loopback address, and links are not encrypted")]
    NotLoopback(SocketAddr),
    /// A later incarnation of one of the two nodes is known.
    #[error("a newer incarnation, {newer}, is known")]
    OldIncarnation {
        /// The later incarnation.
        newer: Incarnation,
    },
    /// The other side uses another version of the protocol, or another protocol.
    #[error("it is not a Tenure node, or uses another protocol version")]
    Version,
    /// An earlier process of the node is alive and linked, so the later one runs on a copy of its data directory.
    #[error("this is a copy of the data directory of node {node}, which runs at {at}")]
    RunsElsewhere {
        /// The node.
        node: NodeId,
        /// The address at which the earlier process listens.
        at: SocketAddr,
    },
    /// The other side has no certificate of this cluster, or the certificate of another process.
    #[error("{why}")]
    Untrusted {
        /// A description of the reason.
        why: String,
    },
    /// The other side encrypts its links, and this process has no secret.
    #[error("it was started with a secret, and this process without one")]
    SecretNeeded,
    /// One side is a worker that has joined with a token, and the other one is not a member.
    #[error("a worker that has joined with a token has links only to members")]
    MembersOnly,
    /// One side is a worker that has joined with a token, and the other one does not know which of them are valid.
    #[error("only members that hold the log accept workers that have joined with a token")]
    NoLog,
    /// The worker has not joined, or the member does not know it yet.
    #[error("the worker is not known here, or not yet")]
    UnknownWorker,
    /// An operator has removed the worker.
    #[error("an operator has removed this worker from the cluster")]
    Removed,
    /// The hellos of the two sides have different versions.
    #[error("one side speaks version {older} of the link protocol, and the other one version {newer}")]
    OtherVersion {
        /// The lower version.
        older: u8,
        /// The higher version.
        newer: u8,
    },
    /// The committed entries of the two sides contradict each other.
    #[error("it has another history of this cluster")]
    OtherHistory,
}

/// The reason why a message was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum SendError {
    /// The window is full. Try again after [`LinkEvent::Writable`].
    #[error("the peer is busy")]
    Busy,
    /// There is no link to that node.
    #[error("no link to the peer")]
    NoLink,
    /// The message is longer than [`tenure_protocol::wire::MAX_ENCODED`], or than [`MAX_CONTROL`] in the control class.
    #[error("a message of {len} bytes is too long")]
    TooLong {
        /// Its length in bytes.
        len: usize,
    },
}

#[cfg(test)]
pub(crate) mod tests;
