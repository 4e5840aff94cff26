//! The facts about tasks that their views lack.

use protocol::TaskId;
use protocol::state::{Query, TaskDetails, TaskStage};
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns the details of up to 1,000 tasks. An older cluster has none.
pub async fn read(client: &Client, tasks: Vec<TaskId>) -> Result<Vec<TaskDetails>, Error> {
    let near = client.clone().stale();
    if tasks.is_empty() || !near.speaks(Version::V8).await? {
        return Ok(Vec::new());
    }
    // A task that is done never changes, so a result seldom waits for a round trip to the master.
    let found: Vec<TaskDetails> = near.read(Query::Details(tasks.clone())).await?.try_into()?;
    if found.iter().filter(|details| details.stage == TaskStage::Done).count() == tasks.len() {
        return Ok(found);
    }
    Ok(client.read(Query::Details(tasks)).await?.try_into()?)
}
