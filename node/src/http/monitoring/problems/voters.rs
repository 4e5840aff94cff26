//! The check for voters that take no part in the quorum, and for the margin that the other voters leave.
//!
//! This is one of the checks that list the problems of a cluster for operators. Any node may run it, and that node's
//! own view can mislead: a voter that it cannot reach may work well with the master. So the check combines gossip, this
//! node's links and the master's reports. The master *hears* a voter if that voter responds to it. A voter can also be
//! running and still be *unheard*, for example because its disk hangs.
//!
//! # Invariants
//!
//! * A voter that the master hears is never reported as down, whatever gossip says. An operator might remove it.
//! * A node that may itself be cut off does not claim that the other voters are down.

use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_protocol::NodeId;
use tenure_protocol::effects::{Part, Role};
use tenure_protocol::replica::Status;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{Query, RosterView};

use super::margin::VoterGraph;
use super::report::{ProblemReport, warning};
use crate::cluster::node_access::{Member, NodeAccess, name_of};
use crate::cluster::reach::{MAY_BE_CUT_OFF, Reachability};
use crate::cluster::symptoms::{self, Symptoms};
use crate::cluster::unheard_voters::VoterProcess;

/// Checks the voters. `master` is a client for the master, if there is one. A node without the log (`Part::Outside`)
/// knows the voters only from the roster.
pub(super) async fn check(
    node: &dyn NodeAccess,
    status: &Status,
    client: &Client,
    master: Option<&Client>,
    report: &ProblemReport,
) -> Result<(), Error> {
    let RosterView { roster, .. } = client.read_as(Query::Roster).await?;
    let voters: Vec<NodeId> = match status.part {
        Part::Outside => roster.voters.into_iter().collect(),
        Part::Learner | Part::Voter => status.voters.clone(),
    };
    let (members, reach) = (node.members(), node.reach());
    let mut facts = VoterSymptoms {
        members: &members,
        reach: &reach,
        has_master: status.master_fresh,
        heard: status.heard.clone(),
        unheard: node.alarms().into_iter().flat_map(|(_, alarms)| alarms.unheard_voters).collect(),
    };
    facts.heard.extend(status.leader.filter(|_| status.master_fresh));
    // This node's own alarms may name a master from which it is cut off. That master is working, too.
    facts.heard.extend(node.last_alarms(node.identity().node).symptoms.cut_off_from);
    // The master is asked only if this node cannot tell whether some voter is running or has stopped.
    let is_in_doubt = |voter: &NodeId| !facts.runs(*voter) && !reach.has_stopped(*voter, &members);
    let master = master.filter(|_| status.role != Role::Leader && voters.iter().any(is_in_doubt));
    let (heard, seats) = tokio::join!(heard_by(master), super::seats::check(voters.len(), &members, client, report));
    facts.heard.extend(heard);
    let symptoms_of = |voter| node.last_alarms(voter).symptoms;
    facts.problems(&voters, symptoms_of).into_iter().for_each(|problem| report.add(problem));
    // Without a master, either the cluster has stopped already, or this node is cut off and cannot judge it.
    if status.master_fresh {
        let graph = facts.graph(roster.target.into(), &voters, symptoms_of);
        report.set_margin(graph.margin());
        graph.problem(|voter| name_of(&members, voter)).into_iter().for_each(|problem| report.add(problem));
    }
    seats
}

/// Asks the master for the nodes that it hears. Its response is late only if it waits for a silent voter.
async fn heard_by(master: Option<&Client>) -> Vec<NodeId> {
    let Some(master) = master else { return Vec::new() };
    let view = master.read(Query::Roster).await.ok().and_then(|answer| RosterView::try_from(answer).ok());
    // A `seat` describes one node of the roster, and `is_here` is true if the master can reach that node.
    view.into_iter().flat_map(|view| view.seats).filter(|seat| seat.is_here).map(|seat| seat.node).collect()
}

/// The facts that one node knows about the voters.
struct VoterSymptoms<'a> {
    members: &'a [Member],
    reach: &'a Reachability,
    has_master: bool,
    /// The master, and the voters that it is known to hear.
    heard: Vec<NodeId>,
    /// The voter processes that have not responded to the master for some seconds.
    unheard: Vec<VoterProcess>,
}

