//! The routes that release or drop held tasks. After a restore or a recovery, the cluster holds the tasks that the lost
//! cluster may have run, until an operator decides about them.

use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::tasks::held_tasks::{DROP, RELEASE};
use tenure_api::types::{DecidedTasks, WantedHeldTasks};
use tenure_protocol::TaskId;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::tasks::held_tasks;
use tenure_security::audit;
use tenure_state::{HeldVerdict, Operation, TaskFilter, TaskRange};

use super::task::{parsed, task_id};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::body::shapes;
use crate::http::server::routes::{HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(RELEASE, |state, headers, (), body| decide(HeldVerdict::Release, state, headers, body));
    routes.add(DROP, |state, headers, (), body| decide(HeldVerdict::Drop, state, headers, body));
}

async fn decide(
    verdict: HeldVerdict,
    state: HttpState,
    headers: HeaderMap,
    body: UnparsedBody<WantedHeldTasks>,
) -> HandlerResult<DecidedTasks> {
    // This check uses an operation without tasks, so that a client without the role is refused even if none is held.
    admission::allow_write(&Operation::DecideHeld(verdict, [].into()))?;
    let WantedHeldTasks { tasks, kind, all, after, .. } = parsed(body::counted(body, &shapes::TASK_IDS)?)?;
    let (client, mut answer) = (state.client(&headers), DecidedTasks::default());
    // The request either lists the tasks, or selects them with `kind` or `all`. A selection covers one page, and `next`
    // tells the client where to continue.
    let tasks: Vec<TaskId> = match (&tasks[..], &kind, all) {
        ([_, ..], None, false) if after.is_none() => {
            tasks.iter().map(|task| task_id(task)).collect::<Result<_, _>>()?
        }
        ([], Some(_), false) | ([], None, true) => {
            let range = TaskRange::After(after.as_deref().map(task_id).transpose()?.unwrap_or_default());
            let filter = TaskFilter { kind, ..TaskFilter::default() };
            let timeout = SEARCH_MAX.min(client.call_timeout() / 4);
            let found = state.answer(held_tasks::find(&client, filter, range, FOUND_MAX, timeout)).await?;
            answer.next = found.next.map(|last| last.to_string());
            found.tasks.iter().map(|task| task.id).collect()
        }
        _ => {
            let why = "the request needs exactly one of `tasks`, `kind` and `all`, and no `after` with `tasks`";
            return Err(Diagnostic::new(Code::Usage, why).hint(r#"send for example {"tasks": ["t42"]}"#));
        }
    };
    answer.count = state.answer(held_tasks::decide(&client, verdict, &tasks)).await?;
    if verdict == HeldVerdict::Drop && answer.count > 0 {
        let named = tasks.iter().map(TaskId::to_string).collect();
        audit::record(&audit::AuditEvent::TasksDropped { named, count: answer.count, by: admission::client_name() });
    }
    Ok(answer)
}

/// Maximum number of tasks that one request finds.
const FOUND_MAX: u32 = 1_000;

/// Time limit for the search.
const SEARCH_MAX: Duration = Duration::from_secs(1);
