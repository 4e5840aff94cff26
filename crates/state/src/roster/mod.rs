//! The roster: the nodes that operators want as voters.
//!
//! The roster is the desired state, and the configuration of the log follows it. For example, an operator promotes a
//! node with one command, which only changes the roster. The leader then changes the configuration, one step of Raft's
//! joint consensus at a time. A new leader continues from the same roster, so a failover loses no operation.
//!
//! The *target* is the desired number of voters. A promoted node is *preferred* until it votes. A demoted node is
//! *excluded* from voting. A *removed* node is excluded, and must also leave the cluster.
//!
//! # Invariants
//!
//! * Every removed node is also excluded. No node is both excluded and preferred. A preferred node that has become a
//!   voter is no longer preferred.
//! * At least one voter of the last complete configuration is not excluded.
//! * There are at most [`MAX_VOTERS`] voters, including pending promotions, and at most [`MAX_EXCLUDED`] excluded
//!   nodes. If that list is full, a removed node that has left the configuration is deleted from it.
//! * The target is at least the number of desired voters. So no promoted node displaces another voter, and a lost voter
//!   can be replaced while promotions are pending.

pub(super) mod epochs;
pub(super) mod former_voters;
pub(super) mod reserve;
pub(super) mod zones;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::digest::{Tag, fingerprint};
use crate::configuration::ConfState;
use crate::types::NodeId;
use crate::{Refused, RosterChange};

/// The nodes that should vote, and those that should not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Roster {
    /// The desired number of voters; zero before the cluster is bootstrapped.
    pub target: u8,
    /// The voters of the last complete configuration.
    pub voters: BTreeSet<NodeId>,
    /// The learners of that configuration, which hold the log without a vote.
    pub learners: BTreeSet<NodeId>,
    /// Nodes that an operator does not want as voters.
    pub excluded: BTreeSet<NodeId>,
    /// The excluded nodes that must also leave the cluster. They are told to stop.
    pub removed: BTreeSet<NodeId>,
    /// Nodes that an operator wants as voters and that do not vote yet.
    pub preferred: BTreeSet<NodeId>,
}

impl Roster {
    /// Returns the voters that the cluster would have if all requests of operators were fulfilled and no other node
    /// became a voter.
    #[must_use]
    pub fn wished(&self) -> BTreeSet<NodeId> {
        self.voters.difference(&self.excluded).chain(&self.preferred).copied().collect()
    }

    /// Sets the voters of the genesis and the wanted number of voters.
    pub(super) fn found(&mut self, voters: &[NodeId], target: u8) {
        self.target = target;
        self.voters = voters.iter().copied().collect();
    }

    /// Takes over the voters and learners of a configuration. Joint configurations are ignored, because their change is
    /// not complete.
    pub(super) fn configure(&mut self, conf: &ConfState) {
        if !conf.outgoing.is_empty() {
            return;
        }
        self.voters = conf.voters.iter().copied().collect();
        self.learners = conf.learners.iter().copied().collect();
        self.preferred.retain(|node| !self.voters.contains(node));
        self.raise_target_for_promotions();
    }

    /// Corrects the target after another node has filled the vacancy among the voters that was meant for a promoted
    /// node. The target grows, so that the promoted node still becomes a voter. If that would exceed `MAX_VOTERS`,
    /// pending promotions are dropped instead.
    fn raise_target_for_promotions(&mut self) {
        while self.wished().len() > MAX_VOTERS && self.preferred.pop_last().is_some() {}
        self.target = self.target.max(u8::try_from(self.wished().len().min(MAX_VOTERS)).expect("at most seven"));
    }

    /// Applies an operator's change.
    pub(super) fn change(&mut self, change: RosterChange) -> Result<(), Refused> {
        match change {
            RosterChange::Promote(node) => self.promote(node),
            RosterChange::Demote(node) => self.demote(node),
            RosterChange::Remove(node) => self.remove(node),
        }
    }

    fn promote(&mut self, node: NodeId) -> Result<(), Refused> {
        let mut wished = self.wished();
        wished.insert(node);
        if wished.len() > MAX_VOTERS {
            return Err(Refused::Invalid(format!("there are {MAX_VOTERS} voters, and no more are allowed")));
        }
        self.excluded.remove(&node);
        self.removed.remove(&node);
        if !self.voters.contains(&node) {
            self.preferred.insert(node);
        }
        self.target = self.target.max(u8::try_from(wished.len()).expect("at most seven"));
        Ok(())
    }

