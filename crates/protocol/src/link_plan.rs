//! The plan of a node's links: the addresses that it dials, and the links that it closes.
//!
//! The links of a cluster form a star around the holders of the log, which are the voters and learners. The plan is
//! only a hint. No lease, lock or other coordination primitive depends on it.
//!
//! | this node | dials |
//! |---|---|
//! | is in no cluster yet, or knows no holder | the join list and the holders |
//! | is in a cluster, without the log | the holders |
//! | holds the log | the join list, the holders, absent voters, and a few members that have failed to dial it |
//!
//! A *target* is an address that this node dials. A node's `Part` is its role in the log, which members announce in
//! their gossip *tags*. Time is counted in *rounds* of two seconds. The connector actor drives the plan.
//!
//! # Invariants
//!
//! * The number of targets does not grow with the number of members, and no update walks over all members.
//! * A link is closed only if both nodes say that they are in a cluster and hold no log. A newcomer would dial its join
//!   list again immediately, and a member whose tags have not arrived may be the master.
//! * An address belongs to the node that was seen there last.
//! * A holder dials the last address of each voter, whichever node answers there. So a voter that is rebuilt with an
//!   empty disk hears of its cluster (F44 in `docs/internals/rules.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use crate::effects::Part;
use crate::mutants::{Bug, is_on};
use crate::profile::Profile;
use crate::types::NodeId;

/// The plan of one node. After each update, the caller carries out [`Self::take_targets`] and then
/// [`Self::take_needless`].
#[derive(Clone, Debug, Default)]
pub struct LinkPlan {
    /// The role of this node in the log, such as voter or learner. `None` until it is in a cluster.
    part: Option<Part>,
    /// The addresses of the join list.
    join_list: BTreeSet<SocketAddr>,
    /// The other living members, with their addresses and roles in the log.
    members: BTreeMap<NodeId, (SocketAddr, Option<Part>)>,
    by_address: BTreeMap<SocketAddr, NodeId>,
    holders: BTreeSet<NodeId>,
    /// The voters according to the log.
    voters: BTreeSet<NodeId>,
    /// The last addresses of the voters that are no living members, and of the members from before a restart.
    absent: BTreeMap<NodeId, SocketAddr>,
    linked: BTreeSet<NodeId>,
    /// The linked members that say that they hold no log (`Part::Outside`).
    linked_outside: BTreeSet<NodeId>,
    /// The members without the log and without a link, each with the round in which that began.
    unlinked: BTreeMap<NodeId, u64>,
    /// The unlinked members that a holder dials in this round.
    dialled_members: Vec<NodeId>,
    /// The number of calls of `next_round` so far.
    round: u64,
    /// The targets that the caller received from the last call of `take_targets`.
    last_targets: DialTargets,
}

/// Addresses to dial, each with the node that must answer there. Any node may answer at an address of the join list,
/// or of a voter.
pub type DialTargets = BTreeMap<SocketAddr, Option<NodeId>>;

impl LinkPlan {
    /// The interval between two calls of [`Self::next_round`].
    pub const ROUND: Duration = Duration::from_secs(2);

    /// Sets the addresses of the join list.
    pub fn set_join_list(&mut self, addresses: impl IntoIterator<Item = SocketAddr>) {
        self.join_list = addresses.into_iter().collect();
    }

    /// Notes that this node is in a cluster, with this role in the log.
    pub fn set_part(&mut self, part: Part) {
        self.part = Some(part);
    }

    /// Sets the voters, as the log of this node has them.
    pub fn set_voters(&mut self, voters: BTreeSet<NodeId>) {
        self.absent.retain(|node, _| voters.contains(node) || !self.voters.contains(node));
        self.voters = voters;
    }

    /// Notes the address that a member had before this node restarted.
    pub fn recall_member(&mut self, node: NodeId, address: SocketAddr) {
        self.absent.insert(node, address);
    }

