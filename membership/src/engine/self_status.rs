//! The status of this node in the cluster: joined, alone, declared down, left, or duplicated.
//!
//! The gossip `Engine` calls these handlers when the status changes. Suppose that a node starts, and later freezes for
//! a minute:
//!
//! 1. It contacts other nodes until an active member knows it (`on_joined`). `rejoin_at` is the time of the next such
//!    attempt.
//! 2. While it is frozen, the others declare it down. When it learns that, it *renews* its identity, so that it counts
//!    as a new member, and joins again (`on_renewed`).
//! 3. At its shutdown, it tells the others that it leaves (`on_leave`).
//!
//! `is_joined` is true if an active member knows this node under its present identity, and `is_connected` is what the
//! application was told last. They differ after a renewal, which clears only the first.
//!
//! A node is *duplicated* if two processes use its id, for example because one runs on a copy of its data directory.
//! The last three functions detect that.
//!
//! The *neighbours* are the sample of members that this node probes. The *relays* are the voters, which a worker can
//! reach even if a firewall separates it from other workers.
//!
//! foca, the SWIM library, does no I/O. A call of it puts packets into `outbox`, and `flush` then sends them.
//!
//! # Invariants
//!
//! * A node contacts others until one of them knows it under its present identity.
//! * After its leave message, the node ignores everything that arrives.
//! * A later process of a node at another address is accepted only when the earlier process no longer answers. Until
//!   then it counts as a process on a copy of the data directory, and its messages are ignored and not passed on.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use tenure_protocol::Nanos;
use tenure_protocol::sorting::CollectTree as _;

use super::table::MemberRecord;
use super::{Engine, EnginePhase, GossipEffects};
use crate::broadcasts::{self, Item};
use crate::identity::Identity;
use crate::member::{MemberState, ViewEvent};
use crate::packet::Message;

impl Engine {
    /// Handles the news that an active member knows this node.
    pub(super) fn on_joined(&mut self, now: Nanos, effects: &mut GossipEffects) {
        self.is_joined = true;
        self.rejoin_at = Nanos::NEVER;
        // Nodes that start together know little of each other. So the first exchange of member tables (`sync`) comes
        // soon, and the pauses between the exchanges then grow.
        self.sync_gap = self.timing.gossip * 4;
        self.sync_at = now + self.jitter(self.timing.gossip * 2);
        if !self.is_connected {
            self.is_connected = true;
            self.emit(ViewEvent::Connected, effects);
        }
    }

    /// Handles the news that no other member is active. The node tries to join again immediately.
    pub(super) fn on_alone(&mut self, now: Nanos, effects: &mut GossipEffects) {
        self.is_joined = false;
        self.sync_at = Nanos::NEVER;
        self.rejoin_at = now;
        if self.is_connected {
            self.is_connected = false;
            self.emit(ViewEvent::Isolated, effects);
        }
    }

    /// Handles the renewal of the identity of this node, after the others have declared it down.
    pub(super) fn on_renewed(&mut self, now: Nanos, effects: &mut GossipEffects) {
        self.stats.renewals += 1;
        self.is_joined = false;
        // This is foca's count of the suspicions that this node has refuted. It starts again with the new identity.
        self.generation = 0;
        self.rejoin_at = now;
        self.emit(ViewEvent::SelfDeclaredDown, effects);
        // This node may have missed that members have left. A relay should correct its table before new nodes copy it,
        // because new nodes have no tombstones, the records by which a node recognises members that it has forgotten.
        if let Some(relay) = self.choose_relay(self.me().node) {
            // Sending a hash of the member table begins a comparison of the two tables.
            self.send_digest(relay.addr, effects);
        }
    }

    /// Begins a graceful shutdown.
    pub(super) fn on_leave(&mut self, now: Nanos, effects: &mut GossipEffects) {
        let me = *self.me();
        self.timers.clear();
        // Queue the leave message for gossip, and tell foca. `count` only adds an error of foca to the statistics.
        self.add_item(&Item::Leave { node: me.node, incarnation: me.incarnation });
        let outcome = self.foca.leave_cluster(&mut self.outbox);
        self.count(outcome);
        self.flush(now, effects);
        self.send_leave_message(now, LEAVE_MESSAGES, effects);
    }

    /// Sends the leave message directly to the relays and the neighbours. Gossip carries it to the others.
    ///
    /// `left` is the number of times that it is still to be sent, including this one.
    pub(super) fn send_leave_message(&mut self, now: Nanos, left: u32, effects: &mut GossipEffects) {
        let mut recipients: BTreeSet<SocketAddr> = self.neighbour_peers().map(|peer| peer.id.addr).collect_tree();
        recipients.extend(self.relays().iter().map(|relay| relay.addr));
        if left == 0 || recipients.is_empty() {
            self.phase = EnginePhase::Gone;
            return;
        }
        let me = *self.me();
        if let Ok(item) = broadcasts::item(&Item::Leave { node: me.node, incarnation: me.incarnation }) {
            for addr in recipients {
                self.send_message(addr, &Message::Items { items: vec![item.clone()] }, effects);
            }
        }
        let outcome = self.foca.gossip(&mut self.outbox);
        self.count(outcome);
        self.flush(now, effects);
        self.phase = EnginePhase::Leaving { left: left - 1, at: now + self.timing.gossip.min(LEAVE_GAP_MAX) };
    }

    /// Reports the sender of a message if it may run on a copy of a data directory. Gossip cannot tell which of two
    /// processes has the real data. Only the links can.
    pub(super) fn note_copy(&mut self, now: Nanos, sender: &Identity, effects: &mut GossipEffects) {
        if !self.is_unwelcome(sender) {
            return;
        }
        self.reported_copies.retain(|_, at| now.since(*at) < COPY_PAUSE);
        if self.reported_copies.len() < COPIES_MAX && !self.reported_copies.contains_key(&sender.link) {
            self.reported_copies.insert(sender.link, now);
            self.emit(ViewEvent::Copy(sender.link), effects);
        }
    }

    /// Returns true for an identity of this node that is greater than the present one. Identities are ordered by their
    /// incarnation and then by their number of renewals. So a greater one belongs to a later process of the node, or to
    /// a process on a copy of its data directory.
    pub(super) fn is_duplicate_identity(&self, identity: &Identity) -> bool {
        identity.node == self.me().node && identity > self.me()
    }

    /// Returns true if the messages of this identity must be ignored, because it may run on a copy of a data directory.
    /// That applies to another process of this node, and to a later process of a member that is still alive elsewhere.
    /// A process with another history never takes the place of a member elsewhere, and never defends its own.
    pub(super) fn is_unwelcome(&self, identity: &Identity) -> bool {
        let has_other_history = |id: &Identity| self.other_histories.contains(&(id.node, id.incarnation));
        // `addr` is the address for gossip, and `link` is the address for links.
        let is_copy = |peer: &MemberRecord| {
            (has_other_history(identity) || (peer.state == MemberState::Alive && !has_other_history(&peer.id)))
                && identity.incarnation > peer.id.incarnation
                && (identity.addr, identity.link) != (peer.id.addr, peer.id.link)
        };
        self.is_duplicate_identity(identity) || self.peers.get(identity.node).is_some_and(is_copy)
    }
}

/// Number of times that the leave message is sent.
const LEAVE_MESSAGES: u32 = 3;

/// Maximum time between two leave messages.
const LEAVE_GAP_MAX: Duration = Duration::from_millis(100);

/// Time between two reports of the same copy.
const COPY_PAUSE: Duration = Duration::from_secs(5);

/// Maximum number of copies that are reported within that time.
const COPIES_MAX: usize = 16;
