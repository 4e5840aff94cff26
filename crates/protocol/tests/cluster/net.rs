//! The links between processes.
//!
//! # Invariants
//!
//! * Messages between a master and a worker keep their order on a link, and are lost with it (F8).
//! * If the connection is cut, no process is told. The link breaks only by its own deadline.

use std::collections::VecDeque;

use tenure_protocol::NodeId;
use tenure_protocol::message::Body;

/// The links of a world.
pub struct Net {
    hosts: usize,
    sides: Vec<Side>,
    generation: u64,
}

/// One direction between two processes, from the sender's view.
#[derive(Clone, Default)]
pub struct Side {
    /// The link that this side knows.
    pub link: Option<Link>,
    /// The time since which no message passes in this direction.
    pub cut: Option<u64>,
    /// True if the network drops all messages of the present link, although a new link would work.
    pub is_forgotten: bool,
    /// True if an attempt to connect is scheduled.
    pub is_connecting: bool,
    /// Arrival time of the last ordered message.
    pub last: u64,
    /// Ordered messages that wait for the end of a cut.
    pub stuck: VecDeque<Body>,
}

/// A link as one side sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Grows with every new link anywhere.
    pub generation: u64,
    /// The peer's identity.
    pub peer: NodeId,
    /// The incarnation of the peer.
    pub peer_run: u64,
}

impl Net {
    /// Creates a network without links.
    pub fn new(hosts: usize) -> Self {
        Self { hosts, sides: vec![Side::default(); hosts * hosts], generation: 0 }
    }

    /// Returns the direction from one host to another.
    pub fn side(&self, from: usize, to: usize) -> &Side {
        &self.sides[from * self.hosts + to]
    }

    /// Returns the direction from one host to another, to change it.
    pub fn side_mut(&mut self, from: usize, to: usize) -> &mut Side {
        &mut self.sides[from * self.hosts + to]
    }

    /// Returns true if no message passes in at least one direction.
    pub fn is_cut(&self, a: usize, b: usize) -> bool {
        self.side(a, b).cut.is_some() || self.side(b, a).cut.is_some()
    }

    /// Returns true if both sides know the same link.
    pub fn is_linked(&self, a: usize, b: usize) -> bool {
        let (one, other) = (self.side(a, b).link, self.side(b, a).link);
        one.is_some_and(|one| other.is_some_and(|other| one.generation == other.generation))
    }

    /// Creates a link that both sides know. Returns its generation.
    pub fn connect(&mut self, a: (usize, NodeId, u64), b: (usize, NodeId, u64)) -> u64 {
        self.generation += 1;
        let generation = self.generation;
        for (from, (to, peer, peer_run)) in [(a.0, b), (b.0, a)] {
            let side = self.side_mut(from, to);
            side.link = Some(Link { generation, peer, peer_run });
            side.stuck.clear();
            (side.last, side.is_forgotten) = (0, false);
        }
        generation
    }

    /// Removes the link on one side, and returns it.
    pub fn drop_side(&mut self, from: usize, to: usize) -> Option<Link> {
        let side = self.side_mut(from, to);
        side.stuck.clear();
        side.link.take()
    }
}