    /// Returns the last addresses of the other voters, if this node holds the log.
    pub fn voter_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let address = |node| self.members.get(node).map(|(address, _)| address).or_else(|| self.absent.get(node));
        self.voters.iter().filter(|_| holds_log(self.part)).filter_map(address).copied()
    }

    /// Notes that another member is alive. `part` is `None` until the member says that it is in a cluster.
    ///
    /// Returns the member that had this address before. It has ended, because two processes cannot listen there.
    pub fn note_member(&mut self, node: NodeId, address: SocketAddr, part: Option<Part>) -> Option<NodeId> {
        let displaced = self.by_address.get(&address).copied().filter(|other| *other != node);
        if let Some(displaced) = displaced {
            self.remove_member(displaced);
        }
        if let Some((before, _)) = self.members.insert(node, (address, part)) {
            self.by_address.remove(&before);
        }
        self.by_address.insert(address, node);
        self.absent.remove(&node);
        self.classify(node);
        displaced
    }

    /// Removes a member that has died, has left, or belongs to another cluster.
    pub fn remove_member(&mut self, node: NodeId) {
        if let Some((address, _)) = self.members.remove(&node) {
            self.by_address.remove(&address);
            if self.voters.contains(&node) {
                self.absent.insert(node, address);
            }
            self.classify(node);
        }
    }

    /// Notes that a link to a node is up.
    pub fn link_up(&mut self, node: NodeId) {
        self.linked.insert(node);
        self.classify(node);
    }

    /// Notes that the link to a node has ended.
    pub fn link_down(&mut self, node: NodeId) {
        self.linked.remove(&node);
        self.classify(node);
    }

    /// Chooses the next members that a holder dials, among those that have had no link for a whole round. A firewall
    /// may allow connections only from the holder to the member.
    pub fn next_round(&mut self) {
        self.round += 1;
        let last = std::mem::take(&mut self.dialled_members).pop().unwrap_or(NodeId(0));
        if holds_log(self.part) {
            // Round robin: continues after the member that was dialled last, and wraps around.
            let in_turn = self.unlinked.range((Excluded(last), Unbounded)).chain(self.unlinked.range(..=last));
            let overdue = in_turn.filter(|(_, since)| **since + 1 < self.round);
            self.dialled_members = overdue.map(|(node, _)| *node).take(DIALLED_MAX).collect();
        }
    }

    /// Returns the addresses to dial. Links to other addresses stay open.
    #[must_use]
    pub fn targets(&self) -> DialTargets {
        let dialled_members = self.dialled_members.iter().filter(|_| holds_log(self.part));
        let target = |node: &NodeId| self.members.get(node).map(|(address, _)| (*address, Some(*node)));
        let mut targets: DialTargets = self.holders.iter().chain(dialled_members).filter_map(target).collect();
        if !self.needs_holders_only() {
            // This replaces the expected node, because another one may have taken the address over.
            targets.extend(self.join_list.iter().copied().chain(self.voter_addresses()).map(|address| (address, None)));
        }
        targets
    }

    /// Returns the addresses to dial, if they have changed since the last call.
    pub fn take_targets(&mut self) -> Option<DialTargets> {
        let targets = self.targets();
        if targets == self.last_targets {
            return None;
        }
        self.last_targets.clone_from(&targets);
        Some(targets)
    }

    /// Returns the nodes whose links the caller must close, because neither side holds the log.
    pub fn take_needless(&mut self) -> BTreeSet<NodeId> {
        if self.needs_holders_only() { std::mem::take(&mut self.linked_outside) } else { BTreeSet::new() }
    }

    /// Returns true if this node is in a cluster, holds no log, and knows a node that does.
    fn needs_holders_only(&self) -> bool {
        self.part == Some(Part::Outside) && !self.holders.is_empty()
    }

    /// Puts a node into the sets to which it belongs, and removes it from the others.
    fn classify(&mut self, node: NodeId) {
        self.holders.remove(&node);
        self.linked_outside.remove(&node);
        let since = self.unlinked.remove(&node).unwrap_or(self.round);
        let Some(&(_, part)) = self.members.get(&node) else { return };
        if holds_log(part) {
            self.holders.insert(node);
        } else if !self.linked.contains(&node) {
            self.unlinked.insert(node, since);
        } else if part.is_some() {
            self.linked_outside.insert(node);
        }
    }
}

