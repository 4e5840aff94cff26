//! The checks of `tenure doctor` for a running cluster.
//!
//! The cluster diagnoses its own problems, and the doctor passes them on. It adds only what the cluster does not
//! report: whether each node is ready, runs the same release and has a session, and whether the target number of voters
//! is a good one.

use std::collections::BTreeMap;

use tenure_api::client::Cluster;
use tenure_api::cluster::{problems, roster, status};
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{
    ClusterProblem, ClusterProblems, Member, Part, Presence, Quota, RosterStatus, Severity, Status,
};
use tenure_protocol::version::Version;

use super::finding::{Finding, FindingLevel, list};
use super::limits;
use super::nodes::NodeSurvey;

/// The responses of a cluster.
#[derive(Debug)]
pub(super) struct ClusterResponses {
    members: Vec<Member>,
    /// `None` without a master.
    roster: Option<RosterStatus>,
    /// `None` without a master.
    pub(super) quota: Option<Quota>,
    problems: Result<ClusterProblems, Diagnostic>,
    /// The responses of the individual nodes, and the findings about nodes that did not respond.
    nodes: NodeSurvey,
}

impl ClusterResponses {
    /// Asks the cluster, and then its nodes.
    ///
    /// # Errors
    ///
    /// If no node responds.
    pub(super) async fn ask(client: &Cluster) -> Result<Self, Diagnostic> {
        let answer = client.fetch(status::MEMBERS.at(())).await?;
        let (roster, quota, problems, nodes) = tokio::join!(
            client.fetch(roster::GET.at(())),
            client.fetch(status::QUOTA.at(())),
            client.fetch(problems::LIST.at(())),
            NodeSurvey::ask(client, &answer.members),
        );
        Ok(Self { members: answer.members, roster: roster.ok(), quota: quota.ok(), problems, nodes })
    }

    /// Returns the name of the cluster, for people.
    pub(super) fn name(&self) -> String {
        self.nodes
            .answers
            .first()
            .map_or_else(|| "a cluster".to_owned(), |status| format!("cluster {}", status.cluster))
    }

    /// Judges the responses. With `checks_this_machine`, the limits of this machine are compared with the cluster.
    pub(super) fn judge(self, checks_this_machine: bool) -> Vec<Finding> {
        let Self { members, roster, problems, nodes: NodeSurvey { answers, missing }, .. } = self;
        let mut findings = missing;
        findings.extend(judge_unready(&answers));
        findings.extend(reported_problems(problems));
        findings.extend(roster.and_then(|roster| judge_target(roster.target)));
        findings.extend(judge_members(&members));
        if checks_this_machine {
            findings.extend(limits::check_neighbours(members.len() as u64));
        }
        findings.push(judge_releases(&members, answers.iter().filter_map(|status| status.version).max()));
        findings
    }
}

/// The nodes that are not ready for the same reason, and the remedy.
struct UnreadyNodes<'a> {
    /// The names of the nodes.
    nodes: Vec<&'a str>,
    hint: Option<&'a str>,
}

/// Judges the conditions for readiness. Nodes with the same problem share a finding.
fn judge_unready(answers: &[Status]) -> Vec<Finding> {
    let mut problems: BTreeMap<(&str, &str), UnreadyNodes<'_>> = BTreeMap::new();
    for status in answers {
        // A node without a master gives the remedy only once, for all conditions.
        let general = status.waits_for.as_ref().and_then(|wait| wait.hint.as_deref());
        for unready in &status.unready {
            let problem = problems.entry((unready.check.as_str(), unready.why.as_str()));
            let hint = unready.hint.as_deref().or(general);
            problem.or_insert_with(|| UnreadyNodes { nodes: Vec::new(), hint }).nodes.push(&status.label);
        }
    }
    if problems.is_empty() {
        return vec![Finding::new(FindingLevel::Ok, "ready", "nodes that are ready", answers.len().to_string())];
    }
    let judged = problems.into_iter().map(|((check, why), UnreadyNodes { nodes, hint })| {
        // The condition `seat` fails while a node does not have its final role, for example because it may have to
        // replace a voter. Such a node works, so this is only a warning.
        let level = if check == "seat" { FindingLevel::Warning } else { FindingLevel::Fault };
        let finding = Finding::new(level, "ready", list(&nodes), why).should_be("ready");
        finding.remedy(hint.unwrap_or("see the log of the node"))
    });
    judged.collect()
}

