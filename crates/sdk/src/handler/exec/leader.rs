//! The process of a command, which is the leader of the command's Unix session.
//!
//! A command such as `make` starts further processes, and all of them must end when its attempt is stopped. So each
//! command runs in a Unix session of its own, which its descendants inherit. A `GroupLeader` starts the command, sends
//! signals to the whole session, and finally reaps the process.
//!
//! Some descendants leave that session by calling `setsid`, as daemons do. Their sessions are called *inner sessions*.
//! They are found with the help of a *mark* ([`ProcessMark`]), which the command's processes inherit.
//!
//! If the node itself is killed, it can stop nothing. For that case, a helper process called the *janitor* knows the
//! sessions of all commands, and kills them.
//!
//! # Invariants
//!
//! * The session gets signals only until its leader is reaped. Until then, its id cannot be reused by another session.
//! * The janitor knows of the session for the same period.
//! * When a [`GroupLeader`] is dropped, its session is killed, and the process is reaped.
//! * If the command holds resources, it has a mark, and its inner sessions get all signals, too.

use std::collections::BTreeSet;
use std::io::{self, PipeReader, PipeWriter};
use std::iter;
use std::sync::Arc;

use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use parking_lot::Mutex;
use rustix::process::{WaitId, WaitIdOptions, waitid};
use tenure_platform::{Abort, InnerSession, Launch, LaunchCommand, ProcessMark, ProcessSession};
use tokio::net::unix::pipe::Receiver;

use crate::handler::janitor::{Janitor, NotedMark};
use crate::os::open_files;
use crate::os::process_watch::WatchedProcess;

/// A command's own process, which has not been reaped yet.
pub(super) struct GroupLeader {
    id: Pid,
    /// The kernel's handle for the process, which is a child of the node. It reports the end of the child without
    /// reaping it.
    process: Arc<WatchedProcess>,
    janitor: Option<Arc<Janitor>>,
    /// The inode of the pipe that is its stdin.
    input_pipe: u64,
    is_reaped: bool,
    /// The inner sessions that were found so far.
    inner: Mutex<BTreeSet<InnerSession>>,
    /// The mark of its processes, if they hold resources.
    mark: Option<NotedMark>,
}

/// The node's ends of the pipes to which a child writes.
pub(super) struct OutputPipes {
    pub(super) stdout: Receiver,
    pub(super) stderr: Receiver,
}

impl GroupLeader {
    /// Starts a command, and returns it with its pipes. On Linux, the command is killed when the calling thread ends.
    /// If it holds resources, its inner sessions end with it, because they would keep using those resources.
    /// With `abort`, the caller can call off a start that is still in progress.
    pub(super) fn start(
        command: LaunchCommand,
        has_resources: bool,
        janitor: Option<Arc<Janitor>>,
        abort: Abort,
    ) -> io::Result<(Self, PipeWriter, OutputPipes)> {
        // Each pipe is a pair of its read end (`.0`) and its write end (`.1`).
        let (stdin, stdout, stderr) = (io::pipe()?, io::pipe()?, io::pipe()?);
        let input_pipe = rustix::fs::fstat(&stdin.0)?.st_ino;
        let outputs = OutputPipes { stdout: receiver(stdout.0)?, stderr: receiver(stderr.0)? };
        let mut launch = Launch::new(command, [stdin.0.into(), stdout.1.into(), stderr.1.into()]);
        // The command gets the limit of open files that this process had before it raised its own.
        launch.open_files = open_files::before();
        // The id of the new process is written to this pipe, so that the janitor learns of the session.
        launch.announce_to = janitor.as_deref().map(Janitor::pipe);
        launch.abort = abort;
        let mark = has_resources.then(|| NotedMark::new(janitor.clone()));
        launch.mark = mark.as_ref().map(|noted| noted.mark);
        let id = tenure_platform::system().spawn(launch)?;
        match WatchedProcess::numbered(id.as_raw()) {
            Ok(process) => {
                let (process, inner) = (Arc::new(process), Mutex::default());
                Ok((Self { id, process, janitor, input_pipe, is_reaped: false, inner, mark }, stdin.1, outputs))
            }
            Err(error) => {
                ProcessSession::led_by(id).kill();
                reap(id, janitor.as_deref());
                Err(io::Error::other(format!("its process cannot be monitored: {error}")))
            }
        }
    }

    pub(super) fn id(&self) -> Pid {
        self.id
    }

    /// Returns the mark of its processes, if they hold resources.
    pub(super) fn mark(&self) -> Option<ProcessMark> {
        self.mark.as_ref().map(|noted| noted.mark)
    }

    /// Waits until the child has ended. Cancellation safe.
    pub(super) async fn ended(&self) {
        self.process.ended().await;
    }

