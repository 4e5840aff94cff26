//! `tenure backup`: saves the data of a running cluster in a file, checks such a file, and makes a new cluster from it.
//!
//! A backup has a description, the chunks of a snapshot, and the files of the archive. It may lack some archived
//! results. These are *lost* if the cluster had no intact copy, and *unexplained* if the backup does not say why they
//! are missing.
//!
//! `save` checks the backup while it downloads it, and writes it to a `Draft`, a temporary file that is renamed at the
//! end. `verify` and `restore` share `read`. All three print a `BackupReport`.
//!
//! # Invariants
//!
//! * A file gets its name only when the backup is whole, checked and durable. An earlier file of that name stays until
//!   then. A backup that lacks results never replaces an earlier file.
//! * `verify` and `restore` need no cluster, and `restore` leaves no data behind unless the whole backup is valid.

use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::Serialize;
use tenure_actors::store::backup::{Backup, BackupError, Decoder, Description, Piece};
use tenure_actors::store::{Restoration, RestoreError, StoreError};
use tenure_api::client::{Cluster, Download};
use tenure_api::cluster::status::{self, BackupQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::text::counted;
use tenure_cli::access::secret::protect_stdout;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_cli::shell::output::{Format, Output, Paint};
use tenure_cli::shell::signals::interrupted;
use tenure_platform::files::{Draft, PRIVATE};
use tenure_protocol::archive::{BackupCheck, FileName, MissingResults};
use tenure_protocol::replica::RecoveredIdentity;
use tenure_protocol::{ClusterId, NodeId};
use tenure_state::{Contents, actors_in_chunk};

use crate::data::in_doubt_work::InDoubtWork;
use crate::data::start_command::note_next_steps;
use crate::data::successor_clock::warn_of_clock;

/// The verbs under `backup`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Verb {
    /// Save the data of a running cluster to a file
    ///
    /// The backup is a consistent snapshot at one log entry. It includes every write that was acknowledged before the
    /// command began, and the archive of finished tasks. The cluster keeps working during the backup. --timeout limits each wait for the node, not the
    /// whole transfer.
    ///
    /// If the cluster cannot supply all archived results, the backup is saved without them, and the command fails. If
    /// FILE exists, such a backup gets the name FILE.incomplete.
    Save {
        /// File to write, or `-` for stdout. Only its owner can read the file, also if stdout is redirected to it. An
        /// existing backup is replaced only when the new backup is complete
        file: PathBuf,
    },
    /// Check the integrity of a backup, and summarise its contents
    Verify {
        /// Backup file, or `-` for stdin
        file: PathBuf,
    },
    /// Create a new cluster from a backup after the old cluster is lost
    ///
    /// This command creates the data directory for the first node of the new cluster. Old data directories cannot be
    /// used in the new cluster. Clients lose their sessions, and their locks are released when the sessions' time to
    /// live has passed.
    ///
    /// At-most-once tasks and undo tasks (compensations) may already have run in the old cluster, so they are held
    /// until an operator decides. See `tenure task held`.
    Restore(RestoreArgs),
}

/// Flags of `backup restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// Backup file, or `-` for stdin
    file: PathBuf,
    /// Data directory for the first node of the new cluster; it must be empty or not exist yet
    #[arg(long, visible_alias = "data-dir", env = "TENURE_DATA", default_value = "tenure-data", value_name = "DIR")]
    data: PathBuf,
    /// Name of the new cluster [default: the name of the old cluster]
    #[arg(long, env = "TENURE_CLUSTER", value_parser = parse::cluster)]
    cluster: Option<String>,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Save { file } => tokio::select! {
            saved = save(&file, frame) => saved,
            // An incomplete file is removed when the other future is dropped.
            exit = interrupted() => Ok(exit),
        },
        Verb::Verify { file } => {
            let backup = read(&file, |_, _| {})?;
            let state = backup.saved.state();
            let report =
                BackupReport::new(&file, &backup.description, &state.contents(), state.actor_count(), backup.bytes);
            BackupReport { missing_results: backup.missing.lost + backup.missing.unexplained, ..report }
                .print(None, &frame.output);
            warn_of_unexplained(backup.missing, &frame.output);
            require_complete(backup.missing.lost, &file)
        }
        Verb::Restore(args) => restore(&args, &frame.output),
    }
}

