//! Changes of the voters on the leader, and the way in which nodes without the log follow the master.
//!
//! The file has three parts:
//!
//! 1. **The leader changes the voters.** Suppose that an operator promotes a node. That changes only the roster, which
//!    says which nodes should vote. `reconcile_voters` then moves the configuration of consensus (`conf`) towards the
//!    roster, step by step. During a change, `conf.outgoing` has the old voters, which still vote.
//! 2. **The master announces itself.** Only voters and learners hold the log, so only they receive the leader's
//!    heartbeats. All other nodes are *outside*, which here has nothing to do with external workers. They must know
//!    where to forward their requests, so `announce_master` tells them once per renewal period, and they record it in
//!    `on_master_heard`. A node that an operator has removed is told that instead (`on_removed`).
//! 3. **Any node asks who leads**, and whether it is itself a voter, a learner or outside (its `Part`). An outside node
//!    answers from the last announcement, `known_master`. The other nodes ask consensus, whose `is_fresh` is true if
//!    this node has heard from a leader recently.
//!
//! `known_nodes` has the facts about the other nodes, such as the links to them, from which changes are chosen.
//!
//! # Invariants
//!
//! * The leader makes one change at a time, and derives each one anew from the current facts. The module `policy`
//!   chooses the change, and only the leader asks it.
//! * A node without the log answers nothing from its own state. It forwards requests to the master, which
//!   tells all such nodes that it leads.

use std::time::Duration;

use super::policy::NextChange;
use crate::consensus::{self, TargetConfig};
use crate::effects::{Effects, Event, Part, Role};
use crate::founding;
use crate::message::Body;
use crate::replica::Replica;
use crate::types::{Epoch, Nanos, NodeId};

/// A master that has announced itself to this node, and the time of its last announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct AnnouncedMaster {
    pub(in crate::replica) node: NodeId,
    pub(in crate::replica) epoch: Epoch,
    at: Nanos,
}

impl Replica {
    /// Keeps this node out of the voters of a new cluster. In an existing cluster, the leader finds the same setting in
    /// the node's session instead.
    pub fn never_vote(&mut self) {
        self.founding.never_vote();
    }

    /// Starts the next step towards the roster, if this node leads and there is one.
    pub(in crate::replica) fn reconcile_voters(&mut self, now: Nanos, effects: &mut Effects) {
        let (voters, learners) = match self.known_nodes.next_change(
            now,
            &self.consensus,
            &self.snapshot_sender,
            (&self.state, self.needed_version()),
        ) {
            NextChange::Nothing | NextChange::Wait(_) => return,
            NextChange::Change { voters, learners } => (voters, learners),
            // The change takes this node's own vote away, so it first tries to transfer the leadership.
            NextChange::HandOver { voters, learners } => {
                match self.known_nodes.transfer_target(now, &self.consensus, &voters) {
                    Some(to) => return self.on_transfer(now, Some(to), effects),
                    // There is no transfer target, or a transfer has failed before. This node leads until the change
                    // that removes it is committed.
                    None => (voters, learners),
                }
            }
        };
        // The change may have to wait until the new voters have the files of the archive.
        if !self.archive_allows(now, &voters, effects) {
            return;
        }
        effects.note(format!("the voters change to {} with {} learners", comma_separated(&voters), learners.len()));
        let target = TargetConfig { voters: voters.into_iter().collect(), learners: learners.into_iter().collect() };
        // `context` is a new number that identifies this request to consensus.
        let (context, epoch) = (self.context(), self.consensus.epoch());
        self.step_consensus(now, consensus::Input::ProposeConf { context, epoch, target }, effects);
    }

    /// Tells every linked node without the log that this node is the master, or that the other node was
    /// removed. With `only`, tells just that node.
    pub(in crate::replica) fn announce_master(&self, only: Option<NodeId>, effects: &mut Effects) {
        // A leader is *at work* once it has applied the first entry of its epoch, unless it is transferring leadership.
        if !self.consensus.is_at_work() || self.is_below_floor() {
            return;
        }
        let Some(conf) = self.consensus.conf() else { return };
        let epoch = self.consensus.epoch();
        let holds_log =
            |node: &NodeId| [&conf.voters, &conf.outgoing, &conf.learners].iter().any(|list| list.contains(node));
        // The recipients are either the node `only`, or all linked nodes.
        let all = only.is_none().then(|| self.known_nodes.links().copied());
        for node in only.into_iter().chain(all.into_iter().flatten()).filter(|node| !holds_log(node)) {
            match self.span_for(node) {
                _ if self.state.roster().removed.contains(&node) => effects.send(node, founding::Message::Removed),
                Some(span) => effects.send(node, Body::Leads(span)),
                None => effects.send(node, founding::Message::Leads { epoch }),
            }
            // The node may still believe that it is a learner, because no leader sends it the entry that took it out of
            // the configuration. A *dismissal* is the message of consensus that corrects this belief.
            if let Some(dismissal) = self.consensus.dismissal(node) {
                effects.send(node, dismissal);
            }
        }
    }

    /// Announces the master once per renewal period. `leads_at` is the time of the next announcement.
    pub(in crate::replica) fn repeat_announcement(&mut self, now: Nanos, effects: &mut Effects) {
        if now >= self.leads_at {
            self.leads_at = now + self.profile.renewal;
            self.announce_master(None, effects);
        }
    }

