//! Queries about external workers, for the code of the node. Released names such as `OutsideView` say "outside" for
//! "external".
//!
//! An external worker reaches the cluster through a node (`outside.via`), and has an id of the type `NodeId`, like a
//! node. Its *offer* lists its task types, labels and slots.

use std::collections::BTreeMap;

use tenure_protocol::{NodeId, SessionId, TaskId};
use tenure_state::{OutsidePage, OutsideView, PauseView, Query, Resources, Runner, WorkerView};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns at most `limit` external workers with greater ids than `after`.
pub async fn page(client: &Client, after: NodeId, limit: u32) -> Result<OutsidePage, Error> {
    client.read_as(Query::OutsideWorkers { after, limit }).await
}

/// Returns all external workers.
pub async fn all(client: &Client) -> Result<Vec<OutsideView>, Error> {
    let (mut all, mut next) = (Vec::new(), Some(NodeId(0)));
    while let Some(after) = next {
        let found = page(client, after, u32::MAX).await?;
        all.extend(found.workers);
        next = found.next;
    }
    Ok(all)
}

/// Returns the resources that attempts hold, by the sessions of their nodes and external workers.
pub async fn used_resources(client: &Client) -> Result<BTreeMap<SessionId, Resources>, Error> {
    let mut used = BTreeMap::new();
    loop {
        let after = used.keys().next_back().copied().unwrap_or(SessionId(0));
        let page: Vec<(SessionId, Resources)> = client.read_as(Query::UsedResources { after }).await?;
        if page.last().is_none_or(|(last, _)| *last <= after) {
            return Ok(used);
        }
        used.extend(page);
    }
}

/// Returns the nodes and then the external workers, each with its own offer. Adds the drained workers to `pauses`.
pub async fn beside_nodes(client: &Client, pauses: &mut PauseView) -> Result<Vec<WorkerView>, Error> {
    let workers = all(client).await?;
    let mut nodes: Vec<WorkerView> = client.read_as(Query::BareNodes).await?;
    pauses.workers.extend(workers.iter().filter(|view| view.is_drained).map(|view| view.worker.node));
    nodes.extend(workers.into_iter().map(|view| view.worker));
    Ok(nodes)
}

/// Returns the number of attempts for which the drain of a node or of an external worker waits.
pub async fn assigned(client: &Client, id: NodeId) -> Result<u32, Error> {
    if let Some(node) = client.nodes().await?.iter().find(|view| view.node == id) {
        return if node.assigned == 0 { Ok(0) } else { attempts_drained_with(client, id).await };
    }
    // The query lists the workers after an id, so this worker comes first if it exists.
    let found = page(client, NodeId(id.0.saturating_sub(1)), 1).await?.workers.pop();
    Ok(found.filter(|view| view.worker.node == id).map_or(0, |view| view.worker.assigned))
}

/// Returns the number of attempts of a node and of the external workers that are drained with it.
async fn attempts_drained_with(client: &Client, node: NodeId) -> Result<u32, Error> {
    let nodes: Vec<WorkerView> = client.read_as(Query::BareNodes).await?;
    let workers = all(client).await?;
    // A node's drain also waits for its external workers that are drained themselves, or that cannot move to
    // another node.
    let drained_with_node =
        workers.iter().filter(|it| it.outside.via == node && (it.is_drained || !it.outside.program.can_move));
    let own = nodes.iter().filter(|view| view.node == node);
    Ok(own.chain(drained_with_node.map(|it| &it.worker)).fold(0, |sum, view| view.assigned.saturating_add(sum)))
}

/// Returns the external workers that have run a task's attempts, each with the number of its attempt.
pub async fn runners(client: &Client, task: TaskId) -> Result<Vec<(u32, Runner)>, Error> {
    client.read_as(Query::Runners(task)).await
}