    /// Returns the exit code or the signal with which the child has ended.
    pub(super) fn status(&self) -> io::Result<(Option<i32>, Option<i32>)> {
        let id = rustix::process::Pid::from_raw(self.id.as_raw()).ok_or(io::ErrorKind::NotFound)?;
        let status = waitid(WaitId::Pid(id), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
        Ok(status.map(|status| (status.exit_status(), status.terminating_signal())).unwrap_or_default())
    }

    /// Returns the session, which has all processes of the command except for daemons.
    fn session(&self) -> ProcessSession {
        ProcessSession::led_by(self.id)
    }

    /// Returns true if the session has a filter, like `tee` or `sort`: a process whose stdin is a pipe other than the
    /// input of the command. Such a process may still hold output, which would be lost if it were killed immediately.
    pub(super) fn has_filter(&self) -> bool {
        self.session().pipe_readers().iter().any(|(_, pipe)| *pipe != self.input_pipe)
    }

    /// Asks the processes of the command to end, with SIGTERM.
    pub(super) fn terminate(&self) {
        self.sessions().for_each(|session| session.terminate(session.leader()));
    }

    /// Kills the processes of the command. Returns true if some of them may not have ended yet.
    pub(super) fn kill(&self) -> bool {
        self.sessions().filter(|session| session.kill()).count() > 0
    }

    /// Returns true if a process may still run that [`Self::kill`] would end.
    pub(super) fn runs(&self) -> bool {
        self.sessions().any(ProcessSession::runs)
    }

    /// Returns one process that [`Self::kill`] would end, if any is known to run.
    pub(super) fn member(&self) -> Option<Pid> {
        self.sessions().find_map(|session| session.members().into_iter().min())
    }

    /// Returns the sessions that get signals.
    fn sessions(&self) -> impl Iterator<Item = ProcessSession> {
        until_stable(|| self.list_sessions())
    }

    /// Lists the sessions once. It remembers the inner ones, since an orphan that has lost its mark cannot be found
    /// again.
    fn list_sessions(&self) -> Vec<ProcessSession> {
        let mut sessions = vec![self.session()];
        if let Some(mark) = self.mark() {
            let mut inner = self.inner.lock();
            // The id of an empty session can be reused.
            inner.retain(|inner| inner.session().is_some_and(ProcessSession::runs));
            inner.extend(self.session().inner(mark));
            sessions.extend(inner.iter().filter_map(|inner| inner.session()));
        }
        sessions
    }

    /// Reaps a child that has ended.
    pub(super) fn collect(mut self) {
        reap(self.id, self.janitor.as_deref());
        self.is_reaped = true;
    }
}

impl Drop for GroupLeader {
    fn drop(&mut self) {
        if self.is_reaped {
            return;
        }
        self.kill();
        let (id, process, janitor) = (self.id, self.process.clone(), self.janitor.take());
        tokio::spawn(async move {
            process.ended().await;
            reap(id, janitor.as_deref());
        });
    }
}

/// Returns each listed session once, and lists them again until no new one appears. A process may start a session of
/// its own after a listing, and the caller would then find its old session empty.
fn until_stable(mut list: impl FnMut() -> Vec<ProcessSession>) -> impl Iterator<Item = ProcessSession> {
    let mut seen = BTreeSet::new();
    let listings = iter::from_fn(move || {
        let mut sessions = list();
        sessions.retain(|session| seen.insert(session.leader()));
        (!sessions.is_empty()).then_some(sessions)
    });
    listings.take(LISTINGS_MAX).flatten()
}

/// Registers a pipe with the runtime. The type guarantees that it is a pipe, so tokio's checks and their system calls
/// are skipped.
fn receiver(pipe: PipeReader) -> io::Result<Receiver> {
    rustix::io::ioctl_fionbio(&pipe, true)?;
    Receiver::from_owned_fd_unchecked(pipe.into())
}

/// Reaps a child that has ended or was killed. After that, its id may belong to another process.
fn reap(id: Pid, janitor: Option<&Janitor>) {
    // The janitor must forget the session first, or it could kill an unrelated session that reuses the id.
    let is_running = false;
    janitor.iter().for_each(|janitor| janitor.note(id, is_running));
    // This fails only if the application has already reaped the child.
    let _ = waitpid(id, None);
}

/// Maximum number of times that one search lists the sessions of a command.
const LISTINGS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_process_that_starts_a_session_during_a_search_is_found() {
        let [command, daemon] = [1_000, 1_001].map(Pid::from_raw);
        let session_of_daemon = Cell::new(command);
        let list = || [command, session_of_daemon.replace(daemon)].map(ProcessSession::led_by).to_vec();
        assert_eq!(Vec::from_iter(until_stable(list).map(ProcessSession::leader)), [command, daemon]);
    }
}
