//! The files that a command returns: they are unpacked into the current directory.
//!
//! The files arrive as one tar archive. `fetch_returned` downloads it into a temporary file. A thread then unpacks it
//! into a temporary *staging* directory, and the `Destination` moves the files to their places.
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
use std::time::SystemTime;

use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_sdk::handler::outputs::OutputStream;
use tenure_sdk::handler::tarball::Staging;
use tokio::task::spawn_blocking;

use super::destination::{Clash, FileOrigin};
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
    /// Writes the files that a command has returned into the current directory. `line` is the number of its input line,
    /// or 0 for a single task. It is an error if another command has returned one of the names with different content.
    pub(crate) async fn fetch_returned(&self, command: &CommandOutput, line: u64) -> Result<(), OutputError> {
        if !command.has_returned_files() {
            return Ok(());
        }
        let failed = |error: io::Error| {
            let task = &command.task;
            let why = format!("cannot write the files that {task} has returned: {error}");
            Diagnostic::new(Code::TaskFailed, why).hint(format!(
                "remove the cause, such as a local file that is in the way; then `tenure task wait --fetch {task}` \
                 fetches them into the current directory"
            ))
        };

        // Download the archive.
        let mut archive = temporary_file().map_err(failed).map_err(OutputError::Other)?;
        let sink: Sink<'_> = &mut |bytes| archive.write_all(bytes).map_err(failed);
        self.copy_to_draft(command, OutputStream::Returned, sink).await?;

        // Without a date, every local file counts as changed.
        let submitted = command.submitted.map_or(SystemTime::UNIX_EPOCH, |time| time.min(self.created));
        let origin = match parse::task(&command.task) {
            Ok(task) if line == 0 => FileOrigin::Task(task),
            _ => FileOrigin::Line(line),
        };

        // Unpack the archive on another thread. If this future is dropped, `_stop` stops that thread.
        let (destination, unpacking) = (self.destination.clone(), Arc::<Unpacking>::default());
        let _stop = StopOnDrop(unpacking.clone());
        let commit = move |staging: &Staging| destination.lock().commit(staging, origin, submitted);
        let unpacked = spawn_blocking(move || unpacking.run(archive, commit)).await;
        let clash =
            unpacked.unwrap_or_else(|error| Err(error.into())).map_err(failed).map_err(OutputError::Incomplete)?;
        clash.map_or(Ok(()), |clash| Err(OutputError::Incomplete(clash_error(&command.task, &clash))))
    }
}

impl Unpacking {
    fn run<T>(&self, mut archive: File, commit: impl FnOnce(&Staging) -> io::Result<T>) -> io::Result<T> {
        let _staging = self.is_staging.lock();
        check_running(&self.is_stopped)?;
        archive.rewind()?;
        let staging = Staging::fill(Stoppable(archive, &self.is_stopped), Path::new(ROOT))?;
        let committed = commit(&staging)?;
        staging.sync_names();
        Ok(committed)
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

fn clash_error(task: &str, Clash { names, other }: &Clash) -> Diagnostic {
    let (_, names) = names.summary("file").expect("a clash has a name");
    let (other, way_out) = match other {
        FileOrigin::Line(line) => {
            (format!("line {line}"), "give each line its own name with a placeholder such as {/}")
        }
        FileOrigin::Task(task) => (task.to_string(), "fetch each task into its own directory"),
    };
    // `map` shows only the message.
    let why = format!("{task} and {other} return different contents under one name, so {task} has not written {names}");
    Diagnostic::new(Code::TaskFailed, format!("{why}; {way_out}"))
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
