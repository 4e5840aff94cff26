//! The restart of a task under its id and its key (W19 in `docs/internals/rules.md`).

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::state::{Restart, StepKind, Suspension};
use serde::Serialize;

use super::turn::{Turn, quoted};
use crate::canonical::Sorted;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

impl TaskCx {
    /// Ends this attempt, and lets the task begin anew with this input and without steps. It keeps its id, its key and
    /// the signals that it has not taken. So a loop can run for years.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// # async fn charge(_key: &str, _user: &str) -> Result<(), TaskError> { Ok(()) }
    /// #[task]
    /// async fn subscription(cx: &TaskCx, user: String, month: u32) -> Result<u32, TaskError> {
    ///     cx.step("charge", |step| charge(step.once_key(), &user)).await?; // a new key in each round
    ///     match cx.signal("month").of("cancel").timeout(Duration::from_secs(30 * 24 * 3600)).await? {
    ///         Some(()) => Ok(month),
    ///         None => cx.restart(&(user, month + 1)).await,
    ///     }
    /// }
    /// ```
    ///
    /// The work so far is final: the effects are written, and no step is undone later. Children that still run are
    /// cancelled. A child or a member of a job must keep its input.
    ///
    /// # Errors
    ///
    /// Only in a spawned task. Otherwise this does not return.
    pub fn restart<'a, T: Send + 'a>(
        &'a self,
        input: &(impl Serialize + ?Sized),
    ) -> BoxFuture<'a, Result<T, TaskError>> {
        Box::pin(restart::<T>(self, serde_json::to_vec(&Sorted(input)).map(Bytes::from)))
    }

    /// Does the same as [`Self::restart`] with an input in bytes.
    ///
    /// # Errors
    ///
    /// Only in a spawned task.
    pub fn restart_raw<'a, T: Send + 'a>(&'a self, input: impl Into<Bytes>) -> BoxFuture<'a, Result<T, TaskError>> {
        Box::pin(restart::<T>(self, Ok(input.into())))
    }
}

async fn restart<T: Send>(cx: &TaskCx, input: serde_json::Result<Bytes>) -> Result<T, TaskError> {
    let turn = Turn::open(cx, "restart".into(), StepKind::Run)?;
    turn.run(async { turn.halt::<Result<T, TaskError>>(ending(&turn, input)).await }.boxed()).await
}

fn ending(turn: &Turn<'_>, input: serde_json::Result<Bytes>) -> TaskError {
    if let Some(open) = turn.sibling() {
        return TaskError::mistake(format!("the task restarts during the step {}; await that first", quoted(&open)));
    }
    match input {
        Ok(input) => TaskError::suspended(Suspension::Restart(Box::new(Restart::new(input)))),
        Err(error) => TaskError::mistake(format!("cannot convert the input of the restart to JSON: {error}")),
    }
}
