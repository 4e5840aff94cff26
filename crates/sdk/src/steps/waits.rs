//! Sleeps and signals: the steps that wait for a time or for a client.
//!
//! Most of this file is the public interface. Sleeps and timers are carried out by the two functions at the end. A wait
//! for a signal is carried out by `First`, the race for the first of several signals, with only one competitor.

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use tenure_state::{StepAction, StepKind, When};

use super::active_step::ActiveStep;
use super::first::First;
use super::started::Started;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;
use crate::tasks::schedules::unix_time;

/// A builder for a wait for a signal. Await it to get the signal's value, or add a [timeout](Self::timeout). Created by
/// [`TaskCx::signal`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use tenure::prelude::*;
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// let answer: Option<String> = cx.signal("approval").timeout(Duration::from_secs(3 * 24 * 3600)).await?;
/// if answer.as_deref() != Some("yes") {
///     return Err(TaskError::fatal("the order was not approved"));
/// }
/// # Ok(()) }
/// ```
#[must_use = "the wait begins when this is awaited"]
pub struct Signal<'a, T> {
    cx: &'a TaskCx,
    /// The name of the step that waits.
    name: String,
    /// The name of the signal.
    source: String,
    value: PhantomData<fn() -> T>,
}

impl TaskCx {
    /// Sleeps for up to a year, without occupying a slot, a permit or a process. The sleep is a [step](Self::step): it
    /// ends the current attempt, and returns in the next attempt. The wake-up time is fixed when the task first reaches
    /// the sleep, and is measured in cluster time.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use tenure::prelude::*;
    /// #[task]
    /// async fn remind(cx: &TaskCx, user: String) -> Result<(), TaskError> {
    ///     cx.sleep("one week", Duration::from_secs(7 * 24 * 3600)).await?;
    ///     println!("remind {user}");
    ///     Ok(())
    /// }
    /// ```
    ///
    /// [`Client::skip_wait`](crate::client::Client::skip_wait) ends a sleep early.
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler.
    pub fn sleep(&self, name: impl Into<String>, duration: Duration) -> BoxFuture<'_, Result<(), TaskError>> {
        Box::pin(sleep(self, name.into(), When::In(duration)))
    }

    /// Like [`Self::sleep`], but sleeps until a point in time, according to the master's wall clock.
    ///
    /// ```no_run
    /// # use std::time::SystemTime;
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx, departure: SystemTime) -> Result<(), TaskError> {
    /// cx.sleep_until("departure", departure).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler.
    pub fn sleep_until(&self, name: impl Into<String>, date: SystemTime) -> BoxFuture<'_, Result<(), TaskError>> {
        Box::pin(sleep(self, name.into(), When::At(unix_time(date))))
    }

    /// Starts a timer, which is a [sleep](Self::sleep) that the task does not wait for yet. For example, one timer can
    /// be the common deadline of several [races](Self::first).
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler.
    pub fn timer(
        &self,
        name: impl Into<String>,
        duration: Duration,
    ) -> BoxFuture<'_, Result<Started<'_, ()>, TaskError>> {
        Box::pin(timer(self, name.into(), When::In(duration)))
    }

    /// Like [`Self::timer`], but the timer expires at a point in time, according to the master's wall clock.
    ///
    /// # Errors
    ///
    /// Fails only if it is awaited in a spawned task instead of the handler.
    pub fn timer_until(
        &self,
        name: impl Into<String>,
        date: SystemTime,
    ) -> BoxFuture<'_, Result<Started<'_, ()>, TaskError>> {
        Box::pin(timer(self, name.into(), When::At(unix_time(date))))
    }

    /// Prepares a wait for a value that a client sends with [`Client::signal`](crate::client::Client::signal). The wait
    /// is a [step](Self::step). While it waits, the task is suspended and occupies no slot, as in a
    /// [sleep](Self::sleep). If the signal has already arrived, it is returned immediately.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let address: String = cx.signal("address").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// A wait without a [timeout](Signal::timeout) returns a fatal error if no signal arrives within 365 days, or if
    /// the wait is skipped.
    pub fn signal<T: DeserializeOwned + Send>(&self, name: impl Into<String>) -> Signal<'_, T> {
        let name: String = name.into();
        Signal { cx: self, source: name.clone(), name, value: PhantomData }
    }
}

impl<'a, T: DeserializeOwned + Send + 'a> Signal<'a, T> {
    /// Sets the name of the signal, which by default is the name of the wait. This lets a loop give each of its waits a
    /// unique name, such as `item-1` and `item-2`, while all of them consume the signals named `item` that
    /// [`Client::send_signal`](crate::client::Client::send_signal) has queued.
    pub fn of(self, signal: impl Into<String>) -> Self {
        Self { source: signal.into(), ..self }
    }

    /// Waits for at most this duration, which can be up to a year. Returns `None` if no signal has arrived by then.
    /// After the timeout, the cluster rejects a signal that has the name of this wait, unless it is sent as a queued
    /// signal.
    pub fn timeout(self, timeout: Duration) -> BoxFuture<'a, Result<Option<T>, TaskError>> {
        self.into_first().timeout(timeout)
    }

    /// Like [`Self::timeout`], but waits until a point in time, according to the master's wall clock.
    pub fn until(self, date: SystemTime) -> BoxFuture<'a, Result<Option<T>, TaskError>> {
        self.into_first().until(date)
    }

    /// Returns a race that waits for only this signal, and returns its value unchanged.
    fn into_first(self) -> First<'a, T> {
        self.cx.first(self.name).signal(self.source, std::convert::identity::<T>)
    }
}

impl<'a, T: DeserializeOwned + Send + 'a> IntoFuture for Signal<'a, T> {
    type Output = Result<T, TaskError>;
    type IntoFuture = BoxFuture<'a, Result<T, TaskError>>;

    fn into_future(self) -> Self::IntoFuture {
        self.into_first().into_future()
    }
}

/// Begins a sleep, unless an earlier attempt has begun it, and waits until it has ended.
async fn sleep(cx: &TaskCx, name: String, until: When) -> Result<(), TaskError> {
    let active = ActiveStep::open(cx, name, StepKind::Sleep)?;
    let action = StepAction::Sleep { fence: cx.fence(), until };
    // `begin_wait` returns the step's stored record, or else creates it with `action`. `run` holds the result back
    // until it is this step's turn, so that concurrent steps return in the same order in every attempt.
    active.run(async { active.wait_for_outcome(active.begin_wait(action).await).await }.boxed()).await;
    Ok(())
}

/// Begins a sleep in the same way, but returns a handle for it without waiting for its end.
async fn timer(cx: &TaskCx, name: String, until: When) -> Result<Started<'_, ()>, TaskError> {
    let active = ActiveStep::open_start(cx, name, StepKind::Sleep)?;
    let record = active.run(active.begin_wait(StepAction::Sleep { fence: cx.fence(), until }).boxed()).await;
    Ok(Started::timer(cx, record))
}
