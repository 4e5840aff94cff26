//! Tasks with several limits: a task that waits for one limit does not block the lines of its other limits (M15 in
//! `docs/internals/rules.md`).
//!
//! Each limit has a *line*, in which tasks wait for its permits. Suppose that a task names the limits `database` and
//! `api`. It is first in the line of `database`, which has free permits, but `api` has none. The task is *stalled*, and
//! would block all tasks that need only `database`. So:
//!
//! 1. The task stays **behind** `api`, and leaves its other lines.
//! 2. When its turn comes there, it **collects** its permits: it returns to its old positions in all its lines.
//! 3. If it still lacks a permit, it stays in all lines only if it gets the *claims* of its limits, which it does
//!    unless an older task has one of them (see `claims`). Each limit then keeps one permit for it, and gives the rest
//!    to later tasks. Without the claims, the task goes behind a limit again.
//!
//! The window of a rate can last a day, and no permit should be kept for that long. So while one of its rates is used
//! up, a task waits behind that limit, and collects only from there.
//!
//! # Invariants
//!
//! * `stalled` contains exactly the tasks for which some but not all limits are free, except collectors with a claim.
//! * A task goes behind a limit that is not free for it. So it stays there until that limit or an earlier task changes.

use super::permit_lines::LinePosition;
use super::{PermitStage, Permits};
use crate::version::Version;

impl Permits {
    pub(super) fn next_stalled(&self) -> Option<LinePosition> {
        self.stalled.get_min().copied().filter(|_| self.version >= Version::V9)
    }

    /// Moves the first stalled task one step: it goes behind a limit, returns to all its lines, or claims its limits.
    /// Returns false if no task is stalled.
    pub(in crate::tasks) fn move_stalled(&mut self) -> bool {
        let Some(place) = self.next_stalled() else { return false };
        if self.is_collector(place) && self.claim(place.task) {
            return true;
        }
        let task = &self.tasks[&place.task];
        let used_up = task.names.iter().position(|name| self.accounts[name].is_used_up());
        let has_rate = |number: u8| self.limit(&task.names[usize::from(number)]).is_some_and(|it| it.rate.is_some());
        // The index of the limit behind which the task waits next, or `None` if it collects its permits. A task whose
        // turn has come behind a limit collects, unless that limit has no rate and the rate of another one is used up.
        let lacking = match task.stage {
            PermitStage::Behind(number) => used_up.filter(|_| !has_rate(number)),
            _ => used_up.or_else(|| task.names.iter().position(|name| !self.is_free_for(name, place))),
        };
        self.leave_lines(place);
        self.set_stage(place.task, lacking.map_or(PermitStage::Collecting, |number| PermitStage::Behind(number as u8)));
        self.join_lines(place);
        true
    }
}
