//! The whole output of an ended command, from its result or from the file of its node.
//!
//! A short output is stored *inline*, in the result of the task. A long one is in a file of the node that ran the
//! command, and the result only names that node, the size and the hash. `open` finds out which case applies. For a
//! file, `OutputReader::next` fetches one chunk after another, and checks the hash at the end.

pub(crate) mod commands;

use std::time::Duration;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tenure_protocol::text::hex;
use tenure_protocol::{Attempt, TaskId};
use tenure_state::{TaskState, TaskView};

use self::commands::Commands;
use super::attached;
use super::submit::outcome;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::handler::exec::{self, Cut, Report};
use crate::handler::outputs::{OutputFile, OutputFiles, OutputStream, StoredAnswer, StoredQuestion};
use crate::migration::cuts;

/// A reader for the stdout or stderr of a finished command. It keeps at most 1 MiB in memory.
///
/// ```no_run
/// # use std::io::Write as _;
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut file = std::fs::File::create("dump.sql")?;
/// let mut stdout = client.stdout(TaskId(42)).await?;
/// while let Some(part) = stdout.next().await? {
///     file.write_all(&part)?;
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct OutputReader {
    client: Client,
    task: TaskId,
    stream: OutputStream,
    source: OutputSource,
    offset: u64,
    /// The hash of the bytes before `offset`. `None` if they were skipped.
    hash: Option<Sha256>,
}

#[derive(Debug)]
enum OutputSource {
    Inline(Bytes),
    File(OutputFile),
}

/// # Output of commands
impl Client {
    /// Opens the complete stdout of a finished command, however large it is. If the task is not a command, the reader
    /// returns the task's result.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the task has not finished, and [`Error::OutputLost`] if its worker kept only the end of
    /// the output; see [`Error`].
    pub async fn stdout(&self, task: TaskId) -> Result<OutputReader, Error> {
        open(self, task, OutputStream::Stdout).await
    }

    /// Opens the complete stderr of a finished command.
    ///
    /// # Errors
    ///
    /// See [`Client::stdout`].
    pub async fn stderr(&self, task: TaskId) -> Result<OutputReader, Error> {
        open(self, task, OutputStream::Stderr).await
    }
}

/// Opens one stream. The read of the task also checks that the client may see it.
pub async fn open(client: &Client, task: TaskId, stream: OutputStream) -> Result<OutputReader, Error> {
    // A result never changes, so the master is needed only if the asked node lacks it.
    let view = match client.clone().stale().wait(task, Duration::ZERO).await {
        Ok(view) if view.state.is_final() => view,
        Ok(_) | Err(Error::NotFound) => client.wait(task, Duration::ZERO).await?,
        Err(error) => return Err(error),
    };
    let result = match &view.state {
        TaskState::Done { output, .. } | TaskState::Failed { output, .. } => Some(output.clone()),
        // These states carry no output, so it is looked up separately.
        TaskState::Cancelled { .. } | TaskState::Lost { .. } => attached::output_of(client, &view, false).await,
        TaskState::Pending { .. } | TaskState::Assigned { .. } => {
            return Err(Error::Invalid(format!("{task} has not ended; its log has the output so far")));
        }
    };
    let result = result.unwrap_or_default();
    let source = match (view.kind == exec::KIND, stream) {
        // The "stream" `Returned` is the tar archive of the files that a command has sent back.
        (is_command, OutputStream::Returned) => {
            let file = OutputFiles::parse(&result).returned_file.filter(|_| is_command);
            file.map_or(OutputSource::Inline(Bytes::from_static(EMPTY_ARCHIVE)), OutputSource::File)
        }
        (true, _) => OutputSource::of(&result, stream).map_err(|why| lost(task, stream, why))?,
        (false, OutputStream::Stdout) => OutputSource::Inline(result),
        (false, OutputStream::Stderr) => OutputSource::Inline(Bytes::new()),
    };
    Ok(OutputReader { client: client.clone(), task, stream, source, offset: 0, hash: Some(Sha256::new()) })
}

/// Returns the outcome of a finished task. The result of a command gets its whole stdout, or is an error.
pub(super) async fn whole_outcome(client: &Client, mut task: TaskView) -> Result<Bytes, Error> {
    if task.kind != exec::KIND {
        return outcome(task.state);
    }
    Box::pin(Commands::new(client).complete(&mut task)).await?;
    let (id, result) = (task.id, outcome(task.state)?);
    if Cut::parse(&result).is_some_and(|cut| cut.stdout_bytes > 0) {
        return Err(Error::Invalid(format!(
            "the stdout of {id} is too long for memory; read it with `Client::stdout`"
        )));
    }
    Ok(result)
}

