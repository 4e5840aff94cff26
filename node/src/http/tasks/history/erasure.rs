//! `POST /v1/tasks:erase`: records an erasure, and waits for the nodes to remove their files.

use std::time::Duration;

use actors::links::cluster::Chore;
use api::endpoint::Body;
use api::types::{EraseTasks, ErasedTasks, UnreachedNode};
use axum::http::HeaderMap;
use protocol::TaskId;
use protocol::erasure::Erased;
use protocol::state::Operation;
use sdk::client::ClientInternals as _;
use sdk::error::Error;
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
    let written = state.answer(state.client(&headers).write(Operation::Erase(ids))).await?;
    let Erased { count, kept, .. } = Erased::try_from(written).map_err(Error::from)?;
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

const REMAINS: [&str; 5] = [
    "other tasks with the same data, such as replays, hooks and children",
    "backups, and the files that clients have saved",
    "the directories of nodes that never return",
    "in a store: old versions of objects, and the directory from before a restore or a recovery",
    "the cluster's log for a minute, and then the free space in its files and on the disks",
];