/// Returns the problems that the cluster reports, and the checks that it could not make.
fn reported_problems(response: Result<ClusterProblems, Diagnostic>) -> Vec<Finding> {
    let finding = |level, what: &str, value: String| Finding::new(level, "problems", what, value);
    let ClusterProblems { problems, omitted, unchecked, .. } = response
        .unwrap_or_else(|error| ClusterProblems { unchecked: vec![error.message], ..ClusterProblems::default() });
    let of_problem = |ClusterProblem { code, severity, prefix, message, hint, .. }| {
        // The problem of an application is no fault of the cluster.
        let is_fault = severity == Severity::Critical && prefix.is_none();
        finding(if is_fault { FindingLevel::Fault } else { FindingLevel::Warning }, code.as_str(), message).remedy(hint)
    };
    let mut findings = Vec::from_iter(problems.into_iter().map(of_problem));
    findings.extend((omitted > 0).then(|| finding(FindingLevel::Note, "further problems", omitted.to_string())));
    findings.extend(unchecked.into_iter().map(|check| finding(FindingLevel::Warning, "unchecked", check)));
    if findings.is_empty() {
        findings.push(finding(FindingLevel::Ok, "problems of the cluster", "none".to_owned()));
    }
    findings
}

/// Judges the target number of voters. The cluster reports whether it has them.
fn judge_target(target: u8) -> Option<Finding> {
    let more = "start more nodes with --join, then `tenure node promote NAME`";
    let (level, remedy) = match target {
        0 => return None,
        1 => (FindingLevel::Warning, format!("all data is lost if this voter's disk fails; {more}")),
        2 => (FindingLevel::Warning, format!("the cluster stops if either voter fails; {more}")),
        4 | 6 => (
            FindingLevel::Note,
            "promote or demote one node: an even number of voters tolerates no more failures than one voter fewer"
                .to_owned(),
        ),
        _ => (FindingLevel::Ok, String::new()),
    };
    Some(Finding::new(level, "voters", "intended voters", target.to_string()).should_be("3, 5 or 7").remedy(remedy))
}

/// Judges the nodes without a vote. The cluster reports the voters.
fn judge_members(members: &[Member]) -> Vec<Finding> {
    let is_voter = |member: &Member| matches!(member.role, Some(Part::Master | Part::Voter));
    let is_foreign = |member: &Member| member.foreign_cluster.is_some();
    let is_alive = |member: &Member| member.state == Some(Presence::Alive);
    // Without a master, the sessions may be unknown.
    let has_sessions = members.iter().any(|member| member.session.is_some());
    let silent = labels(members, |member| member.state == Some(Presence::Unreachable) && !is_voter(member));
    // Gossip does not say why a node has no session: it may lack a link, or the master may have refused it.
    let without_session = labels(members, |member| {
        has_sessions && is_alive(member) && member.session.is_none() && !is_voter(member) && !is_foreign(member)
    });
    let problems = [
        (silent, "no answer", "start them again, or remove them with `tenure node remove NAME`"),
        (
            without_session,
            "running, but without a session, so no tasks run there",
            "upgrade such a node if its release is older than the cluster's (its log then says `this node gets no \
             tasks`); otherwise allow TCP on the --listen port in the firewalls between all nodes",
        ),
        (
            labels(members, is_foreign),
            "in another cluster of this name",
            "find out which of the two clusters has the data that you need; then stop the nodes of the other one, \
             and keep their data directories",
        ),
    ];
    let found = problems.into_iter().filter(|(names, ..)| !names.is_empty()).map(|(names, value, remedy)| {
        Finding::new(FindingLevel::Warning, "members", list(&names), value).should_be("connected").remedy(remedy)
    });
    let found: Vec<Finding> = found.collect();
    if found.is_empty() {
        return vec![Finding::new(FindingLevel::Ok, "members", "nodes", members.len().to_string())];
    }
    found
}

/// Returns the names of the members for which `matches` returns true.
fn labels(members: &[Member], matches: impl Fn(&Member) -> bool) -> Vec<&str> {
    members.iter().filter(|member| matches(member)).map(|member| member.label.as_str()).collect()
}

