//! The check that new code does not drop a signal that the task has received.
//!
//! Suppose that a workflow for a shopping cart has received five items as signals, in the waits `item-1` to `item-5`.
//! A deployment then lowers the number of iterations to three, or renames the waits. The next attempt never reaches
//! some of these waits, and a received signal does not return to the queue, so items would be lost. This module pauses
//! the task instead.
//!
//! The handler may leave out a wait that has delivered its signal only if that wait was simply *removed* from the code:
//! the handler continues with the stored steps after it, no new wait takes its place, and no loop is cut short. Waits
//! count as one *loop* if their names differ only in digits.
//!
//! A wait that is not reached yet may still follow, for example after an added step. So the task pauses only when the
//! rule is evidently broken, at one of three points:
//!
//! 1. `pause_before_wait`: a new wait opens in place of the old one, such as `product-1` in place of `item-1`.
//! 2. `pause_before_work`: a new step begins after a loop that is cut short, such as `pay` after `item-3`.
//! 3. `pause_before_end`: the *round* ends, which means that the task returns its result, fails permanently or
//!    restarts.
//!
//! Read these functions first. Each calls `find_wait` with a question to a `StepSurvey`, which compares the stored
//! steps with the steps that this attempt has reached. The data comes from the *journal*, the attempt's view of its
//! steps, and `journal.open()` is the part of it that tracks the steps which the handler awaits.
//!
//! The record of a step has two positions: `number` counts the steps as they are created, and `end_order` as they end.
//! `end_order` is zero until the step has ended. A wait is *passed* once it has returned to the handler in this
//! attempt, and *left out* if it has delivered a signal to an earlier attempt, but this attempt has not reached it.
//!
//! There are three harmless reasons to leave out a wait, and they cause most of the special cases below:
//!
//! * An attempt with a checkpoint skips stored steps although its code is unchanged.
//! * After a *rollback*, a deployment that restores the earlier code, the handler skips the waits of the newer code.
//! * A wait is *withdrawn* when the handler has stopped awaiting it. A signal that it has taken, but that no code has
//!   received, then returns to the queue.
//!
//! # Invariants
//!
//! * The waits that the attempt does not await are withdrawn before it decides to pause (see `withdrawals`).
//! * The decision depends only on the stored steps and on the code of this attempt, so deploying suitable code ends
//!   the pause.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::state::{StepKind, StepRecord, Suspension};

use super::active_step::{ActiveStep, quoted};
use super::withdrawals::withdraw_waits;
use crate::handler::known_steps::KnownSteps;
use crate::handler::passage::Passage;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::{ErrorCause, TaskError};

/// The point at which a handler opens a wait. Both fields are values of [`StepRecord::end_order`].
#[derive(Clone, Copy)]
pub(super) struct NewWait {
    /// The last step that has returned to the handler.
    after_step: u32,
    /// The last wait for a signal among these steps.
    after_wait: u32,
}

/// The reason why a step is stored without a beginning and without an outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reopening {
    /// An operator has discarded the signal of the wait.
    DiscardedSignal,
    /// The wait was withdrawn, or an operator or a replay repeats the step.
    Repetition,
}

impl Reopening {
    /// Returns the reason, or `None` if the step has a beginning or an outcome.
    pub(super) fn of(step: &StepRecord) -> Option<Self> {
        // A withdrawn wait still has its timeout (`until`), so a wait without a timeout was reset by an operator.
        let is_discarded = step.kind == StepKind::Signal && step.until.is_none();
        let reopening = if is_discarded { Self::DiscardedSignal } else { Self::Repetition };
        (step.began.is_none() && step.outcome.is_none()).then_some(reopening)
    }
}

/// Returns the error that pauses the task if the wait `active`, which the handler is about to open, would take the
/// place of another. `sources` are the names of the signals and steps that can end the new wait.
///
/// The new wait replaces a left-out wait in two cases:
///
/// * It accepts the same signal, and the old wait has ended after the last wait that the handler has passed. For
///   example, the wait `approval` has become a wait for the first of `approval` and `refusal`.
/// * It stands at the same position: the old wait is the stored step whose outcome would come next. For example,
///   `item-1` was renamed to `product-1`.
pub(super) fn pause_before_wait(active: &ActiveStep<'_>, new: NewWait, sources: &[String]) -> Option<TaskError> {
    if active.cx.has_checkpoint() || active.reopening() == Some(Reopening::DiscardedSignal) {
        return None;
    }
    let old = find_wait(active.cx, |steps| {
        // Newer code may have withdrawn the next wait of a loop, and done something else in its place. After a
        // rollback, the loop rightly continues at that withdrawn wait, so its position is not checked.
        let resumes_loop = active.reopening().is_some() && !steps.passage.loop_of(&active.name).is_empty();

        // Find the stored step that the earlier code has received next at this point. A handler calls `patched` to
        // choose between old and new code, and the answer is stored as a step (`is_patch`). Such steps are skipped,
        // because a rollback leaves out the `patched` in front of a wait, too.
        let ends = steps.unreached.values().filter(|step| !step.is_patch).map(|step| step.end_order);
        let next_end = ends.filter(|order| *order > new.after_step).min().filter(|_| !resumes_loop);

        steps.last_left_out(|wait| {
            // The `winner` of a wait is the source that has ended it.
            let is_same_signal = sources.contains(wait.winner.as_ref().unwrap_or(&wait.name));
            (is_same_signal && wait.end_order > new.after_wait) || Some(wait.end_order) == next_end
        })
    })?;
    Some(pause(&format!("the new wait {} takes the place of", quoted(&active.name)), &old, ""))
}