async fn save(file: &Path, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let output = &frame.output;
    let mut target = BackupDestination::new(file, output)?;
    let mut download = open_backup(&frame.cluster()?).await?;
    let (mut decoder, mut description, mut actors) = (Decoder::for_copy(), None, 0);
    let mut archive_check = BackupCheck::default();
    while let Some(bytes) = download.next().await? {
        decoder.add(&bytes);
        while let Some(piece) = decoder.next_piece().map_err(|error| damaged_backup_error(&download.node, &error))? {
            match piece {
                Piece::Description(found) => description = Some(*found),
                // The description has a fixed format without a count of actors, so they are counted here.
                Piece::Chunk(chunk) => actors += actors_in_chunk(&chunk),
                Piece::Archive(part) => {
                    drop(archive_check.add(&part).map_err(|why| incomplete_backup_error(&download.node, why))?)
                }
                Piece::End(_) => {}
            }
        }
        target.write(&bytes, output)?;
    }
    let len = decoder.finish().map_err(|error| damaged_backup_error(&download.node, &error))?;
    let lost = archive_check.lost();
    // A backup that lacks results may get another name, so as not to replace an earlier file.
    let is_complete = lost == 0;
    let file = &target.finish(file, is_complete)?;
    let description = description.expect("a whole backup has a description");
    let report = BackupReport {
        missing_results: lost,
        ..BackupReport::new(file, &description, &description.contents, actors, len)
    };
    match target {
        BackupDestination::File { .. } => report.print(None, output),
        // The backup itself is on stdout.
        BackupDestination::Stdout => output.note(report.in_words()),
    }
    require_complete(lost, file)
}

/// Requests a backup, even an incomplete one.
async fn open_backup(cluster: &Cluster) -> Result<Download, Diagnostic> {
    let request = status::BACKUP.request((), &BackupQuery { allow_incomplete: true });
    cluster.open(request.target()).await
}

/// Returns an error if a backup lacks archived results of which the cluster could supply no copy.
fn require_complete(lost: u64, file: &Path) -> Result<Exit, Diagnostic> {
    if lost == 0 {
        return Ok(Exit::OK);
    }
    let name = if file == "-" { "the backup".into() } else { file.display().to_string() };
    Err(Diagnostic::new(
        Code::Compacted,
        format!("{name} is incomplete: it lacks {}", counted(lost, "archived result")),
    )
    .hint(
        "all other data is in it, and it can be restored; no voter that responded had intact copies of these \
             results, so keep your earlier backups, start any voter that is down, and check `tenure status`",
    ))
}

/// Warns of missing results for which the backup does not say if they were lost, or expired while it was saved.
fn warn_of_unexplained(missing: MissingResults, output: &Output) {
    if missing.unexplained > 0 {
        output.note(format!(
            "warning: the backup lacks {}; the cluster had lost them, or they expired while the backup was saved",
            counted(missing.unexplained, "archived result")
        ));
    }
}

/// Returns the error for a backup that arrived damaged, incomplete or in an unknown form.
fn damaged_backup_error(node: &str, error: &BackupError) -> Diagnostic {
    if matches!(error, BackupError::Format { .. } | BackupError::Foreign) {
        return Diagnostic::new(Code::Invalid, format!("cannot check the backup from {node}: {error}"))
            .hint("nothing was saved; upgrade this program to the release of the cluster");
    }
    incomplete_backup_error(node, error)
}

fn incomplete_backup_error(node: &str, cause: impl std::fmt::Display) -> Diagnostic {
    Diagnostic::new(Code::Unreachable, format!("{node} sent an incomplete backup: {cause}"))
        .hint("nothing was saved; try again")
}

