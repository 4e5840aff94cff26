//! `tenure node promote|demote|remove|found` and `tenure master`: change the voters and the master.
//!
//! A command waits until the cluster has made the change, and prints what the cluster waits for. If its timeout
//! expires, the cluster still continues with the change. In the API, the *roster* is the set of voters and learners,
//! and a `Seat` is one node in it.

use std::time::{Duration, Instant};

use serde::Serialize;
use tenure_api::cluster::{roster, status};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse::duration_text;
use tenure_api::types::{RemoveNodeQuery, Seat, TransferTarget, WaitsFor, Without};

use crate::cluster::{hand_over, members};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, or_dash};

/// The verbs under `master`.
#[derive(Debug, clap::Subcommand)]
pub enum MasterVerb {
    /// Print the current master (the Raft leader)
    Show,
    /// Transfer leadership to another voter, and wait until the transfer is complete
    Transfer {
        /// Name or id of the new master [default: the voter with the most complete log]
        #[arg(id = "heir", value_name = "NODE")]
        to: Option<String>,
    },
}

/// The verbs under `node` that talk to the cluster.
#[derive(Debug, clap::Subcommand)]
pub enum NodeVerb {
    /// List the nodes, as seen by the node that handles the request
    Ls(members::Args),
    /// Make a node a voter, in addition to the current voters
    Promote(Whom),
    /// Make a voter a non-voting node; it stays in the cluster, and no other node replaces it as a voter
    Demote(Whom),
    /// Remove a node from the cluster
    ///
    /// The removed node shuts down. If it was a voter, another node replaces it if one is available.
    ///
    /// The node first copies its task outputs to other nodes. It is not removed if that fails, or if it is down and
    /// holds the only copy of an output.
    Remove {
        #[command(flatten)]
        whom: Whom,
        /// Remove the node immediately, even if task outputs are lost as a result
        #[arg(long)]
        force: bool,
    },
    /// Bootstrap the cluster even though some addresses in the join list will never respond
    Found {
        /// Addresses to leave out, exactly as written in the join list. Use this only for nodes that will never return:
        /// if such a node has already agreed to create or join another cluster, you may end up with two clusters
        #[arg(long, value_delimiter = ',', required = true, value_name = "ADDR,ADDR,…")]
        without: Vec<String>,
    },
}

/// The node to change.
#[derive(Debug, clap::Args)]
pub struct Whom {
    /// Name or id of the node
    #[arg(id = "whom", value_name = "NODE")]
    pub(crate) node: String,
}

pub(crate) async fn master(verb: MasterVerb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        MasterVerb::Show => {
            let status = frame.cluster()?.fetch(status::STATUS.document().at(())).await?;
            let Some(master) = &status.master else {
                return Err(super::status::no_master_error(&status).unwrap_or_else(|| {
                    Diagnostic::new(Code::NoQuorum, "no master is known")
                        .hint("an election takes a moment; `tenure status` shows what the cluster is waiting for")
                }));
            };
            print_master(&status, master, &or_dash(status.master_label.as_ref()), status.epoch, frame);
        }
        MasterVerb::Transfer { to } => {
            let request = roster::TRANSFER.document().request((), &TransferTarget { to });
            let response = frame.cluster()?.fetch(request.waits(TRANSFER_WAIT)).await?;
            print_master(&response, &response.master, &response.master_label, response.epoch, frame);
        }
    }
    Ok(Exit::OK)
}

/// Prints the master that a response names.
fn print_master(response: impl Serialize, master: &str, label: &str, epoch: u64, frame: &CommandFrame) {
    let output = &frame.output;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(response),
        Format::Name => output.line(master),
        Format::Table | Format::Wide => output.line(format!("{label}  epoch {epoch}")),
    }
}

pub(crate) async fn node(verb: NodeVerb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        NodeVerb::Ls(args) => members::run(args, frame).await,
        NodeVerb::Promote(Whom { node }) => change(RosterEdit::Promote, &node, frame).await,
        NodeVerb::Demote(Whom { node }) => change(RosterEdit::Demote, &node, frame).await,
        NodeVerb::Remove { whom, force } => change(RosterEdit::Remove { force }, &whom.node, frame).await,
        NodeVerb::Found { without } => found(without, frame).await,
    }
}

#[derive(Clone, Copy)]
enum RosterEdit {
    Promote,
    Demote,
    Remove { force: bool },
}