/// Returns the pause for a step that follows a loop which is cut short. The step must not run, because its outcome
/// would stay stored even after a rollback.
pub(super) fn pause_before_work(active: &ActiveStep<'_>) -> Option<TaskError> {
    // Suppose that the handler runs two branches concurrently. One begins this step, while the other is still at a step
    // that has finished. That other branch may reach the wait next, so the loop is not evidently cut short.
    let has_finished_step = active.cx.journal().open().has_finished();
    if has_finished_step || active.reopening().is_some() {
        return None;
    }
    let wait = find_wait(active.cx, |steps| steps.cut_off_wait().filter(|wait| steps.has_left_loop(wait)))?;
    Some(pause(&format!("the code begins the step {} without reaching the wait", quoted(&active.name)), &wait, ""))
}

/// Returns the pause that replaces the ending of an attempt, if that ending would drop a signal.
pub(super) async fn pause_before_end(cx: &TaskCx, ending: Result<&Bytes, &TaskError>) -> Option<TaskError> {
    if cx.is_cancelled() {
        return None;
    }
    // This first check needs no request, and almost every attempt returns here.
    find_wait(cx, |steps| steps.dropped_wait())?;
    if let Err(error) = ending
        && !ends_round(cx, error).await
    {
        return None;
    }
    // A signal that no code has received returns to the queue, and is then not lost. So check again afterwards.
    withdraw_waits(cx).await;
    let wait = find_wait(cx, |steps| steps.dropped_wait())?;
    let remedy = format!(", or end the task with `tenure task resume {} --result VALUE`", cx.task());
    Some(pause("the code ends without reaching the wait", &wait, &remedy))
}

impl NewWait {
    pub(super) fn at(cx: &TaskCx) -> Self {
        let after_step = cx.journal().open().last_end();
        Self { after_step, after_wait: cx.journal().last_wait() }
    }
}

/// The stored steps of a task, and the part of them that the attempt has passed.
struct StepSurvey<'a> {
    /// All stored steps that the attempt knows.
    known: &'a KnownSteps,
    /// The stored steps that this attempt has not reached, by name.
    unreached: &'a BTreeMap<String, StepRecord>,
    /// The steps that this attempt has reached, and the waits that have returned to its handler.
    passage: &'a Passage,
    has_checkpoint: bool,
}

/// Returns the name of the wait that `choose` finds, unless a replay explains why the handler has not reached it.
fn find_wait(cx: &TaskCx, choose: impl for<'a> FnOnce(&StepSurvey<'a>) -> Option<&'a StepRecord>) -> Option<String> {
    let (journal, has_checkpoint) = (cx.journal(), cx.has_checkpoint());
    let found = journal.with_steps(|known, unreached, passage| {
        choose(&StepSurvey { known, unreached, passage, has_checkpoint }).cloned()
    });
    let wait = found.flatten()?;
    // A replay may keep a wait (its `attempt` is then zero), and repeat steps that had ended before it. These steps
    // leave gaps in the values of `end_order`, and may take the handler along another path this time.
    let is_explained = wait.attempt == 0 && !journal.open().has_all_ends_through(wait.end_order);
    (!is_explained).then_some(wait.name)
}

