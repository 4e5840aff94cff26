//! The *margin* of a cluster: the number of further voters that may fail, whichever they are, without stopping it.
//!
//! A cluster works as long as one of its working voters has links to a majority of all voters, itself included. So
//! three voters have a margin of one. They have none if one of them is down, and also if the link between two of them
//! is broken, because these two cannot elect a master without the third.
//!
//! The margin is a problem if it is smaller than the target number of voters allows. A cluster that is meant to have
//! only one or two voters therefore has no margin, and no problem.

use std::collections::BTreeSet;

use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_protocol::NodeId;

use super::report::{critical_if, warning};

/// The voters of a cluster that has a master.
pub(super) struct VoterGraph {
    /// The intended number of voters.
    pub(super) target: usize,
    /// The number of voters, including those that do not work.
    pub(super) voters: usize,
    /// The voters that take part in the quorum.
    pub(super) working: Vec<NodeId>,
    /// The broken links between working voters, each with the lower id first.
    pub(super) broken_links: BTreeSet<(NodeId, NodeId)>,
}

impl VoterGraph {
    pub(super) fn margin(&self) -> usize {
        // A cluster has few voters, so every choice of survivors is tried. Each bit of a choice is one working voter.
        let survivors = |choice: usize| {
            let chosen = self.working.iter().enumerate().filter(|(index, _)| choice & (1 << index) != 0);
            Vec::from_iter(chosen.map(|(_, voter)| *voter))
        };
        let stopped = (0..1 << self.working.len()).map(survivors).filter(|survivors| !self.has_quorum(survivors));
        let most_survivors = stopped.map(|survivors| survivors.len()).max().unwrap_or_default();
        (self.working.len() - most_survivors).saturating_sub(1)
    }

    /// Returns true if one of these voters has links to a majority.
    fn has_quorum(&self, survivors: &[NodeId]) -> bool {
        let is_linked = |one: NodeId, other: NodeId| !self.broken_links.contains(&(one.min(other), one.max(other)));
        let reached_by = |one: &NodeId| survivors.iter().filter(|other| is_linked(*one, **other)).count();
        survivors.iter().any(|one| reached_by(one) > self.voters / 2)
    }

    /// Returns the problem, with all its causes, if the margin is smaller than intended.
    pub(super) fn problem(&self, name_of: impl Fn(NodeId) -> String) -> Option<ClusterProblem> {
        let Self { target, voters, working, broken_links } = self;
        let (margin, intended) = (self.margin(), target.max(voters).saturating_sub(1) / 2);
        if margin >= intended {
            return None;
        }
        let name = |node| name_of(node).escape_debug().to_string();
        let (mut causes, mut hints) = (Vec::new(), Vec::new());
        if voters < target {
            causes.push(format!("it has {} instead of {target}", counted(*voters, "voter")));
            hints.push(ADD_VOTERS);
        }
        if working.len() < *voters {
            causes.push(format!("only {} of {voters} voters work", working.len()));
        }
        let broken = |&(one, other)| format!("the link between {} and {} is broken", name(one), name(other));
        causes.extend(broken_links.iter().map(broken));
        if working.len() < *voters || !broken_links.is_empty() {
            hints.push("the warnings about these voters and links have the remedies");
        }
        let effect = if margin == 0 {
            hints.push("until then, restart no working voter");
            "one more failure stops the cluster".to_owned()
        } else {
            format!("the cluster survives {} instead of {intended}", counted(margin, "more failure"))
        };
        let message = format!("{effect}: {}", causes.join(", and "));
        Some(critical_if(margin == 0, warning(ProblemCode::Margin, "", message, hints.join("; "))))
    }
}

const ADD_VOTERS: &str = "start more nodes that may vote, each with an empty data directory and this cluster in \
     `tenure node --join`; `tenure node ls` shows which nodes have joined";

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cluster whose first voters work.
    fn graph(target: usize, voters: usize, working: u64, broken_links: &[(u64, u64)]) -> VoterGraph {
        let broken_links = broken_links.iter().map(|&(one, other)| (NodeId(one), NodeId(other))).collect();
        VoterGraph { target, voters, working: (1..=working).map(NodeId).collect(), broken_links }
    }

    fn problem(graph: &VoterGraph) -> String {
        let problem = graph.problem(|node| format!("n{}", node.0));
        problem.map(|problem| format!("{} {}", problem.severity, problem.message)).unwrap_or_default()
    }

    #[test]
    fn a_cluster_that_is_as_intended_has_no_problem_however_small_it_is() {
        for (voters, margin) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (6, 2), (7, 3)] {
            let whole = graph(voters, voters, voters as u64, &[]);
            assert_eq!((whole.margin(), problem(&whole)), (margin, String::new()), "{voters} voters");
        }
    }

    #[test]
    fn missing_voters_count_like_dead_ones() {
        for (graph, expected) in [
            (graph(3, 1, 1, &[]), "critical one more failure stops the cluster: it has 1 voter instead of 3"),
            (graph(3, 2, 2, &[]), "critical one more failure stops the cluster: it has 2 voters instead of 3"),
            (graph(3, 3, 2, &[]), "critical one more failure stops the cluster: only 2 of 3 voters work"),
            (
                graph(5, 3, 3, &[]),
                "warning the cluster survives 1 more failure instead of 2: it has 3 voters instead of 5",
            ),
            (
                graph(5, 4, 3, &[]),
                "critical one more failure stops the cluster: it has 4 voters instead of 5, and only 3 of 4 voters work",
            ),
        ] {
            assert_eq!(problem(&graph), expected);
        }
    }

    #[test]
    fn broken_links_count_as_far_as_they_prevent_an_election() {
        let expected = "critical one more failure stops the cluster: the link between n2 and n3 is broken";
        assert_eq!(problem(&graph(3, 3, 3, &[(2, 3)])), expected);
        for (broken_links, margin) in [
            // Of any three voters, one reaches the two others.
            (&[(2, 3), (4, 5)][..], 2),
            (&[(2, 3), (2, 4)], 1),
            // Only the first voter reaches any other.
            (&[(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)], 0),
        ] {
            assert_eq!(graph(5, 5, 5, broken_links).margin(), margin, "{broken_links:?}");
        }
    }

    #[test]
    fn a_view_that_lags_behind_the_loss_of_the_quorum_has_no_margin() {
        assert_eq!([0, 1].map(|working| graph(3, 3, working, &[]).margin()), [0, 0]);
    }
}
