//! Finds the processes that belong to a Unix session, or that have a [`ProcessMark`].
//!
//! When a task's command ends or is stopped, the worker must find every process that the command has started. They are
//! in the command's Unix session, unless they have begun a session of their own, as a daemon does. The *mark* is a
//! number that all descendants of a command inherit, so it finds those, too. An *id* is a process id.
//!
//! Linux has no system call for such a search, and listing thousands of processes takes longer than running a short
//! command. So all searches share one recent list, the *census*. A process gets the session or the mark of another
//! process only when it is created, and the kernel assigns ids in ascending order. So each process that a search must
//! find is either in the census, or has an id that was assigned since. For example, if the last id was 500 at the time
//! of the census and is now 510, a search also tests the ids 501 to 510.
//!
//! A session that this process has just started needs no census: its leader is the oldest of its processes, so a search
//! tests the ids from the leader's on.
//!
//! `members` searches one session, and `with_inner` also follows the sessions that its processes have begun. A search
//! first collects *candidates*, the ids that may match, from `Starts` or the census. It then asks the kernel about each
//! candidate.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::iter;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use nix::unistd::{Pid, getsid};
use parking_lot::Mutex;
use rustix::process::{WaitId, WaitIdOptions, waitid};

use super::mark::mark_of;
use super::proc;
use crate::ProcessMark;

/// Returns the running processes of a session. The list may also have the ids of their threads.
pub(super) fn members(session: Pid) -> Vec<Pid> {
    // This iterator is lazy. It notes the last id here, and later yields the ids that were assigned in the meantime.
    let ids_during_search = ids_from_now_on(last_id);
    let candidates = STARTS
        .candidates(session, last_id)
        .unwrap_or_else(|| with_census(|census, last| census.candidates(session, last)));
    let members: BTreeSet<Pid> = BTreeSet::from_iter(candidates)
        .into_iter()
        .chain(ids_during_search)
        // Skip the leader, whose process id is the id of the session, if a cheap test shows that it has ended.
        .filter(|&id| id != session || !is_ended_child(id))
        // Keep the processes of this session that have not ended. If `/proc` hides a process (`None`), it counts as
        // running, because `getsid` has found it. That does not hold for the leader, which `getsid` also finds as a
        // zombie until its parent reaps it.
        .filter(|&id| getsid(Some(id)) == Ok(session) && proc::numbered(id).map_or(id != session, |it| !it.has_ended))
        .collect();
    Vec::from_iter(members)
}

/// Returns a session and then its inner sessions, each with its [`members`]. A session is **inner** while one of its
/// processes has the mark, or is the child of a member of a session that was already found. The second rule is needed
/// because a program can lose its mark. A member may itself be a Tenure worker that gives its own commands other marks.
/// The search follows these marks, too.
pub(super) fn with_inner(session: Pid, mark: Option<ProcessMark>) -> Vec<(Pid, Vec<Pid>)> {
    let (mut found, mut seen) = (Vec::new(), BTreeSet::from([session]));
    let mut marks = BTreeSet::from_iter(mark);
    let marked = mark.into_iter().flat_map(marked_sessions);
    // This is a stack, so `session` is visited first. `seen` and `marks` ensure that nothing is followed twice.
    let mut unvisited: Vec<Pid> = marked.filter(|inner| seen.insert(*inner)).chain([session]).collect();
    while let Some(session) = unvisited.pop().filter(|_| found.len() < SESSIONS_MAX) {
        // `/proc` lists children by thread, so collect the threads of all members.
        let (members, mut threads) = (members(session), BTreeSet::new());
        for &member in &members {
            // A member may be a thread of a process whose threads are already listed.
            if !threads.contains(&member) {
                threads.extend(proc::threads(member));
            }
        }

        // Continue with the sessions of their children, and with the sessions that have a new mark of a member.
        let sessions = threads.into_iter().flat_map(proc::children_of).filter_map(|child| getsid(Some(child)).ok());
        let member_marks = members.iter().filter(|_| mark.is_some()).filter_map(|&member| mark_of(member));
        let marked = member_marks.filter(|other| marks.insert(*other)).flat_map(marked_sessions);
        unvisited.extend(sessions.chain(marked).filter(|inner| seen.insert(*inner)));
        found.push((session, members));
    }
    found
}

/// Returns the session of each process that has this mark.
fn marked_sessions(mark: ProcessMark) -> impl Iterator<Item = Pid> {
    let ids_during_search = ids_from_now_on(last_id);
    let ids = with_census(|census, last| census.marked_candidates(mark, last));
    ids.into_iter()
        .chain(ids_during_search)
        .filter_map(move |id| getsid(Some(id)).ok().filter(|_| mark_of(id) == Some(mark)))
}

