//! Withdrawals: a wait that the code has cancelled, or that a deployment has removed, returns its signal.
//!
//! Suppose that a handler waits for the signal `item` in one branch, and then cancels that branch. A wait takes a
//! signal as soon as it arrives, and only the worker knows that no code awaits it any more. So the worker **withdraws**
//! the wait, and the signal becomes available to other waits. A withdrawn wait counts as a step that no attempt has
//! reached, so code that reaches it later begins it again.
//!
//! A wait is *open* until it has an outcome. An open wait has no signal, so withdrawing it only keeps it from taking
//! one. `withdraw` is the entry point, and the rest of the file decides whether a signal may return.
//!
//! # Which signals may return
//!
//! A signal must not return if the handler may have acted on it, because a second wait would then act on it again. If
//! the attempt has cancelled the wait, the worker knows that its code has not seen the signal. But suppose that a wait
//! takes a signal, and that the next attempt runs newer code without that wait. The state must then judge whether the
//! older code has seen the signal. It counts the signal as **received**, and leaves it with its wait, in two cases:
//!
//! * An attempt has reached a further step, which may depend on the signal's value. To notice this, the wait stores the
//!   last step that had been reached when it took the signal (`unreceived_at`).
//! * An attempt that could see the signal has ended. It may have acted on the signal without storing anything. To
//!   notice this, the wait stores the number of the first attempt that can see the signal (`first_reader`).
//!
//! For example, a wait takes its signal while the task sleeps after attempt 1, so `first_reader` is 2. If attempt 2
//! runs newer code without this wait, it may withdraw the wait, as long as it has reached no further step. Attempt 3
//! may not, because attempt 2 could have seen the signal.
//!
//! An attempt that is suspended at the wait has not seen the signal, so both fields are set again at that moment.
//! `note_unreceived` sets them, and `is_unreceived_at` compares them with the task's progress.
//!
//! # Where a taken signal is stored
//!
//! A signal can be in one of three places, and `withdraw` has an arm for each:
//!
//! 1. A queued signal has moved from the task's queue of signals, its `inbox`, into the outcome of the wait.
//! 2. Any other signal is stored as a step with the signal's name. A *race*, which waits for the first of several
//!    signals, is a separate step. It names the signal as its `winner`, and the signal names the race in `taken_by`.
//! 3. A simple wait has the name of its signal, so the wait and the signal are one and the same step.
//!
//! # Invariants
//!
//! * A signal returns to the position that it had in the queue, with its id and its time of arrival.
//! * A signal that counts as received stays with its wait, because the code *may* have seen it. The exception is a wait
//!   that the attempt has cancelled: the worker then knows that the code has not seen the signal.
//! * A withdrawn wait keeps its timeout, but has no timer. It never takes a signal that arrived after that timeout.
//! * The [end number](super::order) of a withdrawn wait is not used again.

use super::records::{StepPosition, StoredStep};
use super::steps::TargetStep;
use super::{StepKind, StepOutcome, StepRecord, Workflows};
use crate::tasks::Tasks;
use crate::types::{Fence, TaskId};
use crate::{Refused, Step};

