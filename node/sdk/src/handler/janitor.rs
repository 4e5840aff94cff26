//! The janitor: a process that ends the commands of a node when the node was killed.
//!
//! The kernel kills a child whose parent has ended, if the child has asked for it. That does not reach the processes
//! that the child has started. It also does not reach a program that runs as another user (set-user-id), because the
//! kernel then forgets the request. So the node tells a separate process, the janitor, which process groups run. When
//! the node ends, the pipe to the janitor closes, and the janitor kills the groups that are left.
//! Without Linux, the janitor also ends the children themselves.
//!
//! # Invariants
//!
//! * The janitor knows a group only until the leader of the group is collected, so the group's number cannot belong
//!   to another group.

use std::collections::BTreeSet;
use std::io::{self, Read, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;

/// The hidden verb of the janitor.
pub const VERB: &str = "janitor";

/// The connection to a janitor, held by the process that starts the groups.
pub struct Janitor {
    pipe: Mutex<ChildStdin>,
    /// The process of the janitor.
    _process: Child,
}

impl Janitor {
    /// Starts the janitor. `program` is the binary `tenure`.
    pub fn start(program: &Path) -> io::Result<Self> {
        let mut command = Command::new(program);
        command.arg0("tenure").arg(VERB).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut process = command.process_group(0).spawn()?;
        let pipe = process.stdin.take().expect("stdin is a pipe");
        Ok(Self { pipe: Mutex::new(pipe), _process: process })
    }

    /// Tells the janitor that a group runs, or that it has ended.
    pub fn note(&self, group: Pid, runs: bool) {
        let mut word = [u8::from(runs); WORD];
        word[1..].copy_from_slice(&group.as_raw().to_be_bytes());
        // If the janitor was killed, Linux still ends the leader of each group.
        let _ = self.pipe.lock().unwrap_or_else(PoisonError::into_inner).write_all(&word);
    }
}

/// Runs the janitor: waits for the end of the node, and kills the groups that are left.
pub fn run() {
    // A program that stops a service may tell all of its processes to end. The janitor must be the last one, so it
    // blocks all signals.
    let _ = SigSet::all().thread_block();
    for group in left(io::stdin().lock()) {
        let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
    }
}

/// Returns the groups that still run when the pipe closes.
fn left(mut pipe: impl Read) -> BTreeSet<i32> {
    let mut groups = BTreeSet::new();
    let mut word = [0; WORD];
    while pipe.read_exact(&mut word).is_ok() {
        let group = i32::from_be_bytes([word[1], word[2], word[3], word[4]]);
        if word[0] == 1 {
            groups.insert(group)
        } else {
            groups.remove(&group)
        };
    }
    groups
}

/// Length of a message in bytes: one for the state of the group, and four for its number.
const WORD: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_ended_is_left_alone() {
        let words = [[1, 0, 0, 0, 7], [1, 0, 0, 1, 0], [0, 0, 0, 0, 7]].concat();
        assert_eq!(left(&words[..]), BTreeSet::from([256]));
    }
}
