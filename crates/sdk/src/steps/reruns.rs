//! The warnings about the rerun of a step in a paused task.
//!
//! An operator who resumes a paused workflow may choose a `Remedy`, such as running one finished step again. The SDK
//! and the HTTP server call `remedy_warning` before they send that request.
//!
//! A rerun forgets the outcome of one step, and changes nothing else. Suppose that a `map` has created the accounts of
//! Ada and Bob, and its undo task would delete these two. If the rerun creates an account for Eve instead of Bob, the
//! undo task still deletes the accounts of Ada and Bob. Only the operator knows whether the second run will differ from
//! the first, so such a rerun is accepted with a warning.
//!
//! The second warning is about signals. Suppose that a workflow waits for a queued signal with an order, and its next
//! step ships that order. A rerun of the wait takes the next order from the queue. The shipping step is finished and
//! does not run again, so that order is never shipped.

use tenure_protocol::TaskId;
use tenure_state::{Remedy, StepKind, StepRecord};

use crate::client::Client;
use crate::error::Error;
use crate::handler::stored_steps::steps_without_values;
use crate::tasks::replays::describe_own;

/// Returns the warning that an operator should see before a task is resumed with this remedy, if there is one.
#[doc(hidden)]
pub async fn remedy_warning(client: &Client, task: TaskId, remedy: &Remedy) -> Result<Option<String>, Error> {
    let Remedy::Rerun { step: name } = remedy else { return Ok(None) };
    // The cluster refuses any remedy for a task that is not paused.
    let is_paused = describe_own(client, &[task]).await?.into_iter().flatten().any(|known| known.pause.is_some());
    if !is_paused {
        return Ok(None);
    }
    let steps = steps_without_values(client, task).await?;
    let step = steps.iter().find(|step| step.name == *name && step.outcome.is_some());
    Ok(step.and_then(|step| kept_undo_warning(task, step).or_else(|| unhandled_signal_warning(task, step, &steps))))
}

/// Returns the warning for a step whose undo task was recorded for its first run.
fn kept_undo_warning(task: TaskId, step: &StepRecord) -> Option<String> {
    let name = step.name.escape_debug();
    let difference = if step.kind == StepKind::Children {
        "a child whose input has changed gets a new idempotency key, and its work may never be undone"
    } else {
        "the step keeps its idempotency key, but if its code does other work this time, only one run can be undone"
    };
    step.has_undo.then(|| {
        format!(
            "the rerun of `{name}` in {task} does not undo the first run, and keeps the undo task of that run: that \
             task has its old input, but `undone_value` returns the new value; {difference}; to undo the first run \
             instead, cancel {task} and submit it again"
        )
    })
}

/// Returns the warning for a wait that has taken a queued signal, if code or children have finished after it.
fn unhandled_signal_warning(task: TaskId, wait: &StepRecord, steps: &[StepRecord]) -> Option<String> {
    // `Run` is a step with the application's code. A patch only records which version of the code the workflow uses, so
    // it handles no signal.
    let is_work = |step: &StepRecord| matches!(step.kind, StepKind::Run | StepKind::Children) && !step.is_patch;
    let has_finished_later = |step: &StepRecord| step.outcome.is_some() && step.position() > wait.position();
    // `queued_as` is set only if the step has taken a signal from the queue.
    let later = steps.iter().filter(|step| wait.queued_as.is_some() && is_work(step) && has_finished_later(step));
    let (name, first) = (wait.name.escape_debug(), later.min_by_key(|step| step.position())?.name.escape_debug());
    Some(format!(
        "the rerun of `{name}` in {task} discards its signal and takes the next one, but the finished steps after it, \
         such as `{first}`, do not run again; if they handle the signal, the next one is never handled"
    ))
}
