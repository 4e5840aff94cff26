//! The processes of this machine, read from `/proc`.
//!
//! If `/proc` is mounted with `hidepid`, it shows only processes that this process may inspect. Processes of other
//! users and protected programs are missing.

use std::fs;
use std::os::fd::RawFd;

use nix::unistd::Pid;
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};

use crate::Process;

/// Returns all visible processes.
pub(super) fn all() -> impl Iterator<Item = Process> {
    ids().filter_map(numbered)
}

/// Returns the ids of all visible processes.
pub(super) fn ids() -> impl Iterator<Item = Pid> {
    numbers_in("/proc".to_owned())
}

/// Returns the process with this id, if it is visible.
pub(super) fn numbered(id: Pid) -> Option<Process> {
    parse(id, &super::read(&format!("/proc/{id}/stat")))
}

/// Returns the children of this process.
pub(super) fn children() -> Vec<Pid> {
    let own = Pid::this();
    // The file `children` also lists hidden processes, if the kernel was built with it.
    let listed: Vec<Pid> = threads(own).flat_map(children_of).collect();
    if !listed.is_empty() {
        return listed;
    }
    all().filter(|process| process.parent == own).map(|process| process.id).collect()
}

/// Returns the ids of the threads of a process.
pub(super) fn threads(id: Pid) -> impl Iterator<Item = Pid> {
    numbers_in(format!("/proc/{id}/task"))
}

/// Returns the children of one thread, or none if the kernel does not list them.
pub(super) fn children_of(thread: Pid) -> Vec<Pid> {
    pids(&super::read(&format!("/proc/{thread}/task/{thread}/children")))
}

/// Returns the inode behind a descriptor of a process if it is a pipe, with or without a name.
pub(super) fn pipe(id: Pid, descriptor: RawFd) -> Option<u64> {
    // The descriptor may be a file on a network server that hangs, so only cached attributes are read.
    let wanted = StatxFlags::TYPE | StatxFlags::INO;
    let file = statx(CWD, format!("/proc/{id}/fd/{descriptor}"), AtFlags::STATX_DONT_SYNC, wanted).ok()?;
    (FileType::from_raw_mode(file.stx_mode.into()) == FileType::Fifo).then_some(file.stx_ino)
}

fn parse(id: Pid, stat: &str) -> Option<Process> {
    // The process name comes first in brackets. It may contain any character, also brackets.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let [state, parent, group, ..] = fields[..] else { return None };
    // These are `num_threads` and `starttime`, the fields 20 and 22 in proc(5). `fields` begins with field 3.
    let (threads, begun) = (*fields.get(17)?, fields.get(19)?.parse().ok()?);
    // `Z` is a zombie, and `X` and `x` are dead. The state is only the first thread's, which may end before the others.
    let has_ended = matches!(state, "Z" | "X" | "x") && matches!(threads, "0" | "1");
    Some(Process { id, parent: pid(parent)?, group: pid(group)?, begun, has_ended })
}

fn numbers_in(directory: String) -> impl Iterator<Item = Pid> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| pid(entry.file_name().to_str()?))
}

fn pids(list: &str) -> Vec<Pid> {
    list.split_whitespace().filter_map(pid).collect()
}

fn pid(text: &str) -> Option<Pid> {
    text.parse().ok().map(Pid::from_raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_brackets_hides_nothing() {
        let stat = "7 (a) Z 1 (b)) S 3 4 5 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 1 0 12345 0 0";
        let [id, parent, group] = [7, 3, 4].map(Pid::from_raw);
        assert_eq!(parse(id, stat), Some(Process { id, parent, group, begun: 12345, has_ended: false }));
        assert!(all().any(|process| process.id == Pid::this() && !process.has_ended));
    }
}
