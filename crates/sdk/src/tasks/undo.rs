//! Undo tasks: an attempt records them before a side effect, and they run if it ends without a result.

use serde::Serialize;
use tenure_state::{TaskDefinition, TaskSpec};

use crate::client::ClientInternals as _;
use crate::error::Error;
use crate::handler::task::TaskHandler;
use crate::handler::task_cx::TaskCx;
use crate::tasks::submit::Submit;

impl TaskCx {
    /// Registers an undo task: a compensation, as in a saga, that reverses a side effect of this attempt. Call this
    /// method **before** you cause the side effect.
    ///
    /// If the attempt fails, is lost or is cancelled, its undo tasks run in reverse order of registration. The next
    /// attempt begins when all of them have finished. If the result of the attempt is recorded, the undo tasks never
    /// run.
    ///
    /// An undo task may run more than once, and it may run although the side effect never happened. Its input should
    /// therefore identify the side effect, as the payment reference does in the example. An attempt can have up to 64
    /// undo tasks. Registering the same undo task twice in one attempt records it only once.
    ///
    /// ```no_run
    /// use tenure::prelude::*;
    ///
    /// #[task]
    /// async fn refund(payment: String) -> Result<(), TaskError> {
    ///     println!("refund {payment}, if it was paid");
    ///     Ok(())
    /// }
    ///
    /// #[task]
    /// async fn charge(cx: &TaskCx, customer: String) -> Result<(), TaskError> {
    ///     let payment = format!("{customer}-{}", cx.attempt());
    ///     cx.undo::<refund>(payment.clone()).await?;
    ///     println!("charge {customer} with the reference {payment}");
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotHeld`] if the cluster has revoked the attempt; see [`Error`]. After any error, do not cause the side
    /// effect.
    pub async fn undo<H>(&self, input: H::Input) -> Result<(), Error>
    where
        H: TaskHandler<Input: Serialize>,
    {
        let payload = serde_json::to_vec(&input)
            .map_err(|error| Error::Codec(format!("cannot convert the input to JSON: {error}")))?;
        self.undo_with(TaskSpec::new(H::NAME, payload)).await
    }

    /// Like [`TaskCx::undo`], but for an undo task with options, such as `cx.client().submit::<refund>(id).retries(9)`.
    /// The undo task cannot have an idempotency key, a start time, a deadline, dependencies or limits.
    ///
    /// # Errors
    ///
    /// See [`TaskCx::undo`].
    pub async fn undo_by<U>(&self, task: Submit<U>) -> Result<(), Error> {
        self.client().undo_attempt(self.task(), self.fence(), task.into_definition()?).await
    }

    /// Like [`TaskCx::undo`], but takes a [`TaskSpec`], which must not have an idempotency key.
    ///
    /// # Errors
    ///
    /// See [`TaskCx::undo`].
    pub async fn undo_with(&self, by: TaskSpec) -> Result<(), Error> {
        self.client().undo_attempt(self.task(), self.fence(), TaskDefinition::from(by)).await
    }
}