    fn demote(&mut self, node: NodeId) -> Result<(), Refused> {
        let was_desired_voter = self.wished().contains(&node);
        self.exclude(node)?;
        self.removed.remove(&node);
        if was_desired_voter {
            self.target = self.target.saturating_sub(1).max(1);
        }
        Ok(())
    }

    fn remove(&mut self, node: NodeId) -> Result<(), Refused> {
        self.exclude(node)?;
        self.removed.insert(node);
        Ok(())
    }

    fn exclude(&mut self, node: NodeId) -> Result<(), Refused> {
        if self.voters.iter().all(|voter| *voter == node || self.excluded.contains(voter)) {
            return Err(Refused::Invalid(format!("{node} is the only voter: promote another node first")));
        }
        if self.excluded.len() >= MAX_EXCLUDED && !self.excluded.contains(&node) && !self.forget_removed_node() {
            return Err(Refused::Quota(format!("{MAX_EXCLUDED} nodes are excluded already")));
        }
        self.preferred.remove(&node);
        self.excluded.insert(node);
        Ok(())
    }

    /// Deletes one removed node that has left the configuration. Returns false if there is none.
    fn forget_removed_node(&mut self) -> bool {
        let is_gone = |node: &&NodeId| !self.voters.contains(node) && !self.learners.contains(node);
        let Some(node) = self.removed.iter().find(is_gone).copied() else { return false };
        self.removed.remove(&node);
        self.excluded.remove(&node)
    }

    /// Returns the hash of the roster; zero before the cluster is bootstrapped.
    pub(super) fn digest(&self) -> u64 {
        if self.target == 0 { 0 } else { fingerprint(Tag::Roster, self) }
    }
}

/// The greatest number of voters. More voters would make every write slower, with little benefit.
pub const MAX_VOTERS: usize = 7;

