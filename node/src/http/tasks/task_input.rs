//! `GET /v1/tasks/{id}/input`: the input of a task.
//!
//! An input may be as large as 1 MiB, and only clients that may submit its task may read it. So it is not part of the
//! response about the task.

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::tasks::description;
use tenure_api::types::TaskInput;
use tenure_sdk::tasks::details;
use tenure_state::{TaskPart, TaskStage};

use super::task::{naming_task, task_id};
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(description::INPUT, input);
}

async fn input(state: HttpState, headers: HeaderMap, id: Name, (): ()) -> HandlerResult<TaskInput> {
    let id = task_id(&id)?;
    let client = state.client(&headers);
    let task =
        state.answer(details::one(&client, id, TaskPart::Input)).await.map_err(|error| naming_task(id, error))?;
    if task.stage == TaskStage::Done && task.definition.options.facts.job.is_none() {
        return Err(Diagnostic::new(Code::Ended, format!("{id} is done, so its input is no longer stored")));
    }
    Ok(TaskInput::from(&task))
}
