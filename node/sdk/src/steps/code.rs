//! The steps whose code a handler runs.

use std::future::IntoFuture;
use std::time::Instant;

use api::text::key_of_step;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::state::{StepAction, StepKind, StepOutcome, StepRecord, TaskDefinition};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::blame::blame;
use super::order;
use super::turn::{Turn, is_finished, lost_right, undo_task};
use crate::error::Error;
use crate::handler::journal::StepCx;
use crate::handler::task::TaskHandler;
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::TaskError;
use crate::step_refusal::StepRefusal;
use crate::tasks::submit::Submit;

/// A step that is about to run. Await it to get its value. Created by [`TaskCx::step`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn charge(_key: &str, _cents: u64) -> Result<String, TaskError> { Ok(String::new()) }
/// #[task]
/// async fn refund(payment_key: String) -> Result<(), TaskError> {
///     println!("refund {payment_key}, if it was paid");
///     Ok(())
/// }
///
/// #[task]
/// async fn order(cx: &TaskCx, cents: u64) -> Result<String, TaskError> {
///     cx.step("charge", |step| charge(step.once_key(), cents)).undo::<refund>(cx.once_key_of("charge")).await
/// }
/// ```
#[must_use = "a step runs when this is awaited"]
pub struct Step<'a, T> {
    cx: &'a TaskCx,
    name: String,
    code: Code<'a, T>,
    undo: Option<Result<TaskDefinition, Error>>,
}

type Code<'a, T> = Box<dyn FnOnce(&'a StepCx) -> BoxFuture<'a, Result<T, TaskError>> + Send + 'a>;

impl TaskCx {
    /// Prepares a step: code whose value the cluster stores, as JSON of at most 256 KiB. Each attempt runs the handler
    /// from the top, but a step that has finished returns its stored value, and its code does not run.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn charge(_key: &str, _cart: &[String]) -> Result<String, TaskError> { Ok(String::new()) }
    /// #[task]
    /// async fn order(cx: &TaskCx, cart: Vec<String>) -> Result<(), TaskError> {
    ///     let payment = cx.step("charge", |step| charge(step.once_key(), &cart)).await?;
    ///     cx.step("book", |step| async {
    ///         step.effects().put(format!("payments/{payment}"), "paid")?.add("orders", 1)?;
    ///         Ok(())
    ///     })
    ///     .await
    /// }
    /// ```
    ///
    /// These rules hold for all steps, also for [sleeps](Self::sleep), [signals](Self::signal) and
    /// [children](Self::map):
    ///
    /// * Steps are found by their names, so the code may change while a task waits. A name has 1 to 128 bytes, and
    ///   occurs once in a task. A task has at most 1,000 steps.
    /// * Await one step at a time, in the handler itself: none inside another step, and none in a spawned task.
    /// * Code outside of steps runs again in each attempt. So clocks and random numbers belong inside steps.
    ///   Its [effects](TaskCx::effects) count only in the attempt that returns the result.
    /// * A `HashSet` or a `HashMap` has another order in each attempt, also as a stored value. The log of the task warns
    ///   of that. If the order matters, use a `BTreeSet`, a `BTreeMap` or a `Vec`.
    /// * In a full cluster, the attempt holds the value of a step until there is room, and says so in its output.
    /// * A step that ends the attempt does not return. The future of the handler is dropped there, which the handler
    ///   cannot catch. A wait does this, and so does each case in the table.
    ///
    /// | case | consequence |
    /// |---|---|
    /// | the code returns a retryable error, or panics | the attempt fails, and the next one runs this step again |
    /// | a `select!` or a timeout drops the step | the same; put timeouts inside the code |
    /// | a stored value cannot be decoded, or the cluster is too full to begin a step | the task pauses for a minute, uses no retry, and is shown as a problem |
    /// | a limit is exceeded, a name is repeated, or two steps overlap | the task fails for good |
    ///
    /// # Errors
    ///
    /// A [fatal](TaskError::fatal) error of the code is stored, and returned in this and each later attempt. The
    /// handler may catch it. A step in a spawned task returns a fatal error, and does nothing.
    pub fn step<'a, T, F>(
        &'a self,
        name: impl Into<String>,
        code: impl FnOnce(&'a StepCx) -> F + Send + 'a,
    ) -> Step<'a, T>
    where
        T: Serialize + DeserializeOwned + Send + 'a,
        F: Future<Output = Result<T, TaskError>> + Send + 'a,
    {
        Step { cx: self, name: name.into(), code: boxed(code), undo: None }
    }

