//! The end of a suspicion: the suspected member is declared down, or the suspicion is dropped.
//!
//! In SWIM, a member that misses a probe becomes suspected, and is declared down unless it refutes the suspicion in
//! time. On its own, the SWIM library foca would cause two kinds of false alarm. It tells a member that it is down even
//! if the member has refuted the suspicion meanwhile. And a node whose own packets wait in a queue suspects all other
//! members. So this file checks the evidence before a member is declared down, which can happen in two ways:
//!
//! * The member has missed a probe of this node itself, and is *accused*. `accuse` starts the repeated probes of
//!   `recheck`. When foca's timer for the suspicion expires, `on_suspicion_over` drops the suspicion, delays it, or
//!   hands the timer to foca (`pass_on`), which declares the member down.
//! * Another node has reported the member as down although it is active here, and it is *doubted*. `doubt` tells the
//!   member, which should then *renew* its identity, that is, join again under a greater one. `on_renewal_check`
//!   declares it down if it has stayed silent.
//!
//! A member refutes a suspicion by raising its `generation`, so a suspicion applies to one generation. foca calls that
//! counter `incarnation`, but it is unrelated to the restarts of a node. A parameter `name` is the member's whole
//! `Identity`, which includes its node id and its address.
//!
//! # Invariants
//!
//! * A suspicion is dropped if it was refuted, or if the member has answered a probe since. The node that suspects a
//!   member tells it so, directly and through a relay, so that the refutation does not depend on gossip.
//! * The contact rule (`hears_others`): a node declares a member down only if it has recently heard from enough other
//!   members, that is half of them, or three. If contact is missing for three more suspicion times, it declares the
//!   member down anyway.
//! * A node that is slow itself (see `pace`) waits as if it had no contact.

use std::time::Duration;

use foca::{Message as FocaMessage, Timer};
use tenure_protocol::Nanos;

use super::table::MemberRecord;
use super::timers::DueTimer;
use super::{Engine, GossipEffects, Identity};
use crate::member::MemberState;
use crate::packet::Message;

impl Engine {
    /// Begins to probe a member again that has missed a probe of this node.
    pub(super) fn accuse(&mut self, now: Nanos, name: Identity, generation: u16) {
        // The member stays in `accused` until it answers a probe, or is declared down.
        if self.is_suspect(&name, generation) && self.accused.insert(name.node) {
            self.timers.set(now + self.timing.probe_rtt, DueTimer::Recheck { name, left: RECHECKS - 1 });
            if self.is_confined() {
                // A *confined* node reaches only the voters directly, so it may have missed the member's leave message.
                // The voters may know of it, so exchange the tables of members soon.
                self.sync_soon(now);
            }
        }
    }

    /// Probes a suspected member with packets that carry the suspicion. `probes_left` is the number of probes that
    /// follow this one.
    pub(super) fn recheck(&mut self, now: Nanos, name: Identity, probes_left: u32, effects: &mut GossipEffects) {
        let accused = self.peers.get(name.node).filter(|peer| *peer.id == name && self.accused.contains(&name.node));
        let Some(row) = accused.map(MemberRecord::row) else { return };
        // The member's row of the table says that it is suspected, so a probe with this row lets it refute.
        let rows = [row];
        // Any response ends the accusation, so the number of the probe has no meaning.
        self.send_packet(name, FocaMessage::Ping(0), &rows, effects);

        // Also probe through a relay, a voter that probes for this node. The relays take turns, because one of them may
        // be dead too.
        let mut relays = self.relays();
        relays.retain(|relay| relay.node != name.node);
        // The member's id chooses the first relay, and each further probe takes the next one.
        let relay_index = (name.node.0 % 64) as usize + probes_left as usize;
        if let Some(&relay) = relays.iter().cycle().nth(relay_index) {
            self.send_packet(relay, FocaMessage::PingReq { target: name, probe_number: 0 }, &rows, effects);
        }
        if probes_left > 0 {
            self.timers.set(now + self.suspicion_time() / RECHECKS, DueTimer::Recheck { name, left: probes_left - 1 });
        }
    }

    /// Records that the member with this identity was heard.
    pub(super) fn mark_heard(&mut self, now: Nanos, name: &Identity) {
        if self.is_present(name) {
            // `contacts` has the members that were heard last, the latest first. The contact rule counts them.
            self.contacts.retain(|(node, _)| *node != name.node);
            self.contacts.push_front((name.node, now));
            self.contacts.truncate(2 * CONTACTS);
            // A doubted member has shown that it is alive.
            self.doubted.entry(name.node).and_modify(|was_heard| *was_heard = true);
        }
    }

