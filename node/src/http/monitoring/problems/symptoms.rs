//! Checks for faults that leave the nodes running: slow disks and processes, and a network that works only in part.
//!
//! Each node observes its own symptoms, and publishes them in its gossip tags. This file turns the symptoms of all
//! members into entries of `GET /v1/problems`. The module `cluster::symptoms` defines them and words their messages.
//!
//! A node can report a slow disk, timers that fire late (`late_ms`), a link that fails, a link that loses packets, and
//! that it is *cut off*: it cannot reach the master.

use std::collections::BTreeMap;

use tenure_actors::links::{LinkFault, PacketLoss};
use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_protocol::NodeId;
use tenure_protocol::replica::Status;

use super::report::{ProblemReport, critical_if, warning};
use crate::cluster::node_access::{Member, NodeAccess, Presence, name_of};
use crate::cluster::reach::WithoutGossip;
use crate::cluster::symptoms::{self, SlowDisk, Symptoms};

/// Adds a problem to `report` for each symptom of a present member, and for UDP that seems to be blocked.
pub(super) fn all(node: &dyn NodeAccess, status: &Status, report: &ProblemReport) {
    let (members, foreigners) = (node.members(), node.foreigners());
    // A *foreigner* is a member that belongs to another cluster of the same name.
    let is_present = |member: &&Member| {
        matches!(member.presence, Presence::Alive | Presence::Suspect) && !foreigners.contains_key(&member.node)
    };
    // The *alarms* of a member are what it has last published about its own problems.
    let symptoms =
        members.iter().filter(is_present).map(|member| (member.node, node.last_alarms(member.node).symptoms));
    let voters = node.known_voters(status, &members);
    // This tells which other nodes respond over the links of this node.
    let reach = node.reach();
    let cluster = ClusterSymptoms {
        members: &members,
        voters: &voters,
        silent_voters: voters.iter().copied().filter(|voter| !reach.answers(*voter, &members)).collect(),
        master: status.leader.filter(|_| status.master_fresh),
        symptoms: symptoms.filter(|(_, symptoms)| *symptoms != Symptoms::default()).collect(),
    };
    let udp = cluster.blocked_udp(&node.identity().name, &reach.without_gossip);
    cluster.problems().into_iter().chain(udp).for_each(|problem| report.add(problem));
}

/// The symptoms of a cluster, as one node knows them.
struct ClusterSymptoms<'a> {
    members: &'a [Member],
    voters: &'a [NodeId],
    /// The voters that do not respond to this node.
    silent_voters: Vec<NodeId>,
    /// The working master, if this node knows it.
    master: Option<NodeId>,
    symptoms: BTreeMap<NodeId, Symptoms>,
}

