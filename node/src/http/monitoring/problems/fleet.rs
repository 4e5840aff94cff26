//! The check for the loss of many nodes at the same time, such as a rack or a zone.

use tenure_api::types::{ClusterProblem, ProblemCode};

use super::report::{ProblemReport, warning};
use crate::cluster::alarms::Alarms;
use crate::cluster::mass_loss::MassLoss;
use crate::cluster::node_access::NodeAccess;

/// Reports a problem if this node sees that many nodes are unreachable, or else if a voter says so. Members of other
/// clusters with the same name do not count.
pub(super) fn losses(node: &dyn NodeAccess, report: &ProblemReport) {
    let (members, reach) = (node.members(), node.reach());
    let presences = members.iter().map(|member| (member.node, reach.presence(member.node, member.presence)));
    let seen = MassLoss::among(presences, &node.foreigners());
    if let Some(problem) = seen.map(problem).or_else(|| reported_by_voters(&node.alarms())) {
        report.add(problem);
    }
}

/// Returns one problem for all unreachable nodes.
fn problem(MassLoss { down, all }: MassLoss) -> ClusterProblem {
    let hint = "`tenure members --state unreachable` lists them; look for a zone or a network that they share";
    warning(ProblemCode::NodesDown, "", format!("{down} of {all} nodes do not answer"), hint)
}

/// Returns the greatest loss that a voter reports. The report is needed because this node does not know of workers that
/// died before it started.
fn reported_by_voters(alarms: &[(String, Alarms)]) -> Option<ClusterProblem> {
    let (down, name) = alarms.iter().filter_map(|(name, alarms)| Some((alarms.nodes_down?, name))).max()?;
    let message = format!("{} reports that {down} nodes do not answer", name.escape_debug());
    let hint = "`tenure members --state unreachable` at that node lists them";
    Some(warning(ProblemCode::NodesDown, "", message, hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_node_shows_the_loss_that_a_voter_reports() {
        let heard = |nodes_down| {
            let tags = Alarms { nodes_down, ..Alarms::default() }.tags().collect();
            reported_by_voters(&[("n2".to_owned(), Alarms::from_tags(&tags))])
        };
        assert_eq!(heard(Some(333)).unwrap().message, "n2 reports that 333 nodes do not answer");
        assert_eq!(heard(None), None);
    }

    #[test]
    fn a_third_of_a_thousand_nodes_is_one_problem_and_a_few_are_none() {
        let problem = |down, all| MassLoss::new(down, all).map(problem);
        assert_eq!(problem(333, 1000).unwrap().message, "333 of 1000 nodes do not answer");
        assert!(problem(10, 100).is_some());
        assert_eq!([problem(99, 1000), problem(9, 12)], [None, None]);
    }
}
