//! The files that a command returns: they are unpacked into the current directory.
//!
//! The files arrive as one tar archive. `fetch_returned` downloads it into a temporary file. A thread then unpacks it
//! into a temporary *staging* directory, and the `Destination` moves the files to their places.
//!
//! In `tenure map`, each input line has its own command, and several commands may return a file with the same name. The
//! parameter `line` is the number of that input line, or 0 for a single task. The `Destination` remembers which archive
//! each file has come from, and keeps the version with the greatest *rank* (see `origin_of`).
//!
//! # Invariants
//!
//! * No file is replaced before the whole archive has arrived and its hash was checked.
//! * The files are durable when the fetch returns, so the cluster may then give up its copies.
//! * A fetch that is dropped, as after Ctrl-C, has either written all its files or none, and leaves no staging
//!   directory.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use parking_lot::Mutex;
use sdk::handler::outputs::OutputStream;
use sdk::handler::tarball::Staging;
use tokio::task::spawn_blocking;

use super::destination::{Destination, FileOrigin};
use super::search_timer::SearchTimer;
use super::{CommandOutput, OutputError, OutputFetcher, Sink};
use crate::tasks::sending::shown;

/// The state that a fetch shares with the thread that unpacks its archive.
#[derive(Default)]
struct Unpacking {
    is_stopped: AtomicBool,
    /// The thread holds this lock while it has a staging directory.
    is_staging: Mutex<()>,
}

/// A guard that stops the unpacking, and waits until its staging directory is removed. The process may end right after.
struct StopOnDrop(Arc<Unpacking>);

/// An archive that cannot be read any further when its fetch has stopped.
struct Stoppable<'a>(File, &'a AtomicBool);

impl OutputFetcher {
    /// Records which returned files are written, so that later runs for the same job need not fetch them again. `job`
    /// is a string that identifies the job.
    pub(crate) fn keep_receipts(&self, job: String) {
        self.destination.lock().keep_receipts(job);
    }

    /// Returns true if [`OutputFetcher::fetch_returned`] would have to download the files of a command.
    pub(crate) async fn lacks_returned(&self, command: &CommandOutput, line: u64) -> bool {
        let Some(origin) = origin_of(command, line) else { return false };
        let destination = self.destination.clone();
        spawn_blocking(move || !destination.lock().is_complete(&origin)).await.unwrap_or(true)
    }

    /// Writes the files that a command has returned into the current directory. Of two commands that return the same
    /// name, the one with the greater `line` wins. Single tasks have the line 0, and the newer task wins.
    pub(crate) async fn fetch_returned(&self, command: &CommandOutput, line: u64) -> Result<(), OutputError> {
        let Some(origin) = origin_of(command, line) else { return Ok(()) };
        let failed = |error: io::Error| {
            let task = &command.task;
            let why = format!("cannot write the files that {task} has returned: {error}");
            Diagnostic::new(Code::TaskFailed, why).hint(format!(
                "remove the cause, such as a local file that is in the way; then `tenure task wait --fetch {task}` \
                 fetches them into the current directory"
            ))
        };
        // Skip the download if this archive has already been written, for example by an earlier run for the same job.
        let (destination, origin_copy) = (self.destination.clone(), origin.clone());
        if spawn_blocking(move || destination.lock().has(&origin_copy)).await.unwrap_or(false) {
            return Ok(());
        }

        // Download the archive.
        let mut archive = temporary_file().map_err(failed).map_err(OutputError::Other)?;
        let sink: Sink<'_> = &mut |bytes| archive.write_all(bytes).map_err(failed);
        self.copy_to_draft(command, OutputStream::Returned, sink).await?;

        // The destination searches for sent files that were edited while the command ran, so that `make` still notices
        // these edits. It may postpone that search, and the timer starts it even if no further archive arrives.
        self.search_timer.get_or_init(|| SearchTimer::start(self.destination.clone()));

        // Unpack the archive on another thread. If this future is dropped, `_stop` stops that thread.
        let (destination, unpacking) = (self.destination.clone(), Arc::<Unpacking>::default());
        let _stop = StopOnDrop(unpacking.clone());
        let unpacked = spawn_blocking(move || unpacking.run(archive, &origin, &destination)).await;
        unpacked.unwrap_or_else(|error| Err(error.into())).map_err(failed).map_err(OutputError::Incomplete)
    }
}

impl Unpacking {
    fn run(&self, mut archive: File, origin: &FileOrigin, destination: &Mutex<Destination>) -> io::Result<()> {
        let _staging = self.is_staging.lock();
        check_running(&self.is_stopped)?;
        archive.rewind()?;
        let staging = Staging::fill(Stoppable(archive, &self.is_stopped), Path::new(ROOT))?;
        destination.lock().commit(&staging, origin)?;
        staging.sync_names();
        Ok(())
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
        drop(self.0.is_staging.lock());
    }
}

impl Read for Stoppable<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        check_running(self.1).and_then(|()| self.0.read(buffer))
    }
}

/// Identifies the archive of a command. Its rank is the input line, or else the number of the task. `series` is the
/// command's schedule or job. Returns `None` if the command has returned no files.
fn origin_of(command: &CommandOutput, line: u64) -> Option<FileOrigin> {
    let file = command.files.returned_file.as_ref()?;
    let rank = if line == 0 { parse::task(&command.task).map_or(0, |id| id.0) } else { line };
    Some(FileOrigin {
        line,
        rank,
        archive: format!("{}/{:.16}", command.task, file.sha256),
        series: command.series.clone(),
    })
}

/// Creates the file that receives an archive.
fn temporary_file() -> io::Result<File> {
    tempfile::tempfile_in(ROOT).map_err(|error| {
        let directory = shown(std::env::current_dir().unwrap_or_else(|_| ROOT.into()));
        io::Error::new(error.kind(), format!("cannot create a temporary file in `{directory}`: {error}"))
    })
}

fn check_running(is_stopped: &AtomicBool) -> io::Result<()> {
    if is_stopped.load(Ordering::Relaxed) { Err(io::Error::other("the fetch has stopped")) } else { Ok(()) }
}

/// The directory that gets the returned files.
pub(super) const ROOT: &str = ".";
