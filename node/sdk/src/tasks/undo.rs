//! Undo tasks: an attempt records them before a side effect, and they run if it ends without a result.

use protocol::state::{TaskDefinition, TaskSpec};
use serde::Serialize;

use crate::client::ClientInternals as _;
use crate::error::Error;
use crate::handler::task::TaskHandler;
use crate::handler::task_cx::TaskCx;
use crate::tasks::submit::Submit;

impl TaskCx {
    /// Records a task that undoes a side effect of this attempt. Call this **before** the side effect.
    ///
    /// If the attempt fails, is lost or cancelled, its undo tasks run, the last one first. The next attempt begins when
    /// all of them have ended. If the result of the attempt is recorded, they never run.
    ///
    /// An undo task may run although the side effect did not happen, and more than once. So its input should name the
    /// side effect. The same undo task is recorded only once per attempt, and an attempt can have 64 of them.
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
    /// [`Error::NotHeld`] if the attempt was taken back, and [`Error::Invalid`] while a node of an earlier release is
    /// in the cluster; see [`Error`]. After any error, leave out the side effect.
    pub async fn undo<H>(&self, input: H::Input) -> Result<(), Error>
    where
        H: TaskHandler<Input: Serialize>,
    {
        let payload = serde_json::to_vec(&input)
            .map_err(|error| Error::Codec(format!("cannot convert the input to JSON: {error}")))?;
        self.undo_with(TaskSpec::new(H::NAME, payload)).await
    }

    /// Does the same as [`TaskCx::undo`] for a task with options, such as `cx.client().submit::<refund>(id).retries(9)`.
    /// It cannot have a key, a start, a deadline, dependencies or limits.
    ///
    /// # Errors
    ///
    /// See [`TaskCx::undo`].
    pub async fn undo_by<U>(&self, task: Submit<U>) -> Result<(), Error> {
        self.client().undo_attempt(self.task(), self.fence(), task.into_definition()?).await
    }

    /// Does the same as [`TaskCx::undo`] for a [`TaskSpec`] without a once key.
    ///
    /// # Errors
    ///
    /// See [`TaskCx::undo`].
    pub async fn undo_with(&self, by: TaskSpec) -> Result<(), Error> {
        self.undo_with_resources(by, Vec::<(String, u64)>::new()).await
    }

    /// Does the same as [`TaskCx::undo_with`] for an undo task that asks for amounts, such as `[("gpus", 1)]`.
    ///
    /// # Errors
    ///
    /// See [`TaskCx::undo`].
    pub async fn undo_with_resources(
        &self,
        by: TaskSpec,
        amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>,
    ) -> Result<(), Error> {
        let mut by = TaskDefinition::from(by);
        by.options.resources = amounts.into_iter().collect();
        self.client().undo_attempt(self.task(), self.fence(), by).await
    }
}
