//! Decides how an attempt without a result is reported, for all kinds of worker.
//!
//! Suppose that an order has charged a card, and then panics because of a bug in new code. A failure would undo the
//! steps of the task, and perhaps its parent's steps too. So a mistake in the code pauses such a task instead.
//!
//! `run_handler` runs the handler, and passes any error to `prepare_report`. That function reports either a failure or
//! a `Suspension`, which ends the attempt without using a retry. The handler may have asked for the suspension, for
//! example to sleep. Otherwise `should_pause` decides, mainly by the error's cause, which `TaskError::fault` returns:
//!
//! | `ErrorCause` | meaning | the task pauses |
//! |---|---|---|
//! | `Work` | an ordinary failure | if it is retryable, occurs between steps, and no retry is left |
//! | `Bug` | a panic outside of steps, or a result that cannot be sent | if it has steps |
//! | `Rule` | an exceeded limit or a broken rule | if it is part of a workflow |
//! | `Outcome` | a step's code has run, but a mistake left its outcome unstored | if it is part of a workflow |
//!
//! A task is part of a workflow if it has steps, is a child, or undoes a step. An at-most-once task never pauses.

use std::panic::AssertUnwindSafe;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::text::abridged;
use tenure_protocol::wire::MAX_VALUE;
use tenure_state::{Query, StepPage, StepQuery, Suspension};

use super::blame::blame_for;
use super::driver::drive;
use crate::client::until_answered;
use crate::handler::journal::StepJournal;
use crate::handler::task::RawHandler;
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::{ErrorCause, TaskError};

/// Runs a handler, and returns what the worker shall report. `is_relayed` is true if the handler only passes the task
/// on to an external worker, which may store steps without this attempt's knowledge.
pub async fn run_handler(
    handler: &dyn RawHandler,
    cx: &TaskCx,
    payload: Bytes,
    is_relayed: bool,
) -> Result<Bytes, TaskError> {
    let error = match AssertUnwindSafe(drive(handler, cx, payload, is_relayed)).catch_unwind().await {
        Ok(Ok(output)) => match why_too_large(output.len(), cx.effects().size()) {
            Some(why) => TaskError::fatal(why).caused_by(ErrorCause::Bug),
            None => return Ok(output),
        },
        Ok(Err(error)) => error,
        Err(panic) => after_panic(cx, TaskError::panicked(panic)),
    };
    // Boxed, because every attempt pays for the size of this future, and few get here.
    Err(if cx.is_cancelled() { error } else { Box::pin(prepare_report(cx, error, is_relayed)).await })
}

/// Returns true if the task is part of a workflow: it has steps that the attempt knows of, is a child, or undoes a
/// step. Such a task pauses instead of failing if it breaks a rule or exceeds a limit.
pub(super) fn is_in_workflow(cx: &TaskCx) -> bool {
    has_known_steps(cx) || cx.is_child() || cx.undoes_step()
}

/// Returns the error for a panic outside of steps. If the code of a step has run without storing its outcome, the error
/// says so, because a plain pause would run that code again each minute.
fn after_panic(cx: &TaskCx, panic: TaskError) -> TaskError {
    // The journal is the attempt's view of the task's steps.
    let journal = cx.begun_journal();
    // `halted_by` is the error with which a step has already ended the attempt. `cut_off` names a step whose code was
    // dropped midway.
    match (journal.and_then(StepJournal::halted_by), journal.and_then(|journal| journal.cut_off.get())) {
        (Some(halt), _) if halt.fault() == ErrorCause::Outcome => halt.clone(),
        (_, Some(step)) => panic.caused_by(ErrorCause::Outcome).at(step),
        _ => panic.caused_by(ErrorCause::Bug),
    }
}

/// Tells the cluster what it must know before the report, and returns the error to report.
async fn prepare_report(cx: &TaskCx, error: TaskError, is_relayed: bool) -> TaskError {
    let mut suspension = if let Some(suspension) = error.suspension() {
        suspension.clone()
    } else if should_pause(cx, &error, is_relayed).await {
        cx.log(error.message());
        pause_for(cx, &error)
    } else if let Some(pause) = pause_instead_of_end(cx, &error).await {
        cx.log(error.message());
        pause
    } else {
        // Tell the cluster which step has caused the failure, if any, so that a replay knows what to repeat.
        blame_for(cx, &error).await;
        return error;
    };

    // A restart runs the task from the top again, and commits the effects that the handler has collected so far.
    if let Suspension::Restart(restart) = &mut suspension {
        restart.effects = cx.effects().take();
    }
    // The last progress stays visible while the task waits, so store it first.
    cx.reports().flush_progress(cx).await;
    TaskError::suspended(suspension)
}

