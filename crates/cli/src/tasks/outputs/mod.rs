//! Fetches the complete outputs of commands. A large output is a file on a node, and is read piece by piece.
//!
//! Commands such as `tenure run` and `tenure map` use this to print what a task's command has printed. A *stream* is
//! its stdout, its stderr, or the archive of its returned files. A short stream is *inline* in the task's result. For a
//! longer one, the result names the file, and the contacted node relays each piece from the node that has it.
//!
//! If that node is lost, the caller may run the command again. `CopiedPrefix` then holds the length and the hash of the
//! part that was already printed, so the new output continues after that part, provided that it begins the same.
//!
//! A `CommandOutput` describes the streams of one finished command. Printing goes through `copy`, and writing to a
//! temporary file through `copy_to_draft`. They differ only in the error for a damaged file. Both call `transfer`,
//! which fetches each piece with `piece`.
//!
//! # Invariants
//!
//! * Each piece is a request of its own. So any node can send the next one, and a slow reader holds no connection.
//! * A receiver gets each byte once, and gets an error unless it has the whole stream.

mod absences;
mod command_output;
mod copied;
mod destination;
pub(crate) mod erase;
mod listed_names;
mod results_directory;
mod results_index;
mod returned;

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
pub(crate) use command_output::CommandOutput;
pub(crate) use copied::CopiedPrefix;
use parking_lot::Mutex;
pub(crate) use results_directory::ResultsDirectory;
use tenure_api::client::{Cluster, Request};
use tenure_api::cluster::status::MEMBERS;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::outputs::{OutputQuery, PIECE_MAX, RETURNED, STDERR, STDOUT};
use tenure_sdk::handler::outputs::{OutputFile, OutputStream};

use self::absences::{ABSENCE_MAX, Absences};
use self::destination::Destination;
use crate::shell::output::Output;
use crate::shell::retry::{PAUSE, reconnecting};

/// A reader of the outputs of many commands.
pub(crate) struct OutputFetcher {
    cluster: RefCell<Cluster>,
    output: Output,
    /// Time limit for a cluster that does not respond.
    outage_max: Option<Duration>,
    /// The nodes whose files cannot be read, each with the time since which this reader has waited for it.
    absent: RefCell<Absences>,
    /// The directory that receives the returned files.
    destination: Arc<Mutex<Destination>>,
    /// The time at which this reader was created. No command counts as submitted later, whatever the cluster's clock
    /// says.
    created: SystemTime,
}

/// The reason why an output has not arrived whole.
#[derive(Debug)]
pub(crate) enum OutputError {
    /// Its node or its file is lost. Another run of the command can make it again.
    Missing(Diagnostic),
    /// The whole file has arrived with another hash, and was discarded. Another run of the command can make it again,
    /// but [`OutputFetcher::check`] does not notice the damage.
    Damaged(Diagnostic),
    /// The receiver has at most a part, and another run would not complete it.
    Incomplete(Diagnostic),
    /// The cluster or the receiver has failed, so other outputs would fail, too.
    Other(Diagnostic),
}

/// The receiver of a stream.
type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), Diagnostic>;

impl OutputFetcher {
    pub(crate) fn new(cluster: Cluster, output: &Output, outage_max: Option<Duration>) -> Self {
        let cluster = RefCell::new(cluster.timeout(TIMEOUT));
        let destination = Arc::new(Mutex::new(Destination::new(Path::new(returned::ROOT), output)));
        Self {
            cluster,
            output: output.clone(),
            outage_max,
            absent: RefCell::default(),
            destination,
            created: SystemTime::now(),
        }
    }

    /// Prints stdout after the part that is `copied`, and then stderr. Returns an error afterwards if the worker has
    /// kept only the end of stdout.
    pub(crate) async fn print(&self, command: &CommandOutput, copied: &mut CopiedPrefix) -> Result<(), OutputError> {
        self.print_stdout(command, copied).await?;
        self.print_stderr(command).await?;
        command.check_whole()
    }

