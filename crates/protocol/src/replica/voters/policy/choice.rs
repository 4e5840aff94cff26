//! The choice among the nodes that may vote: to fill a vacancy, or to replace a healthy voter.
//!
//! Suppose that the voters A, B and C are in three zones, and that C's zone goes down. The spare node D, which is in
//! A's zone, fills the vacancy and becomes C's *stand-in*. That zone now has a majority, so its loss would stop the
//! cluster. A healthy voter such as D is therefore replaced in two cases:
//!
//! * If a former voter returns, like C, it takes its vote back from its stand-in (`after_returns`).
//! * If one zone has a majority of the voters, a vote moves to another zone (`after_spreading`).
//!
//! As with the redundancy zones of Consul's autopilot, a spare node in the zone of a lost voter comes first, and one in
//! another zone is better than a vacancy. Unlike there, the number of voters does not follow from the zones.
//!
//! The leader calls `choose_for_vacancies` if voters are missing, and `better_voters` otherwise. Both read a
//! `PolicyView`, the leader's knowledge of the nodes:
//!
//! * `eligible()` returns the nodes that do not vote but may. They are the *spare* nodes.
//! * `heard` has the voters and learners that have responded lately.
//! * `zones` has an entry for each node with a session, even if that node has no zone.
//! * `unreliable` has the nodes that the leader lately gave up although they had a link, for example for a bad disk.
//! * `former` maps each stand-in to the former voters that it has replaced.
//! * `roster.target` is the wanted number of voters.
//! * `roster.preferred` has the nodes that an operator wants as voters, and that do not vote yet.
//! * `promoted` has the nodes that an operator has promoted. They never lose their vote for the sake of the zones.
//!
//! # Invariants
//!
//! * A healthy voter loses its vote only while there are three voters or more, and all of them answer.
//! * Votes do not move back and forth forever. A move to another zone shrinks the majority of a zone. A return never
//!   enlarges it, and shortens the list of former voters that the stand-in has replaced.

use std::collections::BTreeSet;

use super::{PolicyView, is_ready};
use crate::sorting::CollectTree as _;
use crate::types::NodeId;
use tenure_state::majority_zone;

/// Returns the nodes that should fill the `missing` vacancies beside the `staying` voters.
pub(super) fn choose_for_vacancies(
    view: &PolicyView<'_>,
    staying: &BTreeSet<NodeId>,
    missing: usize,
) -> BTreeSet<NodeId> {
    let preferred = &view.roster.preferred;
    let (preferred_nodes, others): (Vec<NodeId>, Vec<NodeId>) =
        view.eligible().into_iter().partition(|node| preferred.contains(node));
    let mut voters = staying.clone();
    voters.extend(preferred_nodes.into_iter().take(missing));
    // One vacancy stays reserved for each preferred node, even if it is not eligible now. Others fill the rest.
    for _ in preferred.len()..missing {
        let Some(node) = best_candidate(view, &voters, &others) else { break };
        voters.insert(node);
    }
    &voters - staying
}

/// Returns a better set of voters for a cluster without a vacancy, or `None` if the present voters should stay.
pub(super) fn better_voters(view: &PolicyView<'_>) -> Option<BTreeSet<NodeId>> {
    // A node announces its zone with its session, so the zone of a node without a session is unknown.
    let is_known = |node: &NodeId| view.zones.contains_key(node);
    if view.voters.len() < 3 || !view.voters.is_subset(view.heard) || !view.voters.iter().all(is_known) {
        return None;
    }
    let mut spare = view.eligible();
    spare.retain(|node| is_known(node) && !view.unreliable.contains(node));
    after_returns(view, &spare).or_else(|| after_spreading(view, &spare))
}

