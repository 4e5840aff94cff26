//! The requests from which a replay learns whether the handler has caught an error (W9 in `docs/internals/rules.md`).
//!
//! Without them, the cluster takes the last stored step for the one that ended the task.

use protocol::client::CallWork;
use protocol::state::{Operation, StepAction};

use crate::client::{ClientInternals as _, until_answered};
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// Blames the step whose stored error a handler has returned, if it is one, and those that have failed beside it. Also
/// blames the failures and timeouts on which the handler has built nothing.
pub(super) async fn blame_for(cx: &TaskCx, error: &TaskError) {
    let Some(journal) = cx.begun_journal() else { return };
    let mut steps = error.step().map(|step| journal.failed_with(step)).unwrap_or_default();
    steps.extend(journal.last_setbacks());
    for failed in steps {
        blame(cx, &failed).await;
    }
}

/// Tells the cluster of a new step before its code runs, if the handler has continued after a setback.
pub(super) async fn announce(cx: &TaskCx, step: &str) {
    if let Some(setbacks) = cx.journal().unannounced() {
        blame(cx, step).await;
        cx.journal().note_announced(setbacks);
    }
}

/// Names the step that is to blame if the attempt fails now. A refusal changes nothing for this attempt.
async fn blame(cx: &TaskCx, step: &str) {
    let operation =
        Operation::Step { task: cx.task(), name: step.into(), action: StepAction::Blame { fence: cx.fence() } };
    if cx.client().speaks(operation.since()).await.unwrap_or(true) {
        let _ = until_answered(cx.client(), CallWork::Write(operation)).await;
    }
}
