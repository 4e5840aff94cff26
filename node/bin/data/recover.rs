//! `tenure node recover`: makes a new cluster from one node's data directory, when a majority of the voters is lost
//! permanently.
//!
//! It works on files alone and asks no node. So it cannot know that the other voters are lost: it names them, and the
//! operator decides. It also cannot know which of several directories has the newest log: it shows the last entry, and
//! the operator compares.
//!
//! `run` reads the directory (`Recovery::read`), shows a `DataSummary`, asks for confirmation, and writes the new
//! cluster (`Recovery::finish`). Work is *in doubt* if the old cluster may have done it without this directory showing
//! that.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Serialize, Serializer};
use tenure::cluster::folder::NameFile;
use tenure::cluster::member_file::{MemberFile, SavedMember};
use tenure_actors::store::{Recovery, RecoveryError, StoreError};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::text::counted;
use tenure_api::types::short;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::output::{Format, Output, Paint};
use tenure_cli::shell::question;
use tenure_protocol::replica::{RecoveredIdentity, Remembered, Unrecoverable};
use tenure_protocol::{ClusterId, NodeId};
use tenure_state::{Answer, Query};

use crate::data::in_doubt_work::InDoubtWork;
use crate::data::start_command::note_next_steps;
use crate::data::successor_clock::warn_of_clock;

/// Flags of `node recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Data directory to recover; stop its node first
    #[arg(long, visible_alias = "data-dir", env = "TENURE_DATA", default_value = "tenure-data", value_name = "DIR")]
    data: PathBuf,
    /// Name of the new cluster [default: the name of the old cluster]
    #[arg(long, env = "TENURE_CLUSTER", value_parser = parse::cluster)]
    cluster: Option<String>,
    /// Show what the directory contains, and change nothing. Use this to compare all surviving directories, and recover
    /// the directory whose last log entry has the highest epoch and, within that epoch, the highest index
    #[arg(long)]
    dry_run: bool,
    /// Confirm that the other voters are permanently lost, and skip the prompt
    #[arg(short, long)]
    yes: bool,
}

pub(crate) fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let output = &frame.output;
    let recovery = Recovery::read(&args.data, tenure_actors::unix_ms()).map_err(|error| refusal(&error, &args))?;
    let name = name(&args)?;
    let missing_results = recovery.count_missing_results().map_err(|error| failure(&error))?;
    let found = DataSummary::new(&recovery, &args, name, missing_results);
    if !output.is_json() {
        found.show(output);
    }
    found.in_doubt.warn(output);
    // The new cluster derives its first revisions and fencing tokens from the wall clock, so a wrong clock matters.
    warn_of_clock(&recovery.remembered.state, None, output);
    if args.dry_run {
        if output.is_json() {
            output.json(found.report(None));
        }
        output.note("nothing was changed; without --dry-run, this command creates a new cluster from the directory");
        return Ok(Exit::OK);
    }
    if recovery.is_done_already() {
        return Err(found.already_recovered_error());
    }
    if !args.yes && !confirm(output)? {
        return Err(Diagnostic::new(Code::Interrupted, "nothing was changed"));
    }
    let new = RecoveredIdentity {
        cluster: ClusterId(rand::random_range(1..=u128::MAX)),
        node: NodeId(rand::random_range(1..=u64::MAX)),
    };
    let voter_target = recovery.remembered.state.roster().target;
    let old_files_directory =
        recovery.finish(new, &found.name, tenure_actors::unix_ms()).map_err(|error| failure(&error))?;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(found.report(Some(Recovered {
            cluster_id: new.cluster.to_string(),
            node: new.node.to_string(),
            old_files: &old_files_directory,
        }))),
        Format::Name => output.line(new.cluster.to_string()),
        Format::Table | Format::Wide => {
            output.line(format!("{} recovered as cluster {}", output.symbol("✓"), new.cluster));
            output.line(format!(
                "  the old files are in {}; delete them when the new cluster works",
                old_files_directory.display()
            ));
        }
    }
    note_next_steps(&found.name, &args.data, voter_target, output);
    Ok(Exit::OK)
}

/// The content of a data directory, as it is shown to the operator.
struct DataSummary<'a> {
    /// The persisted data of the node: its identity, the end of its log, the voters and the replicated state.
    remembered: &'a Remembered,
    folder: String,
    name: String,
    /// The time at which the node last wrote to its log.
    written: Option<Timestamp>,
    /// The path of the log, if the log is damaged.
    damaged: Option<&'a Path>,
    /// The number of archived tasks whose files the directory lacks, or has only with damage.
    missing_results: u64,
    voters: Vec<Voter>,
    in_doubt: InDoubtWork,
}

#[derive(Serialize)]
struct Voter {
    #[serde(serialize_with = "as_text")]
    node: NodeId,
    label: String,
    /// The address at which other nodes reached the voter, if this node has saved it.
    link: Option<String>,
}

