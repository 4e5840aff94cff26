//! Finds and stops the processes that a command has left behind, for example after `tenure lock x -- sh -c 'job &'`.
//!
//! A *filter* is a process that reads from a pipe, such as `tee`. It gets no SIGTERM, so that it can finish writing.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc::STDIN_FILENO;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tenure_platform::Linger;

/// The descendants of a command that this process can find.
#[derive(Clone, Copy, Debug)]
pub(super) enum Descendants {
    /// All descendants. This process is their subreaper: each one that loses its parent becomes a child of this
    /// process.
    Adopted,
    /// Those that have stayed in the process group of the command.
    Group(Pid),
}

/// The result of the request to adopt orphans, which must come before the command starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct OrphanAdoption {
    is_granted: bool,
}

impl OrphanAdoption {
    /// Asks the system to make each descendant that loses its parent a child of this process.
    pub(super) fn request() -> io::Result<Self> {
        tenure_platform::system().adopt_orphans().map(|is_granted| Self { is_granted })
    }

    /// Returns the descendants of a command that leads its own process group.
    pub(super) fn descendants_of(self, command: Pid) -> Descendants {
        if self.is_granted { Descendants::Adopted } else { Descendants::Group(command) }
    }
}

impl Descendants {
    /// Waits until all have ended, without sending signals. [`Linger`] limits this wait, and takes into account whether
    /// a filter is still running. Returns true if they have all ended.
    pub(super) fn linger(self) -> bool {
        let mut linger = Linger::default();
        while !self.end_within(Linger::STEP) {
            if !linger.step(self.has_filter()) {
                return false;
            }
        }
        true
    }

    /// Returns true if a filter is known to have outlived the script that started it.
    pub(super) fn has_filter(self) -> bool {
        self.are_running() && self.targets().into_iter().any(is_filter)
    }

    /// Waits until all have ended, for at most `limit`. Returns true if they have.
    fn end_within(self, limit: Duration) -> bool {
        // With `Duration::MAX`, SIGTERM is never sent.
        self.ask_to_end(limit, Duration::MAX);
        !self.are_running()
    }

    /// Waits until all have ended, or until `grace` has passed. After `sigterm_after`, sends SIGTERM to the remaining
    /// processes. Filters get no signal: they exit at the end of their input, and the others may still write to them.
    pub(super) fn ask_to_end(self, grace: Duration, sigterm_after: Duration) {
        let begin = Instant::now();
        let mut handled = BTreeSet::new();
        while begin.elapsed() < grace && self.are_running() {
            if begin.elapsed() >= sigterm_after {
                for target in self.targets().into_iter().filter(|target| handled.insert(*target) && !is_filter(*target))
                {
                    let _ = self.signal(target, Signal::SIGTERM); // It may have ended already.
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Kills them until none is left that this process may kill.
    pub(super) fn kill(self) {
        // The number of consecutive rounds in which processes still ran, but none of them could be listed.
        let mut blind_rounds = 0;
        // The loop gives up on processes of another user and on processes that the system hides. They could otherwise
        // keep the lock held indefinitely.
        while blind_rounds <= BLIND_ROUNDS_MAX && self.are_running() {
            let results: Vec<_> =
                self.targets().into_iter().map(|target| self.signal(target, Signal::SIGKILL)).collect();
            if !results.is_empty() && results.iter().all(|result| *result == Err(Errno::EPERM)) {
                return;
            }
            // A process group does not reveal its members. They may be zombies that only wait to be reaped.
            let are_seen = matches!(self, Self::Adopted) && !results.is_empty();
            blind_rounds = if are_seen { 0 } else { blind_rounds + 1 };
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns true if one of them may still run. Reaps the adopted processes that have ended.
    fn are_running(self) -> bool {
        match self {
            Self::Adopted => loop {
                match waitpid(None::<Pid>, Some(WaitPidFlag::WNOHANG)) {
                    Ok(WaitStatus::StillAlive) => return true,
                    Err(Errno::ECHILD) => return false,
                    _ => {}
                }
            },
            Self::Group(group) => tenure_platform::system().group_runs(group),
        }
    }

    /// Returns the processes or the group to which signals go.
    fn targets(self) -> Vec<Pid> {
        match self {
            Self::Adopted => tenure_platform::system().children(),
            Self::Group(group) => vec![group],
        }
    }

    fn signal(self, target: Pid, signal: Signal) -> nix::Result<()> {
        match self {
            Self::Adopted => kill(target, signal),
            Self::Group(_) => killpg(target, signal),
        }
    }
}

/// Returns true if the stdin of a process is a pipe, and not the one that the command may have inherited from this
/// process.
fn is_filter(id: Pid) -> bool {
    let input = |id| tenure_platform::system().pipe(id, STDIN_FILENO);
    input(id).is_some_and(|pipe| Some(pipe) != input(Pid::this()))
}

/// Interval between two checks of the descendants.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Number of consecutive checks that may find no process although one exists, before [`Descendants::kill`] gives up.
const BLIND_ROUNDS_MAX: u32 = 1_000;