fn restore(args: &RestoreArgs, output: &Output) -> Result<Exit, Diagnostic> {
    // `Restoration` builds the new data directory. It receives the archive's files while the backup is read, and the
    // state in `finish`.
    let mut restoration = Restoration::new(&args.data);
    let Backup { description, saved, bytes, missing } =
        read(&args.file, |name, content| restoration.add(name, content))?;
    let name = args.cluster.as_ref().unwrap_or(&description.cluster);
    let new = RecoveredIdentity {
        cluster: ClusterId(rand::random_range(1..=u128::MAX)),
        node: NodeId(rand::random_range(1..=u64::MAX)),
    };
    restoration.finish(&saved, new, name, tenure_actors::unix_ms()).map_err(|error| restore_error(&error))?;
    let folder = args.data.display().to_string();
    let in_doubt = InDoubtWork::of(saved.state());
    let restored = Restored {
        cluster: name,
        cluster_id: new.cluster.to_string(),
        node: new.node.to_string(),
        folder: &folder,
        in_doubt: in_doubt.clone(),
    };
    let report =
        BackupReport::new(&args.file, &description, &saved.state().contents(), saved.state().actor_count(), bytes);
    BackupReport { missing_results: missing.lost + missing.unexplained, ..report }.print(Some(restored), output);
    warn_of_unexplained(missing, output);
    if missing.lost > 0 {
        let results = counted(missing.lost, "archived result");
        output.note(format!("warning: the backup lacks {results}, which the new cluster reports as lost"));
    }
    // Work in doubt is work that the old cluster may have done after the backup was saved.
    in_doubt.warn(output);
    // The new cluster derives its first revisions and fencing tokens from the wall clock, so a wrong clock matters.
    warn_of_clock(saved.state(), Some(description.unix_ms), output);
    output.note(
        "note: a backup has no output files, task logs or history; to reach stored outputs, use `tenure node --store`",
    );
    // `roster().target` is the number of voters that the cluster should have.
    note_next_steps(name, &args.data, saved.state().roster().target, output);
    Ok(Exit::OK)
}

/// Returns the error for a backup that was not restored, with a hint.
fn restore_error(error: &RestoreError) -> Diagnostic {
    let diagnostic = Diagnostic::new(Code::DataFolder, error.to_string());
    match error {
        RestoreError::NotEmpty { .. } => diagnostic.hint("choose an empty or a new directory with --data"),
        RestoreError::Store(StoreError::Full { .. }) => diagnostic.hint("free some disk space, and try again"),
        RestoreError::Store(_) => diagnostic.hint("fix the cause, and try again"),
    }
}

/// Reads and checks a whole backup, and passes each file of its archive to `on_archive_file`.
fn read(file: &Path, on_archive_file: impl FnMut(FileName, &[u8])) -> Result<Backup, Diagnostic> {
    let source: Box<dyn Read> = if file == "-" {
        Box::new(io::stdin().lock())
    } else {
        Box::new(File::open(file).map_err(|error| file_error("read", file, &error))?)
    };
    Backup::read_with(source, on_archive_file).map_err(|error| {
        let diagnostic = Diagnostic::new(Code::Invalid, format!("{}: {error}", file.display()));
        match error {
            BackupError::Format { .. } => diagnostic.hint("use the release that saved it, or a later release"),
            BackupError::Foreign => diagnostic.hint("`tenure backup save` creates a backup"),
            BackupError::Incomplete { .. } | BackupError::Damaged { .. } => diagnostic.hint("use another backup"),
            BackupError::Io { .. } => diagnostic,
        }
    })
}

/// The destination of a backup.
enum BackupDestination {
    /// A new file, which gets its name at the end.
    File { draft: Option<Draft>, path: PathBuf },
    /// Standard output.
    Stdout,
}

impl BackupDestination {
    fn new(file: &Path, output: &Output) -> Result<Self, Diagnostic> {
        if file == "-" {
            return if output.has_terminal() {
                Err(Diagnostic::new(Code::Usage, "a backup is not text, and stdout is a terminal")
                    .hint("name a file, or send stdout to a file or to another program"))
            } else {
                protect_stdout().map(|()| Self::Stdout)
            };
        }
        // A symbolic link stays, and its file is replaced.
        let path = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
        if path.exists() && !path.is_file() {
            return Err(Diagnostic::new(Code::Usage, format!("{} is not a regular file", file.display()))
                .hint("name a file, or use `-` and send stdout there"));
        }
        let draft = Draft::beside(&path, PRIVATE).map_err(|error| file_error("create", file, &error))?;
        Ok(Self::File { draft: Some(draft), path })
    }

    fn write(&mut self, bytes: &[u8], output: &Output) -> Result<(), Diagnostic> {
        match self {
            Self::File { draft, path } => {
                let draft = draft.as_mut().expect("it gets its name only at the end");
                draft.write_all(bytes).map_err(|error| file_error("write", path, &error))
            }
            Self::Stdout => {
                output.bytes(bytes);
                Ok(())
            }
        }
    }