/// Returns the ids that the kernel gives out until the iterator is exhausted. A search tests them after its candidates,
/// because a candidate may start a child and exit before it is tested, as a daemon does.
fn ids_from_now_on(mut last_id: impl FnMut() -> Option<i32>) -> impl Iterator<Item = Pid> {
    let mut last = last_id();
    // Each round yields the ids that were assigned since the previous round. The rounds end when there are no new ids,
    // too many, or when the ids have wrapped around.
    let rounds = iter::from_fn(move || {
        let (then, now) = (last?, last_id()?);
        last = Some(now);
        (1..=NEWER_MAX).contains(&(now - then)).then_some(then + 1..=now)
    });
    rounds.take(ROUNDS_MAX).flatten().map(Pid::from_raw)
}

/// Returns true for a child of this process that has ended and has not been reaped. This costs far less than `/proc`.
fn is_ended_child(id: Pid) -> bool {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    rustix::process::Pid::from_raw(id.as_raw())
        .is_some_and(|id| matches!(waitid(WaitId::Pid(id), options), Ok(Some(_))))
}

/// The sessions that this process has started recently, each with a time before its start.
pub(super) struct Starts(Mutex<VecDeque<(Pid, Instant)>>);

pub(super) static STARTS: Starts = Starts(Mutex::new(VecDeque::new()));

impl Starts {
    /// Records that this process has started a session, not before the time `begun`.
    pub(super) fn note(&self, session: Pid, begun: Instant) {
        let mut starts = self.0.lock();
        starts.push_front((session, begun));
        starts.truncate(STARTS_MAX);
    }

    /// Returns all ids since the start of a session. Returns `None` if they are unknown or many, or may have wrapped
    /// around.
    fn candidates(&self, session: Pid, last_id: fn() -> Option<i32>) -> Option<Vec<Pid>> {
        let (_, begun) = *self.0.lock().iter().find(|(id, _)| *id == session)?;
        let (first, last) = (session.as_raw(), last_id()?);
        let is_recent = begun.elapsed() <= AGE_MAX && (0..=NEWER_MAX).contains(&(last - first));
        is_recent.then(|| (first..=last).map(Pid::from_raw).collect())
    }
}

/// Runs a search with a recent census and the last id that was given out.
fn with_census(search: impl FnOnce(&mut Census, Option<i32>) -> Vec<Pid>) -> Vec<Pid> {
    static CENSUS: Mutex<Option<Census>> = Mutex::new(None);
    let mut shared = CENSUS.lock();
    let mut last = last_id();
    // Discard the census if it is too old, or if the ids that were assigned since cannot all be tested.
    shared.take_if(|census| census.taken.elapsed() > AGE_MAX || census.newer(last).is_none());
    let census = shared.get_or_insert_with(|| {
        let census = Census::take(last);
        // Processes may have started while the list was made, so read the last id again.
        last = last_id();
        census
    });
    search(census, last)
}

/// The processes of this machine at one time.
struct Census {
    taken: Instant,
    /// The last id that was given out before the list was made.
    last: Option<i32>,
    /// Each process with its session.
    sessions: Vec<(Pid, Pid)>,
    /// The processes that have a mark. `None` until a search needs them, because that needs one file read for each
    /// process.
    marks: Option<Vec<(Pid, ProcessMark)>>,
}

impl Census {
    fn take(last: Option<i32>) -> Self {
        let sessions = proc::ids().filter_map(|id| Some((id, getsid(Some(id)).ok()?)));
        Self { taken: Instant::now(), last, sessions: sessions.collect(), marks: None }
    }

    /// Returns the listed members of a session, and the newer ids that its members may have.
    fn candidates(&self, session: Pid, last: Option<i32>) -> Vec<Pid> {
        let mut ids: Vec<Pid> = self.sessions.iter().filter(|(_, its)| *its == session).map(|(id, _)| *id).collect();
        if let Some(newer) = self.newer(last) {
            // If the session began after the census, its leader has its lowest id, so the ids below need no test.
            let is_new = ids.is_empty() && newer.contains(&session.as_raw());
            let first = if is_new { session.as_raw() } else { *newer.start() };
            ids.extend((first..=*newer.end()).map(Pid::from_raw));
        }
        ids.push(session);
        ids
    }

