//! Settings, inputs and effects of the gateway. The gateway is a state machine without I/O, and *the caller* is the
//! code that drives it.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::client::CallWork;
use tenure_protocol::replica::TreeNews;
use tenure_protocol::version::Version;
use tenure_state::Answer;

use crate::jaas::Users;
use crate::wire::{FRAME_MAX, Password};

/// Settings of a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The address on which the gateway listens. It is only reported, by the monitoring command `conf`.
    pub address: SocketAddr,
    /// The shortest session timeout. A client that asks for less gets this.
    pub min_timeout: Duration,
    /// The longest session timeout. A client that asks for more gets this.
    pub max_timeout: Duration,
    /// The maximum size of a request, in bytes: `jute.maxbuffer` of ZooKeeper's servers.
    pub max_request: usize,
    /// The maximum size of the reply to a read, in bytes. Java clients reconnect without end if a reply exceeds their
    /// `jute.maxbuffer`.
    pub max_reply: usize,
    /// True if a client must log in by SASL before any other request.
    pub needs_sasl: bool,
    /// The [stored](crate::acl::AuthIdentity::stored) identities of the superusers, which pass every access list.
    pub supers: Vec<String>,
    /// The maximum number of connections.
    pub max_connections: usize,
    /// The memory for the requests, replies and watches of all connections, in bytes. Above it, the connection that
    /// holds the most is closed.
    pub max_bytes: usize,
}

impl Default for Config {
    /// Returns ZooKeeper's own defaults, where it has some.
    fn default() -> Self {
        Self {
            address: SocketAddr::from(([127, 0, 0, 1], 2181)),
            min_timeout: Duration::from_secs(4),
            max_timeout: Duration::from_secs(40),
            max_request: FRAME_MAX,
            max_reply: 256 * 1024 * 1024,
            needs_sasl: false,
            supers: Vec::new(),
            max_connections: 16_384,
            max_bytes: 512 * 1024 * 1024,
        }
    }
}

/// The number of a connection. The caller never uses one twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// An input of the gateway.
#[derive(Debug)]
pub enum Input<'a> {
    /// A client has connected.
    Opened {
        /// The connection.
        id: ConnectionId,
        /// The address of the client.
        peer: SocketAddr,
        /// Random bytes. They become the password if the client opens a session.
        password: Password,
        /// The subject of the client's certificate, if it has shown a valid one.
        subject: Option<String>,
    },
    /// Bytes have arrived. The caller must first pass all [`Input::News`] that the replica had when the bytes arrived.
    /// The gateway answers reads from its own copy of the tree, and the news say until when that copy is current.
    Received(ConnectionId, &'a [u8]),
    /// This many bytes of [`Effect::Send`] have left the process.
    Sent(ConnectionId, usize),
    /// The client has closed the connection, or it broke.
    Closed(ConnectionId),
    /// The replica of this node reports changes of the tree.
    News(TreeNews),
    /// The `Effect::Call` with this number has ended: with a response, or with `None` if its outcome is unknown.
    Answered(u64, Option<Answer>),
    /// The node reports its role in the cluster.
    Ensemble(EnsembleView),
    /// These are the users of SASL from now on. Connections keep their identities.
    Users(Users),
    /// A deadline may have passed.
    Tick,
}

/// An effect of the gateway. The caller carries them out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Sends bytes to a client, and reports them with [`Input::Sent`].
    Send(ConnectionId, Bytes),
    /// Stops reading from a client, because enough of its requests wait.
    Pause(ConnectionId),
    /// Reads from a client again.
    Resume(ConnectionId),
    /// Closes a connection after the bytes that can still be sent. The gateway has forgotten it.
    Close(ConnectionId),
    /// Calls the cluster, and reports the end with [`Input::Answered`].
    Call {
        /// The number of the call.
        call: u64,
        /// The work.
        work: CallWork,
        /// The time after which the caller gives up.
        timeout: Duration,
    },
    /// Writes a line to the log. It names a cause that the protocol cannot tell the client.
    Note(String),
}

/// The role of this node, and its view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnsembleView {
    /// The requests that this node can serve.
    pub service: Service,
    /// The version of the cluster, as far as this node knows it.
    pub version: Version,
    /// Its role.
    pub mode: ServerMode,
    /// The addresses at which the voters reach each other.
    pub voters: Vec<SocketAddr>,
    /// On the leader, the number of other voters that keep up.
    pub synced_followers: usize,
    /// The number of nodes that hold the log without a vote.
    pub observers: usize,
    /// The number of files that the process has open.
    pub open_files: u64,
    /// The maximum number of files that it may have open.
    pub max_open_files: u64,
}

/// The requests that a node can serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    /// None, because the node does not hold the log, or is stopping.
    #[default]
    None,
    /// Reads of clients that accept old data, because the node has had no master for a while.
    ReadOnly,
    /// All requests.
    Full,
}

/// The role of a node, in ZooKeeper's words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServerMode {
    /// The only voter.
    Standalone,
    /// The master among several voters.
    Leader,
    /// Another voter.
    #[default]
    Follower,
    /// A node that holds the log and has no vote.
    Observer,
}
