//! Detects an idempotency key that belongs to another task type, or to a task that has ended without a result. Released
//! names call an idempotency key a `once_key`.
//!
//! All task types share their idempotency keys, and a program may rely on that to start only one of several tasks. So
//! such a submission succeeds and returns the existing task. Only the request for its result fails.

use protocol::TaskId;
use protocol::state::{TaskDetails, TaskSpec, TaskStage};

/// The idempotency key and the task type of a submission.
#[derive(Clone, Debug)]
pub struct KeyUse {
    /// The idempotency key.
    pub key: String,
    /// The submitted task type.
    pub kind: String,
}

impl KeyUse {
    /// Returns `None` for a task without an idempotency key.
    #[must_use]
    pub fn of(spec: &TaskSpec) -> Option<Self> {
        Some(Self { key: spec.once_key.clone()?, kind: spec.kind.clone() })
    }

    /// Returns a message if the key has led to a task of another type.
    #[must_use]
    pub fn conflict(&self, task: TaskId, found: &str) -> Option<String> {
        let Self { key, kind } = self;
        (kind != found).then(|| {
            format!("the idempotency key `{key}` belongs to {task} of the kind `{found}`, so `{kind}` does not run")
        })
    }
}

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
