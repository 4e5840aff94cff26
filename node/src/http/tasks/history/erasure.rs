//! `POST /v1/tasks:erase`: records an erasure, and waits for the nodes to remove their files.

use std::time::Duration;

use actors::links::cluster::Chore;
use api::endpoint::Body;
use api::types::{EraseTasks, ErasedTasks, UnreachedNode};
use axum::http::HeaderMap;
use protocol::TaskId;
use protocol::erasure::Erased;
use protocol::state::Operation;
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::tasks::archived;
use security::audit;

use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::Answer;
use crate::http::tasks::task::{WAIT_MAX, parsed, task_id};

pub(super) async fn erase(state: HttpState, headers: HeaderMap, (): (), body: Body<EraseTasks>) -> Answer<ErasedTasks> {
    let EraseTasks { tasks, wait_ms, .. } = parsed(body::counted(body, &shapes::TASK_IDS)?)
        .map_err(|why| why.hint(r#"send for example {"tasks": ["t42"]}"#))?;
    let ids = tasks.iter().map(|id| task_id(id)).collect::<Result<Vec<_>, _>>()?;
    let Erased { count, kept, .. } = state.answer(Box::pin(erase_with_children(&state.client(&headers), ids))).await?;
    if count > 0 {
        audit::record(&audit::Event::TasksErased { named: tasks, count, by: admission::client_name() });
    }
    let mut answer = ErasedTasks::default();
    (answer.count, answer.kept) = (count, kept.iter().map(TaskId::to_string).collect());
    answer.remains = REMAINS.map(str::to_owned).into();
    if let Some((wait_ms, files)) = wait_ms.zip(state.node.files()) {
        let unreached = files.tend_all(Chore::Erase, Duration::from_millis(wait_ms).min(WAIT_MAX)).await;
        answer.unreached = unreached.into_iter().map(|(node, reason)| UnreachedNode::new(node, reason)).collect();
    }
    Ok(answer)
}

/// Erases tasks. The records of children go with that of their parent, which the cluster cannot do alone in the archive.
async fn erase_with_children(client: &Client, tasks: Vec<TaskId>) -> Result<Erased, Error> {
    let mut families = Vec::new();
    if archived::exist(client).await? {
        families = archived::families(client, &tasks, |task| task.has_children).await?;
    }
    let erased = Erased::try_from(client.write(Operation::Erase(tasks)).await?)?;
    for family in families.iter().filter(|family| !erased.kept.contains(&family.root)) {
        archived::remove(client, &family.descendants).await?;
    }
    Ok(erased)
}

const REMAINS: [&str; 5] = [
    "other tasks with the same data, such as replays, hooks and children",
    "backups, and the files that clients have saved",
    "the directories of nodes that never return",
    "in a store: old versions of objects, and the directory from before a restore or a recovery",
    "the cluster's log for a minute, and then the free space in its files and on the disks",
];
