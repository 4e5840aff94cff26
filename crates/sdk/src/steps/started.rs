//! Children and timers that run while their handler continues.
//!
//! Starting a child or a timer records a step, and returns a `Started` without waiting. `Started::result` later opens
//! the same step again, and waits for its outcome. An `ActiveStep` stands for a step at which the handler is waiting.
//! It can *halt* the handler: the call then never returns, and the attempt ends, for example with a suspension.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_state::{Query, StepPage, StepQuery, StepRecord};

use super::active_step::{ActiveStep, is_finished};
use super::children::ChildOutcomeReader;
use crate::client::until_answered;
use crate::error::Error;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_error::TaskError;

/// A handle to a child task or a timer that has been started. Await its [result](Self::result), or pass it to
/// [`TaskCx::first`]. Created by [`Child::start`](super::Child::start) and [`TaskCx::timer`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// let preview = cx.call_raw("preview", "render", "7").start().await?;
/// let title: String = cx.signal("title").await?;
/// cx.effects().put(title, preview.result().await?)?;
/// # Ok(()) }
/// ```
pub struct Started<'a, T> {
    cx: &'a TaskCx,
    /// The step at the time when this attempt reached it.
    record: StepRecord,
    source: StartedSource<T>,
}

enum StartedSource<T> {
    /// The function only produces the `()` that a timer returns, because generic code does not know that `T` is `()`.
    Timer(fn() -> T),
    Child(ChildOutcomeReader<T>),
}

impl<'a> Started<'a, ()> {
    pub(super) fn timer(cx: &'a TaskCx, record: StepRecord) -> Self {
        Self { cx, record, source: StartedSource::Timer(|| ()) }
    }
}

impl<'a, T: Send> Started<'a, T> {
    pub(super) fn child(cx: &'a TaskCx, record: StepRecord, reader: ChildOutcomeReader<T>) -> Self {
        Self { cx, record, source: StartedSource::Child(reader) }
    }

    /// Returns the name of the step that started the child or the timer.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// Waits until the child or the timer has finished, and returns the child's output. While it waits, the task is
    /// suspended, as in a [sleep](TaskCx::sleep). You can call this method more than once.
    ///
    /// # Errors
    ///
    /// A fatal error if the child finishes without a result. The handler may catch this error.
    pub fn result(&self) -> BoxFuture<'_, Result<T, TaskError>> {
        Box::pin(async move {
            let active = ActiveStep::open(self.cx, self.record.name.clone(), self.record.kind)?;
            active.run(self.outcome(&active).boxed()).await
        })
    }

    async fn outcome(&self, active: &ActiveStep<'_>) -> Result<T, TaskError> {
        // If the step cannot be read, the handler is halted. It must not mistake that error for the child's failure.
        let record = active.value_or_halt(self.newest_record().await).await;
        match &self.source {
            // `only` waits for the step's single child, and returns its outcome.
            StartedSource::Child(reader) => reader.only(active, record).await,
            StartedSource::Timer(value) => {
                active.wait_for_outcome(record).await;
                Ok(value())
            }
        }
    }

    /// Reads the step from the cluster again, unless it had already finished when this attempt reached it.
    async fn newest_record(&self) -> Result<StepRecord, Error> {
        if is_finished(&self.record) {
            return Ok(self.record.clone());
        }
        let mut query = StepQuery::new(self.cx.task());
        query.only = Some(self.record.name.clone());
        let read = CallWork::Read(Query::Steps(query), Consistency::Linearizable);
        let mut page: StepPage = until_answered(self.cx.client(), read).await?.try_into()?;
        page.steps.pop().ok_or(Error::NotFound)
    }
}
