//! The packets between simulated nodes, their addresses, and the count of traffic.

use std::net::{Ipv4Addr, SocketAddr};

use tenure_protocol::message::Body;
use tenure_protocol::{NodeId, wire};

/// A packet. It arrives in the next round, unless its receiver has stopped.
pub enum Packet {
    /// A datagram of gossip.
    Datagram(Vec<u8>),
    /// The request for a link.
    Dial,
    /// The response to it.
    Accept,
    /// A message on a link.
    Message(Box<Body>),
    /// The end of a link.
    Close,
    /// The end of a link with evidence that the sender's process has died.
    Reset,
}

/// The packets that a node has sent and received.
#[derive(Clone, Copy, Default)]
pub struct Traffic {
    pub messages: usize,
    pub bytes: usize,
}

impl Traffic {
    pub fn count(&mut self, packet: &Packet) {
        self.messages += 1;
        self.bytes += match packet {
            Packet::Datagram(bytes) => bytes.len(),
            Packet::Message(body) => wire::encode(body, wire::MAX_ENCODED).expect("a message fits a frame").len(),
            Packet::Dial | Packet::Accept | Packet::Close | Packet::Reset => 0,
        };
    }
}

/// Returns the id of the node with this index. It is as long as a real one, and ends with the index.
pub fn id_of(index: usize) -> NodeId {
    NodeId((index as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) << 16 | index as u64)
}

pub fn index_of(node: NodeId) -> usize {
    usize::from(node.0 as u16)
}

pub fn address_of(node: NodeId) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, FIRST_PORT + node.0 as u16).into()
}

pub fn node_at(address: SocketAddr) -> NodeId {
    id_of(usize::from(address.port() - FIRST_PORT))
}

/// Returns the addresses of the first voters.
pub fn join_list() -> impl Iterator<Item = SocketAddr> {
    (0..VOTERS).map(id_of).map(address_of)
}

pub const VOTERS: usize = 3;

const FIRST_PORT: u16 = 10_000;
