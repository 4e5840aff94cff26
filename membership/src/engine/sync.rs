//! Push-pull: two nodes exchange their member tables.
//!
//! Gossip alone has gaps. A lost piece of news stays lost, late joiners never hear old news, and two halves of a
//! cluster that consider each other down never communicate again. So a node compares tables when it joins, from time to
//! time with a random member, and with an absent node, which heals a partition in seconds. The same message is the
//! first one to a *seed*, a node from the join list, of which only the address is known.
//!
//! Suppose that node A joins through the seed B:
//!
//! 1. A *greets* B: it asks for B's table, and sends its own short one (`greet`).
//! 2. B handles that in `on_sync`. It adds A's entries to its table (`merge`), and sends its own entries (`answer`).
//! 3. A merges these entries in the same way. An entry has only the version of a member's *tags*, the facts that the
//!    member publishes about itself, so A then asks for the tags that it lacks (`ask_for_newer_tags`).
//!
//! The file begins with the three timers that start an exchange: `rejoin`, `sync_with_active` and `sync_with_absent`.
//! The handlers of messages follow, and then the functions that send.
//!
//! # The table
//!
//! The table is `self.peers`. A member is *active* if it is alive or suspected, and *absent* if it is down or has left.
//! A member that was declared down comes back by *renewing* its identity: it joins again under a greater one. Its
//! `generation` is the counter that it increases to refute a mere suspicion.
//!
//! foca, the SWIM library, decides about the states of members, and has a second, smaller table whose entries are
//! called *rows*. So a received entry is not written to our table directly. It is passed to foca as a row (`apply`),
//! and `process_foca_changes` then updates our table from foca's decisions.
//!
//! Tags, leave messages and the current master travel beside the table as *items*, which `self.broadcasts` stores.
//!
//! # Large clusters
//!
//! A short table is sent whole. A longer one is divided into *parts*, and a node first sends a *digest*, a summary by
//! which the receiver finds the parts that differ (see `digest`). Only those parts are sent, or all parts to a node
//! that joins. The parts lack the absent members: a node reports those when another node lists them as active. A
//! cluster is *large* (`is_large`) if this node knows at least 16 active members.
//!
//! # Invariants
//!
//! * A node handles the entry about itself first. If another node considers it down, it renews its identity before it
//!   responds.
//! * A member that is active here is not declared down only because another node says so; see `doubt`.
//! * Each datagram is complete in itself. Any of them may be lost, repeated or late.

use std::net::SocketAddr;

use bytes::Bytes;
use foca::State;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use tenure_protocol::sorting::OrderBy as _;
use tenure_protocol::wire;
use tenure_protocol::{Nanos, NodeId};

use super::table::{Absence, MemberRecord, PARTS};
use super::{Engine, GossipEffects, Identity};
use crate::broadcasts::{self, Item, TAGS_BACKLOG};
use crate::member::MemberState;
use crate::packet::{Entry, EntryState, MAX_BODY, Message, Sync};

impl Engine {
    /// Contacts seeds and known members as long as the node has not joined.
    pub(super) fn rejoin(&mut self, now: Nanos, effects: &mut GossipEffects) {
        if self.is_joined {
            self.rejoin_at = Nanos::NEVER;
            return;
        }
        self.rejoin_at = now + self.jitter(self.timing.rejoin);
        // Greet a few seeds, and a few members that are down or that this node probes (its neighbours).
        let mut known = self.unreachable();
        known.extend(self.neighbour_peers().map(|peer| peer.id.addr));
        let mut targets = known.into_iter().sample(&mut self.rng, REJOINS_PER_ROUND);
        targets.extend(self.seeds.iter().copied().sample(&mut self.rng, SEEDS_PER_ROUND));
        targets.sort_unstable();
        targets.dedup();
        for target in targets {
            self.greet(target, effects);
        }
    }

    /// Compares member tables with a random active member.
    pub(super) fn sync_with_active(&mut self, now: Nanos, effects: &mut GossipEffects) {
        // The interval doubles up to `longest`, which grows with the size of the cluster (`scale`). A *confined* node
        // reaches workers only through a voter, its *relay*. It gets most of its news from exchanges with that relay,
        // so it keeps the short interval.
        let longest = if self.is_confined() { self.timing.sync } else { self.timing.sync * self.scale() };
        self.sync_gap = (self.sync_gap * 2).min(longest);
        self.sync_at = now + self.jitter(self.sync_gap);
        let relay = if self.is_confined() { self.choose_relay(self.me().node) } else { None };
        let random = self.peers.active().choose(&mut self.rng).copied();
        let Some(target) = relay.or(random.and_then(|node| self.peers.get(node)).map(|peer| *peer.id)) else { return };
        if self.is_table_short() {
            self.greet(target.addr, effects);
        } else {
            self.send_digest(target.addr, effects);
        }
    }

