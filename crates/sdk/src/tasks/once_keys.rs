//! Detects an idempotency key that belongs to a task that has ended without a result. Released names call an
//! idempotency key a `once_key`.

use tenure_state::{TaskDetails, TaskStage};

/// Returns a message if an idempotency key has led to a task that has ended without a result. There is no message for a
/// key that Tenure has generated, because such a key only repeats the request that has submitted the task.
#[must_use]
pub fn note_if_unsuccessful(earlier: &TaskDetails) -> Option<String> {
    earlier.definition.chosen_key()?;
    let end = match earlier.stage {
        TaskStage::Failed => "has failed",
        TaskStage::Lost => "was lost",
        TaskStage::Cancelled => "was cancelled",
        _ => return None,
    };
    let id = earlier.task;
    let next = match earlier.replay {
        Some(replay) => format!("it was replayed as {replay}"),
        None if earlier.stage.is_dead() => format!("`tenure task replay {id}` runs it again"),
        None => format!("use another key, or free this one with `tenure task erase {id}`"),
    };
    Some(format!("nothing was submitted: {id} has this idempotency key, and {end}; {next}"))
}
