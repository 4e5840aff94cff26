//! `POST /v1/tasks:withdraw`: cancels tasks unless they have begun, like `Future.cancel()` in Python's
//! `concurrent.futures`.
//!
//! The cluster's purge command cancels the waiting tasks in a range of ids, so it never stops an attempt. That command
//! needs an operator's role, because a range can contain any tasks. So the node sends it on behalf of the client, with
//! ranges that contain only tasks which the client may cancel.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::HeaderMap;
use futures_util::future::try_join_all;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::tasks::task;
use tenure_api::types::{WithdrawTasks, WithdrawnTasks};
use tenure_protocol::TaskId;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_state::{Operation, Purge, TaskFilter, TaskStage, TaskView};

use super::task::{parsed, task_id};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::{HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(task::WITHDRAW, withdraw);
}

async fn withdraw(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<WithdrawTasks>,
) -> HandlerResult<WithdrawnTasks> {
    let WithdrawTasks { tasks, reason, .. } = parsed(body::counted(body, &shapes::TASK_IDS)?)
        .map_err(|why| why.hint(r#"send for example {"tasks": ["t42"]}"#))?;
    let ids: BTreeSet<TaskId> = tasks.iter().map(|id| task_id(id)).collect::<Result<_, _>>()?;
    // This checks the role. The prefix is checked when the tasks are read.
    ids.iter().try_for_each(|&task| admission::allow_write(&Operation::Cancel { task, reason: String::new() }))?;
    let client = state.client(&headers);
    let waiting = never_begun(&state, &client, &ids, TaskStage::Pending).await?;
    let unrestricted = state.node.client().timeout(client.call_timeout());
    let cancel = async |range: &[TaskId]| {
        // Both bounds of a purge are exclusive.
        let (mut next, before) = (Some(TaskId(range[0].0.saturating_sub(1))), Some(range[range.len() - 1].next()));
        while let Some(after) = next {
            let purge = Purge { filter: TaskFilter::default(), after, before, reason: reason.clone() };
            next = match state.answer(unrestricted.write(Operation::Purge(purge))).await? {
                tenure_state::Answer::Purged { next, .. } => next,
                _ => None,
            };
        }
        Ok::<_, Diagnostic>(())
    };
    // Each range is a run of consecutive ids.
    let ranges: Vec<_> = waiting.chunk_by(|task, next| task.next() == *next).map(cancel).collect();
    try_join_all(ranges).await?;
    let cancelled = never_begun(&state, &client, &ids, TaskStage::Cancelled).await?;
    let mut answer = WithdrawnTasks::default();
    answer.tasks = cancelled.iter().map(TaskId::to_string).collect();
    Ok(answer)
}

/// Returns the given tasks that are in this stage and have had no attempt, in their order.
async fn never_begun(
    state: &HttpState,
    client: &Client,
    ids: &BTreeSet<TaskId>,
    stage: TaskStage,
) -> Result<Vec<TaskId>, Diagnostic> {
    let matches = |task: TaskView| task.attempts == 0 && task.state.stage() == stage;
    let check_task = |&id| async move {
        match state.answer(client.wait(id, Duration::ZERO)).await {
            Err(error) if error.code == Code::NotFound => Ok(None),
            task => task.map(|task| matches(task).then_some(id)),
        }
    };
    Ok(try_join_all(ids.iter().map(check_task)).await?.into_iter().flatten().collect())
}