    /// Contacts one absent node: a member that is down, or a seed address without an active member.
    pub(super) fn sync_with_absent(&mut self, now: Nanos, effects: &mut GossipEffects) {
        self.sync_down_at = now + self.jitter(self.timing.sync_down);
        let mut targets = self.unreachable();
        targets.extend(self.seeds.iter().copied().filter(|seed| self.member_at(*seed).is_none()));
        let Some(&target) = targets.choose(&mut self.rng) else { return };
        if self.is_large() {
            // An active member may have taken the address. It would answer every greeting with its whole table.
            self.send_digest(target, effects);
        } else {
            self.greet(target, effects);
        }
    }

    /// Returns the addresses of the members that were most recently declared down. The absent members that store the
    /// log are in a separate list, `Absence::Holder`.
    fn unreachable(&self) -> Vec<SocketAddr> {
        [Absence::Holder, Absence::Down]
            .into_iter()
            .flat_map(|absence| self.peers.absent(absence).iter().rev().take(SHORT_TABLE))
            .filter_map(|(_, node)| self.peers.get(*node))
            .filter(|peer| peer.state == MemberState::Unreachable)
            .map(|peer| peer.id.addr)
            .collect()
    }

    /// Merges the member table of another node into this one, and responds.
    pub(super) fn on_sync(&mut self, now: Nanos, from: SocketAddr, sync: &Sync, effects: &mut GossipEffects) {
        let sender = sync.from;
        self.note_copy(now, &sender, effects);
        // A message with this node's id is its own, unless another process runs on a copy of its data directory.
        if sender.node == self.me().node {
            return;
        }
        // A sender that was removed from the table is told to renew its identity first.
        if !self.admit_sender(sender, from, effects) {
            return;
        }

        // Take in what the sender knows: about this node, its items, and about the other members.
        let identity_before = *self.me();
        self.apply_own_entry(now, &sync.entries, effects);
        for item in &sync.items {
            self.add_broadcast(item);
        }
        self.merge(now, sync, effects);
        self.mark_heard(now, &sender);

        // Ask for what this node lacks, and tell the sender what it has wrong.
        self.ask_for_newer_tags(sync, from, effects);
        self.send_corrections(&sync.entries, from, effects);
        // If this node has just renewed its identity, the sender must learn it, even if it expects no response.
        if sync.wants_reply || identity_before != *self.me() {
            self.answer(sender.node, from, &sync.entries, effects);
        } else if self.peers.get(sender.node).is_some_and(|peer| *peer.id == sender && !peer.is_active()) {
            // The sender is alive but still counts as absent here. This message makes it renew its identity.
            self.send_message(from, &Message::SeenDown { name: sender }, effects);
        }
    }

    /// Renews this node's identity because another node considers it down, and sends the new one to that node.
    pub(super) fn on_seen_down(
        &mut self,
        now: Nanos,
        from: SocketAddr,
        identity: Identity,
        effects: &mut GossipEffects,
    ) {
        if identity != *self.me() {
            return;
        }
        // foca renews the identity when it is told that this node is down. `count` only records a failure of that call.
        let outcome = self.foca.apply_many(
            std::iter::once(foca::Member::down(identity)),
            /* gossip */ true,
            &mut self.outbox,
        );
        self.count(outcome);
        self.process_foca_changes(now, effects);
        self.greet(from, effects);
    }

    /// Sends the tags that another node asked for, as far as they are known here.
    pub(super) fn on_want_tags(&mut self, nodes: &[NodeId], to: SocketAddr, effects: &mut GossipEffects) {
        let items: Vec<Bytes> = {
            let broadcasts = self.broadcasts.lock();
            nodes.iter().take(WANTED_MAX).filter_map(|node| broadcasts.tags_item(*node)).collect()
        };
        let mut items = items.into_iter().peekable();
        while items.peek().is_some() {
            // Leave 16 bytes for the head of the message, and 3 for the length of each item.
            let mut room = MAX_BODY - 16;
            let mut chunk = Vec::new();
            while let Some(item) = items.next_if(|item| item.len() + 3 <= room) {
                room -= item.len() + 3;
                chunk.push(item);
            }
            self.send_message(to, &Message::Items { items: chunk }, effects);
        }
    }

