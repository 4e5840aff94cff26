//! The table of all members, with indexes so that the engine need not scan it.
//!
//! The *engine*, the state machine of gossip, stores here what it knows of each other node. A member is *active* if it
//! is alive or suspected, and *absent* if it is down or has left. The indexes list the active members, the absent ones
//! by age, and the *holders*, which are the members that store the replicated log.
//!
//! Gossip can miss an update, so two nodes compare their tables from time to time. Sending a whole table would be
//! costly, so it is divided into [`PARTS`] by the hashes of the node ids, with a checksum for each part. The nodes then
//! send each other only the parts whose checksums differ. That exchange is called *push-pull* (see `digest.rs`).
//!
//! # Invariants
//!
//! * The indexes and the checksums agree with the members, because only `insert` and `remove` change what they cover.
//! * Checksums cover only active members, because nodes forget absent ones at different times.
//! * All releases compute the same checksums and parts.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use foca::State;
use tenure_protocol::split_mix::mix;
use tenure_protocol::{Nanos, NodeId};

use crate::identity::Identity;
use crate::member::{LOG_TAG, Member, MemberState, Tags};

/// The other members, active or absent.
#[derive(Debug)]
pub(super) struct MemberTable {
    /// The members by the hash (`mix`) of their node id, so that a part is a range. The hash has no collisions.
    peers: BTreeMap<u64, MemberRecord>,
    /// The active members, in no particular order.
    active: Vec<NodeId>,
    /// The members that store the log, active or absent.
    holders: BTreeSet<NodeId>,
    /// The members that are down or have left, by [`Absence`], and ordered by the time at which they became absent.
    absent: [BTreeSet<(Nanos, NodeId)>; 3],
    /// For each part, the XOR of the checksums of its active members.
    sums: [u32; PARTS],
}

/// A member, with the data that the engine keeps about it.
#[derive(Clone, Debug)]
pub(super) struct MemberRecord {
    /// Its present identity.
    pub(super) id: Arc<Identity>,
    /// Its refutation counter, which the member increments to refute a suspicion.
    pub(super) generation: u16,
    pub(super) state: MemberState,
    /// The time of the last change of `state`.
    pub(super) since: Nanos,
    /// Round-trip time of the last direct probe that it answered.
    pub(super) rtt_us: Option<NonZeroU32>,
    /// Its tags, such as its label and its HTTP address, as they were last reported to the rest of the node.
    pub(super) tags: Arc<Tags>,
    /// True if this node has ever listed the member as active.
    pub(super) was_active: bool,
    /// Its checksum, if it is active.
    sum: u32,
    /// Its index in `MemberTable::active`, if it is active.
    active_index: u16,
}

/// The kind of an absent member, which decides how long it stays listed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Absence {
    Left,
    Down,
    /// A member with the log that is down or has left.
    Holder,
}

impl MemberTable {
    pub(super) fn new() -> Self {
        Self {
            peers: BTreeMap::new(),
            active: Vec::new(),
            holders: BTreeSet::new(),
            absent: Default::default(),
            sums: [0; PARTS],
        }
    }

    /// Adds or replaces a member. `tags_version` is the version of its tags, which is a part of its checksum.
    pub(super) fn insert(&mut self, mut peer: MemberRecord, tags_version: u64) {
        let node = peer.id.node;
        self.remove(node);
        if peer.holds_log() {
            self.holders.insert(node);
        }
        if let Some(absence) = peer.absence() {
            self.absent[absence as usize].insert((peer.since, node));
        } else {
            peer.sum = checksum(&peer.id, peer.generation, peer.state, tags_version);
            peer.active_index = u16::try_from(self.active.len()).expect("the engine limits the active members");
            self.sums[part_of(node)] ^= peer.sum;
            self.active.push(node);
        }
        self.peers.insert(mix(node.0), peer);
    }

    pub(super) fn remove(&mut self, node: NodeId) -> Option<MemberRecord> {
        let peer = self.peers.remove(&mix(node.0))?;
        self.holders.remove(&node);
        if let Some(absence) = peer.absence() {
            self.absent[absence as usize].remove(&(peer.since, node));
        } else {
            self.sums[part_of(node)] ^= peer.sum;
            self.active.swap_remove(usize::from(peer.active_index));
            // `swap_remove` has moved the last active member into the gap.
            if let Some(moved) = self.active.get(usize::from(peer.active_index)) {
                self.peers.get_mut(&mix(moved.0)).expect("an active member is listed").active_index = peer.active_index;
            }
        }
        Some(peer)
    }

