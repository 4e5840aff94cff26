//! `POST /v1/tasks:replay` and `POST /v1/tasks:drop`: submits dead tasks again, or removes their records.

use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::endpoint::Body;
use api::tasks::dead_tasks;
use api::types::{DroppedTasks, ReplayedTask, ReplayedTasks, Schema, WantedDeadTasks};
use axum::http::HeaderMap;
use protocol::TaskId;
use protocol::state::TaskLimits;
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::tasks::dead_tasks::{DeadTasks, find};

use super::task::{parsed, task_id};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::body::shapes;
use crate::http::server::routes::{Answer, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(dead_tasks::REPLAY, replay);
    routes.add(dead_tasks::DROP, drop);
}

async fn replay(state: HttpState, headers: HeaderMap, (): (), body: Body<WantedDeadTasks>) -> Answer<ReplayedTasks> {
    let client = state.client(&headers);
    let Chosen { tasks: mut dead, next, is_named } = chosen(&state, &client, body).await?;
    if !is_named && !admission::name_prefix().is_empty() {
        dead = state.answer(under_own_limits(&client, &dead)).await?;
    }
    let replays = state.answer(client.replay_tasks(&dead)).await?;
    let tasks = dead.iter().zip(replays).map(|(dead, replay)| ReplayedTask {
        id: dead.to_string(),
        replay: replay.task.to_string(),
        fresh: replay.fresh,
    });
    Ok(ReplayedTasks { schema: Schema, tasks: tasks.collect(), next })
}

async fn drop(state: HttpState, headers: HeaderMap, (): (), body: Body<WantedDeadTasks>) -> Answer<DroppedTasks> {
    let client = state.client(&headers);
    let Chosen { tasks, next, .. } = chosen(&state, &client, body).await?;
    let dropped = state.answer(client.drop_tasks(&tasks)).await?;
    Ok(DroppedTasks { schema: Schema, dropped, next })
}

/// The tasks that one request is about.
struct Chosen {
    tasks: Vec<TaskId>,
    /// The value of `after` for the next request, if there may be more.
    next: Option<String>,
    /// True if the request names each of them.
    is_named: bool,
}

/// Returns the tasks that the body names, or the first ones that meet its conditions.
async fn chosen(state: &HttpState, client: &Client, body: Body<WantedDeadTasks>) -> Result<Chosen, Diagnostic> {
    let body = body::counted(body, &shapes::DEAD_TASKS)?;
    let WantedDeadTasks { tasks, kind, since_ms, after, before, lost, all } =
        parsed(body).map_err(|why| why.hint(r#"send for example {"tasks": ["t42"]}, or {"all": true}"#))?;
    let after = after.as_deref().map(task_id).transpose()?.filter(|after| *after != TaskId(0));
    let before = before.as_deref().map(task_id).transpose()?;
    let has_conditions = kind.is_some() || since_ms.is_some() || after.is_some() || before.is_some();
    if !tasks.is_empty() {
        if has_conditions || lost || all {
            return Err(Diagnostic::new(Code::Usage, "`tasks` cannot be combined with conditions"));
        }
        let tasks = tasks.iter().map(|task| task_id(task)).collect::<Result<_, _>>()?;
        return Ok(Chosen { tasks, next: None, is_named: true });
    }
    if !has_conditions && !all {
        return Err(Diagnostic::new(Code::Usage, "there is no condition, so all dead tasks would be meant")
            .hint("name tasks; or if you want all, add `--all` (`\"all\": true`)"));
    }
    let wanted = DeadTasks { kind, since: since_ms.map(Duration::from_millis), after, before, lost };
    // The answer must be there before the client gives up.
    let timeout = SEARCH_MAX.min(client.call_timeout() / 4);
    let found = state.answer(find(client, &wanted, FOUND_MAX, timeout)).await?;
    let tasks = found.tasks.iter().map(|task| task.id).collect();
    Ok(Chosen { tasks, next: found.next.map(|last| last.to_string()), is_named: false })
}

/// Returns the tasks that name no limit of another team. The client cannot replay the others.
async fn under_own_limits(client: &Client, tasks: &[TaskId]) -> Result<Vec<TaskId>, Error> {
    let is_own = |limits: &TaskLimits| limits.names.iter().chain(&limits.one_per).all(|name| admission::covers(name));
    let found = client.describe(tasks).await?.into_iter().flatten();
    Ok(found.filter(|found| is_own(&found.limits)).map(|found| found.task).collect())
}

/// Maximum number of tasks that one request finds by conditions. Their inputs are read and written again.
const FOUND_MAX: u32 = 100;

/// Time limit for the search.
const SEARCH_MAX: Duration = Duration::from_secs(1);
