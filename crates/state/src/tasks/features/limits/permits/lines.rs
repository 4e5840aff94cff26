//! The line of each limit, which is the queue of the tasks that wait for its permits. This part of `Permits` adds tasks
//! to the lines, removes them, and checks whether the tasks at the front may take their permits.
//!
//! Suppose that a task needs permits of the limits `database` and `api`, which are its `names`. It has one
//! `LinePosition`, by which it is sorted into both lines. Whenever the front of a line may have changed, `review` files
//! the tasks there in one of two indexes, for other modules to act on:
//!
//! * `ready`, if all limits of the task have a permit for it.
//! * `stalled`, if only some have, for example `database`. The task would block that line, so the module `several`
//!   lets it wait in the line of `api` alone.
//!
//! When its turn comes at `api`, the task returns to both lines as a **collector**, to collect a permit of each.
//! Suppose that `database` is full at that moment. `api` then keeps one permit for the collector, but if it has more,
//! the next task in its line should not have to wait. So the **front** of a line, which is usually just its first task,
//! also includes the second task if the first is a collector.
//!
//! `accounts` counts the permits of each limit. A name without an account restricts nothing.

use std::sync::Arc;

use imbl::OrdSet;

use super::permit_lines::LinePosition;
use super::{PermitStage, Permits, recall};

impl Permits {
    /// Puts a task into the lines of its limits, unless it is *parked*: its job may start no further task, so it waits
    /// outside the lines. The tasks that it displaces from a front are checked again.
    pub(super) fn join_lines(&mut self, position: LinePosition) {
        let Some(task) = self.tasks.get(&position.task).filter(|task| task.stage != PermitStage::Parked).cloned()
        else {
            return;
        };
        // `lines` is all of the task's limits, or only one if the task waits in that line alone.
        for name in task.lines() {
            let displaced = self.front(name).into_iter().flatten().filter(|next| position < *next);
            self.lines.insert((name.clone(), position));
            displaced.for_each(|next| self.review(next));
            // The first task may now have a higher priority than a task that has a permit, but no worker yet.
            self.review_line_priority(name);
        }
        self.review(position);
    }

    /// Takes a task out of all its lines, and checks the tasks that are then at their fronts.
    pub(super) fn leave_lines(&mut self, position: LinePosition) {
        self.ready.remove(&position);
        self.stalled.remove(&position);
        let Some(task) = self.tasks.get(&position.task).cloned() else { return };
        for name in &task.names {
            self.lines.remove(&(name.clone(), position));
        }
        task.names.iter().for_each(|name| self.review_first(name));
    }

    /// Checks whether the tasks at the front of a limit's line may take their permits, or should take them from an
    /// *admitted* task with a lower priority, which has its permits but no worker yet.
    pub(super) fn review_first(&mut self, name: &Arc<str>) {
        for position in self.front(name).into_iter().flatten() {
            self.review(position);
        }
        self.review_line_priority(name);
    }

    /// Checks whether a task in the lines may take its permits, and updates the indexes `ready` and `stalled`.
    fn review(&mut self, position: LinePosition) {
        let Some(task) = self.tasks.get(&position.task) else { return };
        let free_limits = task.names.iter().filter(|name| self.is_free_for(name, position)).count();
        let is_ready = free_limits == task.names.len();
        // A task is stalled if only some of its limits are free for it. The exception is a collector with a *claim*, a
        // reservation of its limits that keeps it from starving. It may stay in all its lines.
        let may_stay = task.stage == PermitStage::Collecting && self.has_claim(position.task, task);
        recall::set_membership(&mut self.ready, &position, is_ready);
        recall::set_membership(&mut self.stalled, &position, free_limits > 0 && !is_ready && !may_stay);
    }

    /// Returns true if a task is at the front of a limit's line, and the limit has permits for it and for any task
    /// before it.
    pub(super) fn is_free_for(&self, name: &Arc<str>, position: LinePosition) -> bool {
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
        first(&self.lines, name).is_some_and(|head| self.is_collector(head)).into()
    }

    pub(super) fn is_collector(&self, position: LinePosition) -> bool {
        self.tasks.get(&position.task).is_some_and(|task| task.stage == PermitStage::Collecting)
    }

    /// Returns the first task of a limit's line, and also the second task if the first is a collector.
    fn front(&self, name: &Arc<str>) -> [Option<LinePosition>; 2] {
        let head = first(&self.lines, name);
        [head, head.filter(|head| self.is_collector(*head)).and_then(|_| line(&self.lines, name).nth(1))]
    }
}

/// Returns the tasks of one limit in an index, in the order of its line.
pub(super) fn line(
    index: &OrdSet<(Arc<str>, LinePosition)>,
    name: &Arc<str>,
) -> impl DoubleEndedIterator<Item = LinePosition> {
    // The highest priority sorts first, so this range covers the whole line.
    let all = (name.clone(), LinePosition::before(i32::MAX))..=(name.clone(), LinePosition::after(i32::MIN));
    index.range(all).map(|(_, position)| *position)
}

/// Returns the first task in one of the lines.
pub(super) fn first<L: Clone + Ord>(lines: &OrdSet<(L, LinePosition)>, line: &L) -> Option<LinePosition> {
    let begin = (line.clone(), LinePosition::before(i32::MAX));
    lines.get_next(&begin).filter(|(found, _)| found == line).map(|(_, position)| *position)
}