/// The greatest number of excluded nodes. Removed nodes are listed here so that they are not admitted again.
pub const MAX_EXCLUDED: usize = 1024;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn nodes(list: &[u64]) -> BTreeSet<NodeId> {
        list.iter().copied().map(NodeId).collect()
    }

    fn roster(voters: &[u64]) -> Roster {
        let mut roster = Roster::default();
        roster.found(&Vec::from_iter(nodes(voters)), u8::try_from(voters.len()).unwrap());
        roster
    }

    fn configure(roster: &mut Roster, voters: &[u64]) {
        let voters = Vec::from_iter(nodes(voters));
        roster.configure(&ConfState { voters, ..ConfState::default() });
    }

    fn apply(roster: &mut Roster, change: RosterChange) {
        roster.change(change).unwrap();
        let copy = roster.clone();
        roster.change(change).unwrap();
        assert_eq!(*roster, copy, "a verb that is repeated changes nothing");
    }

    #[test]
    fn two_promotions_in_a_row_make_two_more_voters() {
        let mut roster = roster(&[1, 2, 3]);
        apply(&mut roster, RosterChange::Promote(NodeId(4)));
        apply(&mut roster, RosterChange::Promote(NodeId(5)));
        assert_eq!((roster.target, &roster.preferred), (5, &nodes(&[4, 5])));
        configure(&mut roster, &[1, 2, 3, 4]);
        assert_eq!((roster.target, &roster.preferred), (5, &nodes(&[5])), "the first wish is fulfilled");
    }

    #[test]
    fn a_demotion_lowers_the_target_and_a_removal_does_not() {
        let mut roster = roster(&[1, 2, 3, 4, 5]);
        apply(&mut roster, RosterChange::Demote(NodeId(5)));
        assert_eq!((roster.target, &roster.excluded), (4, &nodes(&[5])));
        apply(&mut roster, RosterChange::Remove(NodeId(4)));
        assert_eq!((roster.target, &roster.excluded), (4, &nodes(&[4, 5])));
        configure(&mut roster, &[1, 2, 3]);
        apply(&mut roster, RosterChange::Demote(NodeId(9)));
        assert_eq!(roster.target, 4, "whoever has no seat gives none up");
    }

    #[test]
    fn a_demotion_takes_one_seat_where_others_are_still_empty() {
        let mut roster = roster(&[1, 2, 3]);
        roster.target = 5;
        apply(&mut roster, RosterChange::Demote(NodeId(3)));
        assert_eq!(roster.target, 4);
    }

    #[test]
    fn a_promotion_takes_back_a_demotion() {
        let mut roster = roster(&[1, 2, 3]);
        let before = roster.clone();
        apply(&mut roster, RosterChange::Demote(NodeId(3)));
        apply(&mut roster, RosterChange::Promote(NodeId(3)));
        assert_eq!(roster, before);
    }

    #[test]
    fn a_node_that_was_removed_may_be_a_member_again() {
        for change in [RosterChange::Promote(NodeId(3)), RosterChange::Demote(NodeId(3))] {
            let mut roster = roster(&[1, 2, 3]);
            apply(&mut roster, RosterChange::Remove(NodeId(3)));
            assert_eq!(roster.removed, nodes(&[3]));
            apply(&mut roster, change);
            assert_eq!(roster.removed, nodes(&[]));
        }
    }

    #[test]
    fn a_promotion_that_was_taken_back_leaves_no_seat_for_others() {
        let mut roster = roster(&[1, 2, 3]);
        apply(&mut roster, RosterChange::Promote(NodeId(4)));
        apply(&mut roster, RosterChange::Demote(NodeId(4)));
        assert_eq!((roster.target, roster.preferred.len()), (3, 0));
    }

    #[test]
    fn the_last_voter_stays() {
        let mut roster = roster(&[1, 2]);
        apply(&mut roster, RosterChange::Remove(NodeId(1)));
        for change in [RosterChange::Demote(NodeId(2)), RosterChange::Remove(NodeId(2))] {
            assert_matches!(roster.change(change), Err(Refused::Invalid(_)));
        }
    }

    #[test]
    fn the_thousandth_removal_is_not_the_last() {
        let mut roster = roster(&[1, 2, 3]);
        apply(&mut roster, RosterChange::Remove(NodeId(3)));
        apply(&mut roster, RosterChange::Demote(NodeId(9)));
        for node in 10..2_000 {
            apply(&mut roster, RosterChange::Remove(NodeId(node)));
        }
        assert_eq!(roster.excluded.len(), MAX_EXCLUDED);
        let kept = [NodeId(3), NodeId(9), NodeId(1_999)];
        assert!(roster.excluded.is_superset(&kept.into()), "a voter, whoever was demoted, the last one");
        for node in 2_000..4_000 {
            let _ = roster.change(RosterChange::Demote(NodeId(node)));
        }
        let more = roster.change(RosterChange::Remove(NodeId(4_000)));
        assert_matches!(more, Err(Refused::Quota(_)), "nobody is left to be forgotten: {more:?}");
        assert_eq!(roster.removed, nodes(&[3]));
    }

    #[test]
    fn there_is_no_eighth_voter() {
        let mut roster = roster(&[1, 2, 3, 4, 5]);
        apply(&mut roster, RosterChange::Promote(NodeId(6)));
        apply(&mut roster, RosterChange::Promote(NodeId(7)));
        assert_matches!(roster.change(RosterChange::Promote(NodeId(8))), Err(Refused::Invalid(_)));
    }

    #[test]
    fn a_seat_that_was_taken_when_it_was_promised_is_one_more() {
        let mut roster = roster(&[1, 2, 3]);
        roster.target = 4;
        apply(&mut roster, RosterChange::Promote(NodeId(9)));
        assert_eq!(roster.target, 4, "one seat is empty");
        configure(&mut roster, &[1, 2, 3, 4]);
        assert_eq!((roster.target, &roster.preferred), (5, &nodes(&[9])));
    }

    #[test]
    fn no_eighth_seat_is_promised_while_somebody_takes_the_seventh() {
        let mut roster = roster(&[1, 2, 3, 4, 5]);
        roster.target = 7;
        apply(&mut roster, RosterChange::Promote(NodeId(8)));
        apply(&mut roster, RosterChange::Promote(NodeId(9)));
        configure(&mut roster, &[1, 2, 3, 4, 5, 6]);
        assert_eq!((roster.target, roster.wished()), (7, nodes(&[1, 2, 3, 4, 5, 6, 8])));
    }

    #[test]
    fn a_configuration_on_its_way_changes_nothing() {
        let mut roster = roster(&[1, 2, 3]);
        let before = roster.clone();
        let (voters, outgoing) = (vec![NodeId(4)], vec![NodeId(1), NodeId(2), NodeId(3)]);
        roster.configure(&ConfState { voters, outgoing, ..ConfState::default() });
        assert_eq!(roster, before);
    }

    #[test]
    fn a_cluster_that_is_not_founded_has_no_roster() {
        assert_eq!(Roster::default().digest(), 0);
        assert_ne!(roster(&[1]).digest(), roster(&[2]).digest());
    }
}
