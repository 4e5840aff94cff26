//! The nodes of a cluster, each asked over HTTP for its status.
//!
//! A node may serve HTTP only on its own machine. Such a node is not asked from another one.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Member, Status};
use tenure_cli::cluster::fleet::SMALL_MAX;
use tenure_cli::cluster::node_facts::{address, contacts};
use tenure_protocol::sorting::{CollectTree as _, OrderBy as _};

use super::finding::{Finding, FindingLevel, list};

/// The result of asking each node directly.
#[derive(Debug, Default)]
pub(super) struct NodeSurvey {
    /// The status of each node that responded.
    pub(super) answers: Vec<Status>,
    /// The findings about nodes that did not respond.
    pub(super) missing: Vec<Finding>,
}

impl NodeSurvey {
    /// Asks the nodes at the addresses of `client`, and at most [`ASKED_MAX`] members that can be reached from here.
    pub(super) async fn ask(client: &Cluster, members: &[Member]) -> Self {
        let (sampled, skipped) = sample(members);
        // The members that have an HTTP address which works from here, each as that address and its node id.
        let address_and_node = |member: &&Member| Some((address(member)?, member.node.clone()));
        let targets: Vec<(String, String)> = sampled.iter().filter_map(address_and_node).collect();
        let member_addresses: BTreeSet<&str> = targets.iter().map(|(address, _)| address.as_str()).collect_tree();
        let extra_addresses =
            client.nodes().iter().map(String::as_str).filter(|address| !member_addresses.contains(address));
        let addresses: Vec<&str> = member_addresses.iter().copied().chain(extra_addresses.take(ASKED_MAX)).collect();

        // Ask all addresses concurrently.
        let results = join_all(addresses.iter().map(|address| ask(client, address))).await;
        let mut errors: Vec<(&str, Diagnostic)> = Vec::new();
        let mut answers: Vec<Status> = Vec::new();
        for (address, answer) in addresses.iter().copied().zip(results) {
            match answer {
                // Several addresses may lead to the same node.
                Ok(answer) if answers.iter().any(|other| other.node == answer.node) => {}
                Ok(answer) => answers.push(answer),
                // The node speaks HTTPS, and this command has no CA certificate. The command has reached the cluster
                // through the Unix socket of its own node.
                Err(error) if error.code == Code::Usage => {}
                Err(error) => errors.push((address, error)),
            }
        }

        // Report the members that have not responded.
        let error_of = |member: &Member| {
            let (address, _) = targets.iter().find(|(_, node)| *node == member.node)?;
            errors.iter().find(|(other, _)| *other == address.as_str()).map(|(_, error)| error)
        };
        let is_answered = |member: &Member| answers.iter().any(|answer| answer.node == member.node);
        // A member without a response has either failed to respond, or has no address that this command can use.
        let (mut failed, mut out_of_reach) = (Vec::new(), Vec::new());
        for member in sampled.into_iter().filter(|member| !is_answered(member)) {
            match error_of(member) {
                Some(error) => failed.push((member.label.as_str(), error)),
                None => out_of_reach.push(member.label.as_str()),
            }
        }
        let mut missing = judge_failed(&failed, members.len());
        missing.extend(judge_out_of_reach(&out_of_reach));
        missing.extend(judge_skipped(skipped.into_iter().filter(|member| !is_answered(member)).count()));
        Self { answers, missing }
    }
}

/// Divides the living members into those that are checked and those beyond [`ASKED_MAX`]. A member without a reachable
/// address costs no request, so it counts as checked, and is later reported as unreachable from here.
fn sample(members: &[Member]) -> (Vec<&Member>, Vec<&Member>) {
    let mut reachable = 0;
    // `contacts` returns the living members, beginning with those that store the log.
    let (mut checked, skipped): (Vec<&Member>, Vec<&Member>) = contacts(members).into_iter().partition(|member| {
        let has_address = address(member).is_some();
        reachable += usize::from(has_address);
        !has_address || reachable <= ASKED_MAX
    });
    checked.order_by(|one, other| one.label.cmp(&other.label));
    (checked, skipped)
}

