//! Stores the winners of the races that a handler has decided.
//!
//! Suppose that the step `quote` beats the sleep `limit` in a `select!`. The attempt stores a **win**: the name `limit`
//! in the record of `quote`. Later attempts then keep that decision even if the code has changed, or pause the task if
//! they cannot.
//!
//! The handler never announces a race. The module `handler::races` infers it when the handler drops the future of one
//! step in reaction to the outcome of another. Its findings are in `journal.open().races`, where the *journal* is the
//! worker's in-memory record of the attempt's steps. `Races::decide` notes a win there, and `store_wins` later sends
//! the noted wins to the cluster. `store_last_wins` does both when the handler fails.
//!
//! # Invariants
//!
//! * A race is stored before any work that begins after its decision.
//! * Races are stored in the order of their decisions. If the cluster refuses one, no later race is stored either,
//!   because a later attempt would mistake the gap for a change of the code. Only a task that fails permanently leaves
//!   races out.

use std::collections::BTreeSet;

use futures_util::FutureExt as _;
use tenure_protocol::client::CallWork;
use tenure_state::{Operation, StepAction, StepRecord};

use super::endings::is_final;
use crate::client::until_answered;
use crate::error::Error;
use crate::handler::journal::StoringWins;
use crate::handler::races::Win;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// Waits until the cluster has all races that the handler has decided, unless the attempt has missed a step.
pub(super) async fn store_wins(cx: &TaskCx) -> Result<(), Error> {
    if cx.journal().missed().is_some() {
        return Ok(());
    }
    let wins = cx.journal().open().races.take_unstored();
    // The requests form one shared future, so they continue even if the handler drops the step that began them. New
    // wins are chained behind the earlier ones, and a caller without new wins still waits for those.
    let storing = {
        let mut storing = cx.journal().storing_wins.lock();
        if !wins.is_empty() {
            let earlier = storing.take();
            *storing = Some(send(cx, earlier, wins));
        }
        storing.clone()
    };
    match storing {
        Some(storing) => storing.await,
        None => Ok(()),
    }
}

/// Stores the races that the `blamed` steps have won, if this error fails the task permanently. These are the steps
/// that are responsible for the error, so a replay repeats them. It must then restart the timers that have lost to
/// them, and finds these timers in the stored wins.
///
/// Other races are left out. An error drops all steps that the handler still awaits, even in a `try_join!`, so these
/// steps look like losers although there was no race. If that were stored, a later attempt that awaits them would
/// pause.
pub(super) async fn store_last_wins(cx: &TaskCx, error: &TaskError, blamed: &BTreeSet<String>) {
    let mut wins = cx.journal().open().races.take_unstored();
    wins.retain(|win| blamed.contains(&win.winner));
    if !wins.is_empty() && is_final(cx, error).await {
        let earlier = cx.journal().storing_wins.lock().take();
        let _ = send(cx, earlier, wins).await;
    }
}

/// Returns a shared future that waits for the `earlier` requests, and then stores these wins.
fn send(cx: &TaskCx, earlier: Option<StoringWins>, wins: Vec<Win>) -> StoringWins {
    let (client, task, fence) = (cx.client().clone(), cx.task(), cx.fence());
    let requests = async move {
        if let Some(earlier) = earlier {
            earlier.await?;
        }
        // `is_open` is true if the handler can still await one of the losers later.
        for Win { winner: name, losers, is_open } in wins {
            let action = StepAction::Win { fence, losers, is_open };
            let answer = until_answered(&client, CallWork::Write(Operation::Step { task, name, action })).await?;
            // The conversion fails unless the cluster has responded with the winner's record.
            StepRecord::try_from(answer)?;
        }
        Ok(())
    };
    requests.boxed().shared()
}
