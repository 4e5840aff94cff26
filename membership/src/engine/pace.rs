//! The timers of gossip, which are stretched in a large cluster and while this node is slow.
//!
//! The number of gossip rounds in which news reaches all nodes grows with the logarithm of the cluster's size. So does
//! the time that a suspected member needs to *refute* the suspicion, that is, to tell the others that it is alive. A
//! node that is slow itself probes less often and waits longer for responses, as in Lifeguard (Dadgar et al., 2018).
//!
//! For example, `scale` is 5 in a cluster of 200 nodes. A suspicion then lasts five times as long as in a small
//! cluster, and probes and rounds of gossip are three times as far apart, or nine times while the node is slow.
//!
//! foca is the library that implements SWIM, and `stretch` adjusts the timers that it sets. *Push-pull* is the periodic
//! exchange of member tables between two nodes, which the fields named `sync` schedule.
//!
//! # Invariants
//!
//! * A cluster of up to 16 nodes uses its `Timing` unchanged.
//! * Both timers of a probe are stretched alike, so the indirect probe precedes the next direct one.

use std::time::Duration;

use foca::Timer;
use tenure_protocol::Nanos;

use super::{Engine, Identity};

impl Engine {
    /// Returns the factor by which the timers are stretched: 1 for up to 16 nodes, and one more for each doubling.
    pub(super) fn scale(&self) -> u32 {
        // `active` excludes this node, so 8 to 15 members give 3 - 2 = 1.
        self.peers.active().len().max(8).ilog2() - 2
    }

    pub(super) fn is_large(&self) -> bool {
        self.scale() > 1
    }

    pub(super) fn suspicion_time(&self) -> Duration {
        self.timing.suspicion * self.scale()
    }

    /// Returns the time between two rounds of gossip.
    pub(super) fn gossip_gap(&self, now: Nanos) -> Duration {
        self.timing.gossip * self.scale().div_ceil(2) * if self.is_slow(now) { SLOWDOWN } else { 1 }
    }

    /// Returns the real duration of a timer that foca wants to fire after the time `after`.
    pub(super) fn stretch(&self, now: Nanos, timer: &Timer<Identity>, after: Duration) -> Duration {
        // A *confined* node cannot reach workers directly, for example because of a firewall. The voters must relay
        // nearly all its probes (see `relay`), so it probes less often.
        let probes_less = self.is_slow(now) || (self.is_large() && self.is_confined());
        // A large cluster has a long suspicion time, so frequent probes would detect a failure hardly any sooner.
        // Probes are therefore stretched by half the scale, but at most by `SLOWDOWN`.
        let factor = self.scale().div_ceil(2).min(SLOWDOWN) * if probes_less { SLOWDOWN } else { 1 };
        match timer {
            Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } => after * factor,
            Timer::PeriodicGossip(_) => self.gossip_gap(now),
            _ => after,
        }
    }

    /// Records a sign that this node is slow: a late timer, or a suspicion that it had to refute.
    pub(super) fn note_slowness(&mut self, now: Nanos) {
        self.slow_until = now + self.suspicion_time();
    }

    pub(super) fn is_slow(&self, now: Nanos) -> bool {
        self.is_large() && now < self.slow_until
    }

    /// Returns true if foca has a full packet of reports about members to spread. Further reports are left to
    /// push-pull.
    pub(super) fn is_congested(&self) -> bool {
        self.foca.updates_backlog() >= MAX_UPDATES
    }

    /// Brings the next push-pull forward, because there is news that gossip does not carry.
    pub(super) fn sync_soon(&mut self, now: Nanos) {
        if self.is_joined {
            // The interval doubles after each push-pull, so it starts again from a short one.
            self.sync_gap = self.timing.gossip * 2 * self.scale();
            self.sync_at = self.sync_at.min(now + self.sync_gap * 2);
        }
    }
}

/// Factor by which a slow node stretches its probes and its gossip.
const SLOWDOWN: u32 = 3;

/// Number of reports about members that fit into a packet, beside a few broadcast items such as tags.
const MAX_UPDATES: usize = 32;
