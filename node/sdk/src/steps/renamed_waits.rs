//! The check that a new wait does not take the place of a wait whose signal the task has received.
//!
//! Suppose that the wait `approval` has delivered its signal, and a deployment then renames it to `consent`. The signal
//! does not return to the queue, and the stored steps after the old wait would not run again for another signal. The
//! task therefore pauses before a new wait if the attempt has skipped such a wait, and one of these holds:
//!
//! * The new wait accepts the same signal, and the handler has not passed a later wait for signals.
//! * The skipped wait is the next step in the order in which the steps of earlier attempts ended.

use std::collections::BTreeMap;

use protocol::state::{StepKind, StepRecord};

use super::active_step::{ActiveStep, quoted};
use crate::handler::task_cx::TaskCx;

/// The point at which a handler opens a wait. Both fields are values of [`StepRecord::end_order`].
#[derive(Clone, Copy)]
pub(super) struct NewWait {
    /// The last step that has returned to the handler.
    after_step: u32,
    /// The last wait for a signal among these steps.
    after_wait: u32,
}

impl NewWait {
    pub(super) fn at(cx: &TaskCx) -> Self {
        let after_step = cx.journal().open().last_end();
        Self { after_step, after_wait: cx.journal().last_wait() }
    }

    /// Returns the reason why the wait must not begin. Call this after the attempt has withdrawn the waits that it does
    /// not await (see `withdrawals`).
    pub(super) fn reason_to_pause(self, active: &ActiveStep<'_>, sources: &[String]) -> Option<String> {
        let journal = active.cx.journal();
        let old = journal.with_unreached(|unreached| self.replaced(unreached, sources).cloned())?;
        // A replay may inherit a wait from the dead task (its `attempt` is then zero), and repeat the steps before it.
        // The handler has then not skipped that wait, but has yet to reach it.
        let is_kept_by_replay = old.attempt == 0 && !journal.open().has_all_ends_through(old.end_order);
        let (new, old) = (quoted(&active.name), quoted(&old.name));
        (!is_kept_by_replay && !active.cx.has_checkpoint() && !active.is_reopened()).then(|| {
            format!(
                "the new wait {new} takes the place of {old}, whose signal the task has received; deploy the earlier \
                 code again, or keep {old} for this task with `patched`"
            )
        })
    }

    /// Returns the stored wait that a new wait for these sources would replace, among the steps that the attempt has
    /// not reached.
    fn replaced<'a>(self, unreached: &'a BTreeMap<String, StepRecord>, sources: &[String]) -> Option<&'a StepRecord> {
        let next = unreached.values().map(|step| step.end_order).filter(|order| *order > self.after_step).min();
        let is_replaced = |wait: &StepRecord| {
            let is_same_signal = sources.contains(wait.winner.as_ref().unwrap_or(&wait.name));
            wait.can_withdraw && ((is_same_signal && wait.end_order > self.after_wait) || Some(wait.end_order) == next)
        };
        unreached.values().filter(|step| is_replaced(step)).max_by_key(|wait| wait.number)
    }
}

/// Returns true if an operator has discarded the outcome of a wait. A withdrawn wait would still have its timeout.
pub(super) fn is_reopened(step: &StepRecord) -> bool {
    step.kind == StepKind::Signal && step.began.is_none() && step.outcome.is_none() && step.until.is_none()
}