impl VoterSymptoms<'_> {
    fn runs(&self, voter: NodeId) -> bool {
        self.heard.contains(&voter) || self.reach.answers(voter, self.members)
    }

    /// Returns true if the master does not hear from the voter, unless the voter has restarted since.
    fn is_unheard(&self, voter: NodeId) -> bool {
        let listed = self.members.iter().find(|member| member.node == voter).map(|member| member.incarnation);
        !self.heard.contains(&voter)
            // `missed` is the incarnation that the master does not hear. A greater one in gossip means a restart.
            && self.unheard.iter().any(|&(node, missed)| node == voter && listed <= Some(missed))
    }

    /// Returns the working voters, and the links between them that either end reports as broken.
    fn graph(&self, target: usize, voters: &[NodeId], symptoms_of: impl Fn(NodeId) -> Symptoms) -> VoterGraph {
        let working = Vec::from_iter(voters.iter().copied().filter(|&it| self.runs(it) && !self.is_unheard(it)));
        let broken_links_of = |&one: &NodeId| {
            let others = symptoms_of(one).unlinked_voters.into_iter().flatten();
            others.filter(|other| working.contains(other)).map(move |other| (one.min(other), one.max(other)))
        };
        let broken_links = working.iter().flat_map(broken_links_of).collect();
        VoterGraph { target, voters: voters.len(), working, broken_links }
    }

    /// Returns a problem for each voter that takes no part in the quorum.
    fn problems(&self, voters: &[NodeId], symptoms_of: impl Fn(NodeId) -> Symptoms) -> Vec<ClusterProblem> {
        let may_be_cut_off = !self.has_master && self.reach.may_be_cut_off(voters, self.members);
        let fault = |voter: NodeId| {
            if self.runs(voter) {
                self.is_unheard(voter).then(|| self.unheard_because(voter, symptoms_of(voter)))
            } else if may_be_cut_off && !self.reach.has_stopped(voter, self.members) {
                Some(("cannot be reached from this node", MAY_BE_CUT_OFF.to_owned()))
            } else {
                Some(("is down", RESTART.to_owned()))
            }
        };
        let problem = |&voter: &NodeId| {
            let (name, (state, hint)) = (name_of(self.members, voter), fault(voter)?);
            Some(warning(ProblemCode::VoterDown, &name, format!("the voter {} {state}", name.escape_debug()), hint))
        };
        voters.iter().filter_map(problem).collect()
    }

    /// Returns the state of a running voter that the master does not hear from, and the remedy.
    fn unheard_because(&self, voter: NodeId, symptoms: Symptoms) -> (&'static str, String) {
        if symptoms.disk.is_some() {
            ("runs, but its disk does not keep up", symptoms::SLOW_DISK_HINT.to_owned())
        } else if let Some(master) = symptoms.cut_off_from {
            let hint = symptoms.cut_off_hint(&name_of(self.members, voter), &name_of(self.members, master));
            ("runs, but cannot reach the master", hint)
        } else {
            let hint = "read its log, and run `tenure doctor` on its machine";
            ("runs, but does not answer the master or takes no entries", hint.to_owned())
        }
    }
}

const RESTART: &str = "start it again with its data directory, or check its network if it is running; if its data is \
     lost, replace the node: see `tenure help node remove`";

#[cfg(test)]
mod tests {
    use tenure_protocol::Incarnation;

    use super::*;
    use crate::cluster::node_access::Presence::{Alive, Unreachable};
    use crate::cluster::reach::tests::{VOTERS, address, voters};
    use crate::cluster::symptoms::SlowDisk;

    fn facts<'a>(members: &'a [Member], reach: &'a Reachability) -> VoterSymptoms<'a> {
        VoterSymptoms { members, reach, has_master: true, heard: Vec::new(), unheard: Vec::new() }
    }

    fn problems(facts: &VoterSymptoms<'_>) -> Vec<ClusterProblem> {
        facts.problems(&VOTERS, |_| Symptoms::default())
    }

    #[test]
    fn a_voter_that_the_master_misses_is_down_until_it_restarts() {
        let (members, reach) = (voters(&[Alive; 3]), Reachability::default());
        let missing = |incarnation| VoterSymptoms {
            unheard: vec![(NodeId(3), Incarnation(incarnation))],
            ..facts(&members, &reach)
        };
        let [problem] = &problems(&missing(17))[..] else { panic!("one voter is down") };
        assert!(problem.message.starts_with("the voter n3 runs, but"));
        assert_eq!([17, 16].map(|it| missing(it).graph(3, &VOTERS, |_| Symptoms::default()).margin()), [0, 1]);
        assert_eq!(problems(&missing(16)), []);
        let hung = missing(17).problems(&VOTERS, |_| Symptoms { disk: Some(SlowDisk::Hangs), ..Symptoms::default() });
        assert!(hung[0].message.contains("its disk") && !hung[0].hint.contains("network"), "{hung:?}");
    }

    #[test]
    fn a_voter_that_is_linked_or_that_the_master_hears_is_not_down() {
        let members = voters(&[Alive, Unreachable, Unreachable]);
        let reach = Reachability { linked: [NodeId(2)].into(), ..Reachability::default() };
        assert_eq!(problems(&VoterSymptoms { heard: vec![NodeId(3)], ..facts(&members, &reach) }), []);
        let [problem] = &problems(&facts(&members, &reach))[..] else { panic!("one voter is down") };
        assert!(problem.message.starts_with("the voter n3 is down"), "{problem:?}");
    }

    #[test]
    fn a_link_is_broken_if_one_end_says_so_and_both_ends_work() {
        let broken_links = |third| {
            let (members, reach) = (voters(&[Alive, Alive, third]), Reachability::default());
            let symptoms_of = |voter| {
                let mut symptoms = Symptoms::default();
                symptoms.unlinked_voters[0] = (voter == NodeId(2)).then_some(NodeId(3));
                symptoms
            };
            Vec::from_iter(facts(&members, &reach).graph(3, &VOTERS, symptoms_of).broken_links)
        };
        assert_eq!([Alive, Unreachable].map(broken_links), [vec![(NodeId(2), NodeId(3))], Vec::new()]);
    }

    #[test]
    fn an_isolated_node_calls_voters_down_only_if_they_have_stopped() {
        let members = voters(&[Alive, Unreachable, Unreachable]);
        let found =
            |reach: Reachability| problems(&VoterSymptoms { has_master: false, ..facts(&members, &reach) }).remove(0);
        let isolated = found(Reachability::default());
        assert_eq!(
            (&*isolated.message, &*isolated.hint),
            ("the voter n2 cannot be reached from this node", MAY_BE_CUT_OFF)
        );
        let refusing = [address(2), address(3)].into();
        assert_eq!(found(Reachability { refusing, ..Reachability::default() }).message, "the voter n2 is down");
    }
}
