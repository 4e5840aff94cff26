//! The value of the step that an undo task undoes.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_state::{Query, StepOutcome, StepPage, StepQuery, StepRecord, UndoneStep};

use super::active_step::quoted;
use super::children::only_output;
use crate::client::until_answered;
use crate::error::Error;
use crate::handler::task::decode;
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};
use crate::handler::task_error::TaskError;

impl TaskCx {
    /// In the [undo task](super::Step::undo) of a step, returns the value of that step, or the result of its only child.
    /// Returns `None` if the step did not finish with a value. Its side effect may have happened all the same.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// #[task]
    /// async fn refund(cx: &TaskCx, payment_key: String) -> Result<(), TaskError> {
    ///     match cx.undone_value::<String>().await? {
    ///         Some(payment) => println!("refund {payment}"),
    ///         None => println!("look up {payment_key}, and refund it if it was paid"),
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// A fatal error if this task undoes no step, or if the record of the step's task has expired. If the value cannot
    /// be read as a `T`, returning the error pauses this task.
    pub async fn undone_value<T: DeserializeOwned>(&self) -> Result<Option<T>, TaskError> {
        let unknown = || TaskError::fatal("the task undoes no step, or was submitted before release 0.10.0");
        let UndoneStep { task, name, .. } = self.undone_step().ok_or_else(unknown)?;
        let mut query = StepQuery::new(*task);
        query.only = Some(name.clone());
        let step =
            match until_answered(self.client(), CallWork::Read(Query::Steps(query), Consistency::Linearizable)).await {
                Err(Error::NotFound) => {
                    return Err(TaskError::fatal(format!("the step {} has expired with {task}", quoted(name))));
                }
                answer => StepPage::try_from(answer?).map_err(Error::from)?.steps.pop(),
            };
        let Some(value) = value_of(self, step).await? else { return Ok(None) };
        decode::<T>(&value).map(Some).map_err(|error| {
            TaskError::pause(format!("the value of the step {} of {task} cannot be read: {error}", quoted(name)))
        })
    }
}

async fn value_of(cx: &TaskCx, step: Option<StepRecord>) -> Result<Option<Bytes>, Error> {
    match step {
        Some(StepRecord { outcome: Some(StepOutcome::Value(value)), .. }) => Ok(Some(value)),
        Some(StepRecord { children: Some(job), .. }) if job.total == 1 => only_output(cx.client(), &job).await,
        _ => Ok(None),
    }
}
