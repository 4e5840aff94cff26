//! Tasks with several limits: a task that waits for one limit does not block the queues of its other limits.
//!
//! Each limit has a queue, in which tasks wait for its permits. Suppose that a task names the limits `database` and
//! `api`. It is first in the queue of `database`, which has free permits, but `api` has none. The task is *stalled*,
//! and would block all tasks that need only `database`. So:
//!
//! 1. The task waits **behind** `api`: it stays in that queue, and leaves the queue of `database`.
//! 2. When `api` has a permit for it, the task **collects** its permits: it returns to its old positions in all its
//!    queues. If all its limits are free now, it gets the permits.
//! 3. Otherwise, for example if `database` has become full, the task could move between the queues forever. So it tries
//!    to *reserve* its limits, which succeeds unless an older task has reserved one of them (see `reservations`). It
//!    then stays in all queues, and each limit keeps one permit for it and gives the rest to later tasks. If the
//!    reservation fails, the task goes behind a limit again.
//!
//! A rate limit is *used up* if it allows no further start in its current window. That window can last a day, and the
//! other limits should not keep a permit for that long. So while one of its rates is used up, a task waits behind that
//! limit, and collects only from there.
//!
//! # Invariants
//!
//! * `stalled` contains exactly the tasks for which some but not all limits are free, except collectors with a
//!   reservation.
//! * A task goes behind a limit that is not free for it. So it stays there until that limit or an earlier task changes.

use super::queue_order::QueuePosition;
use super::{PermitStage, Permits};

impl Permits {
    /// Returns the first stalled task.
    pub(super) fn next_stalled(&self) -> Option<QueuePosition> {
        self.stalled.get_min().copied().filter(|_| self.rules.moves_stalled_tasks())
    }

    /// Moves the first stalled task one step: it goes behind a limit, returns to all its queues, or reserves its
    /// limits. Returns false if no task is stalled.
    pub(in crate::tasks) fn move_stalled(&mut self) -> bool {
        let Some(position) = self.next_stalled() else { return false };

        // Step 3: a task that has collected and is still stalled stays in its queues if it can reserve its limits.
        if self.is_collector(position) && self.reserve_permits(position.task) {
            return true;
        }

        // Choose the limit behind which the task waits next, as an index into `names`, the names of its limits. `None`
        // means that it collects.
        let task = &self.tasks[&position.task];
        let used_up_rate = task.names.iter().position(|name| self.accounts[name].is_used_up());
        let has_rate = |index: u8| self.limit(&task.names[usize::from(index)]).is_some_and(|it| it.rate.is_some());
        let wait_behind = match task.stage {
            // Step 2: its turn has come, so it collects. But if it has waited behind a limit without a rate, and the
            // rate of another limit is used up, it moves behind that limit instead.
            PermitStage::Behind(index) => used_up_rate.filter(|_| !has_rate(index)),
            // Step 1: it goes behind a used-up rate, or else behind the first limit that has no permit for it.
            _ => used_up_rate.or_else(|| task.names.iter().position(|name| !self.is_free_for(name, position))),
        };

        // The stage determines which queues the task joins.
        self.leave_queues(position);
        self.set_stage(
            position.task,
            wait_behind.map_or(PermitStage::Collecting, |index| PermitStage::Behind(index as u8)),
        );
        self.join_queues(position);
        true
    }
}
