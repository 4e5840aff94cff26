//! The facts about tasks that their views lack.

use protocol::TaskId;
use protocol::state::{Query, TaskDetails, TaskStage};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns the details of up to 1,000 tasks. An older cluster has none.
pub async fn read(client: &Client, tasks: Vec<TaskId>) -> Result<Vec<TaskDetails>, Error> {
    Ok(client.read_if_known(Query::Details(tasks)).await?.unwrap_or_default())
}

/// Does the same as [`read`] for tasks that are done. They never change, so this seldom needs a round trip to the master.
pub async fn read_done(client: &Client, tasks: Vec<TaskId>) -> Result<Vec<TaskDetails>, Error> {
    if tasks.is_empty() {
        return Ok(Vec::new());
    }
    let near: Option<Vec<TaskDetails>> = client.clone().stale().read_if_known(Query::Details(tasks.clone())).await?;
    let Some(near) = near else { return Ok(Vec::new()) };
    let is_whole = near.iter().filter(|details| details.stage == TaskStage::Done).count() == tasks.len();
    if is_whole { Ok(near) } else { read(client, tasks).await }
}
