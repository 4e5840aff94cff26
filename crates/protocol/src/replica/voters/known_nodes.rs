//! Nodes that are known from gossip and links, and how long they were silent. The leader passes these facts to the
//! policy that chooses the voters.
//!
//! Gossip names the members and their addresses. Links show which nodes can be reached. Acknowledgements show which
//! voters are alive. Every node records the first two, so that a new leader knows them immediately. The leader measures
//! silences from the start of its leadership.
//!
//! Suppose that a voter stops responding. The leader's regular check, [`KnownNodes::next_change`], notes since when it
//! has been silent. After `replace_after`, the voter counts as *lost*, and the policy chooses a replacement among the
//! linked members.
//!
//! The goal of each change is set by the *roster*, the replicated settings with the desired number of voters and the
//! nodes that an operator wants as voters (`preferred`) or does not want (`excluded`). Read `next_change` first. It
//! works in this order:
//!
//! 1. `facts` sorts the nodes into the sets of `CheckedNodes`, such as those that keep up with the log.
//! 2. `lost` finds the voters and learners that should be replaced.
//! 3. `inherited` corrects the roster for rebuilt machines. If a preferred node is gone, and a new node has appeared
//!    under its address or its name, this *successor* is preferred in its place.
//! 4. `policy::next`, a pure function, chooses a change.
//! 5. `is_confirmed` delays a change of the voters until majorities of the old and of the new voters have responded.
//!
//! # Invariants
//!
//! * The voters change only after a majority of the old and of the new ones has answered a message that was sent after
//!   the decision. Earlier responses may be an election timeout old, and the change would never end if a node had died
//!   since.
//! * Gossip and links only find candidates and their addresses. Acknowledgements decide whether a voter is alive. Only
//!   acknowledgements of entries show that its disk works, because heartbeats are answered without the disk.
//! * A node gets a vote only if the process at its link has a session. The session says whether the node may vote, and
//!   names its zone, so late gossip changes neither.
//! * No check and no input walks over all members.
//! * Nothing here is replicated or durable. Losing it costs only time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::policy::{self, NextChange};
use super::probation::Probation;
use super::shortlist::Shortlist;
use crate::consensus::{Consensus, FollowerStatus};
use crate::profile::Profile;
use crate::replica::Config;
use crate::replica::snapshots::snapshot_sender::SnapshotSender;
use crate::types::{Incarnation, Nanos, NodeId};
use crate::version::Version;
use tenure_state::mutants::{Bug, is_on};
use tenure_state::{PeerView, Roster, State};

/// The known nodes, as this node sees them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct KnownNodes {
    node: NodeId,
    profile: Profile,
    /// The time after which a voter that does not answer or keep up counts as lost.
    replace_after: Duration,
    /// True if this node is ephemeral: it loses its data when it restarts.
    is_ephemeral: bool,
    members: BTreeMap<NodeId, GossipMember>,
    /// The time at which this node first heard of each member.
    first_seen: BTreeMap<NodeId, Nanos>,
    /// The living members by address.
    by_address: BTreeSet<(SocketAddr, NodeId)>,
    /// The living members by name, and then by their time in `first_seen`.
    by_name: BTreeSet<(u64, Nanos, NodeId)>,
    /// The living members that are observers.
    observing: BTreeSet<NodeId>,
    /// The members that are not alive.
    dead: BTreeSet<NodeId>,
    /// The linked nodes that a check considers as new voters, so that it need not examine all nodes of a large cluster.
    shortlist: Shortlist,
    /// Records how long each learner has kept up, and which nodes were lost recently.
    probation: Probation,
    /// The incarnation of each node to which a link is up.
    links: BTreeMap<NodeId, Incarnation>,
    /// The time at which the link to a member broke, while there is no new one.
    disconnected_at: BTreeMap<NodeId, Nanos>,
    /// The time since which each voter and learner has not answered or not kept up, as far as this leader knows.
    silent: BTreeMap<NodeId, Nanos>,
    /// The voters of the next change, and the time of that decision.
    decided: Option<(Nanos, BTreeSet<NodeId>)>,
    /// The time of the next check.
    check_at: Nanos,
    /// True if this leader has already tried to transfer its leadership because it is to lose its vote.
    has_tried_transfer: bool,
    /// The condition that the next step waits for, in words.
    waits_for: Option<String>,
}