    /// Returns the listed processes with this mark, and all newer ids.
    fn marked_candidates(&mut self, mark: ProcessMark, last: Option<i32>) -> Vec<Pid> {
        let newer = self.newer(last).into_iter().flatten().map(Pid::from_raw);
        // Most processes of a large machine belong to the kernel, and have no session.
        let listed = self.sessions.iter().filter(|(_, session)| session.as_raw() != 0);
        let marks = self.marks.get_or_insert_with(|| listed.filter_map(|&(id, _)| Some((id, mark_of(id)?))).collect());
        marks.iter().filter(|(_, its)| *its == mark).map(|(id, _)| *id).chain(newer).collect()
    }

    /// Returns the ids that the list may lack, given the `last` id that the kernel has assigned so far. Returns `None`
    /// if they are unknown or many, or have wrapped around.
    fn newer(&self, last: Option<i32>) -> Option<RangeInclusive<i32>> {
        let (then, now) = (self.last?, last?);
        (0..=NEWER_MAX).contains(&(now - then)).then(|| (then - OVERLAP).max(1)..=now)
    }
}

/// Returns the last process id that the kernel has given out, if it shows that.
fn last_id() -> Option<i32> {
    static FILE: OnceLock<File> = OnceLock::new();
    if FILE.get().is_none() {
        let _ = FILE.set(File::open("/proc/sys/kernel/ns_last_pid").ok()?);
    }
    let mut text = [0; 16];
    let len = FILE.get()?.read_at(&mut text, 0).ok()?;
    str::from_utf8(&text[..len]).ok()?.trim().parse().ok()
}

/// Maximum age of a census or a start. To go through all of 32,768 ids in this time, a machine must start
/// 130,000 processes a second.
const AGE_MAX: Duration = Duration::from_millis(250);

/// Maximum number of starts that are kept. The census serves the earlier ones.
const STARTS_MAX: usize = 256;

/// Maximum number of sessions that one search follows.
const SESSIONS_MAX: usize = 1024;

/// Maximum number of newer ids that a search tries, with one system call each.
const NEWER_MAX: i32 = 1024;

/// Maximum number of times that a search continues with the ids that were given out while it ran.
const ROUNDS_MAX: usize = 8;

/// Number of older ids that a search also tries, because a new process has its id before it is listed.
const OVERLAP: i32 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_session_that_is_newer_than_the_census_has_no_ids_below_its_leader() {
        let [old, new, lower] = [1_005, 1_006, 1_002].map(Pid::from_raw);
        let census = Census { taken: Instant::now(), last: Some(1_000), sessions: vec![(old, old)], marks: None };
        assert!(census.candidates(old, Some(1_007)).contains(&lower));
        assert_eq!(census.candidates(new, Some(1_007)), [new, Pid::from_raw(1_007), new]);
    }

    #[test]
    fn a_start_replaces_the_census_only_while_its_ids_cannot_have_wrapped_around() {
        let (starts, [old, new, other]) = (Starts(Mutex::default()), [1_000, 1_001, 1_002].map(Pid::from_raw));
        starts.note(old, Instant::now().checked_sub(2 * AGE_MAX).unwrap());
        // This start stays recent on a slow machine, too.
        starts.note(new, Instant::now() + Duration::from_hours(1));
        let found = [old, new, other].map(|session| starts.candidates(session, || Some(1_002)));
        assert_eq!(found, [None, Some(vec![new, other]), None]);
        assert_eq!(starts.candidates(new, || None), None);
        assert_eq!(starts.candidates(new, || Some(301)), None);
        assert_eq!(starts.candidates(new, || Some(1_002 + NEWER_MAX)), None);
    }

    #[test]
    fn a_search_continues_with_the_ids_that_are_given_out_while_it_runs() {
        let mut readings = [1_000, 1_002, 1_003, 1_003, 1_004].into_iter();
        let ids_during_search = ids_from_now_on(|| readings.next()).map(Pid::as_raw);
        assert_eq!(Vec::from_iter(ids_during_search), [1_001, 1_002, 1_003]);

        let mut endless = 1_000..;
        assert_eq!(ids_from_now_on(|| endless.next()).count(), ROUNDS_MAX);
    }

    #[test]
    fn a_census_serves_only_while_the_newer_ids_are_known_and_few() {
        let census = Census::take(Some(32_000));
        assert_eq!(census.newer(Some(32_005)), Some(32_000 - OVERLAP..=32_005));
        for last in [None, Some(301), Some(32_001 + NEWER_MAX)] {
            assert_eq!(census.newer(last), None);
        }
    }
}
