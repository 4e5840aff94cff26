//! Quorum calculations, also for joint configurations.
//!
//! While the voters change, a *joint* configuration has two sets of them: the new voters in `voters`, and the old ones
//! in `outgoing`.
//!
//! # Invariants
//!
//! * A decision needs a majority in every voter set: in `voters`, and in `outgoing` if that is not empty.
//! * An empty set of voters decides nothing.
//!
//! To find the value that a majority has reached, such as the commit index, the voters' values are sorted again each
//! time, on the stack. Incremental algorithms for this were wrong elsewhere (openraft#1802), and nine values are sorted
//! in a few nanoseconds.

use crate::durable::ConfState;
use crate::types::NodeId;

/// The state of an election or pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VoteTally {
    /// A quorum has granted its votes.
    Won,
    /// A quorum can no longer be reached.
    Lost,
    /// Not decided yet.
    Pending,
}

/// Returns the greatest value that a quorum of every voter set has reached.
pub(super) fn reached(conf: &ConfState, value: impl Fn(NodeId) -> u64) -> u64 {
    let incoming = reached_by(&conf.voters, &value);
    if conf.outgoing.is_empty() { incoming } else { incoming.min(reached_by(&conf.outgoing, &value)) }
}

/// Returns the state of an election or pre-vote. `vote` returns the response of a voter, if there is one.
pub(super) fn tally(conf: &ConfState, vote: impl Fn(NodeId) -> Option<bool>) -> VoteTally {
    // Each voter counts as 1 or 0, so `reached` returns 1 exactly if the condition holds for a quorum.
    let granted = reached(conf, |node| u64::from(vote(node) == Some(true)));
    let possible = reached(conf, |node| u64::from(vote(node) != Some(false)));
    match (granted, possible) {
        (1, _) => VoteTally::Won,
        (_, 0) => VoteTally::Lost,
        _ => VoteTally::Pending,
    }
}

/// Returns true if `node` is a voter, in either half of a joint configuration.
pub(super) fn votes(conf: &ConfState, node: NodeId) -> bool {
    conf.voters.contains(&node) || conf.outgoing.contains(&node)
}

/// Returns true if `node` holds the log in this configuration, as a voter or learner.
pub(super) fn holds(conf: &ConfState, node: NodeId) -> bool {
    votes(conf, node) || conf.learners.contains(&node)
}

/// Returns all nodes that hold the log in this configuration, sorted and without duplicates.
pub(super) fn members(conf: &ConfState) -> Vec<NodeId> {
    let lists = [&conf.voters, &conf.outgoing, &conf.learners];
    let mut all: Vec<NodeId> = lists.into_iter().flatten().copied().collect();
    all.sort_unstable();
    all.dedup();
    all
}

fn reached_by(set: &[NodeId], value: &impl Fn(NodeId) -> u64) -> u64 {
    let mut small = [0; 9];
    let mut large = Vec::new();
    let values = match small.get_mut(..set.len()) {
        Some(values) => values,
        None => {
            large.resize(set.len(), 0);
            &mut large[..]
        }
    };
    for (slot, node) in values.iter_mut().zip(set) {
        *slot = value(*node);
    }
    values.sort_unstable();
    // Of n ascending values, a majority is equal to or greater than the one at index (n - 1) / 2.
    if values.is_empty() { 0 } else { values[(values.len() - 1) / 2] }
}

#[cfg(test)]
mod oracle_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dice::Dice;

    fn conf(voters: &[u64], outgoing: &[u64]) -> ConfState {
        let list = |ids: &[u64]| ids.iter().map(|id| NodeId(*id)).collect();
        ConfState { voters: list(voters), outgoing: list(outgoing), ..ConfState::default() }
    }

    /// Implements the definition directly: tries every value and counts the voters that have reached it.
    fn naive(conf: &ConfState, values: &[u64]) -> u64 {
        let has =
            |set: &[NodeId], t: u64| set.iter().filter(|node| values[node.0 as usize] >= t).count() * 2 > set.len();
        (0..=8)
            .rev()
            .find(|t| has(&conf.voters, *t) && (conf.outgoing.is_empty() || has(&conf.outgoing, *t)))
            .unwrap_or(0)
    }

    #[test]
    fn the_quorum_value_is_that_of_the_definition() {
        let mut random = Dice(7);
        let mut draw = |bound: u64| random.below(bound);
        for _ in 0..20_000 {
            let mut pick = |least: u64| {
                let mut ids: Vec<u64> = (0..least + draw(6)).map(|_| draw(12)).collect();
                ids.sort_unstable();
                ids.dedup();
                ids
            };
            let conf = conf(&pick(1), &pick(0));
            let values: Vec<u64> = (0..12).map(|_| draw(9)).collect();
            assert_eq!(reached(&conf, |node| values[node.0 as usize]), naive(&conf, &values), "{conf:?} {values:?}");
        }
    }

    #[test]
    fn a_joint_ballot_needs_both_halves() {
        let conf = conf(&[1, 2, 3], &[3, 4, 5]);
        assert_eq!(tally(&conf, |node| (node.0 <= 3).then_some(true)), VoteTally::Pending);
        assert_eq!(tally(&conf, |node| Some(node.0 <= 4)), VoteTally::Won);
        assert_eq!(tally(&conf, |node| (node.0 > 3).then_some(false)), VoteTally::Lost);
        assert_eq!(tally(&ConfState::default(), |_| Some(true)), VoteTally::Lost);
    }
}
