//! The losers that a step keeps of a race between branches (W28).

use protocol::Fence;
use protocol::state::StepRecord;
use protocol::state::bounds::MAX_LOSERS;

use super::{Step, Task};

impl Task {
    /// Adds losers to a step, if it has been reached and has ended. Returns `None` if the request is refused.
    pub(super) fn win(&mut self, name: &str, fence: Fence, losers: &[String], is_open: bool) -> Option<()> {
        let is_live = self.fence == Some(fence);
        let step = self.steps.get_mut(name).filter(|_| is_live)?;
        if step.has_begun && step.outcome.is_some() {
            for loser in losers {
                if !step.losers.contains(loser) {
                    step.losers.push(loser.clone());
                }
            }
            step.losers.truncate(MAX_LOSERS);
            step.is_open_race |= is_open && !step.losers.is_empty();
        }
        Some(())
    }
}

impl Step {
    /// Returns true if a record has the same losers, and agrees on whether their race is open.
    pub fn has_losers_of(&self, record: &StepRecord) -> bool {
        self.losers == record.losers && self.is_open_race == record.is_open_race
    }
}
