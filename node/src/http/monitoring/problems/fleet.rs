//! The check for the loss of many nodes at once, such as a rack or a zone.

use api::types::{ClusterProblem, ProblemCode};

use super::report::{Report, warning};
use crate::cluster::node_access::{NodeAccess, Presence};

pub(super) fn losses(node: &dyn NodeAccess, report: &Report) {
    let foreigners = node.foreigners();
    let mut members = node.members();
    members.retain(|member| member.presence != Presence::Left && !foreigners.contains_key(&member.node));
    let down = members.iter().filter(|member| member.presence == Presence::Unreachable).count();
    if let Some(problem) = problem(down, members.len()) {
        report.add(problem);
    }
}

/// Returns one problem for all unreachable nodes. A few of them are normal in a large cluster.
fn problem(down: usize, all: usize) -> Option<ClusterProblem> {
    let hint = "`tenure members --state unreachable` lists them; look for a zone or a network that they share";
    (down >= DOWN_MIN && down * 100 >= all * DOWN_PERCENT)
        .then(|| warning(ProblemCode::NodesDown, "", format!("{down} of {all} nodes do not answer"), hint))
}

/// The smallest number of unreachable nodes that is a problem.
const DOWN_MIN: usize = 10;

/// The smallest share of unreachable nodes that is a problem.
const DOWN_PERCENT: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_third_of_a_thousand_nodes_is_one_problem_and_a_few_are_none() {
        assert_eq!(problem(333, 1000).unwrap().message, "333 of 1000 nodes do not answer");
        assert!(problem(10, 100).is_some());
        assert_eq!([problem(99, 1000), problem(9, 12)], [None, None]);
    }
}