    /// Handles items that were sent directly instead of by gossip.
    pub(super) fn on_items(&mut self, now: Nanos, items: &[Bytes], effects: &mut GossipEffects) {
        // A message with several items is the response to a request for tags. Such tags are not news, and a large
        // cluster has too many to gossip. The second argument of `queue_item` is the length of the gossip queue. From a
        // length of `TAGS_BACKLOG` on, it gossips only the tags of members with the log. So pass at least that length.
        let min_backlog = if self.is_large() && items.len() > 1 { TAGS_BACKLOG } else { 0 };
        for item in items {
            self.queue_item(item, self.foca.custom_broadcast_backlog().max(min_backlog));
        }
        self.process_foca_changes(now, effects);
    }

    /// Handles the entry about this node: refutes a suspicion, and renews the identity if it is down.
    fn apply_own_entry(&mut self, now: Nanos, entries: &[Entry], effects: &mut GossipEffects) {
        let me = *self.me();
        let Some(own) = entries.iter().find(|entry| entry.id.node == me.node) else { return };
        if own.id == me && own.state != EntryState::Alive {
            let outcome =
                self.foca.apply_many(std::iter::once(foca_row(own)), /* gossip */ true, &mut self.outbox);
            self.count(outcome);
            self.process_foca_changes(now, effects);
        }
    }

    /// Adds the sender and the entries of its table to this node's table.
    fn merge(&mut self, now: Nanos, sync: &Sync, effects: &mut GossipEffects) {
        let me = self.me().node;
        // The sender is evidently alive. `load` copies it into foca's table, and `apply` passes a report to foca. The
        // second argument of `apply` says whether foca gossips the report further.
        self.load(sync.from.node);
        self.apply([foca::Member::new(sync.from, sync.generation, State::Alive)], !self.is_congested());

        // Collect the reports about other members. `admit` decides whether foca gets a report, and loads the member
        // into foca's table if so.
        let mut rows = Vec::new();
        for entry in sync.entries.iter().filter(|entry| entry.id.node != me && entry.id.node != sync.from.node) {
            // An *unwelcome* identity may come from a copy of a data directory, so its leave message is ignored.
            if entry.state == EntryState::Left && !self.is_unwelcome(&entry.id) {
                self.note_leave(&entry.id);
            }
            // If the member is active here, `doubt` tells it of the report. It is declared down only if it does not
            // respond.
            if entry.state == EntryState::Down && self.is_present(&entry.id) {
                self.doubt(now, entry.id, effects);
            } else if self.admit(&foca_row(entry)) {
                rows.push(foca_row(entry));
            }
        }

        // The rows are not gossiped further in a large cluster, where most other nodes have them already, or if foca
        // already has a full packet of reports to spread (`is_congested`). An early push-pull carries them instead.
        let is_spread = !self.is_large() && !self.is_congested();
        if !is_spread && !rows.is_empty() {
            self.sync_soon(now);
        }
        self.apply(rows, is_spread);
        self.process_foca_changes(now, effects);
    }

    /// Records that a process has left. That is gossiped if the member is in the table, and otherwise only stored.
    fn note_leave(&mut self, identity: &Identity) {
        let Ok(item) = broadcasts::item(&Item::Leave { node: identity.node, incarnation: identity.incarnation }) else {
            return;
        };
        if self.peers.get(identity.node).is_some() {
            self.add_broadcast(&item);
        } else {
            self.broadcasts.lock().post(&item);
        }
    }

    /// Reports the members that another node lists as active, and that are absent or forgotten here.
    fn send_corrections(&mut self, entries: &[Entry], to: SocketAddr, effects: &mut GossipEffects) {
        let absent: Vec<Entry> =
            entries.iter().filter(|entry| is_active(entry)).filter_map(|entry| self.correction(entry)).collect();
        if !absent.is_empty() {
            self.send_entries(to, absent, /* wants_reply */ false, effects);
        }
    }

