//! The invariant monitor: it checks on every node, all the time, that the cluster keeps its most important promises.
//!
//! It reads the changes that the node applies from the log, and the messages of masters. It decides nothing: a
//! violation is published, with the last changes before it, and the node continues. For example, it reports a grant
//! whose fencing token is not greater than the previous one.
//!
//! The replica calls `follow` for each entry that it applies, `hear` for each message from another replica, and
//! `skip_to` after it has installed a snapshot. A *fence* is the fencing token of a grant. A grant is *live* until its
//! attempt ends, and the attempt was *taken back* if it has ended without a recorded result.
//!
//! # Invariants
//!
//! * A correct history is never reported. The monitor forgets old sessions, claims and tasks, and does not know the
//!   entries before a snapshot. What it does not know is never a violation.
//! * Memory and time for each change are bounded, however many tasks there are.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use crate::consensus::{EPOCH_MAX, Message};
use crate::durable::Entry;
use crate::effects::{Effects, Event};
use crate::types::{Attempt, ClaimId, ClusterTime, Epoch, Fence, LogId, NodeId, Revision, SessionId, TaskId};
use tenure_state::{ClusterChange, KeyEvent, LiveTask, RightChange};

/// A promise that the monitor checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// Each epoch has at most one master (I1 in `docs/internals/rules.md`).
    OneMaster,
    /// Each grant has a greater fence than all earlier ones (I5).
    FencesGrow,
    /// Each task has at most one live grant and ends once. No result counts after its attempt was taken back (I5).
    OneResult,
    /// No session or claim gets anything after it has ended (I6).
    EndIsFinal,
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Violation {
    /// The promise.
    pub rule: Rule,
    /// The evidence, as one line.
    pub evidence: String,
    /// The last changes, oldest first. Empty if the process has reported [`HISTORIES_MAX`] violations with them before.
    pub history: Vec<String>,
}

/// The memory of the monitor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Monitor {
    /// The first known master of each epoch, and true if a second master of that epoch was already reported as a
    /// violation.
    masters: BTreeMap<Epoch, (NodeId, bool)>,
    /// The greatest fence. The next grant has a greater one.
    fence: Fence,
    /// The live grants of tasks.
    grants: BTreeMap<TaskId, LiveGrant>,
    /// Fences of attempts that ended without a result.
    taken_back: RecentValues<Fence>,
    ended_tasks: RecentValues<TaskId>,
    ended_sessions: RecentValues<SessionId>,
    ended_claims: RecentValues<ClaimId>,
    /// The latest changes, oldest first. They are attached to a violation.
    history: VecDeque<MonitorLine>,
    /// The number of violations that were reported with their history.
    reported_histories: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LiveGrant {
    fence: Fence,
    session: SessionId,
    /// True if the worker's outcome has been recorded. The grant ends in the same entry.
    has_outcome: bool,
}

/// One line of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct MonitorLine {
    /// The last entry that was applied, and its time.
    at: (LogId, ClusterTime),
    what: ObservedChange,
}

/// A change, without the content that users have stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ObservedChange {
    Master(Epoch, NodeId),
    Granted(Attempt, Fence, NodeId, SessionId),
    Recorded(TaskId, Fence),
    Returned(Attempt, Fence),
    Ended(TaskId),
    ClaimGranted(ClaimId, Fence),
    ClaimEnded(ClaimId, SessionId),
    NodeOpened(NodeId, SessionId),
    SessionEnded(SessionId),
    Installed(Revision),
}

impl Monitor {
    /// Creates a monitor that begins after this revision.
    pub(super) fn new(revision: Revision) -> Self {
        Self {
            masters: BTreeMap::new(),
            fence: revision.into(),
            grants: BTreeMap::new(),
            taken_back: RecentValues::default(),
            ended_tasks: RecentValues::default(),
            ended_sessions: RecentValues::default(),
            ended_claims: RecentValues::default(),
            history: VecDeque::new(),
            reported_histories: 0,
        }
    }