impl OutputSource {
    /// Finds a whole stream in the result of a command, or returns the reason why there is none.
    fn of(result: &[u8], stream: OutputStream) -> Result<Self, &'static str> {
        if let Some(file) = OutputFiles::parse(result).of(stream) {
            return Ok(Self::File(file.clone()));
        }
        let report = Report::parse(result).ok_or("no worker has reported it")?;
        // The number of bytes that the worker has cut from each stream, so that the result fits.
        let cut = cuts::infer_cut(result, &report);
        let (bytes, missing) = match stream {
            OutputStream::Stdout => (report.stdout, cut.stdout_bytes),
            OutputStream::Stderr => (report.stderr, cut.stderr_bytes),
            OutputStream::Returned => return Err("the result names no file"),
        };
        if missing == 0 { Ok(Self::Inline(bytes.into())) } else { Err("its worker has kept only the end") }
    }
}

impl OutputReader {
    /// Returns the length of the whole output, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        match &self.source {
            OutputSource::Inline(bytes) => bytes.len() as u64,
            OutputSource::File(file) => file.bytes,
        }
    }

    /// Returns the hash of the whole output, as `sha256sum` prints it.
    #[must_use]
    pub fn sha256(&self) -> String {
        match &self.source {
            OutputSource::Inline(bytes) => hex(&Sha256::digest(bytes)),
            OutputSource::File(file) => file.sha256.clone(),
        }
    }

    /// Moves the reader to this byte offset. The reader can verify the hash of the output only if it reads from offset
    /// 0.
    pub fn seek(&mut self, offset: u64) {
        (self.offset, self.hash) = (offset, (offset == 0).then(Sha256::new));
    }

    /// Returns the next chunk, or `None` at the end of the output. This method is cancellation safe. After an error,
    /// you can call it again to retry.
    ///
    /// # Errors
    ///
    /// [`Error::OutputUnavailable`] if the node or the store that has the output does not respond, and
    /// [`Error::OutputLost`] if the file has been removed or is damaged. If the hash does not match, the error is
    /// returned instead of the last chunk.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if self.offset >= self.size() {
            return Ok(None);
        }
        let part = match &self.source {
            OutputSource::Inline(bytes) => bytes.slice(self.offset as usize..),
            OutputSource::File(file) => {
                let part = self.fetch(file).await?;
                let (end, hash) = (
                    self.offset.saturating_add(part.len() as u64),
                    self.hash.clone().map(|hash| hash.chain_update(&part)),
                );
                let has_wrong_hash = end == file.bytes && hash.as_ref().is_some_and(|hash| !file.matches(hash));
                if part.is_empty() || end > file.bytes || has_wrong_hash {
                    return Err(lost(self.task, self.stream, "its file is damaged"));
                }
                self.hash = hash;
                part
            }
        };
        self.offset += part.len() as u64;
        Ok(Some(part))
    }

    async fn fetch(&self, file: &OutputFile) -> Result<Bytes, Error> {
        let Self { task, stream, offset, .. } = *self;
        let holder = file.holder().ok_or_else(|| lost(task, stream, "the result names no node"))?;
        let question = StoredQuestion::Part { attempt: Attempt { task, number: file.attempt }, stream, offset };
        match self.client.backend().ask_stored(holder, question).await {
            StoredAnswer::Part(part) => Ok(part),
            StoredAnswer::NoFile => Err(lost(task, stream, "its node does not have the file any more")),
            StoredAnswer::Unavailable(why) => {
                let state = if StoredAnswer::is_store_outage(&why) { "unavailable" } else { "missing" };
                Err(Error::OutputUnavailable(format!("the {stream} of {task} is {state}: {why}")))
            }
            StoredAnswer::Count(_) => Err(Error::Codec("the node's response contains no output".into())),
        }
    }
}

fn lost(task: TaskId, stream: OutputStream, why: &str) -> Error {
    Error::OutputLost(format!("the whole {stream} of {task} is missing: {why}"))
}

/// A tar archive without files.
const EMPTY_ARCHIVE: &[u8] = &[0; 1024];