    /// Makes the file durable and gives it its name. Returns that name, which is `file` unless the backup is incomplete.
    fn finish(&mut self, file: &Path, is_complete: bool) -> Result<PathBuf, Diagnostic> {
        let Self::File { draft, path } = self else { return Ok(file.to_owned()) };
        let must_keep_earlier = !is_complete && path.exists();
        if must_keep_earlier {
            path.as_mut_os_string().push(".incomplete");
        }
        let draft = draft.take().expect("it is finished once");
        draft.replace_durably(path).map_err(|error| file_error("write", path, &error))?;
        Ok(if must_keep_earlier { path.clone() } else { file.to_owned() })
    }
}

fn file_error(doing: &str, file: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("cannot {doing} {}: {error}", file.display()))
}

/// The origin and the content of a backup. The fields are the JSON output, and the other formats print a part of them.
#[derive(Serialize)]
struct BackupReport {
    file: String,
    bytes: u64,
    cluster: String,
    cluster_id: String,
    /// The time at which it was saved.
    saved: Option<String>,
    index: u64,
    epoch: u64,
    revision: u64,
    keys: u64,
    tasks: u64,
    /// The number of these tasks that are archived, and missing from the backup.
    missing_results: u64,
    counters: u64,
    rights: u64,
    /// The number of durable actors with a stored state.
    actors: u64,
    /// The hash of keys, tasks, counters and actors.
    digest: String,
    /// The hash of the whole state, as in `tenure status`.
    state_hash: String,
}

/// The new cluster that was made from a backup.
#[derive(Serialize)]
struct Restored<'a> {
    cluster: &'a str,
    cluster_id: String,
    node: String,
    folder: &'a str,
    #[serde(flatten)]
    in_doubt: InDoubtWork,
}

impl BackupReport {
    fn new(file: &Path, description: &Description, contents: &Contents, actors: u64, bytes: u64) -> Self {
        let time = i64::try_from(description.unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let Contents { summary, counters, digest } = contents;
        Self {
            file: file.display().to_string(),
            bytes,
            cluster: description.cluster.clone(),
            cluster_id: description.cluster_id.to_string(),
            saved: time.map(|time| format!("{time:.0}")),
            index: description.meta.last.index.0,
            epoch: description.meta.last.epoch.0,
            revision: summary.revision.0,
            keys: summary.keys,
            tasks: contents.tasks(),
            missing_results: 0,
            counters: *counters,
            rights: summary.rights,
            actors,
            digest: format!("{digest:016x}"),
            state_hash: format!("{:016x}", summary.hash),
        }
    }

    /// Returns the content on one line.
    fn in_words(&self) -> String {
        let Self { bytes, index, digest, .. } = self;
        format!(
            "{bytes} bytes: {}  {}  at entry {index}  digest {digest}",
            self.counts(),
            counted(self.actors, "actor")
        )
    }

    fn counts(&self) -> String {
        [counted(self.keys, "key"), counted(self.tasks, "task"), counted(self.counters, "counter")].join("  ")
    }

    /// Prints the report, and the new cluster if there is one.
    fn print(&self, restored: Option<Restored<'_>>, output: &Output) {
        match output.format() {
            Format::Json | Format::Jsonl => output.json(BackupDocument { report: self, restored }),
            Format::Name => output.line(restored.map_or_else(|| self.digest.clone(), |new| new.cluster_id)),
            Format::Table | Format::Wide => {
                let line = |name: &str, value: String| {
                    output.line(format!("{} {value}", output.paint(Paint::Dim, &format!("{name:<10}"))));
                };
                let saved = self.saved.as_deref().unwrap_or("-");
                line("backup", format!("{}  {} bytes", self.file, self.bytes));
                line("cluster", format!("{}  {}", self.cluster, output.paint(Paint::Dim, &self.cluster_id)));
                line("saved", format!("{saved}  at entry {} of epoch {}", self.index, self.epoch));
                line(
                    "holds",
                    [self.counts(), counted(self.rights, "primitive"), counted(self.actors, "actor")].join("  "),
                );
                line("digest", self.digest.clone());
                if let Some(Restored { cluster, cluster_id, folder, .. }) = restored {
                    let done = output.symbol("✓");
                    output.line(format!("{done} restored in {folder} as cluster {cluster}  {cluster_id}"));
                }
            }
        }
    }
}

/// The JSON document of every verb.
#[derive(Serialize)]
struct BackupDocument<'a> {
    #[serde(flatten)]
    report: &'a BackupReport,
    /// The new cluster, after `restore`.
    #[serde(skip_serializing_if = "Option::is_none")]
    restored: Option<Restored<'a>>,
}
