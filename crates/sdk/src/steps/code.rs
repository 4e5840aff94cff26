//! Steps that run a piece of the handler's code and store its value, as opposed to steps that only wait.
//!
//! The first half of this file is the public builder. `Step::outcome` is where an awaited step begins: it returns the
//! stored outcome, or calls `try_once`. A **try** is one execution of the step's code. An attempt makes at most one try
//! of each step.
//!
//! An `ActiveStep` is the step while the handler awaits it. Its `send` stores a change in the cluster, and `park` waits
//! until the stored record is ready, which may suspend the attempt. Its `halt` ends the attempt with an error and never
//! returns, because the handler's future is dropped. The *journal* holds what the attempt knows about the task's steps.

use std::future::IntoFuture;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_api::text::key_of_step;
use tenure_state::{StepAction, StepKind, StepOutcome, StepRecord, Suspension, TaskDefinition};

use super::active_step::{ActiveStep, is_finished, revoked, undo_task};
use super::blame::blame;
use super::endings::is_in_workflow;
use super::order;
use super::tries::Tries;
use crate::error::Error;
use crate::handler::conversions::IntoTaskError;
use crate::handler::journal::StepCx;
use crate::handler::open_steps::StepPhase;
use crate::handler::task::{TaskHandler, decode};
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::{ErrorCause, TaskError};
use crate::step_refusal::StepRefusal;
use crate::tasks::submit::Submit;

/// A builder for a step. Await it to run the step and get its value. Created by [`TaskCx::step`].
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
    code: StepCode<'a, T>,
    undo: Option<Result<TaskDefinition, Error>>,
    /// The step's own options for retries and its timeout. Without them, a retryable error ends the attempt.
    tries: Option<Tries>,
    /// True if the step stores the answer of [`TaskCx::patched`].
    is_patch: bool,
}

type StepCode<'a, T> = Box<dyn FnOnce(&'a StepCx) -> BoxFuture<'a, Result<T, TaskError>> + Send + 'a>;

impl TaskCx {
    /// Prepares a step: a named piece of code whose value the cluster stores, as JSON of at most 256 KiB. Steps turn a
    /// task into a durable workflow. Every attempt runs the handler from the beginning, but a step that has already
    /// finished returns its stored value without running its code again.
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
    /// The following rules apply to all steps, including [sleeps](Self::sleep), [signals](Self::signal) and
    /// [child tasks](Self::map):
    ///
    /// * Steps are identified by name. A name has 1 to 128 bytes and must be unique within the task; in a loop, add the
    ///   index to the name. A task can have up to 1,000 steps.
    /// * Before a task begins a new step, returns, fails or restarts, it must have reached all its stored steps.
    ///   Otherwise it pauses. So use [`Self::patched`] to change code that a task has passed.
    /// * Await every step in the handler itself, not inside another step or in a spawned task.
    /// * Steps run concurrently in `join!`, `try_join!`, `join_all` and `select!`. The cluster stores the order in
    ///   which they finish, so every attempt sees the same order, and the same winner of a `select!`.
    /// * `select!` drops the steps that have lost, and `try_join!` drops the other steps when one fails. Their code
    ///   stops where it is, and does not run again. Their undo tasks stay recorded.
    /// * A `select!` that is decided keeps its winner, or the task pauses. A step counts as a loser when it is dropped,
    ///   so pass the futures by value.
    /// * Give a wait its own `timeout`. A `tokio::time::timeout` around a wait pauses the task when it expires, or
    ///   after 30 seconds. So does any other future that stays pending for that long while a branch waits.
    /// * Put all slow work into steps inside `FuturesUnordered`, `buffered` or a `join_all` of more than 30 futures,
    ///   while a branch awaits `cx.cancelled()`, and while a step waits for its retry. In these cases, Tenure cannot
    ///   tell whether a branch is busy outside of steps, and suspends the task after one second.
    /// * Code outside of steps runs again in every attempt, so read clocks and generate random numbers only inside
    ///   steps. [Effects](TaskCx::effects) that are added outside of steps are committed only by the attempt that
    ///   returns the result.
    /// * A `HashSet` or a `HashMap` has a different iteration order in every attempt, even if it is the stored value of
    ///   a step. The task's log warns about this. If the order matters, use a `BTreeSet`, a `BTreeMap` or a `Vec`.
    /// * If the cluster is full, the attempt keeps the value of a step in memory until there is space to store it, and
    ///   says so in its log.
    /// * A step that ends the attempt does not return. The handler's future is dropped at that point, and the handler
    ///   cannot catch this. It happens at a wait, and when the code of a step without its own [retries](Step::retries)
    ///   returns a retryable error. Steps that are running concurrently finish first.
    /// * Once a task has stored a step, it [pauses](TaskError::pause) instead of failing if it exceeds a limit, breaks
    ///   one of these rules, panics outside of a step, or cannot decode a stored value. It also pauses if a
    ///   retryable error between steps has used up its retries. Nothing is undone.
    ///
    /// # Errors
    ///
    /// If the code returns a [fatal](TaskError::fatal) error, the error is stored, and the step returns it in this
    /// attempt and in every later attempt. The handler may catch it. A step that is awaited in a spawned task does
    /// nothing and returns a fatal error.
    pub fn step<'a, T, F>(
        &'a self,
        name: impl Into<String>,
        code: impl FnOnce(&'a StepCx) -> F + Send + 'a,
    ) -> Step<'a, T>
    where
        T: Serialize + DeserializeOwned + Send + 'a,
        F: Future<Output = Result<T, TaskError>> + Send + 'a,
    {
        Step { cx: self, name: name.into(), code: boxed(code), undo: None, tries: None, is_patch: false }
    }