    /// Handles the end of the time in which a suspected member can refute. `delays` is the number of times that this
    /// end was already delayed because of the contact rule.
    pub(super) fn on_suspicion_over(
        &mut self,
        now: Nanos,
        timer: Timer<Identity>,
        delays: u32,
        effects: &mut GossipEffects,
    ) {
        let Timer::ChangeSuspectToDown { member_id: suspect, incarnation, .. } = &timer else {
            return self.pass_on(now, timer, effects);
        };
        if !self.is_suspect(suspect, *incarnation) || !self.accused.contains(&suspect.node) {
            // The member has refuted the suspicion or is not accused any more, so the timer is dropped.
            self.stats.stale_suspicions += 1;
        } else if delays < DELAYS_MAX && !self.hears_others(now, suspect) {
            // The silence may be this node's own fault, so delay the decision. The statistics count only the first
            // delay.
            self.stats.held_suspicions += u64::from(delays == 0);
            self.timers.set(now + self.suspicion_time() / 4, DueTimer::Suspicion { timer, held: delays + 1 });
        } else {
            self.accused.remove(&suspect.node);
            // Copies the member into foca's table, where foca looks for it when it handles the timer.
            self.load(suspect.node);
            self.pass_on(now, timer, effects);
        }
    }

    /// Handles a report that `name` is down, although the member is active here. The member is told, so that it renews
    /// its identity before the news about the old one can spread. A dead member does not answer, and is then declared
    /// down here too.
    pub(super) fn doubt(&mut self, now: Nanos, name: Identity, effects: &mut GossipEffects) {
        if !self.is_present(&name) || self.doubted.contains_key(&name.node) {
            return;
        }
        // The value says if the member was heard since it was told. `mark_heard` sets it.
        self.doubted.insert(name.node, false);
        self.timers.set(now + self.time_to_renew(), DueTimer::RenewalCheck { name, tries: 1 });
        self.send_message(name.addr, &Message::SeenDown { name }, effects);
    }

    /// Checks a member that was told that its identity is down. By now it should have renewed the identity or be
    /// silent.
    pub(super) fn on_renewal_check(&mut self, now: Nanos, name: Identity, tries: u32, effects: &mut GossipEffects) {
        let Some(&was_heard) = self.doubted.get(&name.node).filter(|_| self.is_present(&name)) else { return };
        if was_heard && tries >= RENEWAL_CHECKS_MAX {
            // The member is alive but did not get the message. The next exchange of tables repeats the report.
            self.doubted.remove(&name.node);
        } else if was_heard {
            // The member still uses its old identity, so tell it again.
            self.doubted.insert(name.node, false);
            self.timers.set(now + self.time_to_renew() / 2, DueTimer::RenewalCheck { name, tries: tries + 1 });
            self.send_message(name.addr, &Message::SeenDown { name }, effects);
        } else if tries < RENEWAL_CHECKS_MAX && !self.hears_others(now, &name) {
            // The silence may be this node's own fault, so wait longer.
            self.timers.set(now + self.time_to_renew(), DueTimer::RenewalCheck { name, tries: tries + 1 });
        } else {
            self.declare_down(name);
            self.process_foca_changes(now, effects);
        }
    }

    /// Returns the time for a member to renew its identity. It answers directly and not by gossip, so the time grows
    /// little with the size of the cluster.
    fn time_to_renew(&self) -> Duration {
        // `scale` is 1 for up to 16 nodes, and one more for each doubling.
        self.timing.suspicion * self.scale().min(2)
    }

    fn is_suspect(&self, name: &Identity, generation: u16) -> bool {
        self.peers.get(name.node).is_some_and(|peer| {
            *peer.id == *name && peer.generation == generation && peer.state == MemberState::Suspect
        })
    }

    /// Returns true if this node is not slow, and has recently heard enough members other than the suspected one.
    fn hears_others(&self, now: Nanos, suspect: &Identity) -> bool {
        let recent = self.contacts.iter().filter(|(_, at)| now.since(*at) <= self.time_to_renew());
        let heard = recent
            .filter(|(node, _)| *node != suspect.node && self.peers.get(*node).is_some_and(MemberRecord::is_active));
        let others = self.peers.active().len().saturating_sub(1);
        !self.is_slow(now) && heard.count() >= others.div_ceil(2).min(CONTACTS)
    }
}

/// Number of times that a suspected member is probed again.
const RECHECKS: u32 = 4;

/// Number of members that are always enough for the contact rule.
const CONTACTS: usize = 3;

/// Number of times that the end of a suspicion is delayed, each time by a quarter of the suspicion time.
const DELAYS_MAX: u32 = 12;

/// Maximum number of checks of a member that was told that its identity is down.
const RENEWAL_CHECKS_MAX: u32 = 3;
