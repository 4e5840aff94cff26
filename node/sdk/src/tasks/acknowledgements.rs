//! Acknowledgements: a submitter tells the cluster that it has used the outcomes of tasks.

use protocol::TaskId;
use protocol::state::Operation;
use protocol::state::bounds::MAX_FORGOTTEN;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

impl Client {
    /// Lets the records of these ended tasks give way when the cluster is short of room. So the results of a job may
    /// together be larger than the quota. Returns the number of newly acknowledged tasks.
    ///
    /// The once key of a record that gives way lasts for two more minutes, or for the whole `keep` time if the task runs
    /// at most once.
    ///
    /// ```no_run
    /// # async fn example(client: tenure::Client, saved: Vec<tenure::TaskId>) -> Result<(), tenure::Error> {
    /// client.acknowledge_tasks(&saved).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`]. The call can be repeated.
    pub async fn acknowledge_tasks(&self, tasks: &[TaskId]) -> Result<u64, Error> {
        let mut count = 0;
        for part in tasks.chunks(MAX_FORGOTTEN) {
            count += u64::try_from(self.write(Operation::Acknowledge(part.to_vec())).await?)?;
        }
        Ok(count)
    }
}
