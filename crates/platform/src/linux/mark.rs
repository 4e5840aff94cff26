//! The mark of a process: a number that all descendants of a command inherit, so that they can be found and killed even
//! after they have left its session. It is stored as the soft resource limit for file locks, `RLIMIT_LOCKS`.
//!
//! The kernel does not enforce that limit, but passes it on to all descendants. Unlike an environment variable or a
//! descriptor, it survives a launcher that clears these, and a program that overwrites its environment with a title.
//! Unlike a control group, it needs no privilege. `ulimit -x` changes it, and `su` and `sudo` can reset it, whereas
//! `setpriv` preserves it.

use std::collections::BTreeSet;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use rustix::process::pidfd_send_signal;

use super::{Linux, field, proc, read};
use crate::{ProcessMark, System as _};

/// Sets or removes the mark of this process. Only makes system calls.
pub(super) fn set_own(mark: Option<ProcessMark>) {
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_LOCKS) {
        // Under a finite hard limit, the process stays without a mark.
        let _ = setrlimit(Resource::RLIMIT_LOCKS, mark.map_or(hard, ProcessMark::number), hard);
    }
}

/// Kills all visible processes that have one of these marks.
pub(super) fn kill_all(marks: &BTreeSet<ProcessMark>) {
    let mut killed = BTreeSet::new();
    // A process can start a child between the search and the signal.
    for _ in 0..SEARCHES_MAX {
        let known = killed.len();
        killed.extend(proc::ids().filter(|&id| kill_if_marked(id, marks)));
        if killed.len() == known {
            break;
        }
    }
}

/// Returns true if the process has one of these marks, and was killed.
fn kill_if_marked(id: Pid, marks: &BTreeSet<ProcessMark>) -> bool {
    // The descriptor is opened before the check, so the signal cannot reach a later process with the same id.
    let Ok(descriptor) = Linux.process_descriptor(id) else { return false };
    if mark_of(id).is_none_or(|mark| !marks.contains(&mark)) {
        return false;
    }
    match descriptor {
        Some(descriptor) => pidfd_send_signal(descriptor, rustix::process::Signal::KILL).is_ok(),
        None => signal::kill(id, Signal::SIGKILL).is_ok(),
    }
}

/// Returns the mark of a process. Returns `None` if its limit is an ordinary value, which unrelated processes can
/// share. `ProcessMark::new` sets a high bit, so only a real mark passes through it unchanged.
pub(super) fn mark_of(id: Pid) -> Option<ProcessMark> {
    let limits = read(&format!("/proc/{id}/limits"));
    field(&limits, "Max file locks")?
        .parse()
        .ok()
        .map(ProcessMark)
        .filter(|mark| *mark == ProcessMark::new(mark.number()))
}

/// Maximum number of searches for new processes during one kill.
const SEARCHES_MAX: usize = 16;