    /// Handles a message between replicas. Only the leader of an epoch sends entries, heartbeats and snapshots.
    pub(super) fn hear(&mut self, from: NodeId, message: &Message, effects: &mut Effects) {
        if matches!(message, Message::Append(_) | Message::Snapshot(_) | Message::TimeoutNow { .. }) {
            self.lead(message.epoch(), from, effects);
        }
    }

    /// Records that a node leads an epoch.
    pub(super) fn lead(&mut self, epoch: Epoch, node: NodeId, effects: &mut Effects) {
        let (first, is_reported) = match self.masters.get_mut(&epoch) {
            Some(known) => known,
            // Such an epoch is invalid. Remembering it would displace a real one.
            None if epoch > EPOCH_MAX => return,
            None => {
                self.masters.insert(epoch, (node, false));
                if self.masters.len() > MASTERS_MAX {
                    self.masters.pop_first();
                }
                let at = self.latest_position();
                return self.add_to_history(at, ObservedChange::Master(epoch, node));
            }
        };
        // The same master is no violation, and a second one is reported only once for each epoch.
        if *first == node || std::mem::replace(is_reported, true) {
            return;
        }
        let evidence = format!("epoch {epoch} has two masters: {first} and {node}");
        let at = self.latest_position();
        self.add_to_history(at, ObservedChange::Master(epoch, node));
        self.report(Rule::OneMaster, evidence, effects);
    }

    /// Returns the master of an epoch, if this node has heard it lately.
    pub(super) fn master_of(&self, epoch: Epoch) -> Option<NodeId> {
        self.masters.get(&epoch).map(|&(node, _)| node)
    }

    /// Checks the changes of one entry.
    pub(super) fn follow(&mut self, entry: &Entry, changes: &[ClusterChange], effects: &mut Effects) {
        let at = (entry.id, entry.time);
        for change in changes {
            match change {
                ClusterChange::Assigned(task) => self.on_grant(at, task, effects),
                &ClusterChange::Judged { task, fence, recorded: true } => self.on_result(at, task, fence, effects),
                &ClusterChange::Pending { attempt, fence, .. } => {
                    self.add_to_history(at, ObservedChange::Returned(attempt, fence));
                    self.end_grant(attempt.task);
                }
                &ClusterChange::Ended { task, .. } => {
                    self.add_to_history(at, ObservedChange::Ended(task));
                    self.end_grant(task);
                    if !self.ended_tasks.add(task) {
                        self.report(Rule::OneResult, format!("{task} ended twice"), effects);
                    }
                }
                ClusterChange::NodeOpened(opened) => {
                    self.add_to_history(at, ObservedChange::NodeOpened(opened.node, opened.session));
                    self.check_session(opened.session, "was opened again", effects);
                }
                ClusterChange::Renewed(sessions) => {
                    for (session, _) in sessions {
                        self.check_session(*session, "was renewed", effects);
                    }
                }
                &ClusterChange::NodeEnded { session, .. } | &ClusterChange::ClientEnded { session, .. } => {
                    self.add_to_history(at, ObservedChange::SessionEnded(session));
                    self.ended_sessions.add(session);
                }
                ClusterChange::Key(change) => {
                    if let KeyEvent::Put(value) = &change.what
                        && let Some(owner) = value.owner
                    {
                        self.check_session(owner, "got a key", effects);
                    }
                }
                // `Right` is a change of a lock or another coordination primitive.
                ClusterChange::Right(change) => self.on_right(at, change, effects),
                ClusterChange::Judged { recorded: false, .. }
                | ClusterChange::Shards(_)
                | ClusterChange::Mail { .. }
                | ClusterChange::Replied(_)
                | ClusterChange::DeadLetter(_)
                | ClusterChange::Prioritized(_)
                | ClusterChange::Excused(_)
                | ClusterChange::Job(_)
                | ClusterChange::Tree(_)
                | ClusterChange::Submitted(_)
                | ClusterChange::Void { .. }
                | ClusterChange::NotOpened { .. }
                | ClusterChange::Redeemed { .. }
                | ClusterChange::Released { .. }
                | ClusterChange::NextExpiry(_)
                | ClusterChange::Due(_)
                | ClusterChange::Undone(_)
                | ClusterChange::HeldBack(_)
                | ClusterChange::Readmitted(_)
                | ClusterChange::Stopping(_)
                | ClusterChange::Stopped { .. } => {}
            }
        }
    }