impl ClusterSymptoms<'_> {
    fn problems(&self) -> Vec<ClusterProblem> {
        let of_node = |(&node, symptoms): (&NodeId, &Symptoms)| {
            let name = &self.name(node);
            // The tags of a node lag behind a change of the master, so ignore a report about an earlier master.
            let cut_off_from = symptoms.cut_off_from.filter(|from| self.master.is_none_or(|master| master == *from));
            [
                symptoms.disk.map(|disk| self.slow_disk(node, disk)),
                symptoms.late_ms.map(|ms| slow_node(name, ms)),
                symptoms.link.map(|link| failing_link(name, &self.name(link.node), link.fault)),
                cut_off_from.map(|master| cut_off(name, &self.name(master), *symptoms)),
            ]
        };
        self.symptoms.iter().flat_map(of_node).flatten().chain(self.packet_loss()).chain(self.other_history()).collect()
    }

    /// Returns one problem for all nodes that refuse a process with another history, because they share a cause.
    fn other_history(&self) -> Option<ClusterProblem> {
        let (node, (peer, addr)) =
            self.symptoms.iter().find_map(|(node, found)| Some((*node, found.other_history?)))?;
        let message = symptoms::other_history(&self.name(node), &self.name(peer), addr);
        Some(critical_if(true, warning(ProblemCode::OtherHistory, "", message, symptoms::OTHER_HISTORY_HINT)))
    }

    fn name(&self, node: NodeId) -> String {
        name_of(self.members, node)
    }

    fn slow_disk(&self, node: NodeId, disk: SlowDisk) -> ClusterProblem {
        // A write needs a majority. So a bad disk of a voter delays writes only if the unaffected voters are no
        // majority: those that respond, reach the master, and have no disk for which `is_bad_enough` is true.
        let delays_writes = |is_bad_enough: fn(SlowDisk) -> bool| {
            let is_unaffected = |voter: &&NodeId| {
                let found = self.symptoms.get(voter).copied().unwrap_or_default();
                let is_cut_off = self.master.is_some() && found.cut_off_from == self.master;
                !self.silent_voters.contains(voter) && !is_cut_off && !found.disk.is_some_and(is_bad_enough)
            };
            let unaffected = self.voters.iter().filter(is_unaffected).count();
            self.voters.contains(&node) && unaffected <= self.voters.len() / 2
        };
        let has_stopped = disk == SlowDisk::Hangs && delays_writes(|disk| disk == SlowDisk::Hangs);
        let effect = if has_stopped {
            "; the cluster cannot commit writes"
        } else if delays_writes(|_| true) {
            "; all writes are slow, because no majority of the voters has a fast disk"
        } else {
            ""
        };
        let name = self.name(node);
        let message = format!("{}{effect}", symptoms::slow_disk(&name, disk));
        critical_if(has_stopped, warning(ProblemCode::SlowDisk, &name, message, symptoms::SLOW_DISK_HINT))
    }

    /// Returns one problem for all links that lose packets, because they usually share a cause.
    fn packet_loss(&self) -> Option<ClusterProblem> {
        let links: Vec<(NodeId, PacketLoss)> =
            self.symptoms.iter().filter_map(|(node, symptoms)| Some((*node, symptoms.loss?))).collect();
        let &(from, worst) = links.iter().max_by_key(|(_, loss)| loss.percent)?;
        let is_on_every_link = |node: &NodeId| links.iter().all(|(from, loss)| from == node || loss.node == *node);
        let common_nodes: Vec<NodeId> = [from, worst.node].into_iter().filter(is_on_every_link).collect();
        // If exactly one node is at an end of every lossy link, it is the likely cause, and the problem names it.
        let subject = if let [node] = common_nodes[..] { self.name(node) } else { String::new() };
        let others = counted(links.len() - 1, "other node");
        let extent = match links.len() {
            1 => String::new(),
            _ if subject.is_empty() => format!("; so are many packets of {others}"),
            _ => format!("; so are many packets of {others}, all to or from {}", subject.escape_debug()),
        };
        let message =
            format!("{}{extent}", symptoms::packet_loss(&self.name(from), &self.name(worst.node), worst.percent));
        let hint = "check the network interfaces, cables and switches on these paths for errors and congestion; most \
             packets go to or from the master, so a loss in the whole network shows on its links first";
        Some(warning(ProblemCode::PacketLoss, &subject, message, hint))
    }

    /// Returns a problem if this node, whose name is `own`, reaches some `nodes` over their links but not by gossip.
    fn blocked_udp(&self, own: &str, nodes: &WithoutGossip) -> Option<ClusterProblem> {
        let (&first, addr) = nodes.first_key_value()?;
        let others =
            if nodes.len() > 1 { format!(" and {}", counted(nodes.len() - 1, "other node")) } else { String::new() };
        let message = format!(
            "UDP seems to be blocked: {} reaches {} ({addr}){others} over TCP, but not by gossip",
            own.escape_debug(),
            self.name(first).escape_debug()
        );
        let hint = "allow UDP on the port of `tenure node --listen` between all nodes; without gossip, nodes do not \
             find each other beyond their join lists, and do not see each other's problems";
        Some(warning(ProblemCode::BlockedUdp, own, message, hint))
    }
}