    /// Returns this node's entry about a member, if it says that the process in `entry` is down or has left.
    fn correction(&self, entry: &Entry) -> Option<Entry> {
        if let Some(peer) = self.peers.get(entry.id.node) {
            return (!peer.is_active() && *peer.id >= entry.id).then(|| self.entry(peer));
        }
        // A member that was removed from the table has left a *tombstone*, a small record of its last identity.
        let tombstone = self.broadcasts.lock().tombstones.covering(&entry.id)?;
        let has_left = tombstone.has_left && tombstone.incarnation == entry.id.incarnation;
        Some(Entry { state: if has_left { EntryState::Left } else { EntryState::Down }, tags_version: 0, ..*entry })
    }

    /// Requests the tags of the active members for which the sender has a newer version.
    fn ask_for_newer_tags(&mut self, sync: &Sync, from: SocketAddr, effects: &mut GossipEffects) {
        let nodes: Vec<NodeId> = {
            let broadcasts = self.broadcasts.lock();
            let is_newer = |entry: &&Entry| {
                entry.tags_version > broadcasts.tags_version(entry.id.node, entry.id.incarnation)
                    && self.peers.get(entry.id.node).is_some_and(MemberRecord::is_active)
            };
            sync.entries.iter().filter(is_newer).map(|entry| entry.id.node).take(WANTED_MAX).collect()
        };
        if !nodes.is_empty() {
            self.send_message(from, &Message::WantTags { nodes }, effects);
        }
    }

    /// Asks a node for its table, and sends this node's table if it is short.
    fn greet(&mut self, to: SocketAddr, effects: &mut GossipEffects) {
        let entries = if self.is_table_short() { self.all_entries() } else { Vec::new() };
        self.send_entries(to, entries, /* wants_reply */ true, effects);
    }

    /// Sends the table to `node`, which has sent the entries `theirs`. The members with the log come first, with their
    /// tags.
    fn answer(&mut self, node: NodeId, to: SocketAddr, theirs: &[Entry], effects: &mut GossipEffects) {
        // Select the members with the log, the active ones first. Only a node that has seen a member active introduces
        // it. Otherwise newcomers would pass a dead one on forever.
        let mut log_holders: Vec<&MemberRecord> =
            self.peers.holders().filter(|peer| peer.was_active && peer.id.node != node).collect();
        log_holders.order_by_key(|peer| !peer.is_active());
        log_holders.truncate(WANTED_MAX);

        // The node lacks the tags of a member unless it has sent an entry with a version of them.
        let lacks_tags = |node: &NodeId| !theirs.iter().any(|entry| entry.id.node == *node && entry.tags_version > 0);
        let missing_tags: Vec<NodeId> = log_holders.iter().map(|peer| peer.id.node).filter(lacks_tags).collect();
        // A long table may be sent only in part, but it always begins with the node's own entry and these members.
        let first: Vec<Entry> =
            self.peers.get(node).into_iter().chain(log_holders).map(|peer| self.entry(peer)).collect();

        // Send the missing tags as if the node had asked for them, and then the table.
        self.on_want_tags(&missing_tags, to, effects);
        if self.is_table_short() {
            self.send_entries(to, self.all_entries(), /* wants_reply */ false, effects);
        } else {
            self.send_parts(to, first, (0..PARTS).collect(), NEWCOMER_ENTRIES_PER_ROUND, effects);
        }
    }

    /// Sends `entries` and the active members of `parts`, in datagrams that ask for no response.
    ///
    /// `per_round` is a budget of entries between two rounds of maintenance. When it is used up, each node that asks
    /// gets only a few random parts, and the rest from other members. That happens when all nodes of a cluster start
    /// and contact one seed.
    pub(super) fn send_parts(
        &mut self,
        to: SocketAddr,
        mut entries: Vec<Entry>,
        mut parts: Vec<usize>,
        per_round: usize,
        effects: &mut GossipEffects,
    ) {
        parts.shuffle(&mut self.rng);
        let limit = per_round.saturating_sub(self.sent_entries).max(SHORT_TABLE);
        entries.extend(
            parts
                .into_iter()
                .flat_map(|part| self.peers.part(part))
                .filter(|peer| !self.is_doubted(peer))
                .take(limit)
                .map(|peer| self.entry(peer)),
        );
        self.sent_entries += entries.len();
        self.send_entries(to, entries, /* wants_reply */ false, effects);
    }

