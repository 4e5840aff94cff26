//! The leader's lease, and linearizable reads on the leader.
//!
//! A follower that answers a message sent at time `s` helps no other node to be elected until its promise time P has
//! passed on its own clock. If the clock rates differ by less than the bound `rho`, that is not before
//! `s + P / (1 + rho)` on the leader's clock. The lease lasts as long as a quorum is certainly bound by such promises.
//! So every response to an append or a heartbeat can renew it: `note_ack` in `leader` records the response, and
//! `lease_end` computes the new end.
//!
//! A linearizable read must not be answered by a leader that has been replaced without knowing it. So the leader
//! *confirms* each read: by its lease, or else by a round of heartbeats that a quorum answers.
//!
//! The *no-op* is the empty entry with which a leader begins its epoch. Once it is committed, the leader knows that its
//! commit index covers all earlier epochs.
//!
//! A read goes through `on_read` and `queue_read`. If the lease does not confirm it directly, it waits in `reads` until
//! `answer_reads` finds it confirmed and applied. The remaining functions tell other modules how certain this node is
//! of its leadership. `reached` (in `leader`) returns the greatest value that a quorum has reached, given this node's
//! own value and a function for the value of each peer. A peer's `acked` is the time at which the leader sent the
//! latest message that this peer has answered.
//!
//! # Invariants
//!
//! * A won election gives no lease. Only acknowledgements in this epoch do (L2 in `docs/internals/rules.md`).
//! * A lease is valid only if the leader has applied its no-op and has not begun a leadership transfer (L3, L4). Writes
//!   do not depend on it.
//! * A read is confirmed only by responses to messages that were sent when the read came or later.

use crate::effects::Role;
use crate::profile::shortened;
use crate::types::{Index, Nanos, NodeId};

use super::election::nanos;
use super::mutants::{Bug, is_on};
use super::{Consensus, Drop, Effect, ReadMode};

/// A read that waits on the leader: for the no-op, for a round of heartbeats, or until its index is applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingRead {
    /// The receiver of the response.
    pub(super) asker: Asker,
    /// The time of its arrival.
    at: Nanos,
    /// The index that must be applied. It is set when the no-op of this epoch is committed (F24).
    index: Option<Index>,
}

/// The origin of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Asker {
    /// A caller on this node, with the context of the read.
    Here(u64),
    /// Another node, with the number of its request. That node waits until it has applied the index itself.
    Node(NodeId, u64),
}

impl Consensus {
    /// Handles a linearizable read of a caller on this node.
    pub(super) fn on_read(&mut self, context: u64, mode: ReadMode, effects: &mut Vec<Effect>) {
        if self.role != Role::Leader {
            return self.on_read_elsewhere(context, mode, effects);
        }
        self.queue_read(Asker::Here(context), mode, effects);
    }

    /// Queues a read on the leader, for a caller on this node or for another node. If the lease confirms the read, it
    /// is answered immediately.
    pub(super) fn queue_read(&mut self, asker: Asker, mode: ReadMode, effects: &mut Vec<Effect>) {
        if self.reads.len() >= READS_MAX {
            if let Asker::Here(context) = asker {
                effects.push(Effect::Dropped { context, why: Drop::Busy });
            }
            return; // Another node retries automatically.
        }
        // The read must see everything that is committed now. `self.noop` is the index of the no-op, and before that is
        // committed, the leader's commit index may be too low.
        let index = (self.commit.index >= self.noop).then_some(self.commit.index);
        let has_applied_all = index.is_some_and(|index| index <= self.applied);
        if mode == ReadMode::Lease && has_applied_all && self.lease_until(self.now).is_some() {
            return self.answer_read(asker, self.commit.index, effects);
        }
        self.reads.push_back(PendingRead { asker, at: self.now, index });
    }

    fn answer_read(&mut self, asker: Asker, index: Index, effects: &mut Vec<Effect>) {
        match asker {
            Asker::Here(context) => effects.push(Effect::ReadReady { context, index }),
            Asker::Node(node, number) => {
                self.tell_commit_to(node, index, effects);
                self.answer_read_index(node, number, Some(index), effects);
            }
        }
    }

