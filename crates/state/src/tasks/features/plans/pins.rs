//! Pins: a task keeps the records of the tasks that it depends on, so that each of its attempts can read their results.
//!
//! Suppose that t2 runs after t1, and is still being retried when the retention period of t1 ends. The *follower* t2
//! has pinned t1, so that record stays. A follower's plan ends when its wait ends, but its pins last until it has
//! finished and stopped. `Expire` then removes them, a limited number at a time.
//!
//! # Invariants
//!
//! * A pinned record neither expires nor is evicted. Only an operator can remove it, and only if its task is dead (D30
//!   in `docs/internals/rules.md`).

use std::ops::RangeInclusive;

use imbl::OrdSet;

use super::others;
use crate::bounds::{MAX_EXPIRED_PER_COMMAND, NEED_BYTES};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::tasks::Tasks;
use crate::types::{ClusterTime, TaskId};

/// The pins of all tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Pins {
    /// Each follower with a task that it pins.
    by_follower: OrdSet<(TaskId, TaskId)>,
    /// The same pairs, with the pinned task first.
    by_task: OrdSet<(TaskId, TaskId)>,
    /// Followers that have ended and stopped, and still have pins.
    ended: OrdSet<TaskId>,
    digest: Sum,
}

impl Pins {
    /// Returns true if the record of this task must stay.
    pub(in crate::tasks) fn has(&self, task: TaskId) -> bool {
        !self.by_task.is_empty() && self.first_follower(task).is_some()
    }

    pub(in crate::tasks) fn first_follower(&self, task: TaskId) -> Option<TaskId> {
        others(&self.by_task, task).next()
    }

    /// Returns the pinned tasks among these ids, each once for every follower.
    pub(in crate::tasks) fn pinned_among(&self, ids: RangeInclusive<TaskId>) -> impl Iterator<Item = TaskId> {
        self.by_task.range((*ids.start(), TaskId(0))..=(*ids.end(), TaskId(u64::MAX))).map(|(task, _)| *task)
    }

    pub(in crate::tasks) fn is_empty(&self) -> bool {
        self.by_task.is_empty()
    }

    /// Records that a task has ended and stopped.
    pub(in crate::tasks) fn on_end(&mut self, follower: TaskId) {
        if !self.by_follower.is_empty() && others(&self.by_follower, follower).next().is_some() {
            self.ended.insert(follower);
        }
    }

    /// Returns the time at which the command `Expire` should next run: time zero, which means immediately, if ended
    /// followers still have pins.
    pub(in crate::tasks) fn next_time(&self) -> Option<ClusterTime> {
        (!self.ended.is_empty()).then_some(ClusterTime(0))
    }

    /// Returns the size of all pins, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        NEED_BYTES * self.by_task.len() as u64
    }

    /// Returns the hash of all pins. It is zero if there are none, as in builds without pins.
    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the records of a snapshot image. They come after the stopping attempts.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        self.by_follower.into_iter().map(|(follower, task)| Item::Pin(follower, task))
    }

    /// Removes one pin of an ended follower, and returns the task that it has pinned.
    fn pop(&mut self) -> Option<TaskId> {
        let follower = self.ended.remove_min()?;
        let task = others(&self.by_follower, follower).next().expect("it has pins as long as it is in the set");
        self.by_follower.remove(&(follower, task));
        self.by_task.remove(&(task, follower));
        self.digest.remove(fingerprint(Tag::Pin, &(follower, task)));
        // This puts the follower back into `ended` if it has further pins.
        self.on_end(follower);
        Some(task)
    }
}

impl Tasks {
    /// Keeps the record of a task until its follower has ended. Returns false if the pin is invalid or a duplicate.
    pub(in crate::tasks) fn pin(&mut self, follower: TaskId, task: TaskId) -> bool {
        if follower.max(task) > self.records.last_id() || self.pins.by_follower.insert((follower, task)).is_some() {
            return false;
        }
        let was_pinned = self.pins.has(task);
        self.pins.by_task.insert((task, follower));
        self.pins.digest.add(fingerprint(Tag::Pin, &(follower, task)));
        if !was_pinned {
            self.on_pins_changed(task);
        }
        if self.is_over(follower) {
            self.pins.on_end(follower);
        }
        true
    }

    /// Removes a limited number of the pins of ended followers.
    pub(crate) fn unpin(&mut self) {
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let Some(task) = self.pins.pop() else { break };
            if !self.pins.has(task) {
                self.on_pins_changed(task);
            }
        }
    }

    /// Updates the other indexes after a task has got its first pin, or lost its last one.
    fn on_pins_changed(&mut self, task: TaskId) {
        if self.is_over(task) {
            // `settle` adds the record to the queue of expiring records, or removes it from there while it must stay.
            self.settle(task);
            self.update_eviction_rank(task);
        }
    }
}
