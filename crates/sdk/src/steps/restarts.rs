//! Restarts: a handler starts its task over with a new input, under the same id and idempotency key.
//!
//! A restart is opened like a step, as an `ActiveStep`, but never returns to the handler. It *halts* the attempt
//! instead: the code that polls the handler, called the *driver*, drops the handler and ends the attempt with a given
//! `TaskError`. Here that error is no failure, but a suspension that carries the new input.

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;
use tenure_state::{Restart, StepKind, Suspension};

use super::active_step::{ActiveStep, quoted};
use crate::canonical::Sorted;
use crate::handler::open_steps::StepPhase;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

impl TaskCx {
    /// Ends this attempt and restarts the task from the beginning, with a new input and no stored steps. The task keeps
    /// its id, its idempotency key and the signals that it has not consumed. Because the steps do not accumulate, a
    /// task can use restarts to loop for years.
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
    /// A restart makes the work so far final: the effects are committed, and none of the earlier steps is undone later.
    /// Children that are still running are cancelled.
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler. Otherwise it never returns.
    pub fn restart<'a, T: Send + 'a>(
        &'a self,
        input: &(impl Serialize + ?Sized),
    ) -> BoxFuture<'a, Result<T, TaskError>> {
        Box::pin(restart::<T>(self, serde_json::to_vec(&Sorted(input)).map(Bytes::from)))
    }

    /// Like [`Self::restart`], but takes the input as raw bytes.
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler.
    pub fn restart_raw<'a, T: Send + 'a>(&'a self, input: impl Into<Bytes>) -> BoxFuture<'a, Result<T, TaskError>> {
        Box::pin(restart::<T>(self, Ok(input.into())))
    }
}

async fn restart<T: Send>(cx: &TaskCx, input: serde_json::Result<Bytes>) -> Result<T, TaskError> {
    let active = ActiveStep::open(cx, "restart".into(), StepKind::Run)?;
    let work = async {
        // Read the stored steps, in case the restart is the first step of this attempt. The driver needs the waits
        // among them, to keep the restart from discarding their signals.
        active.load_records().await;
        // Yield to the driver. The later branches of a `join!` can then open their steps, so that `ending` sees them.
        active.wait_in_phase(StepPhase::Beginning).await;
        active.halt::<Result<T, TaskError>>(ending(&active, input)).await
    };
    active.run(work.boxed()).await
}

/// Returns the error that ends the attempt: the suspension that restarts the task, or a `mistake` if it cannot
/// restart. Such an error pauses a task with steps, and fails any other task permanently.
fn ending(active: &ActiveStep<'_>, input: serde_json::Result<Bytes>) -> TaskError {
    // `sibling` is the name of another step that is still open.
    if let Some(open) = active.sibling() {
        return TaskError::mistake(format!("the task restarts during the step {}; await that first", quoted(&open)));
    }
    match input {
        Ok(input) => TaskError::suspended(Suspension::Restart(Box::new(Restart::new(input)))),
        Err(error) => TaskError::mistake(format!("cannot convert the input of the restart to JSON: {error}")),
    }
}