    /// Like [`Self::step`], but the code can return any error type that a task may return, such as `anyhow::Error`.
    pub fn try_step<'a, T, E, F, Via>(
        &'a self,
        name: impl Into<String>,
        code: impl FnOnce(&'a StepCx) -> F + Send + 'a,
    ) -> Step<'a, T>
    where
        T: Serialize + DeserializeOwned + Send + 'a,
        E: IntoTaskError<Via>,
        F: Future<Output = Result<T, E>> + Send + 'a,
    {
        self.step(name, move |step| async move { code(step).await.map_err(E::into_task_error) })
    }

    /// Returns true if this task should run new code at this point, and false if it passed the point before the code
    /// was deployed. The answer is stored as a [step](Self::step) with this name, so it is the same in every attempt.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn screen() -> Result<(), TaskError> { Ok(()) }
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// if cx.patched("with screening").await? {
    ///     cx.step("screen", |_| screen()).await?; // not for orders that were already paid
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler.
    pub fn patched(&self, name: impl Into<String>) -> BoxFuture<'_, Result<bool, TaskError>> {
        // `is_behind` means that an earlier attempt has reached a step that this one has not. That attempt must have
        // passed this point with the old code.
        Step { is_patch: true, ..self.step(name, |_| async { Ok(!self.journal().is_behind()) }) }.into_future()
    }

    /// Returns the [idempotency key](StepCx::once_key) of the step with this name. You can use it as the input of the
    /// step's undo task, for example.
    #[must_use]
    pub fn once_key_of(&self, step: &str) -> String {
        key_of_step(self.step_key(), step)
    }
}

impl<T> Step<'_, T> {
    /// Sets the step's undo task: its compensation, as in a saga. The undo task is recorded before the step's code
    /// runs, and it runs only if this task finishes without a result. Steps are undone in reverse order. A task can
    /// have up to 64 steps with undo tasks.
    ///
    /// The undo task may run more than once, and it may run although the side effect never happened. Its input should
    /// therefore identify the side effect, for example by the key from [`TaskCx::once_key_of`]. It can read the value
    /// of the step with [`TaskCx::undone_value`].
    pub fn undo<H: TaskHandler<Input: Serialize>>(self, input: H::Input) -> Self {
        Self { undo: Some(undo_task::<H>(&input)), ..self }
    }

    /// Like [`Self::undo`], but for an undo task of any type, with options. The undo task cannot have an idempotency
    /// key, a start time, a deadline, dependencies or limits.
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

    pub(super) fn undone_by(self, undo: Option<Result<TaskDefinition, Error>>) -> Self {
        Self { undo, ..self }
    }

    /// Sets how many times the step's code is retried after a retryable error, a panic or a timeout. These retries do
    /// not use up the task's own retries, and the task sleeps between them. If the last try fails, its error is stored,
    /// and the handler may catch it.
    ///
    /// If you set a backoff or a timeout without calling this method, the step has 3 retries. A retry waits for any
    /// steps that are running concurrently.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// # async fn send() -> Result<(), TaskError> { Ok(()) }
    /// # async fn example(cx: &TaskCx) {
    /// if let Err(error) = cx.step("mail", |_| send()).retries(2).timeout(Duration::from_secs(10)).await {
    ///     cx.log(error.message());
    /// }
    /// # }
    /// ```
    pub fn retries(mut self, retries: u32) -> Self {
        self.tries.get_or_insert_default().retries = Some(retries);
        self
    }

    /// Sets the delay before the first [retry](Self::retries). The default is one second. The delay doubles with every
    /// further retry.
    pub fn backoff(mut self, first: Duration) -> Self {
        self.tries.get_or_insert_default().backoff = Some(first);
        self
    }

    /// Sets the maximum delay before a [retry](Self::retries). The default is one hour.
    pub fn backoff_max(mut self, longest: Duration) -> Self {
        self.tries.get_or_insert_default().backoff_max = Some(longest);
        self
    }

    /// Sets the time limit for one try of the step's code. When the limit is reached, the code is dropped, and the try
    /// counts as failed. See [`Self::retries`].
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.tries.get_or_insert_default().timeout = Some(limit);
        self
    }
}

