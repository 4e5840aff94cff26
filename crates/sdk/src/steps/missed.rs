//! The rule for changed code (W29 in `docs/internals/rules.md`): before a task begins a new step, returns, fails or
//! restarts, it must have reached all its stored steps. Otherwise it pauses.
//!
//! Suppose that an order was paid by `cheque`, and that a deployment replaces this step with `transfer`. The next
//! attempt comes to `transfer` without having reached `cheque`, so it pauses instead of paying twice.
//!
//! The cluster marks the steps that count as `is_required`, so this module knows nothing of checkpoints and replays.
//! `ActiveStep::claim_record` checks the rule before a new step, and `check_ending` at the end of an attempt.
//!
//! # Invariants
//!
//! * An attempt that has missed a step stores no race and withdraws no wait. So the earlier code finds the task's steps
//!   as it has left them.

use bytes::Bytes;
use tenure_state::Suspension;

use super::active_step::{load_steps, quoted};
use crate::handler::journal::Missed;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// Returns the reason for a pause, if the attempt has missed a step. `event` says what the code is about to do.
pub(super) fn why_missed(cx: &TaskCx, event: impl FnOnce() -> String) -> Option<String> {
    let missed = cx.journal().missed()?;
    let event = event();
    Some(match missed {
        Missed::Step(name) => format!(
            "the code {event} without reaching the stored step {}; {REMEDY}; if the code is unchanged, make it \
             deterministic between steps",
            quoted(&name)
        ),
        Missed::Race { winner, loser } => format!(
            "the code {event} without repeating the race that {} has won against {}; {REMEDY}; {USE_FIRST}",
            quoted(&winner),
            quoted(&loser)
        ),
    })
}

/// Returns the pause of a handler that awaits nothing but the loser of a stored race.
pub(super) fn pause_at_loser(loser: &str, winner: &str) -> TaskError {
    let (loser, winner) = (quoted(loser), quoted(winner));
    TaskError::pause(format!(
        "{loser} has lost a race to {winner} in an earlier attempt, and could win it in this one; {REMEDY}; {USE_FIRST}"
    ))
}

/// Applies the rule to the way in which an attempt of a task with stored steps ends.
pub(super) async fn check_ending(cx: &TaskCx, ending: Result<Bytes, TaskError>) -> Result<Bytes, TaskError> {
    let event = match &ending {
        Ok(_) => "returns",
        Err(error) if matches!(error.suspension(), Some(Suspension::Restart(_))) => "restarts",
        Err(error) if error.suspension().is_none() && error.decline().is_none() => "fails",
        Err(_) => return ending,
    };
    // The handler may have ended before its first step. If the steps cannot be read, the attempt cannot be checked.
    if let Err(error) = cx.journal().loaded.get_or_try_init(|| load_steps(cx)).await {
        return Err(TaskError::pause(format!("cannot read the stored steps: {error}")));
    }
    match (why_missed(cx, || event.to_owned()), ending) {
        (None, ending) => ending,
        // A retry may get further.
        (Some(why), Err(error)) if error.suspension().is_none() => {
            let why = format!("{why}; the error was: {error}");
            Err(error.pausing_if_final(why))
        }
        (Some(why), _) => Err(TaskError::pause(why)),
    }
}

const REMEDY: &str = "deploy the earlier code again, or put the change behind `patched`";

const USE_FIRST: &str = "`first` decides a race in one step";