/// A member as gossip describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct GossipMember {
    pub(in crate::replica) address: SocketAddr,
    /// A hash of its name. It is equal for two members with the same name.
    pub(in crate::replica) name: u64,
    pub(in crate::replica) is_alive: bool,
    /// True if the member is ephemeral: it loses its data when it restarts.
    pub(in crate::replica) is_ephemeral: bool,
    /// True if the member needs the log also while it has no vote.
    pub(in crate::replica) is_observer: bool,
}

/// The voters, the learners and the candidates of one check, as the leader sees them.
#[derive(Default)]
struct CheckedNodes<'a> {
    voters: BTreeSet<NodeId>,
    learners: BTreeSet<NodeId>,
    /// Nodes that answer.
    answering: BTreeSet<NodeId>,
    /// Nodes that answer and also keep up with the log, or are fetching a snapshot. A node with a hung disk is in
    /// `answering`, but not here.
    keeping_up: BTreeSet<NodeId>,
    caught_up: BTreeSet<NodeId>,
    /// The sending time of the latest message that each node has answered.
    acked: BTreeMap<NodeId, Nanos>,
    /// Living, linked nodes that do not hold the log yet, and could become learners.
    candidates: BTreeSet<NodeId>,
    /// Ephemeral nodes that become voters only if an operator promotes them.
    unfit: BTreeSet<NodeId>,
    /// Nodes that must not vote.
    barred: BTreeSet<NodeId>,
    /// The zone, if any, of each node whose present process has a session.
    zones: BTreeMap<NodeId, Option<&'a str>>,
}

impl KnownNodes {
    pub(in crate::replica) fn new(config: &Config) -> Self {
        Self {
            node: config.node,
            profile: config.profile,
            replace_after: config.replace_after,
            is_ephemeral: config.is_ephemeral,
            members: BTreeMap::new(),
            first_seen: BTreeMap::new(),
            by_address: BTreeSet::new(),
            by_name: BTreeSet::new(),
            observing: BTreeSet::new(),
            dead: BTreeSet::new(),
            shortlist: Shortlist::default(),
            probation: Probation::default(),
            links: BTreeMap::new(),
            disconnected_at: BTreeMap::new(),
            silent: BTreeMap::new(),
            decided: None,
            check_at: Nanos(0),
            has_tried_transfer: false,
            waits_for: None,
        }
    }

    /// Records a member that gossip reports. The address of a dead member stays known, because its successor may appear
    /// there.
    pub(in crate::replica) fn note_member(&mut self, now: Nanos, node: NodeId, member: GossipMember) {
        if !self.members.contains_key(&node) && self.members.len() >= MEMBERS_MAX {
            let Some(&dead) = self.dead.first() else { return };
            self.remove_member(dead);
        }
        self.unindex(node);
        self.members.insert(node, member);
        let first_seen = *self.first_seen.entry(node).or_insert(now);
        if member.is_alive {
            self.by_address.insert((member.address, node));
            self.by_name.insert((member.name, first_seen, node));
            self.observing.extend(member.is_observer.then_some(node));
        } else {
            self.dead.insert(node);
        }
    }

    fn remove_member(&mut self, node: NodeId) {
        self.unindex(node);
        self.members.remove(&node);
        self.first_seen.remove(&node);
        self.disconnected_at.remove(&node);
    }

    fn unindex(&mut self, node: NodeId) {
        let (Some(known), Some(&first_seen)) = (self.members.get(&node), self.first_seen.get(&node)) else { return };
        self.by_address.remove(&(known.address, node));
        self.by_name.remove(&(known.name, first_seen, node));
        self.observing.remove(&node);
        self.dead.remove(&node);
    }

    /// Forgets a member, unless it is a voter or an operator wants it as one. Its successor may still appear at
    /// its address.
    pub(in crate::replica) fn forget(&mut self, node: NodeId, roster: &Roster) {
        if !roster.voters.contains(&node) && !roster.preferred.contains(&node) {
            self.remove_member(node);
        }
    }

    pub(in crate::replica) fn link_up(&mut self, node: NodeId, incarnation: Incarnation) {
        self.links.insert(node, incarnation);
        self.disconnected_at.remove(&node);
    }

    /// Returns the number of members that gossip considers alive.
    pub(super) fn living(&self) -> usize {
        self.by_address.len()
    }

    /// Returns the nodes to which a link is up.
    pub(in crate::replica) fn links(&self) -> impl Iterator<Item = &NodeId> {
        self.links.keys()
    }

