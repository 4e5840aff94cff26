//! The requests from which a replay learns whether the handler has caught an error.
//!
//! Suppose that a step has failed. If the handler has caught the error and continued, a replay must keep the error to
//! take the same branch. If the error has ended the task, a replay must run the step again. So the attempt **blames**
//! the steps that a replay should repeat. Without these requests, the cluster assumes that the last stored step ended
//! the task.
//!
//! The same request also **announces** a new step before its code runs. Even if that step never stores an outcome, a
//! replay and `patched` then know that the handler got this far, and that the step may have done its work.

use tenure_protocol::client::CallWork;
use tenure_state::{Operation, StepAction};

use super::wins::store_last_wins;
use crate::client::until_answered;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// Blames the step whose stored error the handler has returned, if any, and the steps that have failed concurrently
/// with it. Also blames the failures and timeouts after which the handler has begun no further step.
pub(super) async fn blame_for(cx: &TaskCx, error: &TaskError) {
    let Some(journal) = cx.begun_journal() else { return };
    let mut steps = error.step().map(|step| journal.failed_with(step)).unwrap_or_default();
    steps.extend(journal.last_setbacks());
    store_last_wins(cx, error, &steps).await;
    for failed in steps {
        blame(cx, &failed).await;
    }
}

/// Names the step that is to blame if the attempt fails now. A refusal changes nothing for this attempt.
pub(super) async fn blame(cx: &TaskCx, step: &str) {
    let operation =
        Operation::Step { task: cx.task(), name: step.into(), action: StepAction::Blame { fence: cx.fence() } };
    let _ = until_answered(cx.client(), CallWork::Write(operation)).await;
}