    /// Prints as much of stdout as the worker has kept, after the part that is `copied`.
    pub(crate) async fn print_stdout(
        &self,
        command: &CommandOutput,
        copied: &mut CopiedPrefix,
    ) -> Result<(), OutputError> {
        let sink: Sink<'_> = &mut |bytes| {
            self.output.bytes(bytes);
            Ok(())
        };
        self.copy(command, OutputStream::Stdout, copied, sink).await
    }

    /// Prints the stderr of a command to the stderr of this process.
    pub(crate) async fn print_stderr(&self, command: &CommandOutput) -> Result<(), OutputError> {
        let sink: Sink<'_> = &mut |bytes| {
            self.output.complaints(bytes);
            Ok(())
        };
        self.copy_stderr(command, sink).await
    }

    /// Reads small output files from their nodes into `command`, so that their streams become inline. Many calls can
    /// run concurrently, ahead of the printing.
    pub(crate) async fn load(&self, command: &mut CommandOutput) -> Result<(), OutputError> {
        for stream in [OutputStream::Stdout, OutputStream::Stderr] {
            let Some(file) = command.files.of(stream).filter(|file| file.bytes <= LOAD_MAX) else { continue };
            // The contacted node checks the hash of a file that fits into one piece.
            let whole = self.piece(file, request(command, stream, 0, LOAD_MAX)).await;
            match whole {
                // A lost stderr is no error here. `copy_stderr` warns about it later.
                Err(OutputError::Missing(_)) if stream == OutputStream::Stderr => {}
                whole => command.complete(stream, whole?.to_vec()),
            }
        }
        Ok(())
    }

    /// Returns an error unless the whole stdout and the returned files are stored. Reads only their beginnings.
    pub(crate) async fn check(&self, command: &CommandOutput) -> Result<(), OutputError> {
        for stream in [OutputStream::Stdout, OutputStream::Returned] {
            if let Some(file) = command.files.of(stream) {
                self.piece(file, request(command, stream, 0, 1)).await?;
            }
        }
        command.check_whole()
    }

    /// Passes stderr to `sink`. If its file is lost, it warns and passes on only the end that the task's result has,
    /// because a lost stderr is no reason to run the command again.
    async fn copy_stderr(&self, command: &CommandOutput, sink: Sink<'_>) -> Result<(), OutputError> {
        let copied = self.copy(command, OutputStream::Stderr, &mut CopiedPrefix::default(), &mut *sink).await;
        let Err(OutputError::Missing(why) | OutputError::Incomplete(why)) = &copied else { return copied };
        self.output.warning(&why.message);
        sink(&command.report.stderr).map_err(OutputError::Other)
    }

    /// Passes a whole stream to a temporary file, which the caller discards after an error.
    async fn copy_to_draft(
        &self,
        command: &CommandOutput,
        stream: OutputStream,
        sink: Sink<'_>,
    ) -> Result<(), OutputError> {
        let is_intact = self.transfer(command, stream, &mut CopiedPrefix::default(), sink).await?;
        if is_intact { Ok(()) } else { Err(OutputError::Damaged(command.damage())) }
    }

    /// Passes on a stream after the part that is `copied`, to a receiver that cannot take it back.
    async fn copy(
        &self,
        command: &CommandOutput,
        stream: OutputStream,
        copied: &mut CopiedPrefix,
        sink: Sink<'_>,
    ) -> Result<(), OutputError> {
        let is_intact = self.transfer(command, stream, copied, sink).await?;
        if is_intact { Ok(()) } else { Err(OutputError::Incomplete(command.damage())) }
    }

    /// Passes on a stream after the part that is `copied`, which may stem from an earlier run of the command. Returns
    /// false if its file has turned out to be damaged.
    async fn transfer(
        &self,
        command: &CommandOutput,
        stream: OutputStream,
        copied: &mut CopiedPrefix,
        sink: Sink<'_>,
    ) -> Result<bool, OutputError> {
        let output_differs = || {
            command
                .incomplete("a part of it was already printed, and the new run produced different output", PRINT_AGAIN)
        };
        let (file, mut read) = (command.files.of(stream), CopiedPrefix::default());
        // The whole stream has been passed on already.
        if file.is_some_and(|file| file.matches(&copied.hash)) {
            return Ok(true);
        }

        // Read the stream from its beginning. Without a file, the stream is inline, and is a single piece.
        while read.bytes < file.map_or(command.inline(stream).len() as u64, |file| file.bytes) {
            let piece = match file {
                Some(file) => self.piece(file, request(command, stream, read.bytes, PIECE_MAX)).await?,
                None => Bytes::copy_from_slice(command.inline(stream)),
            };
            if piece.is_empty() {
                return Ok(false);
            }
            // `read` covers this run's stream from its beginning. Only the bytes beyond `copied` are passed on. When
            // `read` catches up with `copied`, `add_beyond` compares their hashes, and returns `None` if they differ.
            let new_bytes = read.add_beyond(copied, &piece).ok_or_else(output_differs)?;
            sink(new_bytes).map_err(OutputError::Other)?;
            if read.bytes > copied.bytes {
                copied.clone_from(&read);
            }
        }

        // This run's stream is shorter than the part that was already printed.
        if read.bytes < copied.bytes {
            return Err(output_differs());
        }
        Ok(file.is_none_or(|file| file.matches(&read.hash)))
    }

    /// Fetches one piece of a file. If the file's node is absent, it gets some time to restart. All files of that node
    /// share this one wait.
    async fn piece(&self, file: &OutputFile, request: Request) -> Result<Bytes, OutputError> {
        let (mut cluster, mut tries) = (self.cluster.borrow().clone(), 0);
        loop {
            let response = reconnecting(self.outage_max, &self.output, || cluster.send(request.clone())).await;
            match response {
                Ok(reply) => {
                    self.absent.borrow_mut().end(&file.node);
                    self.cluster.replace(cluster);
                    return Ok(reply.body);
                }
                Err(error) if error.code == Code::NotFound && self.is_worth_waiting(&cluster, file, &error).await => {}
                Err(error) => return Err(OutputError::of_request(error)),
            }
            tokio::time::sleep(PAUSE).await;
            // The contacted node may be the only one that cannot reach the file, so try another.
            tries += 1;
            cluster = cluster.beginning_at(tries);
        }
    }

    /// Notes that a file cannot be read. Returns true if it is still worth waiting for its node.
    async fn is_worth_waiting(&self, cluster: &Cluster, file: &OutputFile, why: &Diagnostic) -> bool {
        if let Some(since) = self.absent.borrow().since(&file.node) {
            return since.elapsed() < ABSENCE_MAX;
        }
        // Nodes that the cluster does not list share one wait, so that many departed nodes do not each add a wait.
        let listed = cluster.fetch(MEMBERS.at(())).await;
        let is_not_a_member = listed.is_ok_and(|listed| listed.members.iter().all(|member| member.node != file.node));
        let now = Instant::now();
        let since = self.absent.borrow_mut().begin(&file.node, is_not_a_member, now);
        // Only the call that has begun the wait tells the user.
        if since == now {
            self.output.note(format!("{}; trying again for {ABSENCE_MAX:?}", why.message));
        }
        since.elapsed() < ABSENCE_MAX
    }
}