    pub(super) fn set_rtt(&mut self, node: NodeId, rtt: Duration) {
        if let Some(peer) = self.peers.get_mut(&mix(node.0)) {
            peer.rtt_us = NonZeroU32::new(u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX).max(1));
        }
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&MemberRecord> {
        self.peers.get(&mix(node.0))
    }

    pub(super) fn len(&self) -> usize {
        self.peers.len()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &MemberRecord> {
        self.peers.values()
    }

    pub(super) fn active(&self) -> &[NodeId] {
        &self.active
    }

    /// Returns the members with the log, active or absent.
    pub(super) fn holders(&self) -> impl Iterator<Item = &MemberRecord> {
        self.holders.iter().filter_map(|node| self.get(*node))
    }

    pub(super) fn absent(&self, absence: Absence) -> &BTreeSet<(Nanos, NodeId)> {
        &self.absent[absence as usize]
    }

    /// Returns the active members of one of the [`PARTS`].
    pub(super) fn part(&self, part: usize) -> impl Iterator<Item = &MemberRecord> {
        let first = (part as u64) << PART_SHIFT;
        let last = first | ((1 << PART_SHIFT) - 1);
        self.peers.range(first..=last).map(|(_, peer)| peer).filter(|peer| peer.is_active())
    }

    pub(super) fn sums(&self) -> [u32; PARTS] {
        self.sums
    }
}

impl MemberRecord {
    pub(super) fn new(id: Arc<Identity>, generation: u16, state: MemberState, tags: Arc<Tags>, since: Nanos) -> Self {
        Self {
            id,
            generation,
            state,
            since,
            rtt_us: None,
            tags,
            was_active: state.is_active(),
            sum: 0,
            active_index: 0,
        }
    }

    pub(super) fn member(&self) -> Member {
        let Identity { node, incarnation, addr, link, .. } = *self.id;
        let rtt = self.rtt_us.map(|micros| Duration::from_micros(u64::from(micros.get())));
        Member { node, incarnation, addr, link, state: self.state, since: self.since, tags: self.tags.clone(), rtt }
    }

    /// Returns the member as a row of the table of foca, the library that implements SWIM.
    pub(super) fn row(&self) -> foca::Member<Identity> {
        let state = match self.state {
            MemberState::Alive => State::Alive,
            MemberState::Suspect => State::Suspect,
            MemberState::Unreachable | MemberState::Left => State::Down,
        };
        foca::Member::new(*self.id, self.generation, state)
    }

    pub(super) fn is_active(&self) -> bool {
        self.state.is_active()
    }

    pub(super) fn holds_log(&self) -> bool {
        self.tags.contains_key(LOG_TAG)
    }

    fn absence(&self) -> Option<Absence> {
        match self.state {
            MemberState::Alive | MemberState::Suspect => None,
            _ if self.holds_log() => Some(Absence::Holder),
            MemberState::Unreachable => Some(Absence::Down),
            MemberState::Left => Some(Absence::Left),
        }
    }
}

/// Returns the checksum of an active member. A suspicion changes the checksum. So if gossip fails to tell a member that
/// it is suspected, push-pull still does, and the member can refute the suspicion.
pub(super) fn checksum(id: &Identity, generation: u16, state: MemberState, tags_version: u64) -> u32 {
    let is_suspect = state == MemberState::Suspect;
    let words = [id.node.0, id.incarnation.0, id.bump.into(), generation.into(), is_suspect.into(), tags_version];
    words.into_iter().fold(0, |sum: u64, word| mix(sum ^ word)) as u32
}

pub(super) fn part_of(node: NodeId) -> usize {
    (mix(node.0) >> PART_SHIFT) as usize
}

/// Number of parts of a table.
pub(super) const PARTS: usize = 256;

/// The part of a node is the highest bits of its hash. This shift removes the other bits.
const PART_SHIFT: u32 = u64::BITS - PARTS.ilog2();
