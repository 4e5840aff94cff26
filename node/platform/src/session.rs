//! A session of processes, as `setsid` creates it.
//!
//! Programs like `timeout`, and shells with job control, leave their process group. Only daemons leave their session.

use std::collections::BTreeSet;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, getpgid, getppid, setpgid, setsid};

use crate::system;

/// The processes of one session. The fallback knows only those in the process group of the leader.
#[derive(Clone, Copy, Debug)]
pub struct ProcessSession {
    leader: Pid,
}

impl ProcessSession {
    /// Returns the session of this leader. If the process leads only a process group, signals go to that group.
    #[must_use]
    pub fn led_by(leader: Pid) -> Self {
        Self { leader }
    }

    /// Makes this process the leader of a new session, which has no terminal. It must be alone in its process group.
    pub fn detach() {
        // The leader of a group cannot create a session, so this process joins the group of its parent first. That fails
        // only if the parent has ended.
        let _ = getpgid(Some(getppid())).and_then(|group| setpgid(Pid::from_raw(0), group));
        let _ = setsid();
    }

    /// Returns the processes that are known to run.
    #[must_use]
    pub fn members(self) -> Vec<Pid> {
        system().session_members(self.leader).unwrap_or_default()
    }

    /// Returns true if a process may still run.
    #[must_use]
    pub fn runs(self) -> bool {
        let members = system().session_members(self.leader);
        members.map_or_else(|| system().group_runs(self.leader), |members| !members.is_empty())
    }

    /// Returns the process groups other than that of the leader.
    #[must_use]
    pub fn other_groups(self) -> BTreeSet<Pid> {
        self.groups().filter(|group| *group != self.leader).collect()
    }

    /// Sends a signal to each process group.
    pub fn signal(self, signal: Signal) {
        for group in [self.leader].into_iter().chain(self.other_groups()) {
            let _ = killpg(group, signal); // It may have ended already.
        }
    }

    /// Kills all processes. Returns true if some of them may not have ended yet.
    pub fn kill(self) -> bool {
        let _ = killpg(self.leader, Signal::SIGKILL);
        let mut killed = BTreeSet::new();
        // A process can create a group between the search and the signal.
        for _ in 0..SEARCHES_MAX {
            let known = killed.len();
            killed.extend(self.groups().filter(|group| killpg(*group, Signal::SIGKILL).is_ok()));
            if killed.len() == known {
                break;
            }
        }
        !killed.is_empty()
    }

    fn groups(self) -> impl Iterator<Item = Pid> {
        let groups = self.members().into_iter().filter_map(|member| getpgid(Some(member)).ok());
        groups.collect::<BTreeSet<_>>().into_iter()
    }
}

/// Maximum number of searches for new process groups during one kill.
const SEARCHES_MAX: usize = 16;
