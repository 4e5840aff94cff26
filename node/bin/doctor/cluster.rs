//! The checks of `tenure doctor` for a running cluster: its nodes, voters, releases, quota and elections.
//!
//! `ClusterResponses::ask` collects the responses, and each `judge_…` function turns some of them into findings. A
//! `Seat` is a node in the list of voters, and its `is_here` is true if it responds to the master and keeps up with the
//! log.

use std::collections::BTreeMap;

use api::client::Cluster;
use api::cluster::{problems, roster, status};
use api::diagnostic::Diagnostic;
use api::types::{ClusterProblem, Member, Part, Presence, ProblemCode, Quota, RosterStatus, Seat, Severity};
use protocol::profile::Profile;
use protocol::state::majority_zone;
use protocol::version::Version;

use super::finding::{Finding, FindingLevel, list, size};
use super::limits;
use super::nodes::{NodeResponses, NodeSurvey};

/// The responses of a cluster.
#[derive(Debug)]
pub(super) struct ClusterResponses {
    members: Vec<Member>,
    /// `None` without a master.
    roster: Option<RosterStatus>,
    /// `None` without a master.
    pub(super) quota: Option<Quota>,
    /// Empty if the node does not report them.
    problems: Vec<ClusterProblem>,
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
        let problems = problems.unwrap_or_default().problems;
        Ok(Self { members: answer.members, roster: roster.ok(), quota: quota.ok(), problems, nodes })
    }

    /// Returns the name of the cluster, for people.
    pub(super) fn name(&self) -> String {
        let status = self.nodes.answers.first().map(|answer| &answer.status);
        status.map_or_else(|| "a cluster".to_owned(), |status| format!("cluster {}", status.cluster))
    }

    /// Judges the responses. With `checks_this_machine`, the limits of this machine are compared with the cluster.
    pub(super) fn judge(self, checks_this_machine: bool, profile: &Profile) -> Vec<Finding> {
        let Self { members, roster, quota, problems, nodes: NodeSurvey { answers, missing } } = self;
        let mut findings = missing;
        findings.extend(judge_unready(&answers));
        findings.extend(roster.iter().flat_map(|roster| judge_voters(roster, &problems)));
        findings.extend(roster.iter().flat_map(|roster| judge_voter_placement(&roster.voters, &members)));
        findings.extend(judge_members(&members));
        if checks_this_machine {
            findings.extend(limits::check_neighbours(members.len() as u64));
        }
        findings.push(judge_releases(&members, answers.iter().filter_map(|answer| answer.status.version).max()));
        findings.extend(quota.iter().flat_map(judge_quota));
        findings.extend(problems.into_iter().filter_map(judge_problem));
        findings.extend(judge_election(&answers));
        findings.extend(answers.iter().filter_map(|answer| answer.judge_disk(profile)));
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
fn judge_unready(answers: &[NodeResponses]) -> Vec<Finding> {
    let mut problems: BTreeMap<(&str, &str), UnreadyNodes<'_>> = BTreeMap::new();
    for NodeResponses { status, .. } in answers {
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

/// Judges the number of voters, and each voter that does not respond.
fn judge_voters(roster: &RosterStatus, problems: &[ClusterProblem]) -> Vec<Finding> {
    let voters = roster.voters.len();
    let more = if usize::from(roster.target) > voters {
        "start more nodes with --join: they become voters"
    } else {
        "start more nodes with --join, then `tenure node promote NAME`"
    };
    let (level, remedy) = match voters {
        0 => return Vec::new(),
        1 => (FindingLevel::Warning, format!("all data is lost if this voter's disk fails; {more}")),
        2 => (FindingLevel::Warning, format!("the cluster stops if either voter fails; {more}")),
        4 | 6 => (
            FindingLevel::Note,
            "promote or demote one node: an even number of voters tolerates no more failures than one voter fewer"
                .to_owned(),
        ),
        _ => (FindingLevel::Ok, String::new()),
    };
    let count = Finding::new(level, "voters", "voters", voters.to_string()).should_be("3, 5 or 7").remedy(remedy);
    let silent = roster.voters.iter().filter(|seat| seat.is_here == Some(false)).map(|Seat { label, .. }| {
        let finding =
            Finding::new(FindingLevel::Fault, "voters", format!("voter {label}"), "does not answer the master");
        let is_cause = |problem: &&ClusterProblem| {
            problem.subject == *label
                && matches!(problem.code, ProblemCode::SlowDisk | ProblemCode::SlowNode | ProblemCode::CutOff)
        };
        match problems.iter().find(is_cause) {
            Some(cause) => finding.should_be("keeping up").remedy(&cause.hint),
            None => finding.should_be("linked").remedy(format!(
                "start it again, or check the network; if it is permanently lost: `tenure node remove {label}`"
            )),
        }
    });
    std::iter::once(count).chain(silent).collect()
}

/// Judges the zones of the voters, and each voter that should have no vote.
fn judge_voter_placement(voters: &[Seat], members: &[Member]) -> Vec<Finding> {
    let zones: Vec<&str> = voters.iter().filter_map(|seat| seat.zone.as_deref()).collect();
    let has_other = |zone: &str| members.iter().filter_map(|member| member.zone.as_deref()).any(|other| other != zone);
    // A zone with a majority of the voters is worth a warning only if the cluster has a node in another zone.
    let crowded = majority_zone(&zones, voters.len()).filter(|(zone, _)| has_other(zone)).map(|(zone, count)| {
        Finding::new(
            FindingLevel::Warning,
            "voters",
            format!("voters in zone {zone}"),
            format!("{count} of {}", voters.len()),
        )
        .should_be("a minority")
        .remedy("run nodes that may vote in three zones; voters are then rebalanced, except promoted nodes")
    });
    let unwanted = voters.iter().filter(|seat| seat.never_votes).map(|Seat { label, .. }| {
        Finding::new(FindingLevel::Warning, "voters", format!("voter {label}"), "runs with --never-vote")
            .should_be("replaced")
            .remedy(format!("start a node that may vote, or `tenure node demote {label}`"))
    });
    crowded.into_iter().chain(unwanted).collect()
}

/// Judges the nodes without a vote. `judge_voters` covers the voters.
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

fn judge_quota(quota: &Quota) -> Vec<Finding> {
    let judge = |what: &str, taken: u64, limit: u64, remedy: &str| {
        let level = if taken >= limit {
            FindingLevel::Fault
        } else if taken >= limit / 10 * 8 {
            FindingLevel::Warning
        } else {
            FindingLevel::Ok
        };
        Finding::new(level, "quota", what, size(taken))
            .should_be(format!("below 80 % of {}", size(limit)))
            .remedy(remedy)
    };
    vec![
        judge("data", quota.taken_bytes, quota.quota_bytes, "delete data, or raise the quota: `tenure quota SIZE`"),
        judge(
            "unfinished tasks",
            quota.backlog_bytes,
            quota.backlog_max_bytes,
            "start more nodes, or `tenure task purge --kind KIND`",
        ),
    ]
}

/// Returns the finding for a problem that the cluster reports itself, or `None` unless it concerns the infrastructure.
/// It is a fault only if the cluster cannot work around it.
fn judge_problem(problem: ClusterProblem) -> Option<Finding> {
    let ClusterProblem { code, severity, message, hint, .. } = problem;
    let (check, subject) = match code {
        ProblemCode::Store => ("store", "outputs"),
        ProblemCode::FailingLink | ProblemCode::CutOff | ProblemCode::PacketLoss | ProblemCode::BlockedUdp => {
            ("links", "between nodes")
        }
        ProblemCode::FailingArchive | ProblemCode::ArchiveStalled | ProblemCode::LostResults => {
            ("archive", "finished tasks")
        }
        ProblemCode::SlowDisk => ("writes", "recent commits"),
        ProblemCode::Clock => ("clocks", "date"),
        ProblemCode::OtherHistory | ProblemCode::GoneBack => ("history", "committed writes"),
        ProblemCode::SlowNode => ("cpu", "recent timers"),
        _ => return None,
    };
    let level = if severity == Severity::Critical { FindingLevel::Fault } else { FindingLevel::Warning };
    Some(Finding::new(level, check, subject, message).remedy(hint))
}

/// Judges the time since the last election, if the nodes report it. The first election of a cluster does not count.
fn judge_election(answers: &[NodeResponses]) -> Option<Finding> {
    let epoch = answers.iter().map(|answer| answer.status.epoch).max().filter(|epoch| *epoch > FIRST_EPOCH)?;
    // A node that has just started has just entered the epoch, although the election was earlier.
    let current = answers.iter().filter(|answer| answer.status.epoch == epoch);
    let age_s = current.filter_map(|answer| answer.epoch_age_s).max()?.max(0);
    let level = if age_s < QUIET_S { FindingLevel::Note } else { FindingLevel::Ok };
    let finding = Finding::new(level, "elections", "last election", format!("{age_s} s ago, epoch {epoch}"));
    let remedy = "if no node was restarted, look for slow disks and links in the logs of the nodes";
    Some(finding.should_be(format!("more than {QUIET_S} s ago")).remedy(remedy))
}

/// The epoch of the first leader of a cluster.
const FIRST_EPOCH: u64 = 2;

/// Time without an election after which a cluster counts as quiet, in seconds.
const QUIET_S: i64 = 300;

#[cfg(test)]
mod tests {
    use api::types::{Status, Unready};

    use super::*;

    fn levels(findings: &[Finding]) -> Vec<FindingLevel> {
        findings.iter().map(|finding| finding.level).collect()
    }

    #[test]
    fn an_odd_number_of_voters_from_three_on_is_good() {
        let roster = |count: usize| RosterStatus { voters: vec![Seat::default(); count], ..RosterStatus::default() };
        for (count, level) in [
            (1, FindingLevel::Warning),
            (2, FindingLevel::Warning),
            (3, FindingLevel::Ok),
            (4, FindingLevel::Note),
            (5, FindingLevel::Ok),
        ] {
            assert_eq!(levels(&judge_voters(&roster(count), &[])), [level], "{count} voters");
        }
        let mut three = roster(3);
        three.voters[1].is_here = Some(false);
        assert_eq!(levels(&judge_voters(&three, &[])), [FindingLevel::Ok, FindingLevel::Fault]);
        let disk = ClusterProblem { code: ProblemCode::SlowDisk, hint: "its disk".into(), ..ClusterProblem::default() };
        let found = format!("{:?}", judge_voters(&three, &[disk]));
        assert!(found.contains("its disk") && !found.contains("node remove"), "{found}");
        assert!(judge_voters(&roster(0), &[]).is_empty(), "there is no cluster yet");
    }

    #[test]
    fn a_majority_in_one_zone_and_an_unwanted_vote_are_warnings() {
        let seat = |zone: &str| Seat { zone: Some(zone.into()), ..Seat::default() };
        let members = ["a", "b"].map(|zone| Member { zone: Some(zone.into()), ..Member::default() });
        assert!(judge_voter_placement(&["a", "b", "c"].map(seat), &members).is_empty());
        assert!(judge_voter_placement(&["a"; 3].map(seat), &members[..1]).is_empty(), "all nodes are in one zone");
        let voters = [seat("a"), seat("a"), Seat { never_votes: true, ..Seat::default() }];
        assert_eq!(levels(&judge_voter_placement(&voters, &members)), [FindingLevel::Warning, FindingLevel::Warning]);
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
    fn a_full_cluster_is_a_fault() {
        let quota = |taken_bytes, backlog_bytes| {
            levels(&judge_quota(&Quota {
                taken_bytes,
                quota_bytes: 1000,
                backlog_bytes,
                backlog_max_bytes: 800,
                ..Quota::default()
            }))
        };
        assert_eq!(quota(700, 0), [FindingLevel::Ok, FindingLevel::Ok]);
        assert_eq!(quota(800, 700), [FindingLevel::Warning, FindingLevel::Warning]);
        assert_eq!(quota(1000, 800), [FindingLevel::Fault, FindingLevel::Fault]);
    }

    #[test]
    fn nodes_with_the_same_problem_share_a_finding() {
        let unready = |check: &str| Status {
            unready: vec![Unready { check: check.into(), why: "why".into(), ..Unready::default() }],
            ..Status::default()
        };
        let answers = ["master", "master", "seat"].map(|check| NodeResponses::new(unready(check), None));
        assert_eq!(levels(&judge_unready(&answers)), [FindingLevel::Fault, FindingLevel::Warning]);
        assert_eq!(levels(&judge_unready(&[])), [FindingLevel::Ok]);
    }

    #[test]
    fn an_election_is_noted_for_a_while() {
        let at = |epoch, age| NodeResponses::new(Status { epoch, ..Status::default() }, age);
        let level = |answers: &[NodeResponses]| judge_election(answers).map(|finding| finding.level);
        assert_eq!(level(&[at(7, Some(20)), at(6, Some(900))]), Some(FindingLevel::Note));
        assert_eq!(level(&[at(7, Some(20)), at(7, Some(900))]), Some(FindingLevel::Ok), "the first node was restarted");
        assert_eq!(level(&[at(7, None)]), None);
        assert_eq!(level(&[at(2, Some(20))]), None, "the first election");
    }
}
