//! Leadership transfer: the leader hands its role to a voter of its choice.
//!
//! A transfer starts before the leader stops, when its disk, links or event loop are too slow, or when an operator
//! asks.
//!
//! 1. The leader gives up its lease for the rest of the epoch, stops proposing, and tells its master to stop.
//! 2. It waits until the master has stopped and the target holds the whole log.
//! 3. It sends `TimeoutNow`, and the target starts an election immediately.
//!
//! The voters have promised the old leader not to vote, but they grant this request. That is safe because the lease,
//! which rests on these promises, has already ended.
//!
//! In identifiers, a transfer is also called a *hand-over*, and the master *surrenders* when it stops.
//!
//! `begin_transfer` is step 1. `on_surrendered` receives the master's response, which is outstanding while
//! `owes_surrender` is true. `send_timeout_now_if_ready` is step 3, and `on_timeout_now` runs at the target.
//! `check_transfer` enforces the time limit. `Drop` is the reason why a request is refused, and `peer.matched` is the
//! last log index that a follower is known to hold.
//!
//! # Invariants
//!
//! * The leader neither uses nor shows a lease after step 1, even if the transfer fails.
//! * The target is a voter of the latest configuration and holds the whole log.
//! * One transfer is in progress at a time. The next one starts only when the master has answered the previous one.
//! * A transfer ends with a new leader, or with the old one after one election timeout. If commits are slow, the limit
//!   grows to at most four election timeouts.

use std::time::Duration;

use crate::effects::Role;
use crate::types::{Epoch, Nanos, NodeId};

use super::mutants::{Bug, is_on};
use super::progress::FollowerProgress;
use super::{Consensus, Drop, Effect, HandOverCause, Message};

/// A leadership transfer in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LeadershipTransfer {
    /// The transfer target.
    to: NodeId,
    /// The time at which the transfer is given up.
    pub(super) until: Nanos,
    /// True if the master has stopped.
    is_surrendered: bool,
    /// The time of the last `TimeoutNow` to the target.
    told_at: Option<Nanos>,
}

impl Consensus {
    /// Starts a leadership transfer to a voter, or refuses it.
    pub(super) fn on_transfer(&mut self, context: u64, to: NodeId, effects: &mut Vec<Effect>) {
        let is_voter = to != self.node && self.conf().is_some_and(|conf| conf.voters.contains(&to));
        let why = match self.role {
            Role::Leader if !self.may_hand_over() => Drop::HandOver,
            Role::Leader if !is_voter => Drop::NoVoter,
            Role::Leader => return self.begin_transfer(to, HandOverCause::Told, effects),
            _ => Drop::NotLeader,
        };
        effects.push(Effect::Dropped { context, why });
    }

    /// Returns true if no leadership transfer is in progress and the master has answered the previous one. Otherwise a
    /// late response would be taken for the next transfer.
    pub(super) fn may_hand_over(&self) -> bool {
        self.transfer.is_none() && !self.owes_surrender
    }

    /// Starts a leadership transfer: ends the lease and asks the master to stop.
    pub(super) fn begin_transfer(&mut self, to: NodeId, why: HandOverCause, effects: &mut Vec<Effect>) {
        let until = self.now + self.transfer_timeout();
        self.transfer = Some(LeadershipTransfer { to, until, is_surrendered: false, told_at: None });
        self.owes_surrender = true;
        self.is_lease_off = !is_on(Bug::TransferKeepsLease);
        // Reports the end of the lease to the rest of the node.
        self.tell(effects);
        effects.push(Effect::Surrender { epoch: self.hard.epoch, transfer_target: to, why });
    }

    /// Returns the time limit of a transfer. The target may need two disk syncs for the rest of the log and two for its
    /// vote, so slow disks add four times the duration of the last commit. A leader that gave up meanwhile would choose
    /// another target, whose election would spoil the first one.
    fn transfer_timeout(&self) -> Duration {
        let (timeout, commit_time) = (self.profile.election_timeout, self.health.last_commit_time);
        if commit_time > timeout / 4 { timeout + (commit_time * 4).min(timeout * 3) } else { timeout }
    }

