//! The queue in which tasks wait for the permits of each limit. This part of `Permits` adds tasks
//! to the queues, removes them, and checks whether the tasks at the front may take their permits.
//!
//! Suppose that a task needs permits of the limits `database` and `api`, which are its `names`. It has one
//! `QueuePosition`, by which it is sorted into both queues. Whenever the front of a queue may have changed, `review`
//! files the tasks there in one of two indexes, for other modules to act on:
//!
//! * `ready`, if all limits of the task have a permit for it.
//! * `stalled`, if only some have, for example `database`. The task would block that queue, so the module `several`
//!   lets it wait in the queue of `api` alone.
//!
//! When its turn comes at `api`, the task returns to both queues as a **collector**, to collect a permit of each.
//! Suppose that `database` is full at that moment. `api` then keeps one permit for the collector, but if it has more,
//! the next task in its queue should not have to wait. So the **front** of a queue, which is usually just its first
//! task, also includes the second task if the first is a collector.
//!
//! `accounts` counts the permits of each limit. A name without an account restricts nothing.

use std::sync::Arc;

use imbl::OrdSet;

use super::queue_order::QueuePosition;
use super::{PermitStage, Permits, recall};

impl Permits {
    /// Puts a task into the queues of its limits, unless it is *parked*: its job may start no further task, so it waits
    /// outside the queues. The tasks that it displaces from a front are checked again.
    pub(super) fn join_queues(&mut self, position: QueuePosition) {
        let Some(task) = self.tasks.get(&position.task).filter(|task| task.stage != PermitStage::Parked).cloned()
        else {
            return;
        };
        // `queues` is all of the task's limits, or only one if the task waits in that queue alone.
        for name in task.queues() {
            let displaced = self.front(name).into_iter().flatten().filter(|next| position < *next);
            self.queues.insert((name.clone(), position));
            displaced.for_each(|next| self.review(next));
            // The first task may now have a higher priority than a task that has a permit, but no worker yet.
            self.review_queue_priority(name);
        }
        self.review(position);
    }

    /// Takes a task out of all its queues, and checks the tasks that are then at their fronts.
    pub(super) fn leave_queues(&mut self, position: QueuePosition) {
        self.ready.remove(&position);
        self.stalled.remove(&position);
        let Some(task) = self.tasks.get(&position.task).cloned() else { return };
        for name in &task.names {
            self.queues.remove(&(name.clone(), position));
        }
        task.names.iter().for_each(|name| self.review_first(name));
    }

    /// Checks whether the tasks at the front of a limit's queue may take their permits, or should take them from an
    /// *admitted* task with a lower priority, which has its permits but no worker yet.
    pub(super) fn review_first(&mut self, name: &Arc<str>) {
        for position in self.front(name).into_iter().flatten() {
            self.review(position);
        }
        self.review_queue_priority(name);
    }

    /// Checks whether a task in the queues may take its permits, and updates the indexes `ready` and `stalled`.
    fn review(&mut self, position: QueuePosition) {
        let Some(task) = self.tasks.get(&position.task) else { return };
        let free_limits = task.names.iter().filter(|name| self.is_free_for(name, position)).count();
        let is_ready = free_limits == task.names.len();
        // A task is stalled if only some of its limits are free for it. The exception is a collector with a
        // reservation, which keeps it from starving. It may stay in all its queues.
        let may_stay = task.stage == PermitStage::Collecting && self.has_reservation(position.task, task);
        recall::set_membership(&mut self.ready, &position, is_ready);
        recall::set_membership(&mut self.stalled, &position, free_limits > 0 && !is_ready && !may_stay);
    }

    /// Returns true if a task is at the front of a limit's queue, and the limit has permits for it and for any task
    /// before it.
    pub(super) fn is_free_for(&self, name: &Arc<str>, position: QueuePosition) -> bool {
        // This is 0 for the first task, 1 for the task behind a collector, and `None` for any other task.
        let tasks_ahead = self.front(name).iter().position(|it| *it == Some(position));
        tasks_ahead.is_some_and(|ahead| self.accounts.get(name).is_none_or(|it| it.has_room_for(ahead as u64 + 1)))
    }

    /// Returns true if a limit has a free permit that it does not keep for a collector.
    pub(super) fn has_spare(&self, name: &Arc<str>) -> bool {
        self.accounts.get(name).is_none_or(|account| account.has_room_for(self.kept_for_collector(name) + 1))
    }

    /// Returns the number of permits that a limit keeps for a collector: one if its first task is a collector, or else
    /// zero.
    pub(super) fn kept_for_collector(&self, name: &Arc<str>) -> u64 {
        first(&self.queues, name).is_some_and(|head| self.is_collector(head)).into()
    }

    pub(super) fn is_collector(&self, position: QueuePosition) -> bool {
        self.tasks.get(&position.task).is_some_and(|task| task.stage == PermitStage::Collecting)
    }

    /// Returns the first task of a limit's queue, and also the second task if the first is a collector.
    fn front(&self, name: &Arc<str>) -> [Option<QueuePosition>; 2] {
        let head = first(&self.queues, name);
        [head, head.filter(|head| self.is_collector(*head)).and_then(|_| queue(&self.queues, name).nth(1))]
    }
}

/// Returns the tasks of one limit in an index, in the order of its queue.
pub(super) fn queue(
    index: &OrdSet<(Arc<str>, QueuePosition)>,
    name: &Arc<str>,
) -> impl DoubleEndedIterator<Item = QueuePosition> {
    // The highest priority sorts first, so this range covers the whole queue.
    let all = (name.clone(), QueuePosition::before(i32::MAX))..=(name.clone(), QueuePosition::after(i32::MIN));
    index.range(all).map(|(_, position)| *position)
}

/// Returns the first task in one of the queues.
pub(super) fn first<L: Clone + Ord>(queues: &OrdSet<(L, QueuePosition)>, queue: &L) -> Option<QueuePosition> {
    let begin = (queue.clone(), QueuePosition::before(i32::MAX));
    queues.get_next(&begin).filter(|(found, _)| found == queue).map(|(_, position)| *position)
}
