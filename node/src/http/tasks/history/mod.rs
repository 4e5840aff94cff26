//! `GET /v1/tasks:history`: ended tasks, from the files of a node with the log.

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::tasks::history::{self, TaskHistory, TaskHistoryQuery};
use api::types::TaskState;
use axum::http::HeaderMap;
use protocol::state::TaskStage;
use protocol::task_history::HistorySearch;
use sdk::client::ClientInternals as _;
use sdk::tasks::history::find;

use super::task::{LIST_MAX, SEARCH_MAX};
use crate::http::HttpState;
use crate::http::server::routes::{Answer, Routes};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(history::LIST, list);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: TaskHistoryQuery) -> Answer<TaskHistory> {
    let search = search_of(query).map_err(|why| Diagnostic::new(Code::Usage, why))?;
    let client = state.client(&headers);
    // The answer must be there before the client gives up.
    let timeout = SEARCH_MAX.min(client.call_timeout() / 4);
    let page = state.answer(find(&client, search, timeout)).await?;
    Ok(TaskHistory::new(state.node.name_of(page.node), page))
}

/// Converts the parameters. An empty one is no condition.
fn search_of(query: TaskHistoryQuery) -> Result<HistorySearch, String> {
    let given = |text: Option<String>| text.filter(|text| !text.is_empty());
    let mut search = HistorySearch::new(query.limit.unwrap_or(100).clamp(1, LIST_MAX));
    (search.task, search.before) = (query.task, query.before);
    (search.job, search.schedule, search.kind) = (given(query.job), given(query.schedule), given(query.kind));
    search.since = given(query.since).as_deref().map(parse::past).transpose()?;
    search.until = given(query.until).as_deref().map(parse::past).transpose()?;
    if search.until.is_some() && search.since > search.until {
        return Err("`since` is later than `until`".to_owned());
    }
    search.stages = parse::list(query.state.as_deref().unwrap_or_default()).map(outcome).collect::<Result<_, _>>()?;
    search.stages.sort();
    search.stages.dedup();
    Ok(search)
}

fn outcome(word: &str) -> Result<TaskStage, String> {
    let outcomes = [TaskStage::Done, TaskStage::Failed, TaskStage::Cancelled, TaskStage::Lost];
    outcomes.into_iter().find(|stage| TaskState::from(*stage).as_str() == word).ok_or_else(|| {
        format!("no task ends in the state `{}`; use done, failed, cancelled or lost", word.escape_debug())
    })
}
