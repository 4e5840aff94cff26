//! Stores the winners of the races that a handler has decided, and builds the error that pauses a task whose code
//! decides a race differently in a later attempt.
//!
//! Suppose that the step `quote` beats the sleep `limit` in a `select!`. The attempt stores a **win**: the name `limit`
//! in the record of `quote`. Later attempts then keep that decision even if the code has changed, or pause the task if
//! they cannot.
//!
//! The handler never announces a race. The module `handler::races` infers it when the handler drops the future of one
//! step in reaction to the outcome of another. Its findings are in `journal.open().races`, where the *journal* is the
//! worker's in-memory record of the attempt's steps. `decide_race` notes a win there, and `store_wins` later sends the
//! noted wins to the cluster. `store_last_wins` does both when the handler fails.
//!
//! # Invariants
//!
//! * A race is stored before any work that begins after its decision.
//! * Races are stored in the order of their decisions. If the cluster refuses one, no later race is stored either,
//!   because a later attempt would mistake the gap for a change of the code. Only a task that fails permanently leaves
//!   races out.

use std::collections::BTreeSet;

use futures_util::FutureExt as _;
use protocol::client::CallWork;
use protocol::state::{Operation, StepAction, StepRecord, Suspension};

use super::active_step::quoted;
use super::dropped_signals::has_retry;
use crate::client::until_answered;
use crate::error::Error;
use crate::handler::journal::{StepJournal, StoringWins};
use crate::handler::races::{Contradiction, Win};
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// Notes the race that the handler has just decided, if there is one. Halts the handler if that contradicts an earlier
/// attempt.
pub(super) fn decide_race(journal: &StepJournal) {
    // `open` locks the journal's record of the steps that the handler is awaiting, which includes their races.
    let decided = journal.open().races.decide();
    if let Err(contradiction) = decided {
        journal.halt(pause_for(&contradiction));
    }
}

/// Waits until the cluster has all races that the handler has decided.
pub(super) async fn store_wins(cx: &TaskCx) -> Result<(), Error> {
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
    let mut wins = {
        let mut open = cx.journal().open();
        // The attempt reports its error even if this race contradicts an earlier one.
        let _ = open.races.decide();
        open.races.take_unstored()
    };
    wins.retain(|win| blamed.contains(&win.winner));
    if !wins.is_empty() && (!error.is_retryable() || !has_retry(cx).await) {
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

/// Returns the pause of a task whose code contradicts an earlier attempt.
pub(super) fn pause_for(contradiction: &Contradiction) -> TaskError {
    let what = match contradiction {
        Contradiction::Awaited { loser, winner } => {
            let (loser, winner) = (quoted(loser), quoted(winner));
            format!("{loser} has lost a race to {winner} in an earlier attempt, and could win it in this one")
        }
        Contradiction::Received { loser, winner } => {
            let (loser, winner) = (quoted(loser), quoted(winner));
            format!("{winner} wins a race against {loser}, whose outcome an earlier attempt has received")
        }
        Contradiction::Replaced { loser, winner, earlier } => {
            let (loser, winner, earlier) = (quoted(loser), quoted(winner), quoted(earlier));
            format!("{winner} wins a race against {loser}, but an earlier attempt saw {earlier} win")
        }
    };
    let why = format!("{what}; deploy the earlier code again, or put the change behind `patched`");
    // The first argument is the name of the step at which the task pauses. This pause names none.
    TaskError::suspended(Suspension::pause("", &why))
}
