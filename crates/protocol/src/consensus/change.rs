//! Changes of the configuration: which nodes vote, and which ones only hold the log.
//!
//! Every change takes the same two steps, whatever its size (C3; such codes name rules in `docs/internals/rules.md`).
//!
//! 1. The leader enters a joint configuration. Every decision then needs a quorum of the old voters **and** of the new
//!    ones.
//! 2. When the joint configuration is committed, the leader leaves it.
//!
//! So two successive configurations can never decide independently of each other.
//!
//! A configuration is in force as soon as it is appended, and a truncation revokes it (C1). If it were in force only
//! when committed, two separate majorities could exist at the same time.
//!
//! `on_propose_conf` takes step 1 after the checks in `may_change`, and `follow_up_change` takes step 2. The rest of
//! the file tells removed nodes that they were removed: `tell_leavers` does so once after the commit, `answer_outsider`
//! when such a node sends a message, and `dismissal` unprompted. The removed node handles that in `on_not_member`.
//!
//! `self.confs` lists the configurations, oldest first, each with the log index `since` at which it begins. `self.noop`
//! is the index of the empty entry with which a leader begins its epoch, and `self.hard` has the node's epoch and vote.
//! In a joint `ConfState`, `voters` has the new voters, `outgoing` the old ones, and `learners_next` the old voters
//! that become learners in step 2.
//!
//! # Invariants
//!
//! * One change is in progress at a time: a joint configuration is left before the next one is entered.
//! * A leader begins a change only after an entry of its own epoch is committed (C2). So an unfinished change of an
//!   older leader can no longer be committed beside it.
//! * A new voter holds the log already: it was a learner that was caught up and has answered recently.

use std::time::Duration;

use crate::durable::{ConfState, Payload};
use crate::effects::Role;
use crate::types::{Epoch, Index, Nanos, NodeId};

use super::follower::INDEX_MAX;
use super::mutants::{Bug, is_on};
use super::{Consensus, Drop, Effect, Message, quorum};

/// The voters and learners after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TargetConfig {
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The nodes that hold the log without a vote.
    pub learners: Vec<NodeId>,
}

/// The reason why a change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum ChangeRefusal {
    /// Another change is in progress, or the leader is too new to know if there is one. Retry soon.
    #[error("another change is in progress, or may be")]
    UnderWay,
    /// The node would become a voter, but it is not a learner that is caught up and has answered recently. Retry when
    /// it is.
    #[error("node {0} is not a learner that is caught up")]
    Behind(NodeId),
    /// Too few of the new voters have answered recently, so the change could not be completed.
    #[error("too few of the new voters are reachable")]
    Unheard,
    /// The number of voters is not between one and seven, or a node is both a voter and a learner.
    #[error("there must be one to seven voters, and a node cannot be both voter and learner")]
    Malformed,
}

/// Returns the joint configuration between `conf` and `target`. A voter that becomes a learner keeps its vote until the
/// joint configuration is left.
pub(super) fn enter(conf: &ConfState, target: &TargetConfig) -> Result<ConfState, ChangeRefusal> {
    if is_joint(conf) {
        return Err(ChangeRefusal::UnderWay);
    }
    let target = TargetConfig { voters: sorted(&target.voters), learners: sorted(&target.learners) };
    let has_voter_as_learner = target.learners.iter().any(|node| target.voters.contains(node));
    if conf.voters.is_empty() || has_voter_as_learner || !(1..=VOTERS_MAX).contains(&target.voters.len()) {
        return Err(ChangeRefusal::Malformed);
    }
    let (learners_next, learners) = target.learners.into_iter().partition(|node| conf.voters.contains(node));
    Ok(ConfState { voters: target.voters, outgoing: conf.voters.clone(), learners, learners_next })
}

/// Returns the configuration that follows a joint one.
pub(super) fn leave(joint: &ConfState) -> ConfState {
    let learners: Vec<NodeId> = joint.learners.iter().chain(&joint.learners_next).copied().collect();
    ConfState { voters: joint.voters.clone(), learners: sorted(&learners), ..ConfState::default() }
}

