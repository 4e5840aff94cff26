//! The withdrawal of waits that the handler has dropped or has not reached.
//!
//! Suppose that a wait for the signal `item` loses a `select!`. The wait is still open in the cluster, and would take
//! the next `item`, which a later wait expects. So the attempt **withdraws** it before any new work, and before it ends
//! with a result, a restart or a sleep. A signal that the wait has already taken returns to the queue.
//!
//! # Invariants
//!
//! * One batch of withdrawals is in flight at a time. Every step that waits for the batch also polls it, so the handler
//!   may drop any of these steps, or stop polling it.
//! * No step takes its stored record while a batch is in flight.

use futures_util::FutureExt as _;
use tenure_protocol::client::CallWork;
use tenure_state::{Operation, StepAction, StepRecord};

use crate::client::until_answered;
use crate::handler::journal::Withdrawals;
use crate::handler::task_cx::TaskCx;

/// Withdraws the waits that the attempt does not await.
pub(super) async fn withdraw_waits(cx: &TaskCx) {
    while let Some(batch) = cx.journal().begin_withdrawals(|waits| send(cx, waits)) {
        finish(cx, batch).await;
    }
}

/// Waits until no withdrawal is in flight.
pub(super) async fn await_withdrawals(cx: &TaskCx) {
    while let Some(batch) = cx.journal().withdrawals() {
        finish(cx, batch).await;
    }
}

/// Waits for a batch of withdrawals, and gives the resulting records to the journal.
async fn finish(cx: &TaskCx, batch: Withdrawals) {
    let records = batch.clone().await;
    cx.journal().note_withdrawn(&batch, records);
}

/// Returns a future that withdraws these waits. Each name comes with true if the handler has dropped the wait.
fn send(cx: &TaskCx, waits: Vec<(String, bool)>) -> Withdrawals {
    let (client, task, fence) = (cx.client().clone(), cx.task(), cx.fence());
    let requests = async move {
        let mut records = Vec::new();
        for (name, is_cancelled) in waits {
            let action = StepAction::Withdraw { fence, is_cancelled, requeued_as: None };
            let answer = until_answered(&client, CallWork::Write(Operation::Step { task, name, action })).await;
            // It is refused only if the wait never began, or if the attempt is revoked, which its next request shows.
            records.extend(answer.ok().and_then(|answer| StepRecord::try_from(answer).ok()));
        }
        records
    };
    requests.boxed().shared()
}