    /// Records that a master has announced itself. A node without the log learns of the master in no other way.
    pub(in crate::replica) fn on_master_heard(
        &mut self,
        now: Nanos,
        node: NodeId,
        epoch: Epoch,
        effects: &mut Effects,
    ) {
        // An announcement is ignored while the master of a newer epoch is still heard.
        let is_outranked = |master: AnnouncedMaster| master.epoch > epoch && self.is_heard(master, now);
        if epoch > consensus::EPOCH_MAX || self.known_master.is_some_and(is_outranked) {
            return;
        }
        self.removed_since = None;
        let is_new_master = self.known_master.is_none_or(|master| master.node != node);
        self.known_master = Some(AnnouncedMaster { node, epoch, at: now });
        if is_new_master && self.is_outside() {
            // Stop waiting for the responses to requests that were forwarded to another master.
            self.abandon_forwarded(|forwarded| forwarded.to != node, effects);
        }
        self.wake_client(effects);
    }

    /// Handles a master's message that this node was removed. A process that was frozen may read an old message after
    /// the removal was revoked. So the removal counts only if it is repeated after a renewal period, and no leader sent
    /// entries meanwhile.
    pub(in crate::replica) fn on_removed(&mut self, now: Nanos, effects: &mut Effects) {
        // `removed_since` has the times of the first and the latest message. If the latest was long ago, that removal
        // was revoked, and the count starts again.
        let is_recent = |(_, last): &(Nanos, Nanos)| now < *last + self.profile.renewal * 4;
        let since = self.removed_since.filter(is_recent).map_or(now, |(since, _)| since);
        // If a leader still sends entries to this node, the message does not count.
        self.removed_since = (!self.consensus.is_fresh(now)).then_some((since, now));
        if self.removed_since.is_some() && now >= since + self.profile.renewal {
            effects.publish.push(Event::Removed);
        }
    }

    /// Returns the leader, as far as this node knows.
    pub(in crate::replica) fn leader(&self) -> Option<NodeId> {
        match self.known_master {
            Some(master) if self.is_outside() => Some(master.node),
            _ => self.consensus.leader(),
        }
    }

    /// Returns the epoch of that leader.
    pub(in crate::replica) fn leader_epoch(&self) -> Epoch {
        self.known_master.filter(|_| self.is_outside()).map_or(self.consensus.epoch(), |master| master.epoch)
    }

    /// Returns true if that leader works as master, as far as this node can know.
    pub(in crate::replica) fn is_master_fresh(&self, now: Nanos) -> bool {
        if self.consensus.role() == Role::Leader {
            return self.consensus.has_authority(now);
        }
        match self.known_master {
            Some(master) if self.is_outside() => self.is_heard(master, now),
            _ => self.consensus.is_fresh(now),
        }
    }

    /// Returns true if this node belongs to a cluster but does not hold the log. Its own state is then empty or old.
    pub(in crate::replica) fn is_outside(&self) -> bool {
        // A removed node may still find itself in its old configuration. It is *overtaken* if the master of a newer
        // epoch announces itself, which a master does only to nodes without the log. That announcement counts only
        // while it is repeated and no leader sends entries to this node.
        let is_newer_master =
            |master: AnnouncedMaster| master.epoch > self.consensus.epoch() && self.is_heard(master, self.now);
        let is_overtaken = || !self.consensus.is_fresh(self.now) && self.known_master.is_some_and(is_newer_master);
        // `is_founded` is false until this node has accepted the genesis of a cluster.
        self.consensus.is_founded() && (self.part() == Part::Outside || is_overtaken())
    }

    /// Returns true if this master has announced itself recently. It does so once in every renewal period.
    fn is_heard(&self, master: AnnouncedMaster, now: Nanos) -> bool {
        now < master.at + self.profile.renewal * 2 + self.profile.election_timeout
    }

    /// Returns the role of this node in the log.
    pub(in crate::replica) fn part(&self) -> Part {
        // A node is *dismissed* if a leader has told it that it is not in a configuration newer than the one it knows.
        let Some(conf) = self.consensus.conf().filter(|_| !self.consensus.is_dismissed()) else { return Part::Outside };
        if conf.voters.contains(&self.node) || conf.outgoing.contains(&self.node) {
            Part::Voter
        } else if conf.learners.contains(&self.node) {
            Part::Learner
        } else {
            Part::Outside
        }
    }

    /// Publishes the role of this node in the log if it has changed.
    pub(in crate::replica) fn publish_part(&mut self, effects: &mut Effects) {
        let part = self.part();
        if part != self.told_part {
            self.told_part = part;
            effects.publish.push(Event::Part(part));
        }
    }

    /// Forgets the master if the link to it broke, because requests no longer reach it.
    pub(in crate::replica) fn forget_known_master(&mut self, node: NodeId) {
        self.known_master = self.known_master.filter(|master| master.node != node);
    }
}

fn comma_separated(nodes: &std::collections::BTreeSet<NodeId>) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The default time after which the leader replaces a voter that does not answer or keep up.
pub const REPLACE_AFTER: Duration = Duration::from_mins(5);
