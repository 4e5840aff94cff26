//! The losers that a step keeps of a race between branches.

use tenure_protocol::Fence;
use tenure_state::bounds::MAX_LOSERS;
use tenure_state::{StepKind, StepOutcome, StepRecord};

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

    /// Returns the sleeps and the waits without a signal that start again, because they have lost to a repeated step.
    pub(super) fn beaten_timers(&self, is_repeated: impl Fn(&str) -> bool) -> Vec<String> {
        let mut timers = Vec::new();
        for (name, timer) in &self.steps {
            let is_open_or_elapsed =
                timer.outcome.as_ref().is_none_or(|it| timer.has_begun && *it == StepOutcome::Elapsed);
            let (mut has_lost, mut is_needed) = (false, false);
            for (other, step) in self.steps.iter().filter(|(_, step)| step.outcome.is_some()) {
                let has_won = step.winner.as_ref() == Some(name);
                let is_beaten_source = timer.kind == StepKind::Sleep && step.of.contains(name) && !has_won;
                has_lost |= is_repeated(other) && (is_beaten_source || step.losers.contains(name));
                is_needed |= !is_repeated(other) && has_won;
            }
            if matches!(timer.kind, StepKind::Sleep | StepKind::Signal) && is_open_or_elapsed && has_lost && !is_needed
            {
                timers.push(name.clone());
            }
        }
        timers
    }
}

impl Step {
    /// Returns true if a record has the same losers, and agrees on whether their race is open.
    pub fn has_losers_of(&self, record: &StepRecord) -> bool {
        self.losers == record.losers && self.is_open_race == record.is_open_race
    }
}
