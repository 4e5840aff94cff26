//! A Unix session of processes, as `setsid` creates it. Each command runs in a session of its own, so that all its
//! processes can be found and signalled.
//!
//! A process group would not be enough, because programs like `timeout`, and shells with job control, leave their
//! group. Some processes even leave the session: daemons, and the workers of some launchers. Their new sessions are
//! called *inner* sessions.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use nix::libc::{STDERR_FILENO, STDIN_FILENO, STDOUT_FILENO};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid, getppid, setpgid, setsid};

use crate::{ProcessMark, system};

/// The processes of one session. On a system that cannot list the members of a session, only the processes in the
/// leader's process group are known.
#[derive(Clone, Copy, Debug)]
pub struct ProcessSession {
    leader: Pid,
}

/// A session that a process of another session has started. It can be found again after that process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InnerSession {
    leader: Pid,
    /// The start time of the leader, if it was visible.
    begun: Option<u64>,
}

impl InnerSession {
    /// Returns the session, unless another process has got its id.
    #[must_use]
    pub fn session(self) -> Option<ProcessSession> {
        let is_same = system().process(self.leader).is_none_or(|leader| Some(leader.begun) == self.begun);
        is_same.then_some(ProcessSession::led_by(self.leader))
    }
}

impl ProcessSession {
    /// Returns the session of this leader. If the process leads only a process group, signals go to that group.
    #[must_use]
    pub fn led_by(leader: Pid) -> Self {
        Self { leader }
    }

    /// Makes this process the leader of a new session, which has no terminal. It must be alone in its process group.
    pub fn detach() {
        // The leader of a group cannot create a session, so this process joins the group of its parent first. That
        // fails only if the parent has ended.
        let _ = getpgid(Some(getppid())).and_then(|group| setpgid(Pid::from_raw(0), group));
        let _ = setsid();
    }

    /// Returns the processes that are known to run.
    #[must_use]
    pub fn members(self) -> Vec<Pid> {
        system().session_members(self.leader).unwrap_or_default()
    }

    /// Returns the id of the leader.
    #[must_use]
    pub fn leader(self) -> Pid {
        self.leader
    }

    /// Returns the sessions that processes of this one have started, directly or not. `mark` is the leader's mark.
    #[must_use]
    pub fn inner(self, mark: ProcessMark) -> Vec<InnerSession> {
        let known = |leader| InnerSession { leader, begun: system().process(leader).map(|leader| leader.begun) };
        system().inner_sessions(self.leader, mark).into_iter().map(known).collect()
    }

    /// Returns true if a process may still run.
    #[must_use]
    pub fn runs(self) -> bool {
        let members = system().session_members(self.leader);
        members.map_or_else(|| system().group_runs(self.leader), |members| !members.is_empty())
    }

    /// Returns the processes whose stdin is a pipe, each with the inode of that pipe.
    #[must_use]
    pub fn pipe_readers(self) -> Vec<(Pid, u64)> {
        pipe_readers(&self.members())
    }

    /// Asks the processes of a command to end, as by [`Self::signal`].
    pub fn terminate(self, command: Pid) {
        self.signal(command, Signal::SIGTERM);
    }

    /// Sends a signal to the process group that `command` leads. SIGTERM also goes to all other groups except the
    /// leader's group.
    ///
    /// The filters of a script's output, such as `tee` in `exec > >(tee log)`, get no signal, and end when their input
    /// ends. If they were killed first, the script would die of SIGPIPE when it writes its last output.
    pub fn signal(self, command: Pid, signal: Signal) {
        let is_terminating = signal == Signal::SIGTERM;
        let processes = LazyCell::new(|| system().processes());
        let mut members = self.members();
        if members.is_empty() {
            // A leader that keeps its terminal has no session of its own. Then only the group of the command is known.
            members.extend(processes.iter().filter(|process| process.group == command).map(|process| process.id));
        }
        let groups: BTreeSet<Pid> = groups(&members)
            .into_iter()
            .filter(|group| is_terminating && *group != self.leader)
            .chain([command])
            .collect();
        // Each receiver of a signal may have ended already.
        let signal_groups = |signal| groups.iter().for_each(|group| _ = killpg(*group, signal));
        let filters = filters(&members);
        if filters.is_empty() {
            signal_groups(signal);
        } else {
            let others = processes.iter().filter(|process| !filters.contains(&process.id));
            others.filter(|process| groups.contains(&process.group)).for_each(|it| _ = kill(it.id, signal));
        }
        if is_terminating {
            // A stopped process could not react.
            signal_groups(Signal::SIGCONT);
        }
    }

    /// Kills all processes. Returns true if some of them may not have ended yet.
    pub fn kill(self) -> bool {
        let _ = killpg(self.leader, Signal::SIGKILL);
        let mut killed = BTreeSet::new();
        // A process can create a group between the search and the signal.
        for _ in 0..SEARCHES_MAX {
            let known = killed.len();
            killed.extend(groups(&self.members()).into_iter().filter(|group| killpg(*group, Signal::SIGKILL).is_ok()));
            if killed.len() == known {
                break;
            }
        }
        !killed.is_empty()
    }
}

/// Returns the processes that a script has started to pass on its own output, as by `exec > >(ts | tee log)`. The
/// stages of a plain pipeline do not count, because any of them may do the main work.
fn filters(members: &[Pid]) -> Vec<Pid> {
    let feeds = |writer, pipe| [STDOUT_FILENO, STDERR_FILENO].iter().any(|&fd| system().pipe(writer, fd) == Some(pipe));
    let mut readers = pipe_readers(members);
    // A script is a process that writes to the stdin of its own child. The loop follows the pipes from each script, and
    // every process that it reaches is a filter.
    let script_of = |&(id, input)| Some(system().process(id)?.parent).filter(|parent| feeds(*parent, input));
    let (mut writers, mut filters) = (readers.iter().filter_map(script_of).collect::<Vec<_>>(), Vec::new());
    while let Some(writer) = writers.pop() {
        for (reader, _) in readers.extract_if(.., |(_, input)| feeds(writer, *input)) {
            writers.push(reader);
            filters.push(reader);
        }
    }
    filters
}

fn pipe_readers(members: &[Pid]) -> Vec<(Pid, u64)> {
    members.iter().filter_map(|&id| Some((id, system().pipe(id, STDIN_FILENO)?))).collect()
}

fn groups(members: &[Pid]) -> BTreeSet<Pid> {
    members.iter().filter_map(|&member| getpgid(Some(member)).ok()).collect()
}

/// Maximum number of searches for new process groups during one kill.
const SEARCHES_MAX: usize = 16;
