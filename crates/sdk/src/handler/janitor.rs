//! The janitor: a process that ends the commands of a node when the node was killed.
//!
//! The kernel kills a child whose parent has ended, if the child has asked for it. That does not reach the processes
//! that the child has started. It also does not reach a program that runs as another user (set-user-id), because the
//! kernel then forgets the request. So the node tells a separate process, the janitor, which process groups run. When
//! the node ends, the pipe to the janitor closes, and the janitor kills the groups that are left. If the leader of a
//! group also leads a session, as a command does, the janitor kills the whole session. Systems other than Linux cannot
//! kill a child with its parent, so there the janitor also ends the commands themselves.
//!
//! If a command has requested resources, its descendants in other Unix sessions must be killed, too. The janitor cannot
//! find them by their parents, because the kernel has already killed the command. So such a command has a
//! [`ProcessMark`], a number that all its descendants inherit, and the janitor kills all processes with that mark.
//!
//! A message is the id of a process group that runs, or the negated id of a group that has ended: an `i32` in this
//! machine's byte order. Or it is a zero and then a mark as a `u64`, sent once before its command starts and once after
//! its end. A pipe never mixes such short messages.
//!
//! # Invariants
//!
//! * The janitor knows a group only until the leader of the group is reaped, so the group's id cannot belong to another
//!   group.
//! * The janitor is told a mark before any process has it. Each mark is random, and serves one command.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Read, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::SigSet;
use nix::unistd::Pid;
use parking_lot::Mutex;
use tenure_platform::{ProcessMark, ProcessSession, system};

/// The hidden subcommand of `tenure` that runs the janitor.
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
        !matches!(self.process.lock().try_wait(), Ok(None))
    }

    /// Returns the pipe, at which a child can announce its own group.
    pub(crate) fn pipe(&self) -> BorrowedFd<'_> {
        self.pipe.as_fd()
    }
}

/// A mark that is registered with the janitor, if there is one, until this value is dropped.
pub(crate) struct NotedMark {
    pub(crate) mark: ProcessMark,
    janitor: Option<Arc<Janitor>>,
}

impl NotedMark {
    /// Tells the janitor a new mark.
    pub(crate) fn new(janitor: Option<Arc<Janitor>>) -> Self {
        let noted = Self { mark: ProcessMark::new(rand::random()), janitor };
        noted.send();
        noted
    }

    fn send(&self) {
        if let Some(janitor) = &self.janitor {
            // The janitor may have been killed.
            let _ = (&janitor.pipe).write_all(&message_of(self.mark));
        }
    }
}

impl Drop for NotedMark {
    fn drop(&mut self) {
        self.send();
    }
}

fn message_of(mark: ProcessMark) -> Vec<u8> {
    0_i32.to_ne_bytes().into_iter().chain(mark.number().to_ne_bytes()).collect()
}

/// Runs the janitor: waits for the end of the node, and kills the processes that are left.
pub fn run() {
    // A program that stops a service may tell all of its processes to end. The janitor must be the last one, so it
    // blocks all signals.
    let _ = SigSet::all().thread_block();
    // The node may be a command itself, whose session is killed as a whole.
    ProcessSession::detach();
    system().remove_own_mark();
    let (groups, marks) = read_running_commands(BufReader::new(Batched(io::stdin().lock())));
    for group in groups {
        ProcessSession::led_by(Pid::from_raw(group)).kill();
    }
    if !marks.is_empty() {
        system().kill_marked(&marks);
    }
}

/// Returns the groups and the marks of the commands that still run when the pipe closes.
fn read_running_commands(mut pipe: impl Read) -> (BTreeSet<i32>, BTreeSet<ProcessMark>) {
    let (mut groups, mut marks) = (BTreeSet::new(), BTreeSet::new());
    let (mut message, mut number) = ([0; size_of::<i32>()], [0; size_of::<u64>()]);
    while pipe.read_exact(&mut message).is_ok() {
        match i32::from_ne_bytes(message) {
            0 if pipe.read_exact(&mut number).is_ok() => {
                let mark = ProcessMark::new(u64::from_ne_bytes(number));
                // A mark is sent twice: the first message adds it, and the second removes it.
                if !marks.remove(&mark) {
                    marks.insert(mark);
                }
            }
            group @ 1.. => _ = groups.insert(group),
            ended => _ = groups.remove(&ended.wrapping_neg()),
        }
    }
    (groups, marks)
}

/// A pipe that lets messages accumulate before each read, so that the janitor does not wake up for every message.
struct Batched<P>(P);

impl<P: Read + AsFd> Read for Batched<P> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A poll for no events is a pause. Linux ends it as soon as the pipe closes, but other systems may not.
        if !tenure_platform::is_portable() {
            let _ = poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::empty())], GATHER_MS);
        }
        self.0.read(buffer)
    }
}

/// Time for which messages accumulate, in milliseconds. Even the smallest pipe holds the messages of 128 commands.
const GATHER_MS: u8 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_ended_is_left_alone() {
        let [ended, running] = [7, u64::MAX].map(ProcessMark::new);
        let mut words = [ended, running, ended].map(message_of).concat();
        words.extend([7, 256, -7].map(i32::to_ne_bytes).concat());
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(&words).unwrap();
        drop(writer);
        assert_eq!(
            read_running_commands(BufReader::new(Batched(reader))),
            (BTreeSet::from([256]), BTreeSet::from([running]))
        );
    }
}