/// Requests a change of a node's role, polls the roster until it shows that change, and prints the voters.
async fn change(edit: RosterEdit, node: &str, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let mut roster = match edit {
        RosterEdit::Promote => cluster.fetch(roster::PROMOTE.document().at(node)).await?,
        RosterEdit::Demote => cluster.fetch(roster::DEMOTE.document().at(node)).await?,
        RosterEdit::Remove { force } => {
            // First wait until the node has copied its files elsewhere. `round` identifies that handover.
            let handed = if force { None } else { hand_over::wait(node, Instant::now(), frame).await? };
            let query = RemoveNodeQuery { force, round: handed.map(|handed| handed.round) };
            cluster.poll(roster::REMOVE.document().request(node, &query), hand_over::ANSWER_WAIT).await?
        }
    };
    let node_id = roster.node.clone().unwrap_or_default();
    // If several nodes have that name, the note says which one was chosen.
    if let Some(Some(note)) = &roster.note {
        frame.output.note(note);
    }

    // Poll until the roster shows the change.
    let must_vote = matches!(edit, RosterEdit::Promote);
    let must_leave = matches!(edit, RosterEdit::Remove { .. });
    let begin = Instant::now();
    let timeout = frame.timeout.unwrap_or(TIMEOUT);
    let mut last_awaited = String::new();
    let lists_node = |list: &[Seat]| list.iter().any(|seat| seat.node == node_id);
    loop {
        let has_wanted_vote = lists_node(&roster.voters) == must_vote;
        // A removed node must also have left the learners. A demoted node need not, because it stays a learner if it
        // serves ZooKeeper clients.
        let is_done = has_wanted_vote && !(must_leave && lists_node(&roster.learners));
        if is_done {
            break;
        }

        let awaited = roster.waits_for.clone().unwrap_or_else(|| "the change of voters".to_owned());
        if begin.elapsed() >= timeout {
            return Err(Diagnostic::new(
                Code::Timeout,
                format!("not done within {}: the cluster waits for {awaited}", duration_text(timeout)),
            )
            .hint("the cluster continues with the change; `tenure node promote` or `demote` reverses it"));
        }
        if last_awaited != awaited {
            frame.output.note(format!("waiting for {awaited}"));
            last_awaited = awaited;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        // During a leadership transfer, the cluster does not respond for a moment.
        match cluster.fetch(roster::GET.document().at(())).await {
            Ok(response) => roster = response,
            Err(error) if error.is_retryable() => {}
            Err(error) => return Err(error),
        }
    }

    let output = &frame.output;
    if !must_vote && roster.voters.len() == 2 {
        output.note("two voters are left, and the cluster needs both: `tenure node promote` an existing or a new node");
    }
    match output.format() {
        Format::Json | Format::Jsonl => output.json(roster),
        Format::Name => output.line(&node_id),
        Format::Table | Format::Wide => {
            let names: Vec<&str> = roster.voters.iter().map(|seat| seat.label.as_str()).collect();
            output.line(format!("voters: {}", names.join(", ")));
        }
    }
    Ok(Exit::OK)
}

/// Tells the node to bootstrap the cluster without these addresses, and waits until the cluster exists.
async fn found(without: Vec<String>, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    cluster.call(roster::FOUND, (), &Without { without }).await?;
    let begin = Instant::now();
    let timeout = frame.timeout.unwrap_or(TIMEOUT);
    let mut last_note = String::new();
    loop {
        let status = cluster.fetch(status::STATUS.at(())).await?;
        // The id is all zeros until the node belongs to a cluster.
        if status.cluster_id.bytes().any(|digit| digit != b'0') {
            frame.output.line(status.cluster_id);
            return Ok(Exit::OK);
        }
        if let Some(WaitsFor { why, .. }) = &status.waits_for
            && last_note != *why
        {
            frame.output.note(why);
            last_note.clone_from(why);
        }
        if begin.elapsed() >= timeout {
            let late =
                Diagnostic::new(Code::Timeout, format!("no cluster was created within {}", duration_text(timeout)));
            return Err(match status.waits_for {
                Some(WaitsFor { why, hint: Some(hint), .. }) => late.cause(why).hint(hint),
                _ => late.hint(
                    "run this command at the first node of the join list that you do not leave out, and read its log",
                ),
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Time limit for a change, unless `--timeout` is given.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Time that a node may take to respond to a request for a leadership transfer.
const TRANSFER_WAIT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(100);
