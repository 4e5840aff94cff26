//! Tasks with several limits: one that waits for a limit does not hold up the lines of its others (M15).
//!
//! A task that is first in a line with room, and yet not ready, stays **behind** one limit that it lacks, and leaves its
//! other lines. When its turn comes there, it **collects**: it returns to its places. If it still lacks a permit, it
//! stays only with the `claims` of its limits. These keep one permit each for it, and give the rest to later tasks.
//!
//! A window can last a day. So a task waits for a rate first, and collects only from there while one is used up.
//!
//! # Invariants
//!
//! * `stalled` contains exactly the tasks for which some but not all limits are free, except collectors with a claim.
//! * A task goes behind a limit that is not free for it. So it rests until that limit or an earlier task changes.

use super::permit_lines::LinePosition;
use super::{PermitStage, Permits};
use crate::version::Version;

impl Permits {
    pub(super) fn next_stalled(&self) -> Option<LinePosition> {
        self.stalled.get_min().copied().filter(|_| self.version >= Version::V9)
    }

    /// Lets the first stalled task leave lines, return to them or claim them. Returns false if there is none.
    pub(in crate::tasks) fn move_stalled(&mut self) -> bool {
        let Some(place) = self.next_stalled() else { return false };
        if self.is_collector(place) && self.claim(place.task) {
            return true;
        }
        let task = &self.tasks[&place.task];
        let used_up = task.names.iter().position(|name| self.accounts[name].is_used_up());
        let has_rate = |number: u8| self.limit(&task.names[usize::from(number)]).is_some_and(|it| it.rate.is_some());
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