impl<'a, T: Serialize + DeserializeOwned + Send + 'a> Step<'a, T> {
    /// Returns the stored outcome. Runs the code if there is none.
    async fn outcome(self, active: &ActiveStep<'_>) -> Result<T, TaskError> {
        let claimed = if self.is_patch { active.claim_patch().await } else { active.claim_record().await };
        let stored = match claimed {
            // An earlier try has failed, and the delay before the next one has not passed yet.
            Some(record) if record.is_resting => Some(active.park(StepPhase::Parked).await),
            stored => stored,
        };

        // Run the code, unless the step has an outcome.
        let record = match stored {
            Some(record) if is_finished(&record) => record,
            unfinished => self.try_once(active, unfinished.map(|record| record.tries)).await,
        };
        // The step's writes are newer than effects on the same keys that the handler has added before it, so those are
        // dropped.
        active.cx.effects().supersede(&record.written);

        // Convert the stored outcome into the value or the error that the handler gets.
        match active.wait_for_outcome(record).await.outcome {
            Some(StepOutcome::Value(value)) => match decode::<T>(&value) {
                Ok(decoded) => {
                    // A value such as a `HashSet` iterates in another order in each attempt, which gets a warning.
                    order::warn_if_reordered(active, || order::is_reordered(&decoded, &value));
                    Ok(decoded)
                }
                Err(error) => active.pause_at_unreadable("the stored value", &error).await,
            },
            Some(StepOutcome::Error(message)) => Err(TaskError::stored(&active.name, message)),
            _ => active.pause_at_unreadable("the stored step", &"it has neither a value nor an error").await,
        }
    }

    /// Runs the code, and stores its outcome. `failed_tries` is the number of earlier tries, if the step has a record.
    async fn try_once(self, active: &ActiveStep<'_>, failed_tries: Option<u32>) -> StepRecord {
        let Self { cx, code, undo, tries, is_patch, .. } = self;
        let fence = cx.fence();
        hand_over_if_draining(active).await;

        // Before the code runs, record the step's undo task, if it has one.
        if let Some(undo) = undo {
            let by = Box::new(active.value_or_halt(undo).await);
            active.send(StepAction::Undo { fence, by }).await;
        } else if failed_tries.is_none() && !is_patch {
            // The code may be interrupted after its side effect, so the cluster must know of the step beforehand.
            // `blame` records it as the step that is responsible if the attempt fails.
            blame(cx, &active.name).await;
        }

        // Run the code with a context of its own, `step`. The flag `began_code` lets the attempt notice if the handler
        // drops this step in the middle of its code.
        await_lease(active).await;
        active.began_code.get_or_init(|| ());
        let (step, began) = (cx.journal().add_context(cx.once_key_of(&active.name)), Instant::now());
        let running = with_timeout_and_panic_guard(
            async move { code(step).await }.boxed(),
            tries.and_then(|tries| tries.timeout),
        );
        // Effects that the code adds through the task's context belong to this step, too.
        let returned = cx.effects().divert(&step.effects, running).await.map(encode);
        let (took, effects) = (began.elapsed(), step.effects().take());

        // Store the outcome. The outer result comes from the code, and the inner result from encoding its value.
        match returned {
            Ok(Ok(value)) if is_patch => active.send(StepAction::Patch { fence, value: value.into() }).await,
            Ok(Ok(value)) => active.send(StepAction::Store { fence, value: value.into(), effects, took }).await,
            // The value cannot be stored, which ends the attempt.
            Ok(Err(error)) => active.refuse_outcome(error).await,
            Err(error) => {
                handle_failed_try(active, error, tries, failed_tries.unwrap_or(0).saturating_add(1), took).await
            }
        }
    }
}

impl<'a, T: Serialize + DeserializeOwned + Send + 'a> IntoFuture for Step<'a, T> {
    type Output = Result<T, TaskError>;
    type IntoFuture = BoxFuture<'a, Result<T, TaskError>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let active = ActiveStep::open(self.cx, self.name.clone(), StepKind::Run)?;
            active.run(self.outcome(&active).boxed()).await
        })
    }
}

