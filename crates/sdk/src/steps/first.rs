//! Races: the wait for the first of several signals, children and timers, which are called its sources.
//!
//! Suppose that a handler waits for the signal `approve` or the timer `end`. The attempt sends both names to the
//! cluster, which picks the winner and stores it in the record of the wait. This module then converts the winner's
//! value with the function that the handler gave for that source.
//!
//! The race is a step, so a later attempt finds its record and gets the same winner. The public methods only collect
//! the sources, and `First::wait` does the work:
//!
//! 1. `find_or_begin_wait` takes the record that an earlier attempt has stored, or asks the cluster to begin the wait.
//! 2. The step waits until the record has an outcome. The attempt may be suspended meanwhile.
//! 3. `event_of_winner` converts that outcome.
//!
//! An `ActiveStep` represents the step while the handler awaits it. Its methods `halt`, `pause` and
//! `pause_at_unreadable` end the attempt. Their futures never complete, so they fit any return type.

use std::future::{IntoFuture, ready};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use tenure_state::bounds::SIGNAL_TIMEOUT;
use tenure_state::{StepAction, StepKind, StepOutcome, StepRecord, When};

use super::active_step::{ActiveStep, quoted};
use super::started::Started;
use super::{hashed, order};
use crate::handler::task::decode;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;
use crate::tasks::schedules::unix_time;

/// A builder for a race: a wait for the first of up to 64 events. Await it directly, or add a [timeout](Self::timeout).
/// Created by [`TaskCx::first`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use tenure::prelude::*;
/// enum Event {
///     Approved(String),
///     Late,
/// }
///
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// let end = cx.timer("end", Duration::from_secs(3600)).await?;
/// match cx.first("answer").signal("approve", Event::Approved).ended(&end, |()| Event::Late).await? {
///     Event::Approved(name) => cx.log(format!("approved by {name}")),
///     Event::Late => return Err(TaskError::fatal("not approved")),
/// }
/// # Ok(()) }
/// ```
#[must_use = "the wait begins when this is awaited"]
pub struct First<'a, E> {
    cx: &'a TaskCx,
    name: String,
    /// The names of the signals, children and timers that compete.
    sources: Vec<String>,
    /// The conversion for each source, in the same order.
    arms: Vec<Arm<'a, E>>,
}

/// Converts the stored value of the wait into the handler's event, if its source has won.
type Arm<'a, E> = Box<dyn FnOnce(&ActiveStep<'_>, &[u8]) -> serde_json::Result<RaceEvent<'a, E>> + Send + 'a>;

/// The event of a winner. It is a future, because the result of a child has to be read from the child's own step.
type RaceEvent<'a, E> = BoxFuture<'a, Result<E, TaskError>>;

impl TaskCx {
    /// Prepares a wait for the first of several events: signals, child tasks or timers. The wait is a
    /// [step](Self::step), so every attempt sees the same winner. Signals that did not win remain available to later
    /// waits, and children that did not win keep running.
    ///
    /// # Errors
    ///
    /// A fatal error if the winner is a child that finished without a result. The errors of [`Self::signal`] also
    /// apply.
    pub fn first<E>(&self, name: impl Into<String>) -> First<'_, E> {
        First { cx: self, name: name.into(), sources: Vec::new(), arms: Vec::new() }
    }
}

