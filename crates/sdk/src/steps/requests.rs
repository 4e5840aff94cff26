//! The requests of clients about the steps of a task: listing them, sending signals, skipping waits, and resuming a
//! paused task with a correction (a remedy).

use bytes::Bytes;
use serde::Serialize;
use tenure_api::tasks::signals::random_signal_id;
use tenure_protocol::TaskId;
use tenure_protocol::sorting::OrderBy as _;
use tenure_state::{Operation, Query, Remedy, StepAction, StepKind, StepOutcome, StepPage, StepQuery, StepRecord};

use super::reruns::remedy_warning;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::step_refusal::StepRefusal;
use crate::tasks::signals::encode_signal;

/// # Workflow steps and signals
impl Client {
    /// Returns the steps of a task with their values, in the order in which the cluster recorded them.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// for step in client.steps(TaskId(42)).await? {
    ///     println!("{}. {}: {:?}", step.number, step.name, step.outcome);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such task; see [`Error`].
    pub async fn steps(&self, task: TaskId) -> Result<Vec<StepRecord>, Error> {
        let (mut query, mut steps) = (StepQuery::new(task), Vec::<StepRecord>::new());
        loop {
            let page: StepPage = self.read(Query::Steps(query.clone())).await?.try_into()?;
            let next = page.steps.last().filter(|_| page.has_more).map(|last| last.name.clone());
            steps.extend(page.steps);
            let Some(after) = next else { break };
            query.after = after;
        }
        steps.order_by_key(|step| step.number);
        Ok(steps)
    }

    /// Sends a signal to a task. The value is serialized as JSON, of at most 256 KiB. The task receives the signal even
    /// if it starts to wait for it only later. Sending the same value again has no effect. To send several values under
    /// one name, use [`Self::send_signal`].
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.signal(TaskId(42), "approval", "yes").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Step`] if the signal already has a different value, or if the wait for it has timed out.
    /// [`Error::Ended`] if the task has finished without receiving the signal; see [`Error`].
    pub async fn signal(&self, task: TaskId, name: &str, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let value = encode_signal(value)?;
        self.signal_raw(task, name, value).await
    }

    /// Like [`Self::signal`], but takes the value as raw bytes.
    ///
    /// # Errors
    ///
    /// See [`Self::signal`].
    pub async fn signal_raw(&self, task: TaskId, name: &str, value: impl Into<Bytes>) -> Result<(), Error> {
        let value: Bytes = value.into();
        StepRefusal::check_value(&value).map_err(Error::Step)?;
        change_step(self, task, name, StepAction::Signal(value)).await.map(drop)
    }

    /// Adds a signal to a task's signal queue. The value is serialized as JSON, of at most 256 KiB. The task's waits
    /// consume the signals with the same name in order, and each signal is consumed only once, even if the task
    /// restarts. If the task has failed and was replayed, the replay gets the signal. To start the task if it is not
    /// running, use [`Submit::with_signal`](crate::tasks::submit::Submit::with_signal).
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let cart = client.submit_raw("cart", "[]").key("cart-7").await?;
    /// client.send_signal(cart.id(), "item", "tea").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Step`] if the queue is full, and [`Error::Ended`] if the task has finished; see [`Error`].
    pub async fn send_signal(&self, task: TaskId, name: &str, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        let (id, value) = (random_signal_id(), encode_signal(value)?);
        self.send_signal_raw(task, name, &id, value).await
    }

    /// Like [`Self::send_signal`], but takes the value as raw bytes, and an id of 1 to 128 bytes for deduplication.
    /// Sending the same name and id again has no effect while the signal is still queued, or while it is among the last
    /// 1,000 signals that the task has consumed.
    ///
    /// # Errors
    ///
    /// See [`Self::send_signal`].
    pub async fn send_signal_raw(
        &self,
        task: TaskId,
        name: &str,
        id: &str,
        value: impl Into<Bytes>,
    ) -> Result<(), Error> {
        let value: Bytes = value.into();
        StepRefusal::check_value(&value).map_err(Error::Step)?;
        crate::tasks::signals::check_signal_id(id)?;
        let action = StepAction::Send { id: id.into(), value };
        self.write(Operation::Step { task, name: name.into(), action }).await.map(drop)
    }

    /// Resumes a paused task immediately. The remedy corrects the cause of the pause, for example by running a step
    /// again.
    ///
    /// A rerun undoes nothing, and repeats no other step. The step keeps its idempotency key and its first undo task,
    /// and a child gets a new key if its input has changed. A warning is logged before the rerun of a step with an undo
    /// task, and of a wait whose queued signal is followed by finished steps.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.resume_task(TaskId(42), tenure::Remedy::Rerun { step: "quote".into() }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Step`] if the task is not paused, or if the remedy does not apply to it; see [`Error`].
    pub async fn resume_task(&self, task: TaskId, remedy: Remedy) -> Result<(), Error> {
        if let Some(warning) = remedy_warning(self, task, &remedy).await? {
            tracing::warn!("{warning}");
        }
        self.write(Operation::Remedy { task, remedy }).await.map(drop)
    }

    /// Ends a task's sleep immediately, or makes its wait for a signal time out. This also works before the task has
    /// reached that step. It is useful in tests of workflows that would otherwise wait for days.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let trial = client.submit_raw("trial", "42").await?;
    /// client.skip_wait(trial.id(), "thirty days").await?;
    /// trial.result().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Step`] if the step with this name is of a kind that cannot be skipped, and [`Error::Ended`] if the task
    /// finished before it reached the step; see [`Error`].
    pub async fn skip_wait(&self, task: TaskId, name: &str) -> Result<(), Error> {
        change_step(self, task, name, StepAction::Skip).await.map(drop)
    }
}

/// Changes a step, and returns it.
///
/// The state machine cannot read the steps of an archived task, and refuses all changes to it. So the client itself
/// recognises a repeated signal or skip, which then succeeds as it does for a task in memory.
#[doc(hidden)]
pub async fn change_step(client: &Client, task: TaskId, name: &str, action: StepAction) -> Result<StepRecord, Error> {
    let signal = match &action {
        StepAction::Signal(value) => Some(StepOutcome::Value(value.clone())),
        _ => None,
    };
    let may_be_repeated = signal.is_some() || matches!(action, StepAction::Skip);
    match client.write(Operation::Step { task, name: name.into(), action }).await {
        Err(Error::Ended) if may_be_repeated => {
            let mut query = StepQuery::new(task);
            query.only = Some(name.into());
            let page: StepPage = client.read(Query::Steps(query)).await?.try_into()?;
            let is_repeated = |step: &StepRecord| match signal {
                Some(_) => step.kind == StepKind::Signal && step.outcome == signal,
                None => matches!(step.kind, StepKind::Signal | StepKind::Sleep) && step.outcome.is_some(),
            };
            page.steps.into_iter().find(is_repeated).ok_or(Error::Ended)
        }
        written => Ok(written?.try_into()?),
    }
}
