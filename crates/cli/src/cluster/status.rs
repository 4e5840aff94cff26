//! `tenure status`: the state of the cluster on one screen, even if the cluster does not work. The exit code says if
//! it does.

mod storage;
mod watch;

use std::time::{Duration, Instant};

use futures_util::future::select_ok;
use tenure_api::client::Cluster;
use tenure_api::cluster::{monitoring, roster, status};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse::duration_text;
use tenure_api::types::{ClusterProblems, Document, Member, Part, Role, Secret, Status};

use crate::cluster::{fleet, problems};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, or_dash};
use crate::shell::times;

/// Flags of `status`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Wait until the node is ready, which means that it has its final role and the cluster's data. Waits for at most
    /// --timeout, by default 30s
    #[arg(long)]
    exit_when_ready: bool,
    /// Print the status again whenever it changes. A terminal is updated in place; other outputs get one line per
    /// change
    #[arg(long, conflicts_with = "exit_when_ready")]
    watch: bool,
    /// Exit with 1 if the cluster has a critical problem, and with 4 if the node could not check for problems
    #[arg(long, conflicts_with = "watch")]
    check: bool,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    if args.watch {
        return watch::run(frame).await;
    }
    let (status, node) = if args.exit_when_ready { ready(frame).await? } else { status(&frame.cluster()?).await? };
    let (problem_report, members) = match frame.output.format() {
        Format::Name if !args.check => (None, Vec::new()),
        Format::Name | Format::Json | Format::Jsonl => (Some(problems::read(&node).await), Vec::new()),
        Format::Table | Format::Wide => {
            let (problem_report, members) = tokio::join!(problems::read(&node), read_members(&node));
            (Some(problem_report), members)
        }
    };
    show(&status, &members, problem_report.as_ref(), &frame.output);
    if let Some(why) = no_master_error(&status) {
        return Err(why);
    }
    if let Some(problem_report) = problem_report.filter(|_| args.check) {
        return Ok(problems::verdict(&problem_report, &frame.output));
    }
    if let [voter] = &status.voters[..] {
        suggest_more_voters(&status.cluster, voter, &members, frame).await;
    }
    Ok(Exit::OK)
}

/// Returns the status of one node, preferably of one that has a master, and a client for only that node. In a
/// partition, the problems and the members of another node would contradict this status.
async fn status(cluster: &Cluster) -> Result<(Document<Status>, Cluster), Diagnostic> {
    let reply = cluster.send(status::STATUS.document().at(())).await?;
    let first: Document<Status> = reply.answer()?;
    if first.waits_for.is_some() && cluster.nodes().len() > 1 {
        let asked: Vec<_> = cluster.nodes().iter().map(|node| Box::pin(status_with_master(cluster, node))).collect();
        if let Ok((found, _)) = select_ok(asked).await {
            return Ok(found);
        }
    }
    Ok((first, cluster.only(&reply.node)))
}

/// Returns the status of a node and a client for only that node, or an error if the node has no master.
async fn status_with_master(cluster: &Cluster, node: &str) -> Result<(Document<Status>, Cluster), Diagnostic> {
    let brief = cluster.clone().within(cluster.call_timeout().min(OTHER_NODES_TIMEOUT));
    let found: Document<Status> = brief.send_to(node, status::STATUS.document().at(())).await?.answer()?;
    if let Some(wait) = &found.waits_for {
        return Err(Diagnostic::new(Code::NoQuorum, &wait.why));
    }
    Ok((found, cluster.only(node)))
}

/// Returns the nodes, or none if they cannot be read. The status is useful without them.
async fn read_members(cluster: &Cluster) -> Vec<Member> {
    let cluster = cluster.clone().timeout(MEMBERS_TIMEOUT);
    cluster.fetch(status::MEMBERS.at(())).await.map(|answer| answer.members).unwrap_or_default()
}

/// Returns the reason why this node cannot serve any request, if there is one. The status is shown in any case.
pub(super) fn no_master_error(status: &Status) -> Option<Diagnostic> {
    let wait = status.waits_for.as_ref()?;
    let diagnostic = Diagnostic::new(Code::NoQuorum, &wait.why).hint(wait.hint.as_ref()?);
    Some(wait.causes.iter().fold(diagnostic, Diagnostic::cause))
}

/// Prints how to add voters. A cluster with one voter works, but does not survive the loss of that voter.
async fn suggest_more_voters(cluster: &str, voter: &str, members: &[Member], frame: &CommandFrame) {
    let voter = members.iter().find(|member| member.node == voter);
    let (Some(voter), Format::Table | Format::Wide) = (voter, frame.output.format()) else { return };
    let link = or_dash(voter.link.as_ref());
    frame.output.note(
        "there is only one voter: the cluster stops without it, and all data is lost without its disk. To add voters:",
    );
    if let Some(missing) = missing_voters(frame).await {
        let node = format!("tenure node --cluster {cluster} --data FOLDER --listen HOST:PORT --join {link}");
        return frame.output.note(format!("  {node}     {missing} times; the new nodes become voters automatically"));
    }
    if members.len() < 3 {
        frame.output.note(format!(
            "  tenure node --cluster {cluster} --data FOLDER --listen HOST:PORT --join {link}     twice"
        ));
    }
    frame.output.note("  tenure node promote NAME     for each of two nodes; `tenure node ls` lists them");
}