/// Returns the time after which a node dials a replacement for a link on which the peer's kernel has acknowledged
/// nothing. A leader then usually has its new links before it loses its quorum, and long before a session expires.
#[must_use]
pub fn stall_limit(profile: &Profile) -> Duration {
    if is_on(Bug::KeepsStalledLinks) { profile.session * 2 } else { profile.election_timeout / 2 }
}

fn holds_log(part: Option<Part>) -> bool {
    matches!(part, Some(Part::Learner | Part::Voter))
}

/// The most members without the log that a holder dials in one round.
const DIALLED_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn note(plan: &mut LinkPlan, number: u16, part: Option<Part>) {
        assert_eq!(plan.note_member(NodeId(number.into()), address(number), part), None);
    }

    fn ports(plan: &LinkPlan) -> Vec<u16> {
        plan.targets().keys().map(SocketAddr::port).collect()
    }

    #[test]
    fn a_newcomer_dials_only_its_join_list_and_the_holders() {
        let mut plan = LinkPlan::default();
        plan.set_join_list([address(10)]);
        assert!(plan.take_targets().is_some());
        for number in 10..4096 {
            note(&mut plan, number, (number > 2000).then_some(Part::Outside));
            plan.next_round();
            assert_eq!(plan.take_targets(), None);
        }
        note(&mut plan, 1, Some(Part::Voter));
        assert_eq!(ports(&plan), [1, 10]);
        plan.set_part(Part::Outside);
        assert_eq!(ports(&plan), [1]);
        plan.remove_member(NodeId(1));
        assert_eq!(ports(&plan), [10], "the loss of all voters makes no mesh");
    }

    #[test]
    fn a_link_stays_until_both_sides_say_that_they_hold_no_log() {
        let mut plan = LinkPlan::default();
        note(&mut plan, 1, Some(Part::Voter));
        note(&mut plan, 2, None);
        note(&mut plan, 3, Some(Part::Outside));
        (1..=3).for_each(|number| plan.link_up(NodeId(number)));
        assert!(plan.take_needless().is_empty());
        plan.set_part(Part::Outside);
        assert_eq!(plan.take_needless(), BTreeSet::from([NodeId(3)]));
        note(&mut plan, 2, Some(Part::Outside));
        assert_eq!(plan.take_needless(), BTreeSet::from([NodeId(2)]));
    }

    #[test]
    fn a_holder_dials_unlinked_members_late_and_in_turn() {
        let mut plan = LinkPlan::default();
        plan.set_part(Part::Voter);
        (1..=21).for_each(|number| note(&mut plan, number, None));
        plan.link_up(NodeId(21));
        plan.next_round();
        assert!(ports(&plan).is_empty());
        let mut dialled = BTreeSet::new();
        for _ in 0..3 {
            plan.next_round();
            assert_eq!(ports(&plan).len(), DIALLED_MAX);
            dialled.extend(ports(&plan));
        }
        assert!(dialled.into_iter().eq(1..=20_u16));
    }

    #[test]
    fn a_holder_dials_the_address_of_an_absent_voter_until_it_is_replaced() {
        let mut plan = LinkPlan::default();
        plan.set_part(Part::Voter);
        plan.recall_member(NodeId(1), address(1));
        plan.recall_member(NodeId(4), address(4));
        note(&mut plan, 2, Some(Part::Voter));
        plan.set_voters([1, 2, 3].map(NodeId).into());
        plan.remove_member(NodeId(2));
        assert_eq!(plan.targets(), [(address(1), None), (address(2), None)].into());
        plan.set_voters([1, 3].map(NodeId).into());
        assert_eq!(ports(&plan), [1]);
    }

    #[test]
    fn a_member_that_moves_or_is_displaced_leaves_nothing_behind() {
        let mut plan = LinkPlan::default();
        note(&mut plan, 1, Some(Part::Voter));
        note(&mut plan, 2, None);
        assert_eq!(plan.note_member(NodeId(1), address(2), Some(Part::Voter)), Some(NodeId(2)));
        assert_eq!(ports(&plan), [2]);
        plan.remove_member(NodeId(1));
        assert_eq!(format!("{plan:?}"), format!("{:?}", LinkPlan::default()));
    }
}