fn slow_node(name: &str, late_ms: u32) -> ClusterProblem {
    let hint = "check its CPU limit, swapping and the other load of its machine; busy machines need the profile `wan`";
    warning(ProblemCode::SlowNode, name, symptoms::late_timers(name, late_ms), hint)
}

fn failing_link(name: &str, peer: &str, fault: LinkFault) -> ClusterProblem {
    warning(ProblemCode::FailingLink, name, symptoms::failing_link(name, peer, fault), symptoms::link_hint(fault))
}

fn cut_off(name: &str, master: &str, found: Symptoms) -> ClusterProblem {
    warning(ProblemCode::CutOff, name, symptoms::cut_off(name, master), found.cut_off_hint(name, master))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::reach::tests::{VOTERS, voters};

    /// Returns the problems of three voters with the master n1.
    fn problems(symptoms: [Symptoms; 3]) -> Vec<String> {
        problems_without(Vec::new(), symptoms)
    }

    fn problems_without(silent_voters: Vec<NodeId>, symptoms: [Symptoms; 3]) -> Vec<String> {
        let (members, symptoms) = (voters(&[Presence::Alive; 3]), VOTERS.into_iter().zip(symptoms).collect());
        let found =
            ClusterSymptoms { members: &members, voters: &VOTERS, silent_voters, master: Some(NodeId(1)), symptoms }
                .problems();
        found.iter().map(|it| format!("{} {} [{}] {}", it.severity, it.code, it.subject, it.message)).collect()
    }

    #[test]
    fn a_voter_that_is_down_is_no_fast_disk() {
        let hangs = Symptoms { disk: Some(SlowDisk::Hangs), ..Symptoms::default() };
        let found = problems_without(vec![NodeId(3)], [hangs, Symptoms::default(), Symptoms::default()]);
        assert!(
            found[0].starts_with("critical") && found[0].ends_with("the cluster cannot commit writes"),
            "{found:?}"
        );
    }

    #[test]
    fn a_slow_disk_is_named_with_its_effect_on_writes() {
        let first = |disks: [Option<SlowDisk>; 3]| {
            problems(disks.map(|disk| Symptoms { disk, ..Symptoms::default() })).remove(0)
        };
        let (slow, hangs) = (Some(SlowDisk::Takes(700)), Some(SlowDisk::Hangs));
        assert_eq!(
            first([None, slow, None]),
            "warning slow-disk [n2] the disk of n2 is slow: a commit takes about 700ms"
        );
        assert!(first([hangs, None, None]).starts_with("warning slow-disk [n1] the disk of n1 hangs"));
        assert!(first([hangs, slow, None]).contains("all writes are slow"));
        let stopped = first([hangs, hangs, None]);
        assert!(stopped.starts_with("critical") && stopped.ends_with("cannot commit writes"), "{stopped}");
    }

    #[test]
    fn a_node_is_cut_off_only_from_the_present_master() {
        let from = |master: Option<u64>| Symptoms { cut_off_from: master.map(NodeId), ..Symptoms::default() };
        let found = problems([None, Some(1), Some(2)].map(from));
        assert_eq!(found, ["warning cut-off [n2] n2 cannot reach the master n1, so it runs no tasks"]);
    }

    #[test]
    fn packet_loss_is_one_problem_that_names_the_node_which_all_links_share() {
        let to = |(node, percent)| Symptoms {
            loss: Some(PacketLoss { node: NodeId(node), percent }),
            ..Symptoms::default()
        };
        let [shared] = &problems([(2, 20), (1, 30), (1, 25)].map(to))[..] else { panic!("there is one problem") };
        assert!(shared.starts_with("warning packet-loss [n1] about 30 % of the packets from n2 to n1"), "{shared}");
        assert!(problems([(2, 20), (3, 30), (1, 25)].map(to))[0].contains("[]"));
    }
}