    /// Continues after a snapshot with this revision was installed. The monitor has not seen the entries before it.
    pub(super) fn skip_to(&mut self, revision: Revision, effects: &mut Effects) {
        let at = self.latest_position();
        self.add_to_history(at, ObservedChange::Installed(revision));
        // The skipped entries may have ended any of the known grants.
        self.grants.clear();
        if Fence::from(revision) < self.fence {
            let evidence = format!("a snapshot with revision {revision} was installed after fence {}", self.fence);
            self.report(Rule::FencesGrow, evidence, effects);
        }
        self.fence = self.fence.max(revision.into());
    }

    fn on_grant(&mut self, at: (LogId, ClusterTime), task: &LiveTask, effects: &mut Effects) {
        let Some(grant) = task.assigned else { return };
        let attempt = Attempt { task: task.id, number: grant.number };
        self.add_to_history(at, ObservedChange::Granted(attempt, grant.fence, grant.node, grant.session));
        self.check_fence(grant.fence, &attempt, effects);
        self.check_session(grant.session, "got a task", effects);
        if self.ended_tasks.has(task.id) {
            self.report(Rule::OneResult, format!("{attempt} was granted after the end of the task"), effects);
        }
        let live = LiveGrant { fence: grant.fence, session: grant.session, has_outcome: false };
        let has_room = self.grants.len() < GRANTS_MAX || self.grants.contains_key(&task.id);
        if has_room && let Some(known) = self.grants.insert(task.id, live) {
            let evidence = format!("{attempt} was granted while the grant with fence {} was live", known.fence);
            self.report(Rule::OneResult, evidence, effects);
        }
    }

    fn on_result(&mut self, at: (LogId, ClusterTime), task: TaskId, fence: Fence, effects: &mut Effects) {
        self.add_to_history(at, ObservedChange::Recorded(task, fence));
        if self.taken_back.has(fence) {
            let evidence = format!("a result of {task} counted under fence {fence}, which had been taken back");
            self.report(Rule::OneResult, evidence, effects);
        }
        // The same outcome may be acknowledged again later.
        if let Some(grant) = self.grants.get_mut(&task).filter(|grant| grant.fence == fence) {
            grant.has_outcome = true;
            let session = grant.session;
            self.check_session(session, "recorded a result", effects);
        }
    }

    fn on_right(&mut self, at: (LogId, ClusterTime), change: &RightChange, effects: &mut Effects) {
        for &(claim, session) in &change.ended {
            self.add_to_history(at, ObservedChange::ClaimEnded(claim, session));
            self.ended_claims.add(claim);
        }
        for &(claim, fence) in &change.granted {
            self.add_to_history(at, ObservedChange::ClaimGranted(claim, fence));
            self.check_fence(fence, &claim, effects);
            if self.ended_claims.has(claim) {
                self.report(Rule::EndIsFinal, format!("claim {claim} was granted a right after its end"), effects);
            }
        }
    }

    fn end_grant(&mut self, task: TaskId) {
        if let Some(grant) = self.grants.remove(&task).filter(|grant| !grant.has_outcome) {
            self.taken_back.add(grant.fence);
        }
    }

    fn check_fence(&mut self, fence: Fence, holder: &dyn fmt::Display, effects: &mut Effects) {
        if fence <= self.fence {
            let evidence = format!("{holder} was granted under fence {fence}, after fence {}", self.fence);
            self.report(Rule::FencesGrow, evidence, effects);
        }
        self.fence = self.fence.max(fence);
    }

    fn check_session(&mut self, session: SessionId, event: &str, effects: &mut Effects) {
        if self.ended_sessions.has(session) {
            self.report(Rule::EndIsFinal, format!("session {session} {event} after its end"), effects);
        }
    }

    fn report(&mut self, rule: Rule, evidence: String, effects: &mut Effects) {
        let includes_history = self.reported_histories < HISTORIES_MAX;
        self.reported_histories += usize::from(includes_history);
        let history =
            if includes_history { self.history.iter().map(ToString::to_string).collect() } else { Vec::new() };
        effects.publish.push(Event::Violation(Box::new(Violation { rule, evidence, history })));
    }