    /// Returns the incarnation of a node to which a link is up.
    pub(in crate::replica) fn linked_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.links.get(&node).copied()
    }

    pub(in crate::replica) fn link_down(&mut self, now: Nanos, node: NodeId) {
        self.probation.reset(node);
        if self.links.remove(&node).is_some() && self.members.contains_key(&node) {
            self.disconnected_at.insert(node, now);
        }
    }

    /// Schedules a check for the next tick, because something has changed.
    pub(in crate::replica) fn check_soon(&mut self) {
        self.check_at = Nanos(0);
    }

    /// Starts a leadership. The silences that an earlier one measured are too old.
    pub(in crate::replica) fn begin(&mut self) {
        self.silent.clear();
        self.probation = Probation::default();
        self.decided = None;
        self.has_tried_transfer = false;
        self.check_soon();
    }

    /// Records why the step that [`Self::next_change`] has returned cannot begin.
    pub(in crate::replica) fn wait_for(&mut self, what: &str) {
        self.waits_for = Some(what.to_owned());
    }

    /// Returns the next step towards the roster, if this node leads and a check is due.
    pub(in crate::replica) fn next_change(
        &mut self,
        now: Nanos,
        consensus: &Consensus,
        snapshot_sender: &SnapshotSender,
        (state, version): (&State, Version),
    ) -> NextChange {
        if now < self.check_at || !consensus.may_begin_change() {
            return NextChange::Nothing;
        }
        self.check_at = now + self.profile.election_timeout / 2;

        let facts = self.facts(now, consensus, snapshot_sender, (state, version));
        let lost = self.lost(now, &facts, state.roster());
        let roster = &self.inherited(state.roster());

        // The stable learners have kept up for long enough to replace a healthy voter.
        let stable = self.probation.stable(now, self.profile, &facts.learners & &facts.keeping_up);
        // A lost node counts as unreliable if it failed although it was reachable. For a voter, the link alone does not
        // show that: a silent voter may just be frozen, with a link that has not broken yet.
        let has_failed = |node: &NodeId| {
            self.links.contains_key(node) && (facts.answering.contains(node) || facts.learners.contains(node))
        };
        let unreliable = self.probation.unreliable(now, lost.iter().copied().filter(has_failed));
        self.update_shortlist(&facts, roster, &unreliable);

        let next = policy::next(&policy::PolicyView {
            leader: self.node,
            roster,
            voters: &facts.voters,
            learners: &facts.learners,
            heard: &facts.keeping_up,
            caught_up: &facts.caught_up,
            lost: &lost,
            candidates: &facts.candidates,
            unfit: &facts.unfit,
            observers: &self.observers(&facts),
            barred: &facts.barred,
            zones: &facts.zones,
            former: state.former_voters(),
            promoted: state.promoted_voters(),
            stable: &stable,
            unreliable: &unreliable,
        });
        self.waits_for = match &next {
            NextChange::Wait(what) => Some(what.clone()),
            _ => None,
        };

        // A change of the voters waits for its confirmation, which is checked again after one heartbeat.
        match &next {
            NextChange::Change { voters, .. } | NextChange::HandOver { voters, .. }
                if *voters != facts.voters && !self.is_confirmed(now, voters, &facts) =>
            {
                self.check_at = now + self.profile.heartbeat;
                NextChange::Nothing
            }
            _ => next,
        }
    }

    /// Keeps the best candidates in the shortlist for the next check. Reliable nodes come first, and among them the
    /// newest, so that `has_newcomer` finds a node that was just started as a replacement.
    fn update_shortlist(&mut self, facts: &CheckedNodes<'_>, roster: &Roster, unreliable: &BTreeSet<NodeId>) {
        let mut eligible: Vec<NodeId> =
            facts.candidates.iter().copied().filter(|node| facts.may_get_vote(*node, roster)).collect();
        eligible.sort_by_cached_key(|node| (unreliable.contains(node), Reverse(self.first_seen.get(node).copied())));
        let zoned = eligible.into_iter().map(|node| (node, facts.zones.get(&node).copied().flatten()));
        self.shortlist.advance(&self.links, zoned);
    }

    /// Returns true if a majority of the old and of the new voters has answered a message that was sent after this
    /// change was decided.
    fn is_confirmed(&mut self, now: Nanos, voters: &BTreeSet<NodeId>, facts: &CheckedNodes<'_>) -> bool {
        // The first call only records the decision. That is repeated if the voters differ, or the decision is too old.
        let is_recent =
            |(since, decided): &(Nanos, _)| decided == voters && now < *since + self.profile.election_timeout;
        let Some((since, _)) = self.decided.as_ref().filter(|decided| is_recent(decided)) else {
            self.decided = Some((now, voters.clone()));
            return false;
        };
        let answered = facts.heard_since(*since);
        let has_majority = |set: &BTreeSet<NodeId>| set.intersection(&answered).count() > set.len() / 2;
        let is_confirmed = has_majority(&facts.voters) && has_majority(voters);
        self.decided.take_if(|_| is_confirmed);
        is_confirmed
    }

    /// Returns the node to which leadership should be transferred before this node loses its vote to `voters`. Returns
    /// a node only once per leadership.
    pub(in crate::replica) fn transfer_target(
        &mut self,
        now: Nanos,
        consensus: &Consensus,
        voters: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        if std::mem::replace(&mut self.has_tried_transfer, true) {
            return None;
        }
        let present = &consensus.conf()?.voters;
        let is_transfer_target = |follower: &FollowerStatus| {
            follower.keeps_up && voters.contains(&follower.node) && present.contains(&follower.node)
        };
        consensus.followers(now).find(is_transfer_target).map(|follower| follower.node)
    }

    /// Returns the leader's report for operators: the voters, learners and candidates, and the condition that the next
    /// change of voters waits for. Voters and learners are present if they answered a message that was sent after
    /// `since`.
    pub(in crate::replica) fn seats(
        &self,
        now: Nanos,
        since: Nanos,
        consensus: &Consensus,
        snapshot_sender: &SnapshotSender,
        (state, version): (&State, Version),
    ) -> (Vec<PeerView>, Option<String>) {
        let facts = self.facts(now, consensus, snapshot_sender, (state, version));
        let responsive = facts.heard_since(since);
        let all = facts.voters.union(&facts.learners).chain(facts.candidates.difference(&facts.barred));
        let view_of = |&node: &NodeId| PeerView {
            node,
            is_here: responsive.contains(&node) || facts.candidates.contains(&node),
            is_caught_up: facts.caught_up.contains(&node),
        };
        (all.map(view_of).collect(), self.waits_for.clone())
    }

    /// Sorts the voters, the learners and the candidates into the sets that the policy needs.
    fn facts<'a>(
        &self,
        now: Nanos,
        consensus: &Consensus,
        snapshot_sender: &SnapshotSender,
        (state, version): (&'a State, Version),
    ) -> CheckedNodes<'a> {
        let Some(conf) = consensus.conf() else { return CheckedNodes::default() };
        let mut facts = CheckedNodes {
            voters: conf.voters.iter().copied().collect(),
            learners: conf.learners.iter().copied().collect(),
            keeping_up: BTreeSet::from([self.node]),
            // `NEVER` is later than any time, so the leader always counts as having answered.
            acked: BTreeMap::from([(self.node, Nanos::NEVER)]),
            ..CheckedNodes::default()
        };

        // Sort the followers by how well they respond.
        for follower in consensus.followers(now) {
            facts.acked.insert(follower.node, follower.acked);
            if follower.is_heard {
                facts.answering.insert(follower.node);
            }
            // A node that fetches a snapshot accepts no entries in the meantime.
            if follower.keeps_up || (follower.is_heard && snapshot_sender.serves(now, follower.node)) {
                facts.keeping_up.insert(follower.node);
            }
            if follower.is_caught_up {
                facts.caught_up.insert(follower.node);
            }
        }

        // A candidate must be new to the log, must run a build that speaks the cluster's version, and must not be a
        // worker that has joined with a token.
        let is_new_to_log = |node: &NodeId| !facts.voters.contains(node) && !facts.learners.contains(node);
        let is_alive = |node: &NodeId| self.members.get(node).is_some_and(|known| known.is_alive);
        // The session of an earlier process does not tell which build runs there now.
        let has_current_session = |node: &NodeId| state.session_incarnation(*node) == self.linked_incarnation(*node);
        let speaks_version = |node: &NodeId| {
            (state.does_speak(*node, version) && has_current_session(node)) || is_on(Bug::AdmitsOldBuilds)
        };
        let may_hold_log = |node: &NodeId| is_new_to_log(node) && speaks_version(node) && !state.is_worker(*node);

        let preferred = self.inherited(state.roster()).preferred;
        // Preferred nodes, observers and former voters are considered even if they are not on the shortlist. A *former*
        // voter is one that another node has replaced.
        let always_considered = preferred.iter().chain(&self.observing).chain(state.former_voters().values().flatten());
        let nodes = self.shortlist.nodes(&self.links).chain(always_considered.copied());
        facts.candidates =
            nodes.filter(|node| self.links.contains_key(node) && is_alive(node) && may_hold_log(node)).collect();

        facts.unfit = self.unfit(&facts);
        self.read_offers(state, &mut facts);
        facts
    }

    /// Adds the zones and the nodes that must not vote. Both come from the offer that is stored with a node's session.
    fn read_offers<'a>(&self, state: &'a State, facts: &mut CheckedNodes<'a>) {
        for &node in facts.voters.iter().chain(&facts.learners).chain(&facts.candidates) {
            // Ignore the session of an earlier process of a linked node.
            let is_current =
                self.linked_incarnation(node).is_none_or(|linked| state.session_incarnation(node) == Some(linked));
            let offer = state.announced_by(node).filter(|_| is_current);
            facts.zones.extend(offer.map(|offer| (node, offer.zone())));
            // A learner that is ready for a vote but has no session is barred, too: it may have restarted with
            // `--never-vote`.
            let is_ready_to_vote = facts.learners.contains(&node) && facts.caught_up.contains(&node);
            let is_barred = match offer {
                Some(offer) => offer.never_votes,
                None => is_ready_to_vote && facts.keeping_up.contains(&node),
            };
            if is_barred {
                facts.barred.insert(node);
            }
        }
    }

    /// Returns the ephemeral learners and candidates, or none if an ephemeral node is a voter already. A cluster whose
    /// voters all keep their data survives a restart of all nodes, and ephemeral voters would put that at risk.
    fn unfit(&self, facts: &CheckedNodes<'_>) -> BTreeSet<NodeId> {
        let is_ephemeral = |node: &NodeId| self.members.get(node).is_some_and(|known| known.is_ephemeral);
        if self.is_ephemeral || facts.voters.iter().any(is_ephemeral) {
            return BTreeSet::new();
        }
        facts.learners.iter().chain(&facts.candidates).copied().filter(is_ephemeral).collect()
    }

    /// Returns the observers. A leader gets no gossip about itself, so it is missing from the result even if it is an
    /// observer. The next leader counts it again.
    fn observers(&self, facts: &CheckedNodes<'_>) -> BTreeSet<NodeId> {
        let all = facts.voters.iter().chain(&facts.learners).chain(&facts.candidates);
        all.filter(|node| self.members.get(node).is_some_and(|known| known.is_observer)).copied().collect()
    }

    /// Returns the voters and learners that count as lost. They did not answer or keep up for too long, or another node
    /// has taken their place.
    fn lost(&mut self, now: Nanos, facts: &CheckedNodes<'_>, roster: &Roster) -> BTreeSet<NodeId> {
        let log_holders: BTreeSet<NodeId> = facts.voters.union(&facts.learners).copied().collect();
        self.silent.retain(|node, _| log_holders.contains(node) && !facts.keeping_up.contains(node));
        let mut lost = BTreeSet::new();
        for &node in log_holders.difference(&facts.keeping_up) {
            let since = *self.silent.entry(node).or_insert(now);
            // A node that answers but does not keep up, for example because of a slow disk, gets the full timeout. So
            // does a silent voter, unless a replacement for it has appeared. A silent learner gets the short timeout,
            // because it can become a learner again.
            let is_silent = !facts.answering.contains(&node);
            let is_learner = !facts.voters.contains(&node);
            let has_short_timeout = is_silent && (is_learner || self.has_newcomer(node, since, facts, roster));
            let timeout =
                if has_short_timeout { self.replace_after.min(self.profile.session * 2) } else { self.replace_after };
            if now >= since + timeout || self.is_displaced(node, &facts.voters) {
                lost.insert(node);
            }
        }
        lost
    }

    /// Returns true if there is a node that may vote and was unknown when this voter fell silent. An operator who
    /// replaces one machine after another has started that node as the replacement, and waits until it votes before
    /// removing the next voter. A node that restarts with its data is not new, and a voter that only reboots gets its
    /// vote back.
    fn has_newcomer(&self, node: NodeId, silent_since: Nanos, facts: &CheckedNodes<'_>, roster: &Roster) -> bool {
        let disconnected_at = self.disconnected_at.get(&node).copied().unwrap_or(silent_since).min(silent_since);
        let may_get_vote = |other: &&NodeId| facts.may_get_vote(**other, roster);
        facts
            .candidates
            .iter()
            .chain(&facts.learners)
            .filter(may_get_vote)
            .any(|other| self.is_newer(*other, disconnected_at))
    }

    /// Returns true if this node was first heard of after that time.
    fn is_newer(&self, node: NodeId, than: Nanos) -> bool {
        self.first_seen.get(&node).is_some_and(|first_seen| *first_seen > than)
    }

    /// Returns true if another node has taken the place of this one, which has no link.
    pub(in crate::replica) fn is_displaced(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> bool {
        self.successor(node, voters).is_some()
    }

    /// Returns the linked node that has taken the place of `node`, if `node` itself has no link.
    ///
    /// The successor has the same address. Or, because machines are rebuilt under their old names, it has the same name
    /// and was unknown when the link to `node` broke. Two nodes that are present together may have the same name, and
    /// neither is the other's successor.
    ///
    /// A voter at the same address counts only if it was first seen after this node. Otherwise, it may have moved to
    /// this address while the node that was there is moving to another one.
    fn successor(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        let known = self.members.get(&node).filter(|_| !self.links.contains_key(&node))?;

        // Both indexes end with the id, so a range between these two ids covers all nodes with one address or name.
        let (least, most) = (NodeId(0), NodeId(u64::MAX));
        let is_new = |other: &NodeId| {
            !voters.contains(other)
                || self.first_seen.get(&node).is_some_and(|first_seen| self.is_newer(*other, *first_seen))
        };
        let at_address = self.by_address.range((known.address, least)..=(known.address, most)).map(|(_, other)| *other);
        let disconnected_at = self.disconnected_at.get(&node).copied().unwrap_or(Nanos::NEVER);
        // The members with the same name that were first seen after the link to this node broke.
        let namesakes = self.by_name.range((known.name, disconnected_at, most)..=(known.name, Nanos::NEVER, most));
        at_address
            .filter(is_new)
            .chain(namesakes.map(|(.., other)| *other))
            .find(|other| self.links.contains_key(other))
    }

    /// Returns a copy of the roster in which each preferred node that is gone is replaced by its successor.
    pub(in crate::replica) fn inherited(&self, roster: &Roster) -> Roster {
        let mut inherited = roster.clone();
        for &node in &roster.preferred {
            let Some(successor) = self.successor(node, &roster.voters) else { continue };
            inherited.preferred.remove(&node);
            if roster.voters.contains(&successor) {
                // The successor is a voter already, so the additional voter that the operator wanted is not needed.
                inherited.target = inherited.target.saturating_sub(1);
            } else if !roster.excluded.contains(&successor) {
                inherited.preferred.insert(successor);
            }
        }
        inherited
    }
}

