//! The hello: the first messages on every stream, before ractor_cluster uses it. They identify both sides and decide
//! whether the stream becomes a link.
//!
//! 1. The *dialler*, the side that has opened the connection, sends its [`Hello`].
//! 2. The other side responds with its own hello, and with a refusal if it has a reason.
//! 3. Two nodes exchange their histories (see `copies/histories.rs`).
//! 4. The dialler sends its `Decision`: the stream becomes a link, or is closed.
//!
//! So a node can find out which node is at an address without making a link, even if the address turns out to be its
//! own. If there are two streams between the same nodes, one is closed before it becomes a link.
//!
//! The *cookie* is a hash of the cluster's name and secret. It is not sent. A hello carries a `proof` that is computed
//! from it, so two processes notice if they were started with different secrets.
//!
//! # Invariants
//!
//! * No message of the hello but a history is longer than [`MAX_HELLO`] bytes, and the whole hello takes at most
//!   [`DEADLINE`].
//! * Not one byte after the hello is read from the stream.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tenure_protocol::{ClusterId, Incarnation, NodeId, wire};
use tenure_security::CertificateName;

use super::hello_stream::HelloStream;
use crate::links::table::are_compatible;
use crate::links::{LinkIdentity, LinkRole, Refusal};

/// The identity of one side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    /// The protocol version, [`VERSION`].
    pub version: u8,
    /// The cluster name with which it was started.
    pub cluster_name: String,
    /// Its cluster, zero if it is in none yet.
    pub cluster: ClusterId,
    /// Its node id.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Node, worker with a join token, or client.
    pub role: LinkRole,
    /// The address at which it listens. If the IP is unspecified, the source address of the stream is used.
    pub addr: SocketAddr,
    /// The random part of its gateway's name. It differs in every process, so a gateway is never confused with another
    /// one. See also [`HISTORY_MARK`].
    pub gateway: u64,
    /// Its random number for the link. The peer writes this number into each envelope that it sends.
    pub link: u64,
    /// The [`proof`] of the secret, for this node and link.
    pub proof: u64,
}

/// The response of the side that was dialled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Answer {
    /// Its identity.
    pub hello: Hello,
    /// The reason why it refuses a link.
    pub refusal: Option<Refusal>,
}

/// The decision of the dialler after the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Decision {
    /// This stream becomes a link.
    Link,
    /// The dialler closes the stream without making a link.
    Leave,
    /// The dialler was refused as a node of another cluster, but one of its voters belongs at the dialled address.
    Claim,
}

impl Hello {
    /// Creates the hello of a process that listens at `addr`, with a new random number for the link.
    pub(super) fn new(identity: &LinkIdentity, addr: SocketAddr, gateway: u64, cookie: &str) -> Self {
        let LinkIdentity { cluster_name, cluster, node, incarnation, role } = identity.clone();
        let link = rand::random();
        let proof = proof(cookie, node, link);
        Self { version: VERSION, cluster_name, cluster, node, incarnation, role, addr, gateway, link, proof }
    }

    /// Returns the address of the sender, if its hello came from `from`.
    pub(super) fn address(&self, from: SocketAddr) -> SocketAddr {
        match self.role {
            LinkRole::Client => from,
            LinkRole::Node | LinkRole::Worker if self.addr.ip().is_unspecified() => {
                SocketAddr::new(from.ip(), self.addr.port())
            }
            LinkRole::Node | LinkRole::Worker => self.addr,
        }
    }

    /// Returns true if the sender is a node, and its build compares histories.
    pub(super) fn sends_history(&self) -> bool {
        self.gateway >> 32 == HISTORY_MARK && self.role.is_node()
    }

    /// Returns the name that the certificate of the sender must have.
    pub(super) fn name(&self) -> CertificateName {
        name(&self.cluster_name, self.node, self.role)
    }

    /// Returns the reason why a link between `self` and `theirs` is impossible, if there is one.
    pub(super) fn refusal(&self, theirs: &Self, cookie: &str) -> Option<Refusal> {
        if theirs.version != VERSION {
            return Some(Refusal::OtherVersion {
                older: VERSION.min(theirs.version),
                newer: VERSION.max(theirs.version),
            });
        }
        if theirs.cluster_name != self.cluster_name {
            return Some(Refusal::OtherName { theirs: theirs.cluster_name.clone() });
        }
        if theirs.proof != proof(cookie, theirs.node, theirs.link) {
            return Some(Refusal::OtherSecret);
        }
        // The two must be in the same cluster, unless one of them is in none yet.
        if !are_compatible(self.cluster, theirs.cluster) {
            return Some(Refusal::OtherCluster { theirs: theirs.cluster });
        }
        // Two processes use the same identity. On one machine the lock of the data directory prevents that, so the
        // directory was copied.
        if theirs.node == self.node && theirs.incarnation != self.incarnation {
            return Some(Refusal::OldIncarnation { newer: theirs.incarnation.max(self.incarnation) });
        }
        None
    }
}

