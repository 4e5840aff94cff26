//! The search for the processes of a session.
//!
//! Linux has no call for that, and a list of thousands of processes takes longer than a short command. So all searches
//! share one recent list, the census. A process enters another's session only by its birth, and the kernel gives out ids
//! in ascending order. So a member is either in the census, or has one of the ids that were given out since.

use std::fs;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::unistd::{Pid, getsid};

use super::proc;

/// Returns the running processes of a session. The list may also have the ids of their threads.
pub(super) fn members(session: Pid) -> Vec<Pid> {
    let mut ids = candidates(session);
    ids.sort_unstable();
    ids.dedup();
    // A hidden process counts as running, except for the leader, which its parent keeps after its end.
    ids.retain(|&id| getsid(Some(id)) == Ok(session) && proc::numbered(id).map_or(id != session, |it| !it.has_ended));
    ids
}

/// Returns ids among which are those of all members of a session.
fn candidates(session: Pid) -> Vec<Pid> {
    static CENSUS: Mutex<Option<Census>> = Mutex::new(None);
    let mut shared = CENSUS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut last = last_id();
    shared.take_if(|census| census.taken.elapsed() > AGE_MAX || census.newer(last).is_none());
    let census = shared.get_or_insert_with(|| {
        let census = Census::take(last);
        last = last_id();
        census
    });
    let listed = census.sessions.iter().filter(|(_, its)| *its == session).map(|(id, _)| *id);
    listed.chain(census.newer(last).into_iter().flatten().map(Pid::from_raw)).chain([session]).collect()
}

/// The processes of this machine at one time.
struct Census {
    taken: Instant,
    /// The last id that was given out before the list was made.
    last: Option<i32>,
    /// Each process with its session.
    sessions: Vec<(Pid, Pid)>,
}

impl Census {
    fn take(last: Option<i32>) -> Self {
        let sessions = proc::ids().filter_map(|id| Some((id, getsid(Some(id)).ok()?)));
        Self { taken: Instant::now(), last, sessions: sessions.collect() }
    }

    /// Returns the ids that the list may lack. Returns `None` if they are unknown or many, or have wrapped around.
    fn newer(&self, last: Option<i32>) -> Option<RangeInclusive<i32>> {
        let (then, now) = (self.last?, last?);
        (0..=NEWER_MAX).contains(&(now - then)).then(|| (then - OVERLAP).max(1)..=now)
    }
}

/// Returns the last process id that the kernel has given out, if it shows that.
fn last_id() -> Option<i32> {
    fs::read_to_string("/proc/sys/kernel/ns_last_pid").ok()?.trim().parse().ok()
}

/// Maximum age of a census. To go through all of 32,768 ids in this time, a machine must start 130,000 processes a second.
const AGE_MAX: Duration = Duration::from_millis(250);

/// Maximum number of newer ids that a search tries, with one system call each.
const NEWER_MAX: i32 = 1024;

/// Number of older ids that a search also tries, because a new process has its id before it is listed.
const OVERLAP: i32 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_census_serves_only_while_the_newer_ids_are_known_and_few() {
        let census = Census::take(Some(32_000));
        assert_eq!(census.newer(Some(32_005)), Some(32_000 - OVERLAP..=32_005));
        for last in [None, Some(301), Some(32_001 + NEWER_MAX)] {
            assert_eq!(census.newer(last), None);
        }
    }
}