/// Returns the number of voters that the cluster wants in addition to the only one, if it wants any.
async fn missing_voters(frame: &CommandFrame) -> Option<u8> {
    let roster = frame.cluster().ok()?.fetch(roster::GET.at(())).await.ok()?;
    roster.target.checked_sub(1).filter(|missing| *missing > 0)
}

/// Waits until the node is ready, and returns the same as [`status()`].
async fn ready(frame: &CommandFrame) -> Result<(Document<Status>, Cluster), Diagnostic> {
    let begin = Instant::now();
    let timeout = frame.timeout.unwrap_or(Duration::from_secs(30));
    loop {
        wait_until_ready(begin, timeout, frame).await?;
        let (status, node) = status(&frame.cluster()?).await?;
        // The master may have died since the node was ready.
        if no_master_error(&status).is_none() || begin.elapsed() >= timeout {
            return Ok((status, node));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn wait_until_ready(begin: Instant, timeout: Duration, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let cluster = frame.cluster()?.timeout(Duration::from_secs(1));
    let mut last_note = String::new();
    loop {
        let Err(error) = cluster.send(monitoring::READY.at(())).await else { return Ok(()) };
        if begin.elapsed() >= timeout {
            // A node that is not ready responds with one reason per line. If no node was reached, there is one cause
            // per address.
            let lines = error.message.lines().map(|line| line.trim_start_matches("the node answered 503: "));
            let late = Diagnostic::new(Code::Timeout, format!("not ready within {}", duration_text(timeout)));
            let late = lines.fold(late, Diagnostic::cause);
            return Err(error.causes.iter().fold(late, |late, cause| late.cause(cause)));
        }
        let why = error.message.lines().next().unwrap_or_default().trim_start_matches("the node answered 503: ");
        if begin.elapsed() >= NOTE_AFTER && last_note != why {
            frame.output.note(format!("not ready: {why}"));
            why.clone_into(&mut last_note);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn show(
    status: &Document<Status>,
    members: &[Member],
    problem_report: Option<&Document<ClusterProblems>>,
    output: &Output,
) {
    match output.format() {
        Format::Json | Format::Jsonl => {
            let mut document = status.json.clone();
            if let (Some(fields), Some(problem_report)) = (document.as_object_mut(), problem_report) {
                fields.insert("problems".into(), problem_report.json["problems"].clone());
                fields.insert("unchecked".into(), problem_report.json["unchecked"].clone());
            }
            output.json(document);
        }
        Format::Name => output.line(or_dash(status.master.as_ref())),
        Format::Table | Format::Wide => {
            lines(status, members, problem_report, output).iter().for_each(|line| output.line(line))
        }
    }
}

/// Returns the status as people read it.
fn lines(
    status: &Status,
    members: &[Member],
    problem_report: Option<&Document<ClusterProblems>>,
    output: &Output,
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = |name: &str, value: String| {
        lines.push(format!("{} {value}", output.paint(Paint::Dim, &format!("{name:<10}"))));
    };

    // The cluster, this node, and who leads and votes.
    let master_label = or_dash(status.master_label.as_ref());
    let master = match (&status.master, status.master_is_fresh) {
        (Some(_), true) => output.paint(Paint::Good, &format!("{} {master_label}", output.symbol("★"))),
        (Some(_), false) => output.paint(Paint::Odd, &format!("{master_label} (no answer)")),
        (None, _) => output.paint(Paint::Bad, "none"),
    };
    // Only the master knows which voters respond. On other nodes, `heard` is empty.
    let (voters, responding) = (status.voters.len(), status.heard.len());
    let version = status.version.map(|version| format!("  version {version}")).unwrap_or_default();
    let cluster_id = output.paint(Paint::Dim, &status.cluster_id);
    line("cluster", format!("{}  {cluster_id}{version}", status.cluster));
    // The role in consensus is worth showing only during an election, or after a fatal error.
    let role = match (&status.part, &status.role) {
        (Part::Member, _) | (_, Role::Follower) => status.part.as_str(),
        (_, Role::Leader) => "master",
        (_, role) => role.as_str(),
    };
    line("node", format!("{}  {role}  {}", status.label, output.paint(Paint::Dim, &status.node)));
    line("master", format!("{master}  epoch {}", status.epoch));
    if responding > 0 {
        line("quorum", format!("{responding} of {voters} voters answer  lease {}", times::rounded(status.lease_ms)));
    } else {
        line("voters", voters.to_string());
    }
    if let Some(summary) = fleet::summary(members) {
        line("nodes", summary);
    }

    // The replicated log and state.
    line("log", format!("commit {}  applied {}  revision {}", status.commit, status.applied, status.revision));
    if status.snapshot != 0 {
        line("snapshot", format!("at {}  log begins after {}", status.snapshot, status.log_base));
    }
    if let Some(image) = &status.fetching {
        line("fetching", format!("snapshot at {}: {} of {} chunks", image.last, image.staged, image.count));
    }
    line("state hash", status.state_hash.clone());

    for secret in &status.secrets {
        let usage = if secret.is_sending { "in use" } else { "accepted" };
        line("secret", format!("{}  {usage}  {}", secret.id, nodes_with(secret)));
    }

    // If the node has no master, the error below the status gives the reasons.
    for check in status.unready.iter().filter(|_| status.waits_for.is_none()) {
        line("not ready", check.why.clone());
        check.causes.iter().chain(&check.hint).for_each(|text| line("", text.clone()));
    }

    // The work, and the space that it takes.
    if !status.drained.is_empty() {
        line("drained", drained(&status.drained, output.has_terminal()));
    }
    if !status.paused_kinds.is_empty() {
        line("paused", status.paused_kinds.join(", "));
    }
    if let Some(tasks) = &status.tasks {
        let cancelled = or_dash(tasks.cancelled);
        line(
            "tasks",
            format!(
                "{} waiting  {} running  {} done  {} failed or lost  {cancelled} cancelled  ({} late results refused)",
                tasks.pending, tasks.assigned, tasks.done, tasks.failed, tasks.results_refused
            ),
        );
    }
    if let Some(memory) = &status.memory {
        line("memory", storage::memory(memory));
    }
    if let Some(archive) = &status.archive {
        line("archive", storage::archive(archive));
    }
    lines.extend(problem_report.into_iter().flat_map(|problem_report| problems::lines(problem_report, output)));
    lines
}

/// Returns the names of the drained nodes. A terminal gets only the first of many.
fn drained(names: &[String], has_terminal: bool) -> String {
    if !has_terminal || names.len() <= fleet::SMALL_MAX {
        return names.join(", ");
    }
    let (first, others) = names.split_at(NAMES_SHOWN);
    format!("{} and {} more; `-o json` has all", first.join(", "), others.len())
}

/// Returns the nodes that know a secret, in words.
fn nodes_with(secret: &Secret) -> String {
    let Secret { known_by, unknown_to, .. } = secret;
    let known = format!("known to {known_by} of {} nodes", known_by + unknown_to.len());
    match unknown_to.get(..NAMES_SHOWN) {
        Some(some) if unknown_to.len() > NAMES_SHOWN => format!("{known}, not to {} and others", some.join(", ")),
        _ if unknown_to.is_empty() => known,
        _ => format!("{known}, not to {}", unknown_to.join(", ")),
    }
}

/// Maximum number of names in a line.
const NAMES_SHOWN: usize = 5;

/// Time limit for the list of nodes.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for the other nodes if the first one has no master.
const OTHER_NODES_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between two requests while the node is not ready.
const PAUSE: Duration = Duration::from_millis(50);

/// A wait that is shorter than this is not mentioned.
const NOTE_AFTER: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::output::Color;
    use crate::tasks::mock_node::MockNode;

    #[tokio::test]
    async fn everything_is_read_from_a_node_that_has_a_master() {
        let (cut_off, healthy) = (MockNode::bind(), MockNode::bind());
        let addresses = [cut_off.address(), healthy.address()];
        std::thread::spawn(move || {
            let without_master = r#"{"schema":"tenure/v1","label":"n1","waits_for":{"why":"there is no master"}}"#;
            cut_off.receive("\r\n\r\n").answer("200 OK", without_master);
            healthy.receive("\r\n\r\n").answer("200 OK", r#"{"schema":"tenure/v1","label":"n2"}"#);
        });
        let (found, node) = status(&Cluster::new(addresses.clone())).await.unwrap();
        assert_eq!((found.label.as_str(), node.nodes()), ("n2", &addresses[1..]));
    }

    #[test]
    fn a_thousand_nodes_add_one_line() {
        let (members, output) = (fleet::tests::thousand(), Output::new(Format::Table, Color::Never, true, false));
        let [small, mut large] = [3, 1000].map(|count| lines(&Status::default(), &members[..count], None, &output));
        assert!(large.remove(4).starts_with("nodes      667 alive  333 unreachable"));
        assert_eq!(small, large);
        let names: Vec<String> = members.into_iter().map(|member| member.label).collect();
        assert!(drained(&names, true).starts_with("n1, n2, n3, n4, n5 and 995 more"));
        assert_eq!(drained(&names, false), names.join(", "));
    }
}
