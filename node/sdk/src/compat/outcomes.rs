//! The outcome of a task in a cluster before version 11, which needs two reads for it.

use std::time::Duration;

use protocol::TaskId;
use protocol::state::{TaskOutcome, TaskState};
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::details::{self, Remarks};

/// Returns true if the cluster is known to return an outcome in one read. The two reads work in every version, so a
/// cluster that does not respond is no error here. The wait may outlast its outage.
pub(crate) async fn has_query(client: &Client) -> bool {
    if client.seen_version() >= Some(Version::V11) {
        return true;
    }
    let near = client.clone().stale().timeout(client.call_timeout().min(VERSION_TIMEOUT));
    Box::pin(near.has_reached(Version::V11)).await == Ok(true)
}

/// Waits for the view of a task, and then reads its remarks. A result must not be shown without its warning, so both
/// reads must succeed. The output of a cancelled task is left out.
pub(crate) async fn wait(client: &Client, task: TaskId, timeout: Duration) -> Result<TaskOutcome, Error> {
    let mut outcome = TaskOutcome::new(client.wait(task, timeout).await?);
    if matches!(outcome.view.state, TaskState::Done { .. } | TaskState::Failed { .. }) {
        let Remarks { warning, failure } = details::remarks(client, &[task]).await?.remove(&task).unwrap_or_default();
        (outcome.warning, outcome.failure) = (warning, failure);
    }
    Ok(outcome)
}

/// Time limit for learning the version, in a process without the log.
const VERSION_TIMEOUT: Duration = Duration::from_secs(1);