/// Returns true if this is a joint configuration.
pub(super) fn is_joint(conf: &ConfState) -> bool {
    !conf.outgoing.is_empty()
}

/// The state of one follower, as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FollowerStatus {
    /// The follower.
    pub node: NodeId,
    /// True if it has answered a message of the last election timeout.
    pub is_heard: bool,
    /// True if it also takes new entries, which shows that its disk works. False if it has lacked entries that are on
    /// the leader's disk for an election timeout, and has acknowledged none in that time.
    pub keeps_up: bool,
    /// True if it is a learner that may become a voter (C2).
    pub is_caught_up: bool,
    /// The time at which the leader sent the latest message that the follower has answered. Zero if there is none.
    pub acked: Nanos,
}

impl Consensus {
    /// Begins a configuration change, if this node leads the epoch in which it was proposed and the checks in
    /// `may_change` pass. The proposer recognises the response by its number `context`.
    pub(super) fn on_propose_conf(
        &mut self,
        context: u64,
        epoch: Epoch,
        target: &TargetConfig,
        effects: &mut Vec<Effect>,
    ) {
        match self.may_change(epoch, target) {
            Ok(joint) => {
                let id = self.write(Payload::Config(joint), effects);
                effects.push(Effect::Accepted { context, id });
                self.send_all(effects);
            }
            Err(why) => effects.push(Effect::Dropped { context, why }),
        }
    }

    /// Checks the conditions for a change and returns its joint configuration (C2). The error, a `Drop`, is the reason
    /// why the proposal is dropped.
    fn may_change(&self, epoch: Epoch, target: &TargetConfig) -> Result<ConfState, Drop> {
        if let Some(why) = self.refuses_proposals(epoch) {
            return Err(why);
        }

        // No earlier change may be in progress. A new leader knows that only once it has committed an entry itself.
        let has_committed_own_entry = self.commit.index >= self.noop || is_on(Bug::ChangesTooEarly);
        let (since, conf) = self.confs.last().expect("a leader has a configuration");
        if *since > self.commit.index || !has_committed_own_entry {
            return Err(Drop::Change(ChangeRefusal::UnderWay));
        }
        let joint = enter(conf, target).map_err(Drop::Change)?;

        // Every added voter must be a learner that is caught up.
        let lagging = joint.voters.iter().find(|node| !conf.voters.contains(node) && !self.is_caught_up(conf, **node));
        if let Some(lagging) = lagging {
            return Err(Drop::Change(ChangeRefusal::Behind(*lagging)));
        }

        // A quorum of the new voters must keep up.
        let new_conf = ConfState { voters: joint.voters.clone(), ..ConfState::default() };
        // The leader is checked, too: its disk may hang although it still leads, because a quorum of the others commits
        // without it (R9a). `pending_for` is the age of its oldest write that is not durable.
        let keeps_up = |node: NodeId, within: Duration| match node == self.node {
            true => self.pending_for() <= within,
            false => self.keeps_up(node, within),
        };
        // `reached` returns the greatest value that a quorum has. Each voter counts as 1 if it keeps up, so the result
        // is 0 unless a quorum does.
        let one_if_keeping_up = |node: NodeId| u64::from(keeps_up(node, self.profile.election_timeout));
        if quorum::reached(&new_conf, one_if_keeping_up) == 0 && !is_on(Bug::ChangesTooEarly) {
            return Err(Drop::Change(ChangeRefusal::Unheard));
        }

        // With one or two voters left, one dead node or dead disk would keep the cluster in the joint configuration
        // forever (D4). A voter that is far behind would delay it for a long time, and may die in the meantime.
        let shrinks_below_safe = new_conf.voters.len() < conf.voters.len() && new_conf.voters.len() < VOTERS_SAFE;
        let two_heartbeats = self.profile.heartbeat * 2;
        let is_healthy = |node| keeps_up(node, two_heartbeats) && (node == self.node || self.is_close(node));
        if shrinks_below_safe && !new_conf.voters.iter().all(|node| is_healthy(*node)) && !is_on(Bug::ChangesTooEarly) {
            return Err(Drop::Change(ChangeRefusal::Unheard));
        }

        // This is only for a deliberate bug, which skips the joint configuration.
        #[cfg(feature = "mutants")]
        let joint = self.unjoined(joint);
        Ok(joint)
    }