    /// Returns the [once key](StepCx::once_key) of the step with this name, for example for the input of its undo task.
    #[must_use]
    pub fn once_key_of(&self, step: &str) -> String {
        key_of_step(self.step_key(), step)
    }
}

impl<T> Step<'_, T> {
    /// Sets the task that undoes the step. It is recorded before the code runs, and runs only if this task ends without
    /// a result. The last step is undone first. A task can have 64 such steps.
    ///
    /// The undo task may run although the side effect did not happen, and more than once. So its input should name the
    /// side effect, for example by [`TaskCx::once_key_of`].
    pub fn undo<H: TaskHandler<Input: Serialize>>(self, input: H::Input) -> Self {
        Self { undo: Some(undo_task::<H>(&input)), ..self }
    }

    /// Does the same as [`Self::undo`] for a task of any kind, with options. It cannot have a key, a start, a deadline,
    /// dependencies or limits.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let release = cx.client().submit_raw("release-seat", "17").retries(100);
    /// cx.step("reserve", |_| async { Ok(()) }).undo_with(release).await?;
    /// # Ok(()) }
    /// ```
    pub fn undo_with<U>(self, task: Submit<U>) -> Self {
        Self { undo: Some(task.into_definition()), ..self }
    }
}

impl<'a, T: Serialize + DeserializeOwned + Send + 'a> IntoFuture for Step<'a, T> {
    type Output = Result<T, TaskError>;
    type IntoFuture = BoxFuture<'a, Result<T, TaskError>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { cx, name, code, undo } = self;
            let (turn, known) = Turn::begin(cx, name, StepKind::Run).await?;
            if known.is_none() && undo.is_none() && cx.journal().has_setback() {
                blame(cx, &turn.name).await;
            }
            let record = match known.filter(is_finished) {
                Some(record) => record,
                None => run(&turn, code, undo).await,
            };
            let result = match turn.outcome(record.outcome).await {
                StepOutcome::Value(value) => {
                    let decoded = turn.decode::<T>("the stored value", &value).await;
                    order::check(&turn, || order::is_reordered(&decoded, &value));
                    Ok(decoded)
                }
                StepOutcome::Error(message) => Err(TaskError::stored(&turn.name, message)),
                _ => turn.pause_at("the stored step", &"it has neither a value nor an error").await,
            };
            turn.end();
            result
        })
    }
}

fn boxed<'a, T, F, C>(code: C) -> Code<'a, T>
where
    F: Future<Output = Result<T, TaskError>> + Send + 'a,
    C: FnOnce(&'a StepCx) -> F + Send + 'a,
    T: 'a,
{
    Box::new(move |step: &'a StepCx| -> BoxFuture<'a, Result<T, TaskError>> { code(step).boxed() })
}

/// Runs the code of a step, and stores its outcome.
async fn run<'a, T: Serialize + Send>(
    turn: &Turn<'a>,
    code: Code<'a, T>,
    undo: Option<Result<TaskDefinition, Error>>,
) -> StepRecord {
    let cx: &'a TaskCx = turn.cx;
    let fence = cx.fence();
    if let Some(undo) = undo {
        let by = Box::new(turn.accept(undo).await);
        turn.send(StepAction::Undo { fence, by }).await;
    }
    if cx.is_cancelled() {
        return turn.halt(lost_right()).await;
    }
    let (step, began) = (cx.journal().add_context(cx.once_key_of(&turn.name)), Instant::now());
    let returned = cx.effects().divert(&step.effects, async { code(step).await }).await.map(encode);
    let (took, effects) = (began.elapsed(), step.effects().take());
    let action = match returned {
        Ok(encoded) => StepAction::Store { fence, value: turn.accept(encoded).await.into(), effects, took },
        Err(error) if error.is_retryable() => turn.halt(error).await,
        // The cancellation may be the cause, and the next attempt must not take that for the outcome.
        Err(_) if cx.is_cancelled() => turn.halt(lost_right()).await,
        Err(error) => StepAction::Fail { fence, message: error.message().chars().take(MESSAGE_MAX).collect(), took },
    };
    turn.send(action).await
}

fn encode<T: Serialize>(value: T) -> Result<Vec<u8>, Error> {
    let value = serde_json::to_vec(&value)
        .map_err(|error| Error::Codec(format!("cannot convert its value to JSON: {error}")))?;
    StepRefusal::check_value(&value).map_err(Error::Step)?;
    Ok(value)
}

/// The length of an error that is sent, in characters. The cluster stores as many bytes.
const MESSAGE_MAX: usize = 4 * 1024;