    /// Returns the log entry and the time of the latest line of the history. Events that do not come from the log, such
    /// as a message of a master, are recorded at that position.
    fn latest_position(&self) -> (LogId, ClusterTime) {
        self.history.back().map_or_else(Default::default, |line| line.at)
    }

    fn add_to_history(&mut self, at: (LogId, ClusterTime), what: ObservedChange) {
        if self.history.len() == LINES_MAX {
            self.history.pop_front();
        }
        self.history.push_back(MonitorLine { at, what });
    }
}

impl Rule {
    /// Every rule.
    pub const ALL: [Self; 4] = [Self::OneMaster, Self::FencesGrow, Self::OneResult, Self::EndIsFinal];

    /// Returns the name of the rule in metrics and file names.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OneMaster => "one-master",
            Self::FencesGrow => "fences-grow",
            Self::OneResult => "one-result",
            Self::EndIsFinal => "end-is-final",
        }
    }
}

impl fmt::Display for MonitorLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (entry, time) = self.at;
        write!(f, "entry {entry}, {time} ms: ")?;
        match self.what {
            ObservedChange::Master(epoch, node) => write!(f, "{node} is master of epoch {epoch}"),
            ObservedChange::Granted(attempt, fence, node, session) => {
                write!(f, "{attempt} granted to {node} in session {session} under fence {fence}")
            }
            ObservedChange::Recorded(task, fence) => write!(f, "outcome of {task} under fence {fence} recorded"),
            ObservedChange::Returned(attempt, fence) => {
                write!(f, "{attempt} under fence {fence} ended, the task waits again")
            }
            ObservedChange::Ended(task) => write!(f, "{task} ended"),
            ObservedChange::ClaimGranted(claim, fence) => write!(f, "claim {claim} granted under fence {fence}"),
            ObservedChange::ClaimEnded(claim, session) => write!(f, "claim {claim} of session {session} ended"),
            ObservedChange::NodeOpened(node, session) => write!(f, "session {session} of {node} opened or updated"),
            ObservedChange::SessionEnded(session) => write!(f, "session {session} ended"),
            ObservedChange::Installed(revision) => write!(f, "a snapshot with revision {revision} installed"),
        }
    }
}

/// The latest [`RECENT_MAX`] values of a kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RecentValues<T> {
    order: VecDeque<T>,
    /// The same values, ascending. They arrive nearly in this order, so few of them move.
    sorted: VecDeque<T>,
}

impl<T> Default for RecentValues<T> {
    fn default() -> Self {
        Self { order: VecDeque::new(), sorted: VecDeque::new() }
    }
}

impl<T: Copy + Ord> RecentValues<T> {
    /// Adds a value, and forgets the oldest one if there are too many. Returns false if the value is known.
    fn add(&mut self, value: T) -> bool {
        let Err(place) = self.search(value) else { return false };
        self.sorted.insert(place, value);
        self.order.push_back(value);
        if self.order.len() > RECENT_MAX
            && let Some(oldest) = self.order.pop_front()
            && let Ok(place) = self.search(oldest)
        {
            self.sorted.remove(place);
        }
        true
    }

    fn has(&self, value: T) -> bool {
        self.search(value).is_ok()
    }

    /// Returns the place of a value in `sorted`, or as the error the place where it belongs.
    fn search(&self, value: T) -> Result<usize, usize> {
        let is_beyond = self.sorted.back().is_none_or(|greatest| *greatest < value);
        if is_beyond { Err(self.sorted.len()) } else { self.sorted.binary_search(&value) }
    }
}

/// The number of violations that one process reports with their history.
pub const HISTORIES_MAX: usize = 8;

/// The number of changes in a history.
const LINES_MAX: usize = 256;

/// The number of epochs whose master is known.
const MASTERS_MAX: usize = 64;

/// The number of live grants that are checked. In a cluster with more running tasks, the remaining ones are not
/// checked.
const GRANTS_MAX: usize = 65_536;

/// The number of ended tasks that are remembered. The same limit applies to sessions, claims and attempts.
const RECENT_MAX: usize = 1_024;

#[cfg(test)]
mod tests;
