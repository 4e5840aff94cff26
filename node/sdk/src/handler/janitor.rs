//! The janitor: a process that ends the commands of a node when the node was killed.
//!
//! The kernel kills a child whose parent has ended, if the child has asked for it. That does not reach the processes
//! that the child has started. It also does not reach a program that runs as another user (set-user-id), because the
//! kernel then forgets the request. So the node tells a separate process, the janitor, which process groups run. When
//! the node ends, the pipe to the janitor closes, and the janitor kills the groups that are left. If the leader of
//! a group also leads a session, as a command does, the janitor kills the whole session.
//! Without Linux, the janitor also ends the children themselves.
//!
//! A message is the number of a group that runs, or the negative number of one that has ended: an `i32` in this machine's
//! byte order. A pipe never mixes such short messages.
//!
//! # Invariants
//!
//! * The janitor knows a group only until the leader of the group is collected, so the group's number cannot belong
//!   to another group.

use std::collections::BTreeSet;
use std::io::{self, Read, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::sys::signal::SigSet;
use nix::unistd::Pid;
use platform::ProcessSession;

/// The hidden verb of the janitor.
pub const VERB: &str = "janitor";

/// The connection to a janitor, held by the process that starts the groups.
pub struct Janitor {
    pipe: ChildStdin,
    /// The process of the janitor.
    process: Mutex<Child>,
}

impl Janitor {
    /// Starts the janitor. `program` is the binary `tenure`.
    pub fn start(program: &Path) -> io::Result<Self> {
        let mut command = Command::new(program);
        command.arg0("tenure").arg(VERB).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut process = command.process_group(0).spawn()?;
        let pipe = process.stdin.take().expect("stdin is a pipe");
        Ok(Self { pipe, process: Mutex::new(process) })
    }

    /// Tells the janitor that a group runs, or that it has ended.
    pub fn note(&self, group: Pid, runs: bool) {
        let number = if runs { group.as_raw() } else { -group.as_raw() };
        // If the janitor was killed, Linux still ends the leader of each group.
        let _ = (&self.pipe).write_all(&number.to_ne_bytes());
    }

    /// Returns true if the janitor has ended, which it does only if it is killed.
    pub(crate) fn has_ended(&self) -> bool {
        !matches!(self.process.lock().unwrap_or_else(PoisonError::into_inner).try_wait(), Ok(None))
    }

    /// Returns the pipe, at which a child can announce its own group.
    pub(crate) fn pipe(&self) -> BorrowedFd<'_> {
        self.pipe.as_fd()
    }
}

/// Runs the janitor: waits for the end of the node, and kills the groups that are left.
pub fn run() {
    // A program that stops a service may tell all of its processes to end. The janitor must be the last one, so it
    // blocks all signals.
    let _ = SigSet::all().thread_block();
    // The node may be a command itself, whose session is killed as a whole.
    ProcessSession::detach();
    for group in left(io::stdin().lock()) {
        ProcessSession::led_by(Pid::from_raw(group)).kill();
    }
}

/// Returns the groups that still run when the pipe closes.
fn left(mut pipe: impl Read) -> BTreeSet<i32> {
    let mut groups = BTreeSet::new();
    let mut message = [0; size_of::<i32>()];
    while pipe.read_exact(&mut message).is_ok() {
        match i32::from_ne_bytes(message) {
            group @ 1.. => groups.insert(group),
            ended => groups.remove(&ended.wrapping_neg()),
        };
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_ended_is_left_alone() {
        let words = [7, 256, -7].map(i32::to_ne_bytes).concat();
        assert_eq!(left(&words[..]), BTreeSet::from([256]));
    }
}
