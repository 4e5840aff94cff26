//! The end of a suspicion: the suspected member is declared down, or the suspicion is dropped.
//!
//! Two rules prevent false alarms. foca ends a suspicion after a fixed time and then tells the member that it is down,
//! even if the member has refuted in the meantime. And a node whose own packets wait in a queue suspects all other
//! members.
//!
//! # Invariants
//!
//! * A suspicion that was refuted is dropped.
//! * The contact rule: a node declares a member down only if it has recently heard from enough other members, that is
//!   half of them, or three. If contact is missing for three more suspicion times, it declares the member down anyway.

use std::time::Duration;

use foca::{State, Timer};
use protocol::Nanos;

use super::timers::Due;
use super::{Effects, Engine, Identity};
use crate::packet::Message;

impl Engine {
    /// Handles the end of the time in which a suspected member can refute.
    pub(super) fn on_suspicion_over(&mut self, now: Nanos, timer: Timer<Identity>, held: u32, effects: &mut Effects) {
        let Timer::ChangeSuspectToDown { member_id: suspect, incarnation, .. } = &timer else {
            return self.pass_on(now, timer, effects);
        };
        if !self.is_suspect(suspect, *incarnation) {
            self.stats.stale_suspicions += 1;
        } else if held < HELD_MAX && !self.hears_others(now, suspect) {
            self.stats.held_suspicions += u64::from(held == 0);
            self.timers.set(now + self.timing.suspicion / 4, Due::Suspicion { timer, held: held + 1 });
        } else {
            self.pass_on(now, timer, effects);
        }
    }

    /// Handles a report that `name` is down, although the member is active here. The member is told, so that it renews
    /// its identity before the news about the old one can spread. A dead member does not answer, and is then declared
    /// down here too.
    pub(super) fn doubt(&mut self, now: Nanos, name: Identity, effects: &mut Effects) {
        let Some(peer) = self.peers.get_mut(&name.node).filter(|peer| peer.id == name && peer.is_active()) else {
            return;
        };
        if std::mem::replace(&mut peer.is_doubted, true) {
            return;
        }
        self.timers.set(now + self.timing.suspicion, Due::Doubt { name, since: now, tries: 1 });
        self.send_message(name.addr, &Message::SeenDown { name }, effects);
    }

    /// Checks a member that was told that its identity is down. By now it should have renewed the identity or be
    /// silent.
    pub(super) fn on_doubt_over(
        &mut self,
        now: Nanos,
        name: Identity,
        since: Nanos,
        tries: u32,
        effects: &mut Effects,
    ) {
        let Some(peer) = self.peers.get_mut(&name.node).filter(|peer| peer.id == name && peer.is_active()) else {
            return;
        };
        let was_heard = peer.heard.is_some_and(|at| at > since);
        if was_heard && tries >= DOUBT_TRIES {
            // The member is alive but did not get the message. The next push-pull repeats the report.
            peer.is_doubted = false;
        } else if was_heard {
            self.timers.set(now + self.timing.suspicion / 2, Due::Doubt { name, since: now, tries: tries + 1 });
            self.send_message(name.addr, &Message::SeenDown { name }, effects);
        } else if tries < DOUBT_TRIES && !self.hears_others(now, &name) {
            self.timers.set(now + self.timing.suspicion, Due::Doubt { name, since, tries: tries + 1 });
        } else {
            let outcome = self.foca.apply_many(std::iter::once(foca::Member::down(name)), true, &mut self.outbox);
            self.count(outcome);
            self.settle(now, effects);
        }
    }

    fn is_suspect(&self, name: &Identity, generation: u16) -> bool {
        self.foca
            .iter_membership_state()
            .any(|member| member.id() == name && member.incarnation() == generation && member.state() == State::Suspect)
    }

    /// Returns true if enough members other than the suspected one were heard within the suspicion time.
    fn hears_others(&self, now: Nanos, suspect: &Identity) -> bool {
        let span: Duration = self.timing.suspicion;
        let others = || self.peers.values().filter(|peer| peer.is_active() && peer.id.node != suspect.node);
        let heard = others().filter(|peer| peer.is_heard(now, span)).count();
        heard >= others().count().div_ceil(2).min(CONTACTS)
    }
}

/// Number of members that are always enough for the contact rule.
const CONTACTS: usize = 3;

/// Number of times that the end of a suspicion is delayed, each time by a quarter of the suspicion time.
const HELD_MAX: u32 = 12;

/// Number of times that a member is told that its identity is down.
const DOUBT_TRIES: u32 = 3;