/// The content of a data directory, for programs.
#[derive(Serialize)]
struct RecoveryReport<'a> {
    folder: &'a str,
    cluster: &'a str,
    cluster_id: String,
    node: String,
    had_vote: bool,
    voters: &'a [Voter],
    last_entry: u64,
    last_entry_epoch: u64,
    committed: u64,
    epoch: u64,
    revision: u64,
    written: Option<String>,
    damaged: Option<Damaged<'a>>,
    keys: u64,
    tasks: u64,
    missing_results: u64,
    rights: u64,
    sessions: u64,
    #[serde(flatten)]
    in_doubt: InDoubtWork,
    /// The new cluster, unless this is a dry run.
    recovered: Option<Recovered<'a>>,
}

/// A damaged log.
#[derive(Serialize)]
struct Damaged<'a> {
    #[serde(serialize_with = "as_readable")]
    log: &'a Path,
    /// The first missing entry.
    missing_from: u64,
}

/// The new cluster that was made from a data directory.
#[derive(Serialize)]
struct Recovered<'a> {
    cluster_id: String,
    node: String,
    /// The directory with the old files.
    #[serde(serialize_with = "as_readable")]
    old_files: &'a Path,
}

impl<'a> DataSummary<'a> {
    fn new(recovery: &'a Recovery, args: &Args, name: String, missing_results: u64) -> Self {
        let remembered = &recovery.remembered;
        let known = MemberFile::new(&args.data).read();
        let sessions = match remembered.state.query(&Query::Nodes) {
            Answer::Nodes(sessions) => sessions,
            _ => Vec::new(),
        };
        let voter = |&node: &NodeId| {
            let label = sessions.iter().find(|view| view.node == node).map(|view| view.offer.label.clone());
            let at = |known: &SavedMember| known.link.to_string();
            Voter {
                node,
                label: label.filter(|label| !label.is_empty()).unwrap_or_else(|| short(node)),
                link: known.iter().find(|known| known.node == node).map(at),
            }
        };
        Self {
            remembered,
            folder: args.data.display().to_string(),
            name,
            written: recovery.written.and_then(|time| Timestamp::try_from(time).ok()),
            damaged: recovery.damaged.as_deref(),
            missing_results,
            voters: remembered.voters.iter().map(voter).collect(),
            in_doubt: InDoubtWork::of(&remembered.state),
        }
    }

    /// Returns the error for a directory that was recovered already, and was not used since.
    fn already_recovered_error(&self) -> Diagnostic {
        let why = format!("{} was recovered already, and no node has used it since", self.folder);
        let start = format!("start it: `tenure node --cluster {} --data {}`", self.name, self.folder);
        Diagnostic::new(Code::Conflict, why).hint(start)
    }

    /// Returns the voters that the new cluster will not have.
    fn others(&self) -> Vec<String> {
        let others = self.voters.iter().filter(|voter| voter.node != self.remembered.node);
        others.map(Voter::in_words).collect()
    }

    fn show(&self, output: &Output) {
        let Remembered { cluster, node, last, committed, epoch, .. } = self.remembered;
        let line = |name: &str, value: String| {
            output.line(format!("{} {value}", output.paint(Paint::Dim, &format!("{name:<10}"))));
        };

        // What the directory holds.
        line("directory", self.folder.clone());
        line("cluster", format!("{}  {}", self.name, output.paint(Paint::Dim, &cluster.to_string())));
        line("node", node.to_string());
        let others = self.others();
        line("others", if others.is_empty() { "none".into() } else { others.join(", ") });
        let entry = format!("last entry {} of epoch {}", last.index, last.epoch);
        line("log", format!("{entry}  known as committed up to {committed}  newest epoch {epoch}"));
        if let Some(damaged) = self.damaged {
            let missing = format!("entries from {} on are missing", last.index.next());
            line("damaged", format!("{}: {missing}", damaged.display()));
        }
        if let Some(written) = self.written {
            line("written", format!("{written:.0}"));
        }
        let contents = self.remembered.summary();
        let tasks = contents.pending + contents.assigned + contents.done + contents.failed;
        let counts = [
            counted(contents.keys, "key"),
            counted(tasks, "task"),
            counted(contents.rights, "primitive"),
            counted(contents.sessions, "session"),
        ];
        line("holds", counts.join("  "));
        if self.missing_results > 0 {
            line("archive", format!("lacks {}", counted(self.missing_results, "result")));
            output.note("The directory `archive` of another node may have the missing files. You can copy them here.");
        }

        // Which writes may be missing.
        if !self.remembered.has_vote() {
            output.note("This node was not a voter. Writes did not wait for it, so it may be missing many of them.");
        }
        if self.damaged.is_some() {
            let from = last.index.next();
            output.note(format!(
                "The log is damaged. Writes from entry {from} on are missing, even if they were acknowledged."
            ));
            output.note("  Another node's directory may contain them.");
        } else if self.remembered.is_alone() {
            output.note("This node is the only voter of its cluster. Start it again: it needs no recovery.");
            output.note("  Recover this directory only if it is a copy, to create a separate cluster from it.");
        } else {
            output.note(
                "Writes may be missing if the other voters acknowledged them while this node was disconnected or slow.",
            );
            output.note(
                "  This directory cannot show them. If `tenure status` or your monitoring showed a commit index above",
            );
            output.note(format!("  {}, the entries after that index are missing.", last.index));
        }

        // Which directory to choose, and what a recovery does.
        if !self.remembered.is_alone() {
            output.note("Recover the directory with the newest last entry: the highest epoch, then the highest index.");
            output.note("  Check every surviving directory with --dry-run before you choose one.");
        }
        output.note(
            "The recovery creates a new cluster with the data shown above, and with this node as its only voter.",
        );
        output.note("  New revisions and fencing tokens are higher than all old ones.");
        output.note("  Clients lose their sessions. The old files are kept.");
        output.note("  The other voters must be permanently lost. Otherwise the old cluster may keep running as well.");
        output
            .note("  Other nodes must join the new cluster with empty data directories. Old directories are rejected.");
    }