    /// Notes that the master of this epoch has stopped.
    pub(super) fn on_surrendered(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        if epoch != self.hard.epoch {
            return;
        }
        self.owes_surrender = false;
        if let Some(transfer) = &mut self.transfer {
            transfer.is_surrendered = true;
            self.send_timeout_now_if_ready(effects);
        }
    }

    /// Tells the transfer target to start an election, once per heartbeat interval, if the master has stopped and the
    /// target holds the whole log.
    pub(super) fn send_timeout_now_if_ready(&mut self, effects: &mut Vec<Effect>) {
        let Some(transfer) = &self.transfer else { return };
        let last = self.log.last().index;
        let holds_all = self.peers.iter().any(|peer| peer.node == transfer.to && peer.matched == last);
        let was_told_recently = transfer.told_at.is_some_and(|at| self.now < at + self.profile.heartbeat);
        let is_ready = transfer.is_surrendered && (holds_all || is_on(Bug::TransferSkipsMatch));
        if !is_ready || was_told_recently {
            return;
        }
        let message = Message::TimeoutNow { epoch: self.hard.epoch };
        effects.push(Effect::Send { to: transfer.to, message, after: self.hard_pending() });
        let now = self.now;
        self.transfer.as_mut().expect("seen above").told_at = Some(now);
    }

    /// Gives up a transfer that has taken too long. The lease stays off, because the target may still start an
    /// election.
    pub(super) fn check_transfer(&mut self, effects: &mut Vec<Effect>) {
        if let Some(given_up) = self.transfer.take_if(|transfer| self.now >= transfer.until) {
            // `transfer_target` avoids this voter for the rest of the epoch.
            self.unwilling = Some((self.hard.epoch, given_up.to));
            effects.push(Effect::Resume { epoch: self.hard.epoch });
        }
    }

    /// Starts an election without a pre-vote, because the leader has chosen this node as the transfer target (T1 in
    /// `docs/internals/rules.md`).
    pub(super) fn on_timeout_now(&mut self, from: NodeId, epoch: Epoch, effects: &mut Vec<Effect>) {
        let is_from_leader = self.role == Role::Follower && self.leader == Some(from) && epoch == self.hard.epoch;
        // `stalls_at` is the time from which the disk of this node counts as stalled.
        let is_fit = self.is_electable(self.log.last()) && self.now < self.stalls_at() && !self.is_leaving;
        if is_from_leader && self.may_campaign() && is_fit {
            let is_transfer = true;
            self.campaign(is_transfer, effects);
        }
    }

    /// Returns the best target for a leadership transfer: the voter with the longest log among those that answered
    /// within half an election timeout. A voter that did not take over when it was last asked in this epoch is chosen
    /// only if there is no other. It may be about to stop.
    #[must_use]
    pub fn transfer_target(&self) -> Option<NodeId> {
        self.transfer_target_among(|_| true)
    }

    /// Returns the best transfer target among the nodes for which `is_fit` returns true.
    pub(crate) fn transfer_target_of(&self, is_fit: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        self.transfer_target_among(|peer| is_fit(peer.node))
    }

    /// Returns the best transfer target among the followers for which `is_fit` returns true.
    pub(super) fn transfer_target_among(&self, is_fit: impl Fn(&FollowerProgress) -> bool) -> Option<NodeId> {
        let conf = self.conf().filter(|_| self.role == Role::Leader)?;
        let is_heard = |node: NodeId| self.was_heard(node, self.profile.election_timeout / 2);
        let is_voter = |node: NodeId| conf.voters.contains(&node) && is_heard(node);
        let voters = self.peers.iter().filter(|peer| is_voter(peer.node) && is_fit(peer));
        let is_willing = |node: NodeId| self.unwilling != Some((self.hard.epoch, node));
        voters.max_by_key(|peer| (is_willing(peer.node), peer.matched, peer.acked)).map(|peer| peer.node)
    }
}