impl<'a> StepSurvey<'a> {
    /// Returns a wait whose signal would be lost if the round ended here.
    fn dropped_wait(&self) -> Option<&'a StepRecord> {
        self.cut_off_wait().or_else(|| {
            // No loop is cut short. Another left-out wait is harmless only if it was removed from the code.
            let wait = self.last_left_out(|_| !self.has_checkpoint)?;
            // Suppose that the first code waits at `a`. The second code leaves `a` behind, and receives a signal at
            // `b`. After a rollback, the handler passes `a`, and rightly never reaches `b`. The sign of this is a
            // passed wait that was created before the left-out wait, but has ended after it.
            let is_rolled_back =
                self.passage.waits().any(|it| it.number < wait.number && it.end_order > wait.end_order);
            let is_removed = is_rolled_back || self.continues_after(wait, |name| !self.unreached.contains_key(name));
            (!is_removed).then_some(wait)
        })
    }

    /// Returns the last wait that the handler has left out after earlier waits of the same loop. In the example of the
    /// cart, that is `item-5`.
    fn cut_off_wait(&self) -> Option<&'a StepRecord> {
        self.last_left_out(|wait| {
            // These are the passed waits of the same loop, such as `item-1` to `item-3`.
            let passed = self.passage.loop_of(&wait.name);
            if !self.has_checkpoint {
                return passed.iter().any(|it| it.end_order < wait.end_order);
            }
            // A checkpoint may hold the signal of any wait, so the handler may skip that wait. But if it has passed
            // only earlier waits, and two of them with signals, it evidently runs the loop again.
            passed.iter().all(|it| it.end_order < wait.end_order) && passed.iter().filter(|it| it.has_value).count() > 1
        })
    }

    /// Returns the last of the unreached waits that have delivered a signal and meet this condition.
    fn last_left_out(&self, condition: impl Fn(&StepRecord) -> bool) -> Option<&'a StepRecord> {
        // For a wait that has ended, `can_withdraw` means that it has taken a signal.
        let mut waits = Vec::from_iter(self.unreached.values().filter(|step| step.can_withdraw && step.end_order > 0));
        waits.sort_by_key(|wait| wait.end_order);
        waits.into_iter().rfind(|&wait| condition(wait))
    }

    /// Returns true if the handler is evidently past the loop of this wait.
    ///
    /// Suppose that the handler begins a new step after `item-3`. The loop may have ended, or a deployment may have
    /// added that step to the loop's body, so that `item-4` still follows. Two observations rule the latter out:
    ///
    /// * The handler has passed a whole iteration, from one wait to the next, without any added step.
    /// * Since its last wait, it has reached a stored step that came after the left-out wait.
    fn has_left_loop(&self, wait: &StepRecord) -> bool {
        let (passed, path) = (self.passage.loop_of(&wait.name), &self.passage.path);
        let (Some(first), Some(last)) = (passed.first(), passed.last()) else { return false };
        // `path` has the names of the reached steps in order, and `place` is a wait's index in it. The loop is
        // unchanged if all steps from its first to its last passed wait were already stored before `wait` ended.
        let older: BTreeSet<&str> =
            self.known.all().filter(|step| !follows(step, wait)).map(|step| step.name.as_str()).collect();
        let is_unchanged = path[first.place..last.place].iter().all(|name| older.contains(name.as_str()));
        (passed.len() > 1 && is_unchanged)
            || self.continues_after(wait, |name| path[last.place..].iter().any(|reached| reached == name))
    }

    /// Returns true if the handler has skipped this wait, and has continued with the stored steps right after it.
    ///
    /// Suppose that the wait was followed by the steps `check` and `pay`, which run code (`StepKind::Run`), and then by
    /// another wait. Reaching any of these three counts. Steps beyond the first unreached wait or child prove nothing,
    /// because the new code may have added them in front of the wait.
    fn continues_after(&self, wait: &StepRecord, is_reached: impl Fn(&str) -> bool) -> bool {
        let later = self.known.all().filter(|step| follows(step, wait));
        // The first step that is either reached or no `Run` step decides.
        let deciding = later.filter(|step| step.kind != StepKind::Run || is_reached(step.name.as_str()));
        deciding.min_by_key(|step| step.position()).is_some_and(|step| is_reached(step.name.as_str()))
    }
}

/// Returns true if an attempt has reached a step after the end of a wait. `position` is the order in which attempts
/// have reached the steps. It differs from `number` for a signal that arrived before its wait began.
fn follows(step: &StepRecord, wait: &StepRecord) -> bool {
    let was_reached = step.began.is_some() || step.attempt > 0;
    let has_ended_before_wait = (1..=wait.end_order).contains(&step.end_order);
    was_reached && step.position() > wait.position() && !has_ended_before_wait
}

/// Returns true for a restart, and for a final failure that the handler has chosen and no step has caused.
async fn ends_round(cx: &TaskCx, error: &TaskError) -> bool {
    if let Some(suspension) = error.suspension() {
        return matches!(suspension, Suspension::Restart(_));
    }
    // The error is the handler's choice if it is an ordinary failure of the work, not a panic or a broken rule, if it
    // names no step, and if the journal has no error of its own with which the attempt must end.
    let is_handlers_choice =
        error.fault() == ErrorCause::Work && error.step().is_none() && cx.journal().halted_by().is_none();
    // The failure is final unless the attempt was only declined, or the task will be retried.
    is_handlers_choice && error.decline().is_none() && (!error.is_retryable() || !has_retry(cx).await)
}

/// Returns true if the cluster confirms that another attempt can follow a failure.
pub(super) async fn has_retry(cx: &TaskCx) -> bool {
    let explanation = Box::pin(cx.client().explain_task(cx.task())).await;
    explanation.ok().and_then(|it| it.budget).is_some_and(|budget| budget.failures < budget.retries)
}

/// Returns the error that pauses the task. Its message is `event`, followed by the name of the wait and the remedies.
fn pause(event: &str, wait: &str, further_remedy: &str) -> TaskError {
    // The answer of an existing `patched` is stored, and may be the very reason for the pause.
    let why = format!(
        "{event} {}, whose signal the task has received; deploy the code that has received it again, or keep that code \
         for this task behind a new `patched`{further_remedy}",
        quoted(wait)
    );
    TaskError::suspended(Suspension::pause("", &why))
}