/// Returns the voters after former ones have taken their votes back.
fn after_returns(view: &PolicyView<'_>, spare: &[NodeId]) -> Option<BTreeSet<NodeId>> {
    let stand_ins = view.former.iter().filter(|(stand_in, _)| view.voters.contains(stand_in));
    let pairs = stand_ins.flat_map(|(&stand_in, replaced)| replaced.iter().map(move |&former| (stand_in, former)));
    // Each move passes a vote from a stand-in to a former voter that is available again.
    let moves: Vec<(NodeId, NodeId)> = pairs.filter(|(_, former)| spare.contains(former)).collect();
    // This is zero if no zone has a majority.
    let majority_size = |voters: &BTreeSet<NodeId>| majority(view, voters).map_or(0, |(_, count)| count);
    // Try all returns together first, and then each one alone. Two former voters may each have a stand-in in the zone
    // of the other, so that one return alone would give a zone the majority.
    let mut options = std::iter::once(moves.as_slice()).chain(moves.chunks(1)).map(|moves| after_moves(view, moves));
    options.find(|voters| voters != view.voters && majority_size(voters) <= majority_size(view.voters))
}

/// Returns the voters after one vote has moved out of a zone with a majority. That needs three zones, because one of
/// two always has a majority.
fn after_spreading(view: &PolicyView<'_>, spare: &[NodeId]) -> Option<BTreeSet<NodeId>> {
    let (zone, _) = majority(view, view.voters)?;
    let zones: BTreeSet<&str> = view.voters.iter().chain(spare).filter_map(|node| view.zone(*node)).collect_tree();
    let new = best_candidate(view, view.voters, spare)?;
    // Do not move the vote if one more voter would give the new voter's zone a majority.
    if zones.len() < 3 || voters_in_zone_of(view, view.voters, new)? >= view.voters.len() / 2 {
        return None;
    }
    let movable_in_zone = view.voters.difference(view.promoted).copied().filter(|node| view.zone(*node) == Some(zone));
    // A stand-in loses its vote first, and the leader last.
    let old = movable_in_zone.max_by_key(|node| (view.former.contains_key(node), *node != view.leader))?;
    Some(after_moves(view, &[(old, new)]))
}

/// Returns the best of `nodes` to join these voters. The criteria are, in this order: it is reliable, its zone gets no
/// majority and has few voters, it is ready soon, and it was a voter before.
fn best_candidate(view: &PolicyView<'_>, voters: &BTreeSet<NodeId>, nodes: &[NodeId]) -> Option<NodeId> {
    nodes.iter().copied().filter(|node| !voters.contains(node)).min_by_key(|node| {
        // The smallest tuple wins, and `false` sorts before `true`. A node without a zone counts as if its zone had
        // many voters.
        let zone_voters = voters_in_zone_of(view, voters, *node);
        let makes_majority = zone_voters.is_some_and(|count| count >= usize::from(view.roster.target / 2));
        let crowding = (makes_majority, zone_voters.unwrap_or(usize::MAX));
        // A node that is ready to vote comes first, and then a learner, which has already begun to copy the log.
        let delay = (!is_ready(view, *node), !view.learners.contains(node));
        let is_new_voter = !view.former.values().any(|replaced| replaced.contains(node));
        (view.unreliable.contains(node), crowding, delay, is_new_voter)
    })
}

/// Returns the number of these voters in the zone of a node, if it has one.
fn voters_in_zone_of(view: &PolicyView<'_>, voters: &BTreeSet<NodeId>, node: NodeId) -> Option<usize> {
    let zone = view.zone(node)?;
    Some(voters.iter().filter(|voter| view.zone(**voter) == Some(zone)).count())
}

/// Returns the zone that has a majority of these voters, if there is one, with its number of voters.
fn majority<'a>(view: &'a PolicyView<'_>, voters: &BTreeSet<NodeId>) -> Option<(&'a str, usize)> {
    let zones: Vec<&str> = voters.iter().filter_map(|node| view.zone(*node)).collect();
    majority_zone(&zones, voters.len())
}

/// Returns the voters after these moves, each from a voter to another node. The first move of a voter counts.
fn after_moves(view: &PolicyView<'_>, moves: &[(NodeId, NodeId)]) -> BTreeSet<NodeId> {
    let next = |voter: &NodeId| moves.iter().find(|(old, _)| old == voter).map_or(*voter, |(_, new)| *new);
    view.voters.iter().map(next).collect()
}
