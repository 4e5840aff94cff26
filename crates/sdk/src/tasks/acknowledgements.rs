//! Acknowledgements: a submitter tells the cluster that it has used the outcomes of tasks.

use tenure_protocol::TaskId;
use tenure_state::Operation;
use tenure_state::bounds::MAX_FORGOTTEN;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// # Acknowledging results
impl Client {
    /// Acknowledges finished tasks, which allows the cluster to evict their records when it runs short of space. This
    /// lets a job produce results whose total size exceeds the quota. Returns the number of newly acknowledged tasks.
    ///
    /// After a record is evicted, its idempotency key stays in effect for two more minutes. If the task runs at most
    /// once, the key stays in effect for the whole retention period (`keep`).
    ///
    /// ```no_run
    /// # async fn example(client: tenure::Client, saved: Vec<tenure::TaskId>) -> Result<(), tenure::Error> {
    /// client.acknowledge_tasks(&saved).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`]. It is safe to repeat the call.
    pub async fn acknowledge_tasks(&self, tasks: &[TaskId]) -> Result<u64, Error> {
        let mut count = 0;
        for part in tasks.chunks(MAX_FORGOTTEN) {
            count += u64::try_from(self.write(Operation::Acknowledge(part.to_vec())).await?)?;
        }
        Ok(count)
    }
}
