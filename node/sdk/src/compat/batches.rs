//! Long lists of tasks in a cluster of the first version, in which a submission is smaller.

use protocol::state::bounds::fitting;
use protocol::state::{Submitted, TaskSpec};
use protocol::version::Version;

use crate::client::Client;
use crate::error::Error;

/// Records the tasks in one log entry. Returns `None`, and leaves the list as it is, if they do not fit.
pub(crate) async fn submit_whole(client: &Client, tasks: &mut Vec<TaskSpec>) -> Result<Option<Vec<Submitted>>, Error> {
    if always_fitting(tasks) == tasks.len() {
        return client.submit_part(std::mem::take(tasks)).await.map(Some);
    }
    if fitting(tasks, Version::NEWEST) < tasks.len() {
        return Ok(None);
    }
    match client.submit_part(tasks.clone()).await {
        Err(Error::TooLarge { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the number of the first tasks that fit into one submission in every version.
pub(crate) fn always_fitting(tasks: &[TaskSpec]) -> usize {
    fitting(tasks, Version::FIRST)
}