    /// Returns true if this node leads and could begin a valid change now (C2).
    #[must_use]
    pub fn may_begin_change(&self) -> bool {
        let is_settled = |(since, conf): &(Index, ConfState)| *since <= self.commit.index && !is_joint(conf);
        // A leader is *at work* once it has applied its first entry, unless it is transferring the leadership.
        self.is_at_work() && self.commit.index >= self.noop && self.confs.last().is_some_and(is_settled)
    }

    /// Returns the state of all followers. Empty on a node that does not lead.
    pub fn followers(&self, now: Nanos) -> impl Iterator<Item = FollowerStatus> {
        let peers = if self.role == Role::Leader { self.peers.as_slice() } else { &[] };
        peers.iter().map(move |peer| FollowerStatus {
            node: peer.node,
            is_heard: peer.was_heard(now, self.profile.election_timeout),
            keeps_up: peer.keeps_up(now, self.profile.election_timeout, self.log.durable()),
            is_caught_up: self.conf().is_some_and(|conf| self.is_caught_up(conf, peer.node)),
            acked: peer.acked,
        })
    }

    /// Returns true if a leader has told this node that it has no place in a configuration which is newer than any that
    /// the node knows.
    #[must_use]
    pub fn is_dismissed(&self) -> bool {
        self.confs.last().is_some_and(|(since, _)| *since < self.excluded_at)
    }

    /// Returns true if a node is a learner that may become a voter.
    fn is_caught_up(&self, conf: &ConfState, node: NodeId) -> bool {
        conf.learners.contains(&node) && self.keeps_up(node, self.profile.election_timeout) && self.is_close(node)
    }

    /// Returns true if a follower holds all but the newest entries.
    fn is_close(&self, node: NodeId) -> bool {
        let end = self.log.last().index.0;
        self.peers.iter().any(|peer| peer.node == node && peer.matched.0 + CAUGHT_UP_LAG_MAX >= end)
    }

    /// Returns true if a follower has answered a message that this leader sent within this time.
    pub(super) fn was_heard(&self, node: NodeId, within: Duration) -> bool {
        self.peers.iter().any(|peer| peer.node == node && peer.was_heard(self.now, within))
    }

    /// Returns true if a follower has answered a message that this leader sent within this time, and also takes new
    /// entries.
    fn keeps_up(&self, node: NodeId, within: Duration) -> bool {
        let durable = self.log.durable();
        self.peers.iter().any(|peer| peer.node == node && peer.keeps_up(self.now, within, durable))
    }

    /// Completes configuration changes. Called when the commit index of a leader has grown.
    ///
    /// A committed joint configuration is left, also if an older leader has entered it (C3). When a configuration
    /// without this leader is committed, the leader steps down (C4).
    pub(super) fn follow_up_change(&mut self, effects: &mut Vec<Effect>) {
        let Some((since, conf)) = self.confs.last().filter(|(since, _)| *since <= self.commit.index) else { return };
        if is_joint(conf) {
            let next = leave(conf);
            self.write(Payload::Config(next), effects);
            return self.send_all(effects);
        }

        // The rest is done once for each configuration. `told_leavers` is the index of the last one that has had it.
        if *since > self.told_leavers {
            self.told_leavers = *since;
            self.tell_leavers(effects);
            // A leader that is no voter any more tells the followers of the commit, and steps down.
            if !self.may_campaign() {
                self.heartbeat_all(effects);
                self.follow(self.hard.epoch, None, effects);
            }
        }
    }