/// Judges the releases of the nodes, and the version of the cluster if a node has reported it.
fn judge_releases(members: &[Member], version: Option<u16>) -> Finding {
    let mut releases: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in members {
        if let Some(build) = &member.build {
            releases.entry(build).or_default().push(&member.label);
        }
    }
    let named = releases.iter().map(|(release, names)| format!("{release} ({})", list(names)));
    let named = named.collect::<Vec<_>>().join(", ");
    let version_text = version.map_or(String::new(), |version| format!("; cluster version {version}"));
    let runs_this_release = releases.keys().eq([&env!("CARGO_PKG_VERSION")]);
    let (level, remedy) = if releases.len() > 1 {
        (FindingLevel::Note, "upgrade the other nodes, one at a time")
    } else if runs_this_release && version.is_some_and(|version| version < Version::NEWEST.0) {
        (
            FindingLevel::Note,
            "the cluster version rises only when every voter and learner is running: start them, or run \
             `tenure node remove NAME`",
        )
    } else {
        (FindingLevel::Ok, "")
    };
    Finding::new(level, "releases", "releases of the nodes", format!("{named}{version_text}"))
        .should_be("the same release on all nodes, and a finished upgrade")
        .remedy(remedy)
}

#[cfg(test)]
mod tests {
    use tenure_api::diagnostic::Code;
    use tenure_api::types::{ProblemCode, Unready};

    use super::*;

    fn levels(findings: &[Finding]) -> Vec<FindingLevel> {
        findings.iter().map(|finding| finding.level).collect()
    }

    #[test]
    fn an_odd_number_of_voters_from_three_on_is_good() {
        use FindingLevel::{Note, Ok, Warning};
        let level = |target| judge_target(target).map(|finding| finding.level);
        assert_eq!([1, 2, 3, 4, 5].map(level), [Warning, Warning, Ok, Note, Ok].map(Some));
        assert_eq!(level(0), None, "there is no cluster yet");
    }

    #[test]
    fn only_a_critical_problem_of_the_cluster_is_a_fault_and_a_missing_list_is_no_health() {
        let problem = |(severity, prefix): (Severity, Option<&str>)| ClusterProblem {
            code: ProblemCode::Other("of-a-later-release".into()),
            severity,
            prefix: prefix.map(str::to_owned),
            ..ClusterProblem::default()
        };
        let problems = [(Severity::Critical, None), (Severity::Critical, Some("")), (Severity::Warning, None)];
        let found =
            ClusterProblems { problems: problems.map(problem).into(), omitted: 2, ..ClusterProblems::default() };
        let expected = [FindingLevel::Fault, FindingLevel::Warning, FindingLevel::Warning, FindingLevel::Note];
        assert_eq!(levels(&reported_problems(Ok(found))), expected);
        assert_eq!(levels(&reported_problems(Ok(ClusterProblems::default()))), [FindingLevel::Ok]);
        assert_eq!(levels(&reported_problems(Err(Diagnostic::new(Code::Deadline, "late")))), [FindingLevel::Warning]);
    }

    #[test]
    fn members_without_a_link_are_named() {
        let member = |label: &str, session: Option<&str>, state| Member {
            label: label.into(),
            session: session.map(str::to_owned),
            state: Some(state),
            ..Member::default()
        };
        let good = member("n1", Some("s1"), Presence::Alive);
        assert_eq!(levels(&judge_members(std::slice::from_ref(&good))), [FindingLevel::Ok]);
        let unlinked = member("n2", None, Presence::Alive);
        assert_eq!(levels(&judge_members(std::slice::from_ref(&unlinked))), [FindingLevel::Ok], "no session is known");
        let findings = judge_members(&[good.clone(), unlinked.clone()]);
        assert!(findings[0].value.contains("without a session"), "a refused node has a link: {}", findings[0].value);
        let dead = member("n3", Some("s3"), Presence::Unreachable);
        assert_eq!(levels(&judge_members(&[good, unlinked, dead])), [FindingLevel::Warning; 2]);
    }

    #[test]
    fn a_cluster_between_two_releases_is_noted() {
        let member = |build: &str| Member { build: Some(build.into()), ..Member::default() };
        let own = member(env!("CARGO_PKG_VERSION"));
        let newest = Some(Version::NEWEST.0);
        assert_eq!(judge_releases(&[own.clone(), own.clone()], newest).level, FindingLevel::Ok);
        assert_eq!(judge_releases(&[own.clone(), member("0.0.1")], newest).level, FindingLevel::Note);
        assert_eq!(judge_releases(&[own], Some(1)).level, FindingLevel::Note, "the version has not risen");
    }

    #[test]
    fn nodes_with_the_same_problem_share_a_finding() {
        let unready = |check: &str| Status {
            unready: vec![Unready { check: check.into(), why: "why".into(), ..Unready::default() }],
            ..Status::default()
        };
        let answers = ["master", "master", "seat"].map(unready);
        assert_eq!(levels(&judge_unready(&answers)), [FindingLevel::Fault, FindingLevel::Warning]);
        assert_eq!(levels(&judge_unready(&[])), [FindingLevel::Ok]);
    }
}
