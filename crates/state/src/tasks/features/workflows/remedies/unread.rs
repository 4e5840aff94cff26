//! Signals that a handler cannot read.
//!
//! Suppose that a handler waits for a signal with a number, and a client sends a string. The *wait*, which is the step
//! that receives the signal, stores the string as its outcome. The handler cannot decode it, so the task pauses, and
//! `note_unread` marks the signal as **unread**. The value stays, because the next deployment may be able to read it.
//!
//! During the pause, the wait behaves as if it had no signal yet. A client can send another value (`replace_unread`) or
//! skip the wait, and the timeout still applies (`drop_unread`).
//!
//! # Invariants
//!
//! * A signal never counts as unread if an earlier attempt has continued from it to another step.

use bytes::Bytes;

use crate::tasks::Tasks;
use crate::tasks::features::workflows::records::StoredStep;
use crate::tasks::features::workflows::steps::TargetStep;
use crate::tasks::features::workflows::{StepOutcome, StepRecord, Workflows};
use crate::types::{ClusterTime, TaskId};
use crate::{Refused, Step};

impl Tasks {
    /// Marks the signal of the step at which an attempt pauses as unread, and returns the time at which its wait
    /// times out, if it does. Does nothing if the step has no signal, or if a later step depends on it.
    pub(in crate::tasks::features::workflows) fn note_unread(
        &mut self,
        task: TaskId,
        name: &str,
        attempt: u32,
    ) -> Option<ClusterTime> {
        let wait = self.workflows.step(task, name).filter(|_| self.rules.marks_unread_signals())?.clone();
        if !self.workflows.has_signal(task, &wait.record)
            || self.workflows.was_used_earlier(task, &wait.record, attempt)
        {
            return None;
        }
        self.workflows.edit(task, name, |stored| stored.record.unread_by = Some(attempt));
        self.plans.cluster_time(wait.until?)
    }

    /// Returns the wait at whose unread signal a task is paused. `name` must be the name of that wait or, if it was a
    /// race between several signals, of the signal that has won.
    pub(in crate::tasks::features::workflows) fn unread_wait(&self, task: TaskId, name: &str) -> Option<StoredStep> {
        let wait = self.workflows.step(task, &self.workflows.pause_of(task)?.step)?;
        let is_named = wait.record.name == name || wait.record.winner.as_deref() == Some(name);
        // `unread_by` is the number of the attempt that could not decode the signal. It must be the latest attempt.
        let is_unread = wait.record.unread_by == Some(self.records[&task].record().attempts);
        (is_named && is_unread).then(|| StoredStep::clone(wait))
    }

    /// Replaces an unread signal by another value, and ends the pause. Sending the same value again changes nothing.
    /// The parameter `step` is the context of the command that is being applied, and not a step of the task.
    pub(in crate::tasks::features::workflows) fn replace_unread(
        &mut self,
        target: TargetStep<'_>,
        wait: StoredStep,
        value: &Bytes,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        if wait.record.outcome != Some(StepOutcome::Value(value.clone())) {
            self.workflows.overwrite(target, wait, value, step.time)?;
            self.end_pause(target.task, step);
        }
        Ok(())
    }
}

impl Workflows {
    /// Lets a wait with an unread signal time out.
    pub(in crate::tasks::features::workflows) fn drop_unread(&mut self, task: TaskId, name: &str, now: ClusterTime) {
        self.edit(task, name, |StoredStep { record, .. }| {
            (record.winner, record.unread_by) = (None, None);
            record.end(StepOutcome::Elapsed, now);
        });
    }

    /// Returns true if an earlier attempt may have used the value of a wait to continue with another step.
    fn was_used_earlier(&self, task: TaskId, wait: &StepRecord, attempt: u32) -> bool {
        // A step follows the wait if it began after the signal was available. At equal times, their order decides.
        let readable_at = (wait.began.max(wait.ended), wait.position());
        let follows = |step: &StepRecord| step.attempt < attempt && (step.began, step.position()) > readable_at;
        // If the previous attempt could not read the signal either, this check has found no such step already.
        // Otherwise all steps are searched: every name comes after the empty one.
        wait.unread_by != Some(attempt - 1) && self.steps_after(task, "").any(|stored| follows(&stored.record))
    }
}
