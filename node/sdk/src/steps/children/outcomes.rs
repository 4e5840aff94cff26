//! The outcomes of children that have ended.

use std::fmt;

use protocol::TaskId;
use protocol::state::TaskView;

use super::commands::Commands;
use super::pause;
use crate::error::{Error, TaskEnd};
use crate::handler::task_error::TaskError;
use crate::steps::order;
use crate::steps::turn::Turn;
use crate::tasks::submit::{Decode, outcome};

/// A child that has ended without a result.
///
/// As the error of a handler, it is [permanent](TaskError::fatal), because each attempt gets the same outcomes. Like
/// [`TaskError`], it does not implement `Error`. Otherwise `?` would turn it into a retryable failure.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// for outcome in cx.map_raw("mails", "mail", ["ada", "bob"]).await? {
///     match outcome {
///         Err(error) if matches!(error.end, TaskEnd::Cancelled(_)) => println!("{} is not needed", error.task),
///         other => println!("{} bytes", other?.len()),
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChildError {
    /// The id of the child.
    pub task: TaskId,
    /// The way in which it has ended.
    pub end: TaskEnd,
    step: String,
}

impl fmt::Display for ChildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the child {} {}", self.task, self.end)
    }
}

impl From<ChildError> for TaskError {
    fn from(error: ChildError) -> Self {
        Self::stored(&error.step, error.to_string())
    }
}

/// Returns the outcomes of these children, in their order.
pub(super) async fn read<T: Send>(
    turn: &Turn<'_>,
    children: Vec<TaskView>,
    decode: Decode<T>,
    is_reordered: fn(&[u8]) -> bool,
) -> Vec<Result<T, ChildError>> {
    let (mut outcomes, mut commands) = (Vec::new(), Commands::new(turn.cx.client()));
    for mut child in children {
        let task = child.id;
        if let Err(error) = commands.complete(&mut child).await {
            return pause(turn, &format!("the output of the child {task} cannot be read: {error}")).await;
        }
        let decoded =
            outcome(child.state).inspect(|output| order::check(turn, || is_reordered(output))).and_then(decode);
        let ended = match decoded {
            Ok(output) => Ok(output),
            Err(Error::Task(end)) => Err(ChildError { task, end, step: turn.name.clone() }),
            Err(error) => turn.pause_at(&format!("the result of the child {task}"), &error).await,
        };
        outcomes.push(ended);
    }
    outcomes
}