    /// Sends entries in one or more datagrams. Only the last one asks for a response.
    fn send_entries(&mut self, to: SocketAddr, entries: Vec<Entry>, wants_reply: bool, effects: &mut GossipEffects) {
        let mut chunks = self.chunks(entries);
        let last = chunks.pop().expect("there is always a first datagram");
        for chunk in chunks {
            self.send_message(to, &Message::Sync(chunk), effects);
        }
        self.send_message(to, &Message::Sync(Sync { wants_reply, ..last }), effects);
    }

    /// Divides entries into datagrams. The first one also carries `own_items`, and exists even if there are no entries.
    fn chunks(&self, entries: Vec<Entry>) -> Vec<Sync> {
        let empty = Sync {
            from: *self.me(),
            generation: self.generation,
            wants_reply: false,
            items: Vec::new(),
            entries: Vec::new(),
        };
        let items = self.own_items();
        // Each item also takes up to 3 bytes for its length.
        let mut room = MAX_BODY - HEAD - items.iter().map(|item| item.len() + 3).sum::<usize>();
        let mut chunks = vec![Sync { items, ..empty.clone() }];
        for entry in entries {
            let size = wire::encode(&entry, MAX_BODY).map_or(MAX_BODY, |bytes| bytes.len());
            if size > room {
                chunks.push(empty.clone());
                room = MAX_BODY - HEAD;
            }
            room = room.saturating_sub(size);
            chunks.last_mut().expect("never empty").entries.push(entry);
        }
        chunks
    }

    /// Returns this node's tags and the current master, as broadcast items.
    fn own_items(&self) -> Vec<Bytes> {
        let broadcasts = self.broadcasts.lock();
        let master = broadcasts.master.and_then(|(epoch, node)| broadcasts::item(&Item::Master { epoch, node }).ok());
        broadcasts.tags_item(self.me().node).into_iter().chain(master).collect()
    }

    fn is_table_short(&self) -> bool {
        self.peers.len() <= SHORT_TABLE
    }

    /// Returns true if the member is probably down. Other nodes should not learn it from this one then.
    fn is_doubted(&self, peer: &MemberRecord) -> bool {
        self.doubted.contains_key(&peer.id.node)
    }

    fn all_entries(&self) -> Vec<Entry> {
        self.peers.all().filter(|peer| !self.is_doubted(peer)).map(|peer| self.entry(peer)).collect()
    }

    fn entry(&self, peer: &MemberRecord) -> Entry {
        let state = match peer.state {
            MemberState::Alive => EntryState::Alive,
            MemberState::Suspect => EntryState::Suspect,
            MemberState::Unreachable => EntryState::Down,
            MemberState::Left => EntryState::Left,
        };
        let version = self.broadcasts.lock().tags_version(peer.id.node, peer.id.incarnation);
        // The maximum stands for the tags of a later process of the node, which is not in the table yet.
        let tags_version = if version == u64::MAX { 0 } else { version };
        Entry { id: *peer.id, generation: peer.generation, state, tags_version }
    }
}

fn is_active(entry: &Entry) -> bool {
    matches!(entry.state, EntryState::Alive | EntryState::Suspect)
}

fn foca_row(entry: &Entry) -> foca::Member<Identity> {
    let state = match entry.state {
        EntryState::Alive => State::Alive,
        EntryState::Suspect => State::Suspect,
        EntryState::Down | EntryState::Left => State::Down,
    };
    foca::Member::new(entry.id, entry.generation, state)
}

/// Maximum size in bytes of a push-pull datagram without its items and entries: the format byte, the message, the
/// sender (node, incarnation, bump, two IPv6 addresses), generation, flag, and two lengths.
const HEAD: usize = 1 + 1 + (9 + 9 + 5 + 20 + 20) + 3 + 1 + 3 + 3;

/// The number of known members that a node contacts in one round to join again.
const REJOINS_PER_ROUND: usize = 3;

/// The number of seeds that a node contacts in one round.
const SEEDS_PER_ROUND: usize = 8;

/// Maximum number of members in a table that is sent whole. They fit about one datagram.
const SHORT_TABLE: usize = 16;

/// Maximum number of nodes in one request for tags.
const WANTED_MAX: usize = 64;

/// The number of entries that a node sends between two rounds of maintenance before it shortens its responses. It
/// equals one table of full size.
pub(super) const ENTRIES_PER_ROUND: usize = 4096;

/// The same limit for responses to joining nodes. They all ask the same few seeds, whose work would otherwise grow with
/// N².
const NEWCOMER_ENTRIES_PER_ROUND: usize = 256;