    /// Tells the removed nodes that they have no place in the configuration that was just committed. They receive no
    /// entries any more.
    fn tell_leavers(&self, effects: &mut Vec<Effect>) {
        let [.., (_, old), (_, new)] = &self.confs[..] else { return };
        let removed = quorum::members(old).into_iter().filter(|node| *node != self.node && !quorum::holds(new, *node));
        for node in removed {
            self.say_not_member(node, effects);
        }
    }

    /// Tells a node that it is neither a voter nor a learner in the committed configuration, so that a removed node
    /// stops asking for votes.
    pub(super) fn answer_outsider(&self, from: NodeId, effects: &mut Vec<Effect>) {
        let Some((since, conf)) = self.confs.last() else { return };
        if self.role == Role::Leader && *since <= self.commit.index && !quorum::holds(conf, from) {
            self.say_not_member(from, effects);
        }
    }

    /// Returns the message for a node that has no place in the committed configuration, and `None` for all others. The
    /// caller sends it unprompted, because a learner that was removed while it was disconnected never sends the leader
    /// a message that `answer_outsider` could answer.
    #[must_use]
    pub fn dismissal(&self, node: NodeId) -> Option<Message> {
        let (since, conf) = self.confs.last()?;
        let is_out = self.is_at_work() && *since <= self.commit.index && !quorum::holds(conf, node);
        is_out.then_some(Message::NotMember { epoch: self.hard.epoch, config: *since })
    }

    fn say_not_member(&self, to: NodeId, effects: &mut Vec<Effect>) {
        let config = self.confs.last().expect("a leader has a configuration").0;
        let message = Message::NotMember { epoch: self.hard.epoch, config };
        // The message reveals this node's epoch, so it is sent only after that epoch is durable.
        effects.push(Effect::Send { to, message, after: self.hard_pending() });
    }

    /// Handles the message that this node has no place in the configuration that begins at `config`.
    ///
    /// If this node knows a newer configuration, the leader is behind and the message is ignored. The message may also
    /// be wrong. So it counts only until a leader sends entries, and it is ignored if this node follows another leader
    /// of the same epoch or a later one.
    pub(super) fn on_not_member(&mut self, from: NodeId, epoch: Epoch, config: Index, effects: &mut Vec<Effect>) {
        let is_led_by_another = epoch <= self.hard.epoch && self.leader.is_some_and(|leader| leader != from);
        if is_led_by_another || config.0 > INDEX_MAX {
            return;
        }
        if epoch > self.hard.epoch {
            self.follow(epoch, None, effects);
        }
        let newest = self.confs.last().map_or(Index(0), |(since, _)| *since);
        if config > newest && self.role != Role::Leader {
            self.excluded_at = self.excluded_at.max(config);
            self.role = Role::Follower;
        }
    }

    /// Updates the list of followers that receive the log, after a new configuration was appended.
    pub(super) fn adjust_peers(&mut self) {
        let (next, now) = (self.log.last().index.next(), self.now);
        let members = self.conf().map(quorum::members).unwrap_or_default();
        self.peers.retain(|peer| members.binary_search(&peer.node).is_ok());
        for node in members.into_iter().filter(|node| *node != self.node) {
            if !self.peers.iter().any(|peer| peer.node == node) {
                self.peers.push(super::progress::FollowerProgress::new(node, next, now));
            }
        }
        self.peers.sort_unstable_by_key(|peer| peer.node);
    }
}

fn sorted(nodes: &[NodeId]) -> Vec<NodeId> {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// The largest number of voters. More would make every commit slower, with little benefit (C2).
const VOTERS_MAX: usize = 7;
/// The smallest number of voters that tolerates the loss of one.
const VOTERS_SAFE: usize = 3;
/// The number of entries that a learner may lack and still count as caught up. These entries are usually in flight
/// (C2).
const CAUGHT_UP_LAG_MAX: u64 = 64;

#[cfg(test)]
mod oracle_tests;