async fn ask(client: &Cluster, address: &str) -> Result<Status, Diagnostic> {
    client.send_to(address, status::STATUS.at(())).await?.answer()
}

/// Judges the nodes that did not respond. In a large cluster they share a finding, with the error of the first.
fn judge_failed(failed: &[(&str, &Diagnostic)], nodes: usize) -> Vec<Finding> {
    match failed.first() {
        Some((_, error)) if nodes > SMALL_MAX => {
            let labels: Vec<&str> = failed.iter().map(|(label, _)| *label).collect();
            vec![judge_unresponsive(&list(&labels), error)]
        }
        _ => failed.iter().map(|(label, error)| judge_unresponsive(label, error)).collect(),
    }
}

/// Returns the finding about the nodes beyond [`ASKED_MAX`].
fn judge_skipped(count: usize) -> Option<Finding> {
    let finding = Finding::new(FindingLevel::Note, "http", "nodes that were not asked", count.to_string());
    let remedy = format!(
        "only {ASKED_MAX} nodes are checked, starting with the nodes that store the log; add others with --node"
    );
    (count > 0).then(|| finding.remedy(remedy))
}

fn judge_unresponsive(label: &str, error: &Diagnostic) -> Finding {
    let why = error.causes.first().unwrap_or(&error.message);
    Finding::new(FindingLevel::Warning, "http", format!("HTTP of {label}"), why)
        .should_be("an answer")
        .remedy("check that node's log, and the firewalls between here and there")
}

/// Returns the finding about living nodes that serve no HTTP for this machine.
fn judge_out_of_reach(labels: &[&str]) -> Option<Finding> {
    let finding = Finding::new(FindingLevel::Note, "http", "nodes that are unreachable from here", list(labels));
    (!labels.is_empty())
        .then(|| finding.remedy("run `tenure doctor` on their machines, too, or with a context that reaches them"))
}

/// Maximum number of members that are asked, and of other addresses.
const ASKED_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use tenure_api::types::{Part, Presence};

    use super::*;

    fn member(link: &str, http: &str) -> Member {
        Member { link: Some(link.into()), http: Some(Some(http.into())), ..Member::default() }
    }

    #[test]
    fn a_node_is_asked_only_where_this_machine_reaches_it() {
        let address = |link, http| address(&member(link, http));
        assert_eq!(address("10.0.0.1:7400", "10.0.0.1:7480").as_deref(), Some("10.0.0.1:7480"));
        assert_eq!(address("10.0.0.1:7400", "0.0.0.0:7480").as_deref(), Some("10.0.0.1:7480"));
        assert_eq!(address("127.0.0.1:7400", "127.0.0.1:7480").as_deref(), Some("127.0.0.1:7480"));
        assert_eq!(address("10.0.0.1:7400", "127.0.0.1:7480"), None, "this would be another node");
        assert_eq!(address("", "x"), None);
    }

    #[test]
    fn of_a_thousand_nodes_the_voters_and_a_few_others_are_asked() {
        let node = |number: u32| Member {
            state: Some(Presence::Alive),
            role: Some(if number < 997 { Part::Member } else { Part::Voter }),
            ..member("127.0.0.1:1", "127.0.0.1:2")
        };
        let members: Vec<Member> = (0..1000).map(node).collect();
        let (checked, skipped) = sample(&members);
        assert_eq!((checked.len(), skipped.len()), (ASKED_MAX, 1000 - ASKED_MAX));
        assert!(skipped.iter().all(|member| member.role == Some(Part::Member)));
        let error = Diagnostic::new(Code::Unreachable, "refused");
        assert_eq!([SMALL_MAX, 1000].map(|nodes| judge_failed(&[("n", &error); 20], nodes).len()), [20, 1]);
    }
}
