//! `POST /v1/tasks:acknowledge`: allows the records of finished tasks to be evicted when the quota is tight.

use axum::http::HeaderMap;
use tenure_api::endpoint::UnparsedBody;
use tenure_api::tasks::acknowledgements;
use tenure_api::types::{AcknowledgeTasks, AcknowledgedTasks};

use super::task::{parsed, task_id};
use crate::http::HttpState;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::{HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(acknowledgements::ACKNOWLEDGE, acknowledge);
}

async fn acknowledge(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<AcknowledgeTasks>,
) -> HandlerResult<AcknowledgedTasks> {
    let AcknowledgeTasks { tasks, .. } = parsed(body::counted(body, &shapes::TASK_IDS)?)
        .map_err(|why| why.hint(r#"send for example {"tasks": ["t42"]}"#))?;
    let ids = tasks.iter().map(|id| task_id(id)).collect::<Result<Vec<_>, _>>()?;
    let mut answer = AcknowledgedTasks::default();
    answer.count = state.answer(state.client(&headers).acknowledge_tasks(&ids)).await?;
    Ok(answer)
}
