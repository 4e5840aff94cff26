//! Sleeps and signals: the steps that wait for a time or for a client.

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use protocol::state::bounds::SIGNAL_TIMEOUT;
use protocol::state::{StepAction, StepKind, StepOutcome, When};
use serde::de::DeserializeOwned;

use super::turn::{Turn, is_finished, quoted};
use super::{hashed, order};
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;
use crate::tasks::schedules::unix_time;

/// The wait for a signal. Await it to get the value, or give it a [timeout](Self::timeout). Created by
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
    name: String,
    value: PhantomData<fn() -> T>,
}

impl TaskCx {
    /// Sleeps for up to a year, without a slot, a permit or a process. The sleep is a [step](Self::step): it ends this
    /// attempt, and returns in the next one. Its first run fixes its end, by the clock of the cluster.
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
    /// Only in a spawned task.
    pub fn sleep(&self, name: impl Into<String>, duration: Duration) -> BoxFuture<'_, Result<(), TaskError>> {
        Box::pin(sleep(self, name.into(), When::In(duration)))
    }

    /// Does the same as [`Self::sleep`] until a date, by the wall clock of the master.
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
    /// Only in a spawned task.
    pub fn sleep_until(&self, name: impl Into<String>, date: SystemTime) -> BoxFuture<'_, Result<(), TaskError>> {
        Box::pin(sleep(self, name.into(), When::At(unix_time(date))))
    }

    /// Prepares the wait for a value that a client sends with [`Client::signal`](crate::client::Client::signal). The
    /// wait is a [step](Self::step), and holds nothing, like a [sleep](Self::sleep). A signal that has come before is
    /// returned at once.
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
    /// Without a [timeout](Signal::timeout), a fatal error if no signal comes for 365 days, or if the wait is skipped.
    pub fn signal<T: DeserializeOwned + Send>(&self, name: impl Into<String>) -> Signal<'_, T> {
        Signal { cx: self, name: name.into(), value: PhantomData }
    }
}

impl<'a, T: DeserializeOwned + Send + 'a> Signal<'a, T> {
    /// Waits for at most this time, up to a year. Returns `None` if no signal has come by then. The cluster refuses a
    /// later one.
    pub fn timeout(self, timeout: Duration) -> BoxFuture<'a, Result<Option<T>, TaskError>> {
        Box::pin(receive::<T>(self.cx, self.name, When::In(timeout)))
    }

    /// Does the same as [`Self::timeout`] until a date, by the wall clock of the master.
    pub fn until(self, date: SystemTime) -> BoxFuture<'a, Result<Option<T>, TaskError>> {
        Box::pin(receive::<T>(self.cx, self.name, When::At(unix_time(date))))
    }
}

impl<'a, T: DeserializeOwned + Send + 'a> IntoFuture for Signal<'a, T> {
    type Output = Result<T, TaskError>;
    type IntoFuture = BoxFuture<'a, Result<T, TaskError>>;

    fn into_future(self) -> Self::IntoFuture {
        let missing = TaskError::fatal(format!("the signal {} has not come", quoted(&self.name)));
        let received = self.timeout(SIGNAL_TIMEOUT);
        Box::pin(async move { received.await.and_then(|value| value.ok_or(missing)) })
    }
}

async fn sleep(cx: &TaskCx, name: String, until: When) -> Result<(), TaskError> {
    let (turn, _) = wait(cx, name, StepKind::Sleep, StepAction::Sleep { fence: cx.fence(), until }).await?;
    turn.end();
    Ok(())
}

async fn receive<T: DeserializeOwned + Send>(cx: &TaskCx, name: String, until: When) -> Result<Option<T>, TaskError> {
    let action = StepAction::AwaitSignal { fence: cx.fence(), until };
    let (turn, outcome) = wait(cx, name, StepKind::Signal, action).await?;
    let value = match outcome {
        StepOutcome::Value(value) => {
            order::check(&turn, || hashed::is_in::<T>(&value));
            Some(turn.decode::<T>("the signal", &value).await)
        }
        _ => None,
    };
    turn.end();
    Ok(value)
}

/// Begins a wait with this action unless it has ended, and returns its outcome.
async fn wait(
    cx: &TaskCx,
    name: String,
    kind: StepKind,
    action: StepAction,
) -> Result<(Turn<'_>, StepOutcome), TaskError> {
    let (turn, known) = Turn::begin(cx, name, kind).await?;
    let record = match known.filter(is_finished) {
        Some(record) => record,
        None => turn.send(action).await,
    };
    let outcome = turn.outcome(record.outcome).await;
    Ok((turn, outcome))
}
