//! A child process that can be stopped, continued and killed.
//!
//! The harness runs each node of a cluster as such a child, and injects faults with signals. The *watchdog* kills the
//! process groups that it has been told about if this process dies.
//!
//! A child leads its own process group, and the rest of the group is normally killed as soon as the child is found to
//! have ended (`ended`, `wait`). A graceful shutdown is the exception. Suppose that the child is `sh -c PROGRAM`. After
//! `terminate`, the shell dies immediately, while the program is still shutting down. So `ended_with_group` reports no
//! end until the whole group has ended.
//!
//! # Invariants
//!
//! * A signal is sent only to a process that was not waited for yet, so its id cannot belong to another process.
//! * Dropping a [`Child`] kills the process, even if it is stopped, and leaves no zombie.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child as Process, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, getpgid};

use super::chaos::LOG_MARK;
use super::{launcher, watchdog};

/// A child process, running or ended, in a process group of its own.
#[derive(Debug)]
pub(super) struct Child {
    process: Process,
    /// Set once the process has ended and was waited for.
    exit_status: Option<ExitStatus>,
    /// True if `ended_with_group` has seen the process end, and has put off killing the rest of its group.
    has_survivors: bool,
    /// True if the process has died of SIGTERM while others of its group were running. It is then probably a wrapper,
    /// such as `sh -c`, around the real program.
    pub(super) is_wrapper: bool,
    /// The other process groups that [`Self::freeze_all`] has stopped.
    frozen_groups: BTreeSet<Pid>,
    log: PathBuf,
}

impl Child {
    /// Starts a command. Its process group ends with this process. Its output is appended to the file `log`.
    pub(super) fn spawn(mut command: Command, log: &Path) -> io::Result<Self> {
        let out = OpenOptions::new().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stderr(out.try_clone()?).stdout(out).process_group(0);
        // The watchdog kills the child's group if this process dies. Until the watchdog knows the child, the kernel's
        // signal at the parent's death protects against an orphan.
        tenure_platform::end_with_this_thread(&mut command);
        watchdog::start()?;
        // The kernel sends that signal when the starting thread ends, so `launcher` uses a thread that never ends.
        let child = Self {
            process: launcher::spawn(command)?,
            exit_status: None,
            has_survivors: false,
            is_wrapper: false,
            frozen_groups: BTreeSet::new(),
            log: log.to_owned(),
        };
        watchdog::watch(child.group());
        Ok(child)
    }

    /// Returns the process id.
    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Returns the exit status, if the process has ended.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_none() {
            self.exit_status = self.process.try_wait().ok().flatten();
            if self.exit_status.is_some() {
                self.end_group();
            }
        }
        self.exit_status
    }

    /// Freezes the process with all its descendants, including those in other process groups.
    pub(super) fn freeze_all(&mut self) {
        self.signal(Signal::SIGSTOP);
        // A descendant may start another one before it is frozen.
        while self.exit_status.is_none()
            && let new = &descendant_groups(self.group()) - &self.frozen_groups
            && !new.is_empty()
        {
            for group in new {
                watchdog::watch(group);
                let _ = killpg(group, Signal::SIGSTOP);
                self.frozen_groups.insert(group);
            }
        }
    }

    /// Lets the process and its descendants continue.
    pub(super) fn resume_all(&mut self) {
        self.release_frozen_groups(Signal::SIGCONT);
        self.signal(Signal::SIGCONT);
    }

    /// Returns true if a process is this one, or descends from it.
    pub(super) fn includes(&self, pid: Pid) -> bool {
        let is_own = |group| group == self.group() || descendant_groups(self.group()).contains(&group);
        getpgid(Some(pid)).is_ok_and(is_own)
    }

    /// Asks the process group to shut down, even if it is frozen.
    pub(super) fn terminate(&mut self) {
        self.resume_all();
        self.signal(Signal::SIGTERM);
    }

    /// Returns the exit status after [`Self::terminate`], or `None` while the shutdown is still in progress.
    ///
    /// A program that shuts down gracefully handles SIGTERM and then exits. So a process that has died of that signal
    /// while its group still runs is taken for a wrapper such as `sh -c`, and the rest of the group must end, too.
    pub(super) fn ended_with_group(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_none() {
            self.exit_status = Some(self.process.try_wait().ok().flatten()?);
            self.has_survivors = true;
        }
        let has_died_of_sigterm =
            self.exit_status.is_some_and(|status| status.signal() == Some(Signal::SIGTERM as i32));
        if self.has_survivors && has_died_of_sigterm && tenure_platform::system().group_runs(self.group()) {
            self.is_wrapper = true;
            return None;
        }
        self.wait()
    }

    /// Sends a signal to the process group. Does nothing if the process has ended.
    pub(super) fn signal(&mut self, signal: Signal) {
        if self.ended().is_none() {
            // This fails only if the process has ended just now.
            let _ = killpg(self.group(), signal);
        }
    }

    /// Kills the process and waits until it has ended.
    pub(super) fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.wait();
    }

    /// Waits until the process has ended, and kills the rest of its group.
    pub(super) fn wait(&mut self) -> Option<ExitStatus> {
        // With survivors, the process has ended already, so `process.wait` only repeats its status.
        if self.exit_status.is_none() || std::mem::take(&mut self.has_survivors) {
            self.exit_status = self.process.wait().ok();
            self.end_group();
        }
        self.exit_status
    }

    /// Returns the last lines that the process printed.
    pub(super) fn last_lines(&self) -> Vec<String> {
        let text = std::fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text[text.len().saturating_sub(LOG_TAIL)..]).into_owned();
        // Lines with `LOG_MARK` come from the harness, which notes its faults in the log.
        let lines: Vec<_> = text.lines().filter(|line| !line.contains(LOG_MARK)).map(str::to_owned).collect();
        lines[lines.len().saturating_sub(LINES_SHOWN)..].to_vec()
    }

    /// Sends a signal to the groups that `freeze_all` has stopped, and stops tracking them.
    fn release_frozen_groups(&mut self, signal: Signal) {
        for group in std::mem::take(&mut self.frozen_groups) {
            let _ = killpg(group, signal);
            watchdog::forget(group);
        }
    }

    fn group(&self) -> Pid {
        Pid::from_raw(self.pid().cast_signed())
    }

    /// Kills the processes that the child has left behind. While they exist, no other group can have this id.
    fn end_group(&mut self) {
        self.release_frozen_groups(Signal::SIGKILL);
        let _ = killpg(self.group(), Signal::SIGKILL);
        watchdog::forget(self.group());
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The number of lines of a log that an error shows.
pub(super) const LINES_SHOWN: usize = 8;

/// Returns the other process groups that were founded by descendants of this group's members. A worker runs its tasks
/// in process groups of their own, which a pause must reach, too. Only Linux can list processes.
fn descendant_groups(group: Pid) -> BTreeSet<Pid> {
    let (processes, mut groups, mut members) =
        (tenure_platform::system().processes(), BTreeSet::from([group]), BTreeSet::new());
    // Each iteration adds one process that is in a known group or has a known parent. If it leads a group, that group
    // becomes known, too.
    while let Some(found) = processes.iter().find(|process| {
        !members.contains(&process.id) && (groups.contains(&process.group) || members.contains(&process.parent))
    }) {
        members.insert(found.id);
        groups.extend((found.group == found.id).then_some(found.group));
    }
    groups.remove(&group);
    groups
}

/// The number of bytes at the end of a log that are searched for its last lines.
const LOG_TAIL: usize = 64 * 1024;