fn boxed<'a, T, F, C>(code: C) -> StepCode<'a, T>
where
    F: Future<Output = Result<T, TaskError>> + Send + 'a,
    C: FnOnce(&'a StepCx) -> F + Send + 'a,
    T: 'a,
{
    Box::new(move |step: &'a StepCx| -> BoxFuture<'a, Result<T, TaskError>> { code(step).boxed() })
}

/// Suspends the attempt if its worker is draining, so that another worker continues with the task. Each attempt stores
/// at least one outcome first, so the task always makes progress.
async fn hand_over_if_draining(active: &ActiveStep<'_>) {
    let (cx, journal) = (active.cx, active.cx.journal());
    let is_draining = journal.is_draining() || cx.lease().is_some_and(|lease| lease.is_leaving);
    // `may_repeat` is false for a task that runs at most once, which cannot continue elsewhere.
    if is_draining
        && cx.may_repeat
        && let Some(ended) = journal.last_ended()
    {
        // The task waits for a step that has already ended, so it can continue immediately.
        active.halt::<()>(TaskError::suspended(Suspension::Wait(ended))).await;
    }
}

/// Waits until the clock shows that the worker's lease is valid. If the process was frozen, another attempt may have
/// stored the step meanwhile.
async fn await_lease(active: &ActiveStep<'_>) {
    let cx = active.cx;
    while !cx.is_cancelled() && cx.lease().is_some_and(|lease| lease.is_expired_for(cx.survive_outage())) {
        tokio::time::sleep(LEASE_PAUSE).await;
    }
    if cx.is_cancelled() {
        active.halt::<()>(revoked()).await;
    }
}

/// Turns a panic or the timeout of code into a retryable error.
async fn with_timeout_and_panic_guard<T>(
    code: BoxFuture<'_, Result<T, TaskError>>,
    limit: Option<Duration>,
) -> Result<T, TaskError> {
    let limit = limit.unwrap_or(Duration::MAX);
    match tokio::time::timeout(limit, AssertUnwindSafe(code).catch_unwind()).await {
        Ok(Ok(returned)) => returned,
        Ok(Err(panic)) => Err(TaskError::panicked(panic)),
        Err(_) => Err(TaskError::retry(format!("timed out after {limit:?}"))),
    }
}

/// Handles the error of the try with this number. Returns only if the error is stored as the outcome of the step.
/// `tries` has the step's own retry options, if it has any.
async fn handle_failed_try(
    active: &ActiveStep<'_>,
    error: TaskError,
    tries: Option<Tries>,
    number: u32,
    took: Duration,
) -> StepRecord {
    // A suspension ends the attempt. So does a retryable error if the step has no retries of its own.
    if error.suspension().is_some() || (error.is_retryable() && tries.is_none()) {
        return active.halt(error).await;
    }
    // The cancellation may have caused the error, so it must not be stored as the step's outcome.
    if active.cx.is_cancelled() {
        return active.halt(revoked()).await;
    }
    // The code has exceeded a limit or broken a rule of Tenure. That pauses the task, instead of becoming the step's
    // outcome. The cause `Outcome` makes the pause last until a client resumes the task, because each automatic attempt
    // would run the code again.
    if error.fault() == ErrorCause::Rule && is_in_workflow(active.cx) {
        return active.halt(error.caused_by(ErrorCause::Outcome).at(&active.name)).await;
    }

    // Store the error as the step's outcome if no retry follows, and otherwise store the delay before the retry.
    let (fence, message) = (active.cx.fence(), error.message().chars().take(MESSAGE_MAX).collect::<String>());
    let Some(pause) = tries.and_then(|tries| tries.pause_after(number, &error)) else {
        return active.send(StepAction::Fail { fence, message, took }).await;
    };
    active.send(StepAction::Retry { fence, tries: number, message, pause }).await;
    // The code is an `FnOnce`, so the next try needs a new attempt, for which a `Deferred` step waits.
    active.park(StepPhase::Deferred).await
}

/// Returns the JSON of a value, if later attempts can read it.
fn encode<T: Serialize + DeserializeOwned>(value: T) -> Result<Vec<u8>, Error> {
    let value = serde_json::to_vec(&value)
        .map_err(|error| Error::Codec(format!("cannot convert its value to JSON: {error}")))?;
    StepRefusal::check_value(&value).map_err(Error::Step)?;
    decode::<T>(&value).map_err(|error| Error::Codec(format!("its value cannot be read back from JSON: {error}")))?;
    Ok(value)
}

/// The length of an error that is sent, in characters. The cluster stores at most this number of bytes.
const MESSAGE_MAX: usize = 4 * 1024;

/// The time between two checks of a lease that has expired.
const LEASE_PAUSE: Duration = Duration::from_millis(20);
