//! The OOM score of children: when memory runs out, the kernel should kill them before this process.
//!
//! A command that uses too much memory should not take its node down with it. So each child raises its own score before
//! its program runs, and all its descendants inherit the score. Until then the child shares its memory with the parent.
//! The kernel normally gives such processes the same score, but not if the child comes from `vfork`, as it does here.
//!
//! If the parent forbids core files, the files of the child in `/proc` belong to root until its program runs, so the
//! child cannot write its score. A parent other than root then raises the scores of all processes in the child's Unix
//! session afterwards.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use nix::sys::prctl::get_dumpable;
use nix::unistd::{Pid, geteuid};
use rustix::fs::{Mode, OFlags, open};

use super::census;

/// Raises the score of this process, if that is allowed. Only makes system calls.
pub(super) fn raise_own() {
    raise(c"/proc/self/oom_score_adj");
}

/// Raises the scores of a session whose leader could not raise its own.
pub(super) fn raise_session(leader: Pid) {
    if get_dumpable() != Ok(false) || geteuid().is_root() {
        return;
    }
    let mut raised = BTreeSet::new();
    // A process may start another one between the search and the write.
    for round in 0..ROUNDS_MAX {
        let mut missing = census::members(leader);
        missing.retain(|id| !raised.contains(id));
        if missing.is_empty() {
            return;
        }
        raised.extend(missing.extract_if(.., |id| raise(format!("/proc/{id}/oom_score_adj"))));
        if !missing.is_empty() {
            thread::sleep(FIRST_PAUSE * (1 << round));
        }
    }
}

/// Writes the score to this file. Returns true if that has succeeded.
fn raise(path: impl rustix::path::Arg) -> bool {
    open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()).and_then(|file| rustix::io::write(file, SCORE)).is_ok()
}

/// The highest adjustment. Kubernetes gives up to 999 to a container that requests memory.
const SCORE: &[u8] = b"1000";

/// Maximum number of searches. The file of a program like `sudo` never becomes writable.
const ROUNDS_MAX: u32 = 6;

/// The first wait for a file to become writable. Each further wait is twice as long.
const FIRST_PAUSE: Duration = Duration::from_micros(50);
