//! The check that a round does not end without a signal that the task has received.
//!
//! Suppose that a cart has received six items in a loop, and a deployment then lowers the number of iterations to
//! three. The handler would restart with three items, and the other three would be lost. So the task pauses instead of
//! returning, restarting or failing if the handler has left out a wait that has delivered its signal, and also all
//! stored steps after it, up to and including the next wait or child.
//!
//! A handler that reaches one of these steps has only had a wait removed. Later steps prove nothing, because the new
//! code may have stored them itself. The check cannot precede a new step, which a deployment may add in front of any
//! wait.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::state::{StepKind, StepRecord, Suspension};

use super::active_step::quoted;
use super::withdrawals::withdraw_waits;
use crate::handler::known_steps::KnownSteps;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::{ErrorCause, TaskError};

/// Returns the pause that replaces the ending of an attempt, if that ending would drop a signal.
pub(super) async fn pause_for_dropped_signal(cx: &TaskCx, ending: Result<&Bytes, &TaskError>) -> Option<TaskError> {
    if ending.is_err_and(|error| !ends_round(cx, error)) || cx.has_checkpoint() || cx.is_cancelled() {
        return None;
    }
    dropped_wait(cx)?;
    // A signal that no code has received returns to the queue.
    withdraw_waits(cx).await;
    let (wait, task) = (quoted(&dropped_wait(cx)?), cx.task());
    let why = format!(
        "the code ends without reaching the wait {wait}, whose signal the task has received; deploy the earlier code \
         again, or keep it for this task with `patched`, or end the task with `tenure task resume {task} --result VALUE`"
    );
    Some(TaskError::suspended(Suspension::pause("", &why)))
}

/// Returns true for a restart, and for a permanent failure that the handler has chosen and no step has caused.
fn ends_round(cx: &TaskCx, error: &TaskError) -> bool {
    if let Some(suspension) = error.suspension() {
        return matches!(suspension, Suspension::Restart(_));
    }
    let is_own = error.fault() == ErrorCause::Work && error.step().is_none() && cx.journal().halted_by().is_none();
    is_own && !error.is_retryable()
}

/// Returns the name of the last wait with a signal that the handler has left out, if it has not caught up after it.
fn dropped_wait(cx: &TaskCx) -> Option<String> {
    let journal = cx.journal();
    let wait = journal.with_steps(|known, unreached| last_left_out(known, unreached).cloned()).flatten()?;
    // A replay may keep a wait, and repeat the steps before it.
    let is_explained = wait.attempt == 0 && !journal.open().has_all_ends_through(wait.end_order);
    (!is_explained).then_some(wait.name)
}

fn last_left_out<'a>(known: &KnownSteps, unreached: &'a BTreeMap<String, StepRecord>) -> Option<&'a StepRecord> {
    let waits = unreached.values().filter(|step| step.can_withdraw && step.end_order > 0);
    let wait = waits.max_by_key(|step| step.end_order)?;
    let is_reached = |step: &StepRecord| !unreached.contains_key(&step.name);
    let follows = |step: &StepRecord| {
        let was_reached = step.began.is_some() || step.attempt > 0;
        was_reached && step.position() > wait.position() && !(1..=wait.end_order).contains(&step.end_order)
    };
    let deciding = known.all().filter(|step| follows(step) && (is_reached(step) || step.kind != StepKind::Run));
    let has_caught_up = deciding.min_by_key(|step| step.position()).is_some_and(is_reached);
    (!has_caught_up).then_some(wait)
}
