//! `/v1/tasks:history`, `:find` and `:erase`: the routes for ended tasks whose records may have expired.

mod erasure;
mod related;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::history::{self, FoundWork, TaskHistory, TaskHistoryQuery, WorkQuery};
use tenure_api::types::TaskState;
use tenure_protocol::task_history::HistorySearch;
use tenure_sdk::tasks::history::find;
use tenure_sdk::tasks::work;
use tenure_state::TaskStage;

use super::task::{LIST_MAX, search_time};
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(history::LIST, list);
    routes.add(history::FIND, find_work);
    routes.add(tenure_api::tasks::erasure::ERASE, erasure::erase);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: TaskHistoryQuery) -> HandlerResult<TaskHistory> {
    let search = search_of(query).map_err(|why| Diagnostic::new(Code::Usage, why))?;
    let client = state.client(&headers);
    let page = state.answer(find(&client, search, search_time(&client))).await?;
    Ok(TaskHistory::new(state.node.name_of(page.node), page))
}

/// Finds the newest task with an idempotency key.
async fn find_work(state: HttpState, headers: HeaderMap, (): (), query: WorkQuery) -> HandlerResult<FoundWork> {
    let key = query.key.ok_or_else(|| Diagnostic::new(Code::Usage, "the parameter `key` is missing"))?;
    let client = state.client(&headers);
    let newest = state.answer(work::find(&client, &key, query.after.or(query.before), search_time(&client))).await?;
    let mut found = FoundWork::default();
    found.id = newest.task.map(|task| task.to_string());
    (found.state, found.next) = (newest.stage.map(TaskState::from), newest.next);
    Ok(found)
}

/// Converts the parameters. An empty parameter is ignored.
fn search_of(query: TaskHistoryQuery) -> Result<HistorySearch, String> {
    let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
    let mut search = HistorySearch::new(query.limit.unwrap_or(100).clamp(1, LIST_MAX));
    (search.task, search.key, search.before) = (query.task, non_empty(query.key), query.after.or(query.before));
    (search.job, search.schedule, search.kind) =
        (non_empty(query.job), non_empty(query.schedule), non_empty(query.kind));
    (search.command, search.parent, search.roots) = (non_empty(query.command), query.parent, query.roots);
    search.since = non_empty(query.since).as_deref().map(parse::past).transpose()?;
    search.until = non_empty(query.until).as_deref().map(parse::past).transpose()?;
    if search.until.is_some() && search.since > search.until {
        return Err("`since` is later than `until`".to_owned());
    }
    search.stages =
        parse::list(query.state.as_deref().unwrap_or_default()).map(parse_final_stage).collect::<Result<_, _>>()?;
    search.stages.sort();
    search.stages.dedup();
    Ok(search)
}

fn parse_final_stage(word: &str) -> Result<TaskStage, String> {
    let outcomes = [TaskStage::Done, TaskStage::Failed, TaskStage::Cancelled, TaskStage::Lost];
    outcomes.into_iter().find(|stage| TaskState::from(*stage).as_str() == word).ok_or_else(|| {
        format!("no task ends in the state `{}`; use done, failed, cancelled or lost", word.escape_debug())
    })
}
