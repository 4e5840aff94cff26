//! The part of the gossip engine that removes absent members from its table, and keeps them from reappearing.
//!
//! A member is *absent* if it is down or has left. It stays listed for a while, and is then forgotten. Another node may
//! still report it as alive, so the engine keeps a *tombstone*, its last identity, and ignores such reports. A
//! forgotten member that is alive after all must *renew* its identity, that is, join again under a greater one.
//!
//! An *identity*, in variables called `name`, identifies one process of a node. foca is the SWIM library.
//! `peers` is the table of listed members. `broadcasts` has the facts that gossip spreads, such as tags and removals,
//! and the tombstones. Its `bury` adds a tombstone, and `covering` returns the tombstone that applies to an identity.
//!
//! # Invariants
//!
//! * An active member is never forgotten.
//! * An unknown member that is reported as suspected or absent is listed only if it holds the log.
//! * A forgotten member gets a tombstone. As long as that exists, no report brings the same identity back.

use std::net::SocketAddr;
use std::time::Duration;

use foca::State;
use tenure_protocol::{Nanos, NodeId};

use super::neighbours::FocaMember;
use super::table::Absence;
use super::{Engine, GossipEffects, Identity};
use crate::broadcasts::Item;
use crate::member::ViewEvent;
use crate::packet::Message;

impl Engine {
    /// Returns true if a report about an unknown member should be listed. A member without the log that is
    /// reported as down gets a tombstone instead, because an older report that it is alive may still arrive.
    pub(super) fn admit_unknown(&self, row: &FocaMember) -> bool {
        let mut broadcasts = self.broadcasts.lock();
        if broadcasts.tombstones.covering(row.id()).is_some() {
            return false;
        }
        let is_listed = row.state() == State::Alive || broadcasts.holds_log(row.id().node);
        if !is_listed && row.state() == State::Down {
            broadcasts.bury(row.id());
        }
        is_listed
    }

    /// Returns true if a message of `sender` is handled. A forgotten member is told to renew its identity first,
    /// because a newer identity is not covered by any node's tombstone.
    pub(super) fn admit_sender(&mut self, sender: Identity, from: SocketAddr, effects: &mut GossipEffects) -> bool {
        let tombstone = self.broadcasts.lock().tombstones.covering(&sender);
        // Only a tombstone of the sender's own incarnation counts. One with a later incarnation may come from a copy of
        // the data directory. A renewal could never exceed it, so the sender would be shut out.
        let tombstone = tombstone.filter(|tombstone| tombstone.incarnation == sender.incarnation);
        // `SeenDown` makes the sender renew its identity. A member that has left on purpose is not asked to.
        if tombstone.is_some_and(|tombstone| !tombstone.has_left) {
            self.send_message(from, &Message::SeenDown { name: sender }, effects);
        }
        let is_me = sender.node == self.me().node;
        if is_me || tombstone.is_some() || self.is_unwelcome(&sender) || !self.has_capacity_for(sender.node) {
            self.stats.refused += 1;
            return false;
        }
        self.broadcasts.lock().tombstones.remove(sender.node);
        true
    }

    /// Tells all nodes that an operator has removed a member.
    pub(super) fn on_remove(&mut self, now: Nanos, node: NodeId, effects: &mut GossipEffects) {
        let me = (node == self.me().node).then_some(*self.me());
        let Some(name) = self.peers.get(node).map(|peer| *peer.id).or(me) else { return };
        self.announce(&Item::Removed { name }, effects);
        self.process_foca_changes(now, effects);
        self.gossip_now(now, effects);
    }

    /// Forgets the removed members that are absent.
    pub(super) fn apply_removals(&mut self, effects: &mut GossipEffects) {
        let removals = std::mem::take(&mut self.broadcasts.lock().removals);
        for name in removals {
            // An active member stays until it is absent. A process that is newer than the removed one stays, too. An
            // unlisted node gets a tombstone.
            let may_forget =
                self.peers.get(name.node).map(|peer| !peer.is_active() && peer.id.incarnation <= name.incarnation);
            match may_forget {
                Some(true) => self.forget(name.node, effects),
                None if name.node != self.me().node => self.broadcasts.lock().bury(&name),
                _ => {}
            }
        }
    }

    /// Forgets members that were absent for long, and further ones if there are too many. Also drops tags whose member
    /// has never been listed.
    pub(super) fn forget_expired(&mut self, now: Nanos, effects: &mut GossipEffects) {
        let timing = self.timing;
        // `Holder` is an absent member that holds the log.
        for (absence, listed_for) in
            [(Absence::Left, timing.forget_left), (Absence::Down, timing.forget_down), (Absence::Holder, timing.forget)]
        {
            while let Some(&(since, node)) = self.peers.absent(absence).first()
                && (now.since(since) >= listed_for || self.peers.len() - self.peers.active().len() > MAX_ABSENT)
            {
                self.forget(node, effects);
            }
        }
        let mut broadcasts = self.broadcasts.lock();
        // `unlisted` has the nodes whose tags have arrived although they are not listed, with the time of arrival.
        self.unlisted.retain(|node, since| {
            let is_kept = now.since(*since) < UNLISTED_TAGS;
            if !is_kept {
                broadcasts.remove(*node);
            }
            is_kept
        });
    }

    /// Removes a member from the table, and leaves a tombstone.
    fn forget(&mut self, node: NodeId, effects: &mut GossipEffects) {
        let Some(peer) = self.peers.remove(node) else { return };
        self.broadcasts.lock().bury(&peer.id);
        self.emit(ViewEvent::Forgotten(node), effects);
    }
}

/// Maximum number of absent members that are listed.
const MAX_ABSENT: usize = 4096;

/// The time for which the tags of an unlisted member are kept. Other nodes stop gossiping these tags sooner than that,
/// so dropped tags do not arrive again and count as new.
const UNLISTED_TAGS: Duration = Duration::from_mins(2);
