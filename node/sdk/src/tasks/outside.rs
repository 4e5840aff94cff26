//! Queries about outside workers, for the code of the node.

use protocol::state::{OutsidePage, OutsideView, Query, Runner};
use protocol::version::Version;
use protocol::{NodeId, TaskId};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns at most `limit` outside workers with greater ids than `after`. A cluster of version 3 knows none.
pub async fn page(client: &Client, after: NodeId, limit: u32) -> Result<OutsidePage, Error> {
    if !client.speaks(Version::V4).await? {
        return Ok(OutsidePage::default());
    }
    Ok(client.read(Query::OutsideWorkers { after, limit }).await?.try_into()?)
}

/// Returns all outside workers.
pub async fn all(client: &Client) -> Result<Vec<OutsideView>, Error> {
    let (mut all, mut next) = (Vec::new(), Some(NodeId(0)));
    while let Some(after) = next {
        let found = page(client, after, u32::MAX).await?;
        all.extend(found.workers);
        next = found.next;
    }
    Ok(all)
}

/// Returns the number of attempts of a node or of an outside worker.
pub async fn assigned(client: &Client, id: NodeId) -> Result<u32, Error> {
    if let Some(node) = client.nodes().await?.iter().find(|view| view.node == id) {
        return Ok(node.assigned);
    }
    let found = page(client, NodeId(id.0.saturating_sub(1)), 1).await?.workers.pop();
    Ok(found.filter(|view| view.worker.node == id).map_or(0, |view| view.worker.assigned))
}

/// Returns the outside workers of a task, by the numbers of their attempts.
pub async fn runners(client: &Client, task: TaskId) -> Result<Vec<(u32, Runner)>, Error> {
    if !client.speaks(Version::V4).await? {
        return Ok(Vec::new());
    }
    Ok(client.read(Query::Runners(task)).await?.try_into()?)
}