/// Returns a new value for [`Hello::gateway`].
pub(super) fn new_gateway() -> u64 {
    (HISTORY_MARK << 32) | u64::from(rand::random::<u32>())
}

/// Returns the name of a process in its certificate.
pub(super) fn name(cluster: &str, node: NodeId, role: LinkRole) -> CertificateName {
    let role = match role {
        LinkRole::Node => "member",
        LinkRole::Client => "client",
        LinkRole::Worker => "worker",
    };
    CertificateName::new(cluster, node, role)
}

/// Returns a hash that shows that a node was started with the same cluster name and secret. The proof keeps a wrongly
/// configured node from replacing links. It does not protect against an attacker who can read the stream.
pub(super) fn proof(cookie: &str, node: NodeId, link: u64) -> u64 {
    let mut hash = Sha256::new();
    hash.update(cookie.as_bytes());
    hash.update(node.0.to_be_bytes());
    hash.update(link.to_be_bytes());
    let digest = hash.finalize();
    u64::from_be_bytes(digest[..8].try_into().expect("a digest is longer than eight bytes"))
}

/// Writes one message of the hello.
pub(super) async fn write<T: Serialize>(stream: &mut HelloStream, message: &T) -> io::Result<()> {
    let frame = frame(message)?;
    stream.write_all(&frame).await
}

/// Returns the bytes that one message of the hello has on a stream.
pub(super) fn frame<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    let body = wire::encode(message, MAX_HELLO).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let length = u16::try_from(body.len()).expect("a hello is shorter than 64 KiB");
    let mut frame = Vec::with_capacity(body.len() + 6);
    frame.extend_from_slice(&MAGIC);
    frame.extend_from_slice(&length.to_be_bytes());
    frame.extend_from_slice(&body);
    Ok(frame)
}

/// Reads one message of the hello.
///
/// # Errors
///
/// `InvalidData` if the other side does not use this protocol, `UnexpectedEof` if it closed the stream. [`refusal`]
/// returns the reason.
pub(super) async fn read<T: DeserializeOwned>(stream: &mut HelloStream) -> io::Result<T> {
    // A message begins with the four magic bytes and the length of its body in two bytes.
    let mut head = [0; 6];
    stream.read_exact(&mut head).await?;
    let length = usize::from(u16::from_be_bytes([head[4], head[5]]));
    if head[..2] == TLS_ALERT {
        return Err(io::Error::new(io::ErrorKind::InvalidData, Refusal::SecretNeeded));
    }
    if head[..4] != MAGIC || length > MAX_HELLO {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a hello"));
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    wire::decode(&body, MAX_HELLO).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Converts the I/O error of a hello, or of the TLS handshake before it, into a refusal. Returns `None` if the stream
/// only ended.
pub(super) fn refusal(error: &io::Error) -> Option<Refusal> {
    // The error may wrap a refusal, as in `read`, or report an untrusted certificate. Any other invalid data means that
    // the peer does not speak this protocol at all, which is `Refusal::Version`.
    let known = error.get_ref().and_then(|inside| inside.downcast_ref::<Refusal>()).cloned();
    let untrusted = || tenure_security::distrust(error).map(|why| Refusal::Untrusted { why });
    known.or_else(untrusted).or_else(|| (error.kind() == io::ErrorKind::InvalidData).then_some(Refusal::Version))
}

/// The version of the hello, which is the same in all builds. The encodings of the other messages follow from the
/// version of the cluster (`tenure_protocol::version`).
pub(super) const VERSION: u8 = 2;

/// The upper half of [`Hello::gateway`] in a build that compares histories. The builds of cluster version 11 refuse a
/// hello with another version or a further field, and choose all 64 bits at random.
const HISTORY_MARK: u64 = 0x4849_5354;

/// Limit for the whole hello.
pub(super) const DEADLINE: Duration = Duration::from_secs(3);

/// The longest cluster name, in bytes.
pub(super) const MAX_NAME: usize = 255;

/// The longest message of the hello, in bytes. It is enough for a name, its repetition in a refusal, and the other
/// fields.
const MAX_HELLO: usize = 1024;

pub(super) const MAGIC: [u8; 4] = *b"TENU";

/// The first bytes of a TLS alert. A process that encrypts its links sends one if it receives a plain hello instead of
/// a TLS handshake.
const TLS_ALERT: [u8; 2] = [0x15, 3];
