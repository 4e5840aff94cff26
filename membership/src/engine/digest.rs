//! The comparison of large member tables by checksums, so that two nodes exchange only the parts that differ.
//!
//! Gossip can miss an update, so nodes compare their tables from time to time. A table is divided into `PARTS` parts by
//! the hashes of the node ids.
//!
//! 1. A node sends one checksum of its table. In a quiet cluster, the receiver has the same checksum, and the
//!    comparison ends.
//! 2. Otherwise the receiver responds with a checksum for each part.
//! 3. The first node sends the entries of the parts that differ, and then its own checksums.
//! 4. The receiver sends the entries of the parts that still differ.
//!
//! No node keeps state about a comparison. A message is only ever answered with a message of a later step, so every
//! comparison ends.

use std::net::SocketAddr;

use super::sync::ENTRIES_PER_ROUND;
use super::table::{PARTS, checksum, part_of};
use super::{Engine, GossipEffects};
use crate::member::MemberState;
use crate::packet::Message;

impl Engine {
    /// Begins a comparison (step 1).
    pub(super) fn send_digest(&mut self, to: SocketAddr, effects: &mut GossipEffects) {
        let sum = self.digest();
        self.send_message(to, &Message::Digest { sum }, effects);
    }

    /// Handles the checksum of another node's whole table (step 2).
    pub(super) fn on_digest(&mut self, from: SocketAddr, sum: u32, effects: &mut GossipEffects) {
        if sum != self.digest() {
            self.send_sums(from, true, effects);
        }
    }

    /// Handles the checksums of another node's parts: step 3 if `wants_reply` is true, and otherwise step 4.
    pub(super) fn on_parts(
        &mut self,
        from: SocketAddr,
        theirs: &[u32],
        wants_reply: bool,
        effects: &mut GossipEffects,
    ) {
        if !theirs.len().is_power_of_two() || theirs.len() > PARTS {
            self.stats.malformed += 1;
            return;
        }
        // Each of the sender's checksums covers `width` adjacent parts.
        let (ours, width) = (self.sums(theirs.len()), PARTS / theirs.len());
        let differing = (0..PARTS).filter(|part| ours[part / width] != theirs[part / width]).collect();
        self.send_parts(from, Vec::new(), differing, ENTRIES_PER_ROUND, effects);
        if wants_reply {
            self.send_sums(from, false, effects);
        }
    }

    fn send_sums(&mut self, to: SocketAddr, wants_reply: bool, effects: &mut GossipEffects) {
        let sums = self.sums(self.peers.active().len().next_power_of_two().min(SUMS_MAX));
        self.send_message(to, &Message::Parts { sums, wants_reply }, effects);
    }

    /// Returns one checksum of the whole table and the master's epoch, so that a missed election also shows.
    fn digest(&self) -> u32 {
        let epoch = self.broadcasts.lock().master.map_or(0, |(epoch, _)| epoch.0);
        self.sums(1)[0] ^ epoch as u32
    }

    /// Returns the checksums of `count` equal parts of the active members, including this node.
    fn sums(&self, count: usize) -> Vec<u32> {
        let mut sums = self.peers.sums();
        sums[part_of(self.me().node)] ^= checksum(self.me(), self.generation, MemberState::Alive, self.tags_version);
        sums.chunks(PARTS / count).map(|chunk| chunk.iter().fold(0, |all: u32, sum| all ^ sum)).collect()
    }
}

/// The number of checksums that a node sends at most, so that they fit one datagram.
pub(super) const SUMS_MAX: usize = PARTS / 2;