impl<'a, E: Send + 'a> First<'a, E> {
    /// Adds a signal to the race. If the signal wins, the wait consumes it, passes its value to the given function, and
    /// returns that function's result.
    pub fn signal<T: DeserializeOwned + 'a>(
        mut self,
        name: impl Into<String>,
        event: impl FnOnce(T) -> E + Send + 'a,
    ) -> Self {
        self.sources.push(name.into());
        self.arms.push(Box::new(move |active: &ActiveStep<'_>, value: &[u8]| {
            // A hash map or set may iterate in another order in each attempt, which can change the order of steps.
            order::warn_if_reordered(active, || hashed::fills_hash_collection::<T>(value));
            decode::<T>(value).map(|value| ready(Ok::<E, TaskError>(event(value))).boxed())
        }));
        self
    }

    /// Adds a child task or a timer to the race. If it finishes first, the wait passes its [result](Started::result) to
    /// `event`, and returns the value of `event`.
    pub fn ended<T: Send + 'a>(mut self, started: &'a Started<'_, T>, event: impl FnOnce(T) -> E + Send + 'a) -> Self {
        let event: RaceEvent<'a, E> = started.result().map(move |result| result.map(event)).boxed();
        self.sources.push(started.name().to_owned());
        self.arms.push(Box::new(move |_: &ActiveStep<'_>, _: &[u8]| Ok(event)));
        self
    }

    /// Waits for at most this duration, which can be up to a year. Returns `None` if no event has occurred by then.
    pub fn timeout(self, timeout: Duration) -> BoxFuture<'a, Result<Option<E>, TaskError>> {
        Box::pin(self.wait(When::In(timeout)))
    }

    /// Like [`Self::timeout`], but waits until a point in time, according to the master's wall clock.
    pub fn until(self, date: SystemTime) -> BoxFuture<'a, Result<Option<E>, TaskError>> {
        Box::pin(self.wait(When::At(unix_time(date))))
    }

    /// Runs the race as a step, and returns the winner's event, or `None` after the timeout.
    async fn wait(self, until: When) -> Result<Option<E>, TaskError> {
        let active = ActiveStep::open(self.cx, self.name.clone(), StepKind::Signal)?;
        let sources = self.sources.clone();
        // Until the cluster has recorded this wait, later waits for the same sources are held back, so that waits
        // receive signals in the order in which the handler opened them.
        active.set_unsent_sources(sources.clone());

        let work = async {
            let record = active.wait_for_outcome(find_or_begin_wait(&active, &sources, until).await).await;
            self.event_of_winner(&active, record).await
        };
        // `run` does the work, and then waits until this step is the next one that may return to the handler.
        let Some(event) = active.run(work.boxed()).await else { return Ok(None) };
        event.await.map(Some)
    }

    /// Returns the event for the winner in the record of a finished wait, or `None` after a timeout. Pauses the task if
    /// the code no longer lists the winner, or cannot read its value.
    async fn event_of_winner(self, active: &ActiveStep<'_>, record: StepRecord) -> Option<RaceEvent<'a, E>> {
        let Self { name, sources, mut arms, .. } = self;
        let Some(StepOutcome::Value(value)) = record.outcome else { return None };
        // A plain wait for one signal stores no winner. That signal has the name of the wait.
        let winner = record.winner.unwrap_or(name);
        let Some(index) = sources.iter().position(|source| *source == winner) else {
            let (wait, winner, rerun) = (quoted(&active.name), quoted(&winner), active.rerun_advice());
            let why = format!("the wait {wait} was won by {winner}; deploy code that waits for it, or use {rerun}");
            return active.pause(&why).await;
        };
        let error = match arms.swap_remove(index)(active, &value) {
            Ok(event) => return Some(event),
            Err(error) => error,
        };
        active.pause_at_unreadable("the signal", &error).await
    }
}

impl<'a, E: Send + 'a> IntoFuture for First<'a, E> {
    type Output = Result<E, TaskError>;
    type IntoFuture = BoxFuture<'a, Result<E, TaskError>>;

    fn into_future(self) -> Self::IntoFuture {
        let names: Vec<String> = self.sources.iter().map(|source| quoted(source)).collect();
        let missing = TaskError::fatal(format!("the signal {} did not arrive", names.join(" or ")));
        let received = self.timeout(SIGNAL_TIMEOUT);
        Box::pin(async move { received.await.and_then(|event| event.ok_or(missing)) })
    }
}

/// Returns the record of a wait for these sources, and begins the wait if it has none.
async fn find_or_begin_wait(active: &ActiveStep<'_>, sources: &[String], until: When) -> StepRecord {
    let fence = active.cx.fence();
    // A race whose only source has the name of the wait is a plain wait for that signal.
    let action = if sources == [active.name.as_str()] {
        StepAction::AwaitSignal { fence, until }
    } else {
        StepAction::First { fence, of: sources.to_vec(), until }
    };
    // A deployment may have changed the sources of an undecided race, whose stored sources are in `of`. The new sources
    // are then sent to the cluster.
    let is_outdated = |known: &StepRecord| known.outcome.is_none() && !known.of.is_empty() && known.of != sources;
    // `claim_record` reserves the step's name in this attempt, and returns the record of an earlier attempt, if any.
    let record = match active.claim_record().await {
        Some(known) if !is_outdated(&known) => known,
        _ => active.send(action).await,
    };
    // The cluster has recorded the wait, so later waits for the same sources may begin.
    active.set_unsent_sources(Vec::new());
    record
}