    /// Answers the reads that are confirmed and applied, oldest first. Starts one round of heartbeats if others are not
    /// confirmed yet.
    pub(super) fn answer_reads(&mut self, effects: &mut Vec<Effect>) {
        if self.reads.is_empty() {
            return;
        }

        // The reads that arrived up to this time are confirmed, because a quorum has answered a later message.
        let confirmed_until = if is_on(Bug::ReadsByOldRounds) { self.now } else { self.quorum_ack() };

        // Once the no-op is committed, the reads that arrived before that get their index.
        if self.commit.index >= self.noop {
            let commit = self.commit.index;
            let without_index = self.reads.iter_mut().rev().take_while(|read| read.index.is_none());
            without_index.for_each(|read| read.index = Some(commit));
        }

        // Answer the reads that are ready. Another node waits for the index to be applied on its own side.
        let applied = self.applied;
        let is_ready = |read: &mut PendingRead| {
            let is_for_other_node = matches!(read.asker, Asker::Node(..));
            read.at <= confirmed_until && read.index.is_some_and(|index| index <= applied || is_for_other_node)
        };
        while let Some(read) = self.reads.pop_front_if(is_ready) {
            let index = read.index.expect("a read is ready only with its index");
            self.answer_read(read.asker, index, effects);
        }

        // Start a round of heartbeats if the remaining reads need one.
        let newest_read_at = self.reads.back().map_or(Nanos(0), |read| read.at);
        // Only one round is in flight at a time. It has ended when a quorum has answered it.
        let is_round_over = self.read_round <= confirmed_until;
        let has_unconfirmed_read = newest_read_at > confirmed_until;
        let has_read_since_round = newest_read_at > self.read_round;
        if has_unconfirmed_read && is_round_over && has_read_since_round {
            self.read_round = self.now;
            self.heartbeat_all(effects);
        }
    }

    /// Returns the end of the lease if it is valid now. Lease reads and the authority shown to applications depend on
    /// it (L3).
    #[must_use]
    pub fn lease_until(&self, now: Nanos) -> Option<Nanos> {
        let has_applied_noop = self.applied >= self.noop || is_on(Bug::LeaseFromWinning);
        let is_master = self.role == Role::Leader && has_applied_noop && !self.is_lease_off;
        is_master.then(|| self.lease_end()).filter(|end| now < *end)
    }

    /// Returns true if this node may act as master: it leads, has applied its no-op, and is in touch with a quorum
    /// (F4). This needs no bound on clock rates, because all actions of the master are committed through the log.
    #[must_use]
    pub fn has_authority(&self, now: Nanos) -> bool {
        self.is_at_work() && self.is_in_touch(now)
    }

    /// Returns true if this node leads, has applied its no-op, and is not transferring leadership. Only then does it
    /// run a master.
    #[must_use]
    pub fn is_at_work(&self) -> bool {
        self.role == Role::Leader && self.applied >= self.noop && self.transfer.is_none()
    }

    /// Returns true if this node's knowledge of the leader is recent. The leader itself must be in touch with a quorum.
    /// Another node must have heard from the leader within the election timeout.
    #[must_use]
    pub fn is_fresh(&self, now: Nanos) -> bool {
        match self.role {
            Role::Leader => self.is_in_touch(now),
            _ => {
                let heard = self.contact.filter(|(_, leader)| self.leader == Some(*leader));
                heard.is_some_and(|(at, _)| now < at + self.profile.election_timeout)
            }
        }
    }

    /// Returns the voters that keep up, including this leader. Such a voter has answered a message that was sent within
    /// the last election timeout. If it lacks entries that are on the leader's disk, it must also be accepting new
    /// entries. Empty on other nodes.
    #[must_use]
    pub fn heard(&self, now: Nanos) -> Vec<NodeId> {
        if self.role != Role::Leader {
            return Vec::new();
        }
        let (within, durable) = (self.profile.election_timeout, self.log.durable());
        let peers = self.peers.iter().filter(|peer| peer.keeps_up(now, within, durable)).map(|peer| peer.node);
        let mut heard: Vec<NodeId> = peers.chain([self.node]).collect();
        heard.retain(|node| self.conf().is_some_and(|conf| super::quorum::votes(conf, *node)));
        heard.sort_unstable();
        heard
    }

    /// Returns the latest time `t` such that a quorum has answered messages sent at `t` or later.
    pub(super) fn quorum_ack(&self) -> Nanos {
        self.acknowledged_until(self.now)
    }

    /// Returns a time up to which no later leader was elected, as the acknowledgements of a quorum prove without any
    /// clock. Only a leader may call this.
    pub(crate) fn acknowledged_until(&self, now: Nanos) -> Nanos {
        Nanos(self.reached(now.0, |peer| peer.acked.0))
    }

    /// Returns [`Consensus::quorum_ack`] for check-quorum. A new leader gets one election timeout to hear from its
    /// quorum (E7).
    pub(super) fn quorum_contact(&self) -> Nanos {
        self.quorum_ack().max(self.elected_at)
    }

    /// Returns the time until which a quorum is certainly bound by its promises (L1).
    pub(super) fn lease_end(&self) -> Nanos {
        let own = self.now + shortened(self.profile.promise);
        // `shortened` subtracts the margin for clock rates. A peer that has never answered has promised nothing.
        let promised = |acked: Nanos, promise| if acked == Nanos(0) { 0 } else { acked.0 + nanos(shortened(promise)) };
        Nanos(self.reached(own.0, |peer| promised(peer.acked, peer.promise)))
    }

    /// Returns true if a quorum has answered this leader within the last election timeout, or if it was elected that
    /// recently.
    fn is_in_touch(&self, now: Nanos) -> bool {
        now <= self.quorum_contact() + self.profile.election_timeout
    }
}

/// The largest number of reads that may wait at a time.
pub(super) const READS_MAX: usize = 16 * 1024;
