//! The tries of a step that has its own retries.
//!
//! Suppose that a step fails to send a mail, and should try again in a minute. The step then **rests**: it has a timer
//! like a sleep, but the end of that timer stores no outcome, and only allows the next try. So the step needs only one
//! stored record, however many tries it has.

use std::time::Duration;

use super::StepKind;
use super::bounds::MAX_WAIT;
use super::steps::TargetStep;
use crate::answer::require;
use crate::tasks::Tasks;
use crate::tasks::features::plans::Moment;
use crate::tasks::records::record::kept_line;
use crate::types::{ClusterTime, Fence, TaskId};
use crate::{RefusalCode, Refused, Step, When};

impl Tasks {
    /// Records that try number `tries` of a step has failed with `message`, and lets the step rest for `pause`.
    ///
    /// Does nothing if the step already has an outcome, or if `tries` is not the number after the last recorded try. So
    /// a repeated request counts only once.
    pub(super) fn record_failed_try(
        &mut self,
        target: TargetStep<'_>,
        fence: Fence,
        (tries, message): (u32, &str),
        pause: Duration,
        now: ClusterTime,
    ) -> Result<(), Refused> {
        let attempt = self.attempt_for_steps(target.task, fence)?;
        // A resting step may suspend the attempt, so an at-most-once task is refused.
        self.check_may_wait(target.task)?;
        // This is a copy of the stored step, or a new step. Nothing changes until `put` stores it.
        let mut stored = self.reach_step(target, StepKind::Run)?;
        let record = &mut stored.record;
        if record.outcome.is_some() || record.tries.checked_add(1) != Some(tries) {
            return Ok(());
        }

        require(pause <= MAX_WAIT, RefusalCode::LONG_WAIT, 0)?;
        record.began.get_or_insert(now);
        (record.attempt, record.tries, record.last_error) = (attempt, tries, Some(kept_line(message)));
        stored.until = (!pause.is_zero()).then(|| Moment::of(When::In(pause), now));

        // Refuse the step if it exceeds a limit or the quota.
        self.workflows.admit_step(target, &stored.record)?;
        self.workflows.put(target.task, stored);
        // A recorded try counts as progress, which gives the task all its own retries again.
        let is_progress = true;
        self.note_step_change(target.task, is_progress);
        Ok(())
    }

    /// Lets the next try of a resting step begin, and wakes the task if it sleeps until then. `entry` is the context of
    /// the log entry that is being applied.
    pub(super) fn end_retry_delay(&mut self, task: TaskId, name: &str, entry: &mut Step<'_>) {
        self.workflows.edit(task, name, |stored| stored.until = None);
        self.wake(task, name, entry);
    }
}
