//! The `one_per` keys: of all tasks with the same key, only one runs at a time.
//!
//! Suppose that 100 tasks have the key `customer-7`, and also name the limit `api`. Only the first of them is in the
//! queue of `api`. While one of them runs, the others all stay out of that queue. So a busy key does not block other
//! tasks.
//!
//! Sometimes a key must be kept free although no task with it runs. Suppose that a task has failed and its undo tasks
//! are about to run: the next task for `customer-7` must not start in between. So tasks have ranks ([`KeyRank`]), and a
//! task may *reserve* its key for the tasks of a given rank and above. From the lowest to the highest, the ranks are:
//!
//! * `Plain`: an ordinary task.
//! * `Begun`: the run of a schedule that has begun its steps. It reserves the key at this rank, so that the next run
//!   does not start while it sleeps.
//! * `Undoing`: an undo task. A closing task reserves the key at this rank.
//!
//! Higher ranks sort first, so a task that a reservation excludes never blocks a task that the reservation allows.
//!
//! `Permits` has three indexes for keys: `keyed` has the waiting tasks of each key in their order, `busy` has the keys
//! in use, and `reserved` has the reservations. `change_key` wraps a change to them, and compares `next_for_key` before
//! and after it.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdSet;

use super::limited_task::KeyPosition;
use super::queue_order::QueuePosition;
use super::{KeyRank, LimitedTask, Permits, recall};
use crate::mutants::{Bug, is_on};
use crate::types::TaskId;

impl Permits {
    /// Begins or ends the reservation of the key of a closing task, if it has one.
    pub(in crate::tasks) fn reserve_key(&mut self, id: TaskId, is_reserved: bool) {
        self.reserve(id, KeyRank::Undoing, is_reserved && !is_on(Bug::ClosesWithoutKey));
    }

    /// Returns the key of a task, if the task has the lowest rank.
    pub(in crate::tasks) fn plain_key(&self, id: TaskId) -> Option<&str> {
        self.tasks.get(&id).filter(|task| task.rank == KeyRank::Plain)?.one_per.as_deref()
    }

    /// Lets the run of a schedule that has begun its steps reserve its key until it finishes. The task is running, and
    /// so is in no queue whose order a new rank could break.
    pub(in crate::tasks) fn keep_key(&mut self, id: TaskId) {
        self.edit(id, |task| task.rank = KeyRank::Begun);
        self.reserve(id, KeyRank::Begun, true);
    }

    /// Begins or ends a task's reservation of its key, which keeps all tasks below `rank` from using that key.
    pub(super) fn reserve(&mut self, id: TaskId, rank: KeyRank, is_reserved: bool) {
        if let Some(key) = self.tasks.get(&id).and_then(|task| task.one_per.clone()) {
            let entry = (key.clone(), Reverse(rank), id);
            self.change_key(&key, |permits| recall::set_membership(&mut permits.reserved, &entry, is_reserved));
        }
    }

    /// Marks the key of a task as in use, or frees it.
    pub(super) fn set_busy(&mut self, id: TaskId, task: &LimitedTask, is_busy: bool) {
        let Some(key) = &task.one_per else { return };
        self.change_key(key, |permits| {
            if is_busy {
                permits.busy.insert(key.clone(), id);
            } else {
                permits.busy.remove(key);
            }
        });
    }

    /// Applies a change to the tasks of a key, and then updates which of them is in the queues of its limits.
    pub(super) fn change_key(&mut self, key: &Arc<str>, change: impl FnOnce(&mut Self)) {
        let before = self.next_for_key(key);
        change(self);
        let after = self.next_for_key(key);
        if before != after {
            // The task that was next leaves the queues of its limits, and the task that is next now joins them.
            before.into_iter().for_each(|position| self.set_waiting(position, false));
            after.into_iter().for_each(|position| self.set_waiting(position, true));
        }
        // A task that has the key but no worker yet may have to yield it to a more urgent waiting task. This call notes
        // whether that is so, and the module `recall` then takes the key back.
        self.review_key_priority(key);
    }

    /// Returns the task that may run next for a key, if none runs.
    fn next_for_key(&self, key: &Arc<str>) -> Option<QueuePosition> {
        if self.busy.contains_key(key) && !is_on(Bug::SharesKeys) {
            return None;
        }
        let (_, id) = first_of_key(&self.keyed, key)?;
        self.tasks.get(&id).filter(|task| self.reserved_by(task).is_none()).map(|task| task.position(id))
    }

    /// Returns the task whose reservation keeps `task` from using its key, if there is one.
    pub(super) fn reserved_by(&self, task: &LimitedTask) -> Option<TaskId> {
        let key = task.one_per.as_ref()?;
        // The highest rank sorts first, so this finds the strictest reservation of the key.
        let (found, Reverse(rank), id) =
            self.reserved.get_next(&(key.clone(), Reverse(KeyRank::Undoing), TaskId(0)))?;
        (found == key && task.rank < *rank).then_some(*id)
    }
}

/// Returns the first of the tasks that wait for a key: by rank, then by priority, and then by age.
pub(super) fn first_of_key(keyed: &OrdSet<(Arc<str>, KeyPosition)>, key: &Arc<str>) -> Option<KeyPosition> {
    // This is the smallest possible entry for the key: the highest rank and priority, and the lowest id.
    let begin = (key.clone(), (Reverse((KeyRank::Undoing, i32::MAX)), TaskId(0)));
    keyed.get_next(&begin).filter(|(found, _)| found == key).map(|(_, position)| *position)
}