impl CheckedNodes<'_> {
    /// Returns true if this node may get a vote without an operator's order.
    fn may_get_vote(&self, node: NodeId, roster: &Roster) -> bool {
        !self.unfit.contains(&node) && !self.barred.contains(&node) && !roster.excluded.contains(&node)
    }

    /// Returns the voters and learners that keep up and have answered a message that was sent after this time. The
    /// leader is one of them.
    fn heard_since(&self, since: Nanos) -> BTreeSet<NodeId> {
        let has_answered = |node: &&NodeId| self.acked.get(node).is_some_and(|acked| *acked > since);
        self.keeping_up.iter().filter(has_answered).copied().collect()
    }
}

/// The number of members that are remembered. Gossip names the forgotten ones again.
const MEMBERS_MAX: usize = 8192;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Compaction;
    use crate::types::ClusterId;

    #[test]
    fn a_forgotten_member_leaves_nothing_behind_unless_it_has_a_seat() {
        let empty = KnownNodes::new(&Config {
            node: NodeId(1),
            profile: Profile::LAN,
            name: "town".into(),
            join: Vec::new(),
            voters: None,
            seed: 1,
            cluster: ClusterId(1),
            replace_after: Duration::from_secs(20),
            is_ephemeral: false,
            compaction: Compaction::default(),
            speaks: Version::NEWEST,
        });
        let (mut known, mut roster) = (empty.clone(), Roster::default());
        let address = ([127, 0, 0, 1], 2).into();
        let member = GossipMember { address, name: 2, is_alive: false, is_ephemeral: false, is_observer: false };
        known.note_member(Nanos(0), NodeId(2), member);
        roster.voters.insert(NodeId(2));
        known.forget(NodeId(2), &roster);
        assert_ne!(known, empty);
        roster.voters.clear();
        known.forget(NodeId(2), &roster);
        assert_eq!(known, empty);
    }
}