impl Tasks {
    /// Withdraws a wait, unless it has ended without a signal or must keep its signal. `is_cancelled` is true if the
    /// attempt's code has cancelled the wait. `entry` is the context of the log entry that is being applied.
    pub(super) fn withdraw(
        &mut self,
        TargetStep { task, name, .. }: TargetStep<'_>,
        fence: Fence,
        (is_cancelled, requeued_as): (bool, Option<&str>),
        entry: &mut Step<'_>,
    ) -> Result<(), Refused> {
        // This refuses any attempt but the live one, and returns the attempt's number.
        let attempt = self.attempt_for_steps(task, fence)?;
        let stored = self.workflows.step(task, name).ok_or(Refused::NotFound)?.clone();
        let (wait, workflows) = (&stored.record, &mut self.workflows);
        // A simple wait has the name of its signal. A race, which waits for the first of several, stores its `winner`.
        let signal_name = wait.winner.as_deref().unwrap_or(name);
        // The signal of a cancelled wait may return, unless an attempt in old data has already queued it again under
        // the id `requeued_as`. The signal of any other wait may return only if it does not count as received.
        let may_return = if is_cancelled {
            !requeued_as.is_some_and(|id| workflows.inbox.knows_id(task, signal_name, id))
        } else {
            wait.is_unreceived_at(workflows.last_reached(task), attempt)
        };
        if !may_return || !workflows.can_withdraw(task, wait) {
            return Ok(());
        }

        // The record is reset to a wait that has not begun. Steps are numbered in the order in which they end
        // (`end_order`). The record remembers its number in `withdrawn_end`, so that no other step gets it.
        let withdrawn_end = wait.withdrawn_end.max(wait.end_order);
        let mut record = StepRecord { attempt, withdrawn_end, ..wait.reopened_as(StepKind::Signal) };
        // A taken signal is stored in one of three ways, which determines how it returns.
        match (&wait.outcome, wait.queued_as, &wait.winner) {
            // 1. The signal came from the inbox, where it had the position `queued_as`. It returns to that position.
            (Some(StepOutcome::Value(value)), Some(number), _) => workflows.inbox.put_back(task, number, value),
            // 2. The signal is stored as a step with the signal's name, and this race has taken it. It is free again.
            (Some(_), _, Some(signal)) => workflows.edit(task, signal, |signal| signal.record.taken_by = None),
            // 3. The signal is the outcome of this step itself, and stays there for a later wait. `taken_by` stays,
            // too: it names any race that took the signal before this wait began. An open wait also takes this arm.
            _ => {
                (record.outcome, record.ended) = (wait.outcome.clone(), wait.ended);
                record.taken_by.clone_from(&wait.taken_by);
            }
        }
        workflows.put(task, StoredStep { record, until: stored.until });
        // Another wait may take the returned signal.
        self.offer_to_waits(task, signal_name, entry);
        Ok(())
    }

    /// Returns true if the live attempt of a task, or a later one, can withdraw this step.
    pub(super) fn is_withdrawable(&self, task: TaskId, wait: &StepRecord) -> bool {
        let is_unfinished = || self.stage(task).is_some_and(|stage| !stage.is_final());
        self.rules.withdraws_waits() && self.workflows.can_withdraw(task, wait) && is_unfinished()
    }

    /// Records that no code has seen the signal of this wait yet, if it has one. A live attempt can still see it,
    /// unless it `is_suspended` at the wait.
    pub(super) fn note_unreceived(&mut self, task: TaskId, name: &str, is_suspended: bool) {
        let wait = self.workflows.step(task, name).map(|stored| &stored.record);
        if wait.is_some_and(|wait| wait.outcome.is_some() && self.is_withdrawable(task, wait)) {
            let last = self.workflows.last_reached(task);
            // A task has a live attempt if it has a grant.
            let (attempts, live_attempt_can_see) = {
                let record = self.records[&task].record();
                (record.attempts, record.grant().is_some() && !is_suspended)
            };
            // This is the number of the live attempt if that can still see the signal, and otherwise the number of the
            // next one.
            let first_reader = attempts.saturating_add(u32::from(!live_attempt_can_see));
            self.workflows
                .edit(task, name, |wait| (wait.record.unreceived_at, wait.record.first_reader) = (last, first_reader));
        }
    }
}

impl Workflows {
    /// Returns true if a step is a wait for a signal that is open, or that has taken a signal which can return.
    fn can_withdraw(&self, task: TaskId, wait: &StepRecord) -> bool {
        // A signal can return from each of its three places:
        // * It came from the queue.
        // * It is stored in the wait itself, which is no race, so that its list of sources `of` is empty.
        // * It is another step, which only this race has read.
        let can_return =
            || wait.queued_as.is_some() || wait.of.is_empty() || self.signal_taken_by(task, wait).is_some();
        let has_signal = || matches!(wait.outcome, Some(StepOutcome::Value(_))) && can_return();
        wait.kind == StepKind::Signal && wait.began.is_some() && (wait.outcome.is_none() || has_signal())
    }

    /// Returns the position of the last step that an attempt has reached, even if that step was withdrawn.
    pub(super) fn last_reached(&self, task: TaskId) -> Option<StepPosition> {
        // All names sort after the empty one, so these are all steps of the task. A withdrawn wait has no `began`, but
        // still names its attempt.
        let steps = self.steps_after(task, "").map(|stored| &stored.record);
        steps.filter(|step| step.began.is_some() || step.attempt > 0).map(StepRecord::position).max()
    }
}

impl StepRecord {
    /// Returns true if this wait is open, or if its signal does not count as received: no further step has been reached
    /// since it took the signal, and no attempt before `attempt` could see the signal.
    pub(super) fn is_unreceived_at(&self, last_reached: Option<StepPosition>, attempt: u32) -> bool {
        self.outcome.is_none() || (last_reached <= self.unreceived_at && attempt <= self.first_reader)
    }
}