/// Returns true if an error pauses the task instead of failing the attempt.
async fn should_pause(cx: &TaskCx, error: &TaskError, is_relayed: bool) -> bool {
    match error.fault() {
        // A pause needs a further attempt, which an at-most-once task must not have.
        _ if !cx.may_repeat => false,
        // The handler has asked for pauses in place of retries. That applies neither to a fatal error, nor to one that
        // names its own retry delay.
        _ if cx.pauses_on_errors() && error.is_retryable() && error.delay().is_none() => true,
        ErrorCause::Work => false,
        ErrorCause::Rule | ErrorCause::Outcome if is_in_workflow(cx) => true,
        // Any other mistake pauses only a task with steps. Only the cluster knows the steps of an external worker.
        _ => has_known_steps(cx) || (is_relayed && finds_steps(cx).await),
    }
}

/// Returns the pause that replaces the final failure of a task whose code has missed a step, or has failed between
/// steps without saying that the error is fatal.
async fn pause_instead_of_end(cx: &TaskCx, error: &TaskError) -> Option<Suspension> {
    // The error of a step's code halts the handler. External workers and scripts have no journal.
    let is_outside_of_steps = cx.begun_journal().is_some_and(|journal| journal.halted_by().is_none());
    let pause = if is_outside_of_steps && error.is_retryable() && error.decline().is_none() && has_known_steps(cx) {
        pause_for(cx, error)
    } else {
        Suspension::pause("", error.final_pause()?)
    };
    (cx.may_repeat && is_final(cx, error).await).then_some(pause)
}

/// Returns true unless the cluster confirms that another attempt can follow this failure.
pub(super) async fn is_final(cx: &TaskCx, error: &TaskError) -> bool {
    if !error.is_retryable() {
        return true;
    }
    let explanation = Box::pin(cx.client().explain_task(cx.task())).await;
    explanation.ok().and_then(|it| it.budget).is_none_or(|budget| budget.failures >= budget.retries)
}

/// Returns the pause for an error. An ordinary `pause` tries again periodically, so that corrected code continues the
/// task. If each such try would repeat the side effect of a step's code, the task gets a `hold` instead, which only an
/// operator ends.
fn pause_for(cx: &TaskCx, error: &TaskError) -> Suspension {
    let (task, step, why) = (cx.task(), error.step().unwrap_or_default(), abridged(error.message(), CAUSE_MAX));
    let resume = format!("{why}; correct that and use `tenure task resume {task}`");
    if error.fault() == ErrorCause::Outcome {
        Suspension::hold(step, &format!("{resume}, or `tenure task resume {task} --step NAME --value VALUE`"))
    } else {
        Suspension::pause(step, &format!("{resume}, or end the task with `tenure task resume {task} --result VALUE`"))
    }
}

fn has_known_steps(cx: &TaskCx) -> bool {
    cx.has_steps() || cx.begun_journal().is_some_and(StepJournal::has_stored)
}

/// Returns true if the cluster has a step of the task. A program may have stored it through any node.
async fn finds_steps(cx: &TaskCx) -> bool {
    let mut query = StepQuery::new(cx.task());
    query.with_values = false;
    let answer = until_answered(cx.client(), CallWork::Read(Query::Steps(query), Consistency::Linearizable)).await;
    let page = answer.ok().and_then(|answer| StepPage::try_from(answer).ok());
    page.is_some_and(|page| page.steps.iter().any(|step| step.began.is_some()))
}

/// Returns the reason why an output and effects of these sizes cannot be sent.
fn why_too_large(output: usize, effects: usize) -> Option<String> {
    let (what, bytes) =
        (if effects == 0 { "the output has" } else { "the result and its effects have" }, output + effects);
    (bytes > MAX_VALUE).then(|| {
        format!("{what} {bytes} bytes, more than the {MAX_VALUE} allowed; store it elsewhere and return a reference")
    })
}

/// The length of an error in a pause, in bytes. It leaves space for the remedy.
const CAUSE_MAX: usize = 2_048;