    fn report<'b>(&'b self, recovered: Option<Recovered<'b>>) -> RecoveryReport<'b> {
        let Remembered { cluster, node, last, committed, epoch, .. } = self.remembered;
        let contents = self.remembered.summary();
        RecoveryReport {
            folder: &self.folder,
            cluster: &self.name,
            cluster_id: cluster.to_string(),
            node: node.to_string(),
            had_vote: self.remembered.has_vote(),
            voters: &self.voters,
            last_entry: last.index.0,
            last_entry_epoch: last.epoch.0,
            committed: committed.0,
            epoch: epoch.0,
            revision: contents.revision.0,
            written: self.written.map(|time| format!("{time:.0}")),
            damaged: self.damaged.map(|log| Damaged { log, missing_from: last.index.next().0 }),
            keys: contents.keys,
            tasks: contents.pending + contents.assigned + contents.done + contents.failed,
            missing_results: self.missing_results,
            rights: contents.rights,
            sessions: contents.sessions,
            in_doubt: self.in_doubt.clone(),
            recovered,
        }
    }
}

impl Voter {
    fn in_words(&self) -> String {
        match &self.link {
            Some(link) => format!("{} ({link})", self.label),
            None => self.label.clone(),
        }
    }
}

fn as_text<S: Serializer>(node: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(node)
}

/// Writes a path that may not be UTF-8. The derived serialisation would fail for such a path, after the recovery is
/// already done.
fn as_readable<S: Serializer>(path: &&Path, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&path.display())
}

/// Returns the name of the new cluster: the value of `--cluster`, or the name of the old cluster.
fn name(args: &Args) -> Result<String, Diagnostic> {
    args.cluster.clone().or_else(|| NameFile::new(&args.data).read()).ok_or_else(|| {
        Diagnostic::new(Code::Usage, format!("{} does not contain the name of its cluster", args.data.display()))
            .hint("set the name of the new cluster with --cluster")
    })
}

/// Asks the operator for confirmation. Fails if there is no terminal to ask on.
fn confirm(output: &Output) -> Result<bool, Diagnostic> {
    if !std::io::stdin().is_terminal() || output.is_json() {
        return Err(Diagnostic::new(
            Code::Usage,
            "nothing was changed: confirm that the other voters are permanently lost",
        )
        .hint("check the directory with --dry-run, then add --yes"));
    }
    question::ask("Are the other voters permanently lost, and do you want to continue?")
        .map_err(|error| Diagnostic::new(Code::Usage, format!("cannot read the answer: {error}")))
}

/// Returns the error for a directory that cannot be recovered, with a hint.
fn refusal(error: &RecoveryError, args: &Args) -> Diagnostic {
    let diagnostic = Diagnostic::new(Code::DataFolder, error.to_string());
    let folder = args.data.display();
    match error {
        RecoveryError::NoData(_) => diagnostic.hint("set --data to the data directory of a surviving node"),
        RecoveryError::Unrecoverable { why: Unrecoverable::Unreadable(_), .. } => diagnostic.hint(OTHER_FOLDER),
        RecoveryError::Unrecoverable { .. } => diagnostic
            .hint("recover the directory of a voter; `tenure node ls` shows the roles while a node is running"),
        RecoveryError::Store(StoreError::InUse { .. }) => {
            diagnostic.hint(format!("stop that node first; its data stays in {folder}, even if it has no quorum"))
        }
        RecoveryError::Store(StoreError::Corrupt { .. } | StoreError::Retired { .. }) => diagnostic.hint(OTHER_FOLDER),
        RecoveryError::Store(error) => failure(error),
    }
}

/// Returns the error for a directory that could not be changed, with a hint.
fn failure(error: &StoreError) -> Diagnostic {
    let diagnostic = Diagnostic::new(Code::DataFolder, error.to_string());
    match error {
        StoreError::Full { .. } => {
            diagnostic.hint("free as much disk space as the directory uses, and try again; no data was lost")
        }
        StoreError::Format { .. } => diagnostic.hint("use the version of the program that wrote it"),
        _ => diagnostic.hint("fix the cause, and try again; no data was lost"),
    }
}

const OTHER_FOLDER: &str =
    "the directory was not changed; keep it, and recover another voter's directory or restore a backup";