fn request(command: &CommandOutput, stream: OutputStream, offset: u64, limit: u64) -> Request {
    let endpoint = match stream {
        OutputStream::Stdout => STDOUT,
        OutputStream::Stderr => STDERR,
        OutputStream::Returned => RETURNED,
    };
    endpoint.request(command.task.as_str(), &OutputQuery { offset: Some(offset), limit: Some(limit) }).waits(RELAY_WAIT)
}

impl OutputError {
    /// Classifies the last error of the requests for a piece.
    fn of_request(error: Diagnostic) -> Self {
        if matches!(error.code, Code::NotFound | Code::Compacted) { Self::Missing(error) } else { Self::Other(error) }
    }
}

impl From<OutputError> for Diagnostic {
    fn from(error: OutputError) -> Self {
        match error {
            OutputError::Missing(why) | OutputError::Damaged(why) | OutputError::Incomplete(why) => {
                Self { code: Code::TaskFailed, ..why }
            }
            OutputError::Other(why) => why,
        }
    }
}

const PRINT_AGAIN: &str = "`tenure task wait` prints the new output from its beginning";

/// Maximum size of a file that is loaded into memory, in bytes. A result may be as large.
const LOAD_MAX: u64 = 768 << 10;

/// Time for which the contacted node waits for the node with the file.
const RELAY_WAIT: Duration = Duration::from_secs(5);

/// Time limit for one piece, unless its transfer makes progress.
const TIMEOUT: Duration = Duration::from_secs(15);
