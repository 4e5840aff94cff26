//! The queues in which the master and `Expire` find tasks. Only [`life`](super) changes them.
//!
//! A pending task is in `waiting` before its first attempt, and in `returned` between attempts, unless something holds
//! it back. A running task is in `granted`, and a finished one in `expiring`, unless its record is still needed.
//!
//! `waiting` consists of many queues, one for each distinct set of requirements. A task that is held back before its
//! first attempt is in none of them. But the memory of the queue that it will enter already counts against the quota,
//! so that releasing the task needs no further quota.

use imbl::{OrdMap, OrdSet};

use super::waiting::WaitingTasks;
use crate::tasks::Record;
use crate::types::{ClusterTime, SessionId, TaskId};
use crate::{Resources, TaskState};

/// The queues of all tasks, and two indexes of them. A task is in at most one of `waiting`, `returned`, `granted` and
/// `expiring`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Queues {
    waiting: WaitingTasks,
    returned: OrdSet<TaskId>,
    granted: OrdMap<SessionId, OrdSet<TaskId>>,
    /// An index of `granted`: the tasks that have resources, with their amounts.
    granted_resources: OrdMap<(SessionId, TaskId), Resources>,
    expiring: OrdSet<(ClusterTime, TaskId)>,
    /// An index of `expiring`: the tasks that are retained for replay.
    retained: OrdSet<(ClusterTime, TaskId)>,
}

impl Queues {
    /// Returns the tasks that wait for their first attempt.
    pub(in crate::tasks) fn waiting(&self) -> &WaitingTasks {
        &self.waiting
    }

    /// Returns the tasks that wait for a further attempt.
    pub(in crate::tasks) fn returned(&self) -> &OrdSet<TaskId> {
        &self.returned
    }

    /// Returns the assigned tasks, by the session of their worker.
    pub(in crate::tasks) fn granted(&self) -> &OrdMap<SessionId, OrdSet<TaskId>> {
        &self.granted
    }

    /// Returns the resources of the assigned tasks that have any.
    pub(in crate::tasks) fn granted_resources(&self) -> &OrdMap<(SessionId, TaskId), Resources> {
        &self.granted_resources
    }

    /// Returns the finished tasks whose records can expire, by that time.
    pub(in crate::tasks) fn expiring(&self) -> &OrdSet<(ClusterTime, TaskId)> {
        &self.expiring
    }

    /// Returns the task that has been retained for replay the longest, among the tasks that can expire.
    pub(super) fn first_retained(&self) -> Option<TaskId> {
        self.retained.get_min().map(|&(_, id)| id)
    }

    /// Returns true if the master finds this task in `waiting` or in `returned`.
    pub(in crate::tasks) fn is_queued(&self, task: &Record) -> bool {
        match task.attempts {
            0 => self.waiting.queue(&task.requirements()).is_some_and(|queue| queue.contains(&task.queue_position())),
            _ => self.returned.contains(&task.id()),
        }
    }

    /// Adds a task to the queue of its state.
    pub(super) fn enter(&mut self, task: &Record) {
        let id = task.id();
        match (task.grant(), task.expires_at()) {
            (Some(grant), _) => {
                // `entry` searches the map several times, so only a new session uses it.
                match self.granted.get_mut(&grant.session) {
                    Some(tasks) => tasks.insert(id),
                    None => self.granted.entry(grant.session).or_default().insert(id),
                };
                if let Some(held) = task.options.resources() {
                    self.granted_resources.insert((grant.session, id), held);
                }
            }
            (None, Some(expiry)) => {
                self.expire_at(expiry, id);
                self.retained.extend(task.options.is_retained_for_replay().then_some((expiry, id)));
            }
            (None, None) if task.attempts > 0 => drop(self.returned.insert(id)),
            (None, None) => self.waiting.insert(task),
        }
    }

    /// Takes a task out of the queue of its old state, which was not final.
    pub(super) fn leave(&mut self, task: &Record, old: &TaskState) {
        let id = task.id();
        if let TaskState::Assigned { session, .. } = *old {
            self.granted_resources.remove(&(session, id));
            if let Some(tasks) = self.granted.get_mut(&session) {
                tasks.remove(&id);
                if tasks.is_empty() {
                    self.granted.remove(&session);
                }
            }
        } else if was_between_attempts(task) {
            self.returned.remove(&id);
        } else if !self.waiting.remove(task) {
            // The task was in no queue, so it was held back.
            self.waiting.remove_held_back(task);
        }
    }

    /// Makes a pending task visible to the master, or hides it. Returns true if that is a change.
    pub(super) fn set_queued(&mut self, task: &Record, is_queued: bool) -> bool {
        if self.is_queued(task) == is_queued {
            return false;
        }
        match (task.attempts, is_queued) {
            (0, true) => self.waiting.release(task),
            (0, false) => self.waiting.hold_back(task),
            (_, true) => drop(self.returned.insert(task.id())),
            (_, false) => drop(self.returned.remove(&task.id())),
        }
        true
    }

    /// Lets the record of a finished task expire at this time.
    ///
    /// This is only for a task that has just finished, stopped or closed. Such a task cannot be retained for replay
    /// yet, so `retained` stays as it is. The opposite of `remove_finished` is `enter`, which updates both sets.
    pub(super) fn expire_at(&mut self, expiry: ClusterTime, id: TaskId) {
        self.expiring.insert((expiry, id));
    }

    /// Takes a finished task out of the queues, so that its record neither expires nor is evicted.
    pub(super) fn remove_finished(&mut self, expiry: ClusterTime, id: TaskId) {
        self.expiring.remove(&(expiry, id));
        self.retained.remove(&(expiry, id));
    }
}

/// Returns true if a task that has just left the pending state had an attempt before it did.
fn was_between_attempts(task: &Record) -> bool {
    // If the task was just granted, `attempts` already includes that new attempt.
    let new_attempts = u32::from(task.grant().is_some());
    task.attempts > new_attempts
}
