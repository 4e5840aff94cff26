//! `GET /v1/tasks`: a page of the tasks that meet conditions.
//!
//! The cluster finds the tasks, and one further read brings the details of all of them. The node applies the conditions
//! that need these details: `dead` and `command`.
//!
//! `ListRequest::page` builds a page in two steps. `find` chooses the query and returns a `TaskView`, the basic state,
//! of each task. `with_details` then reads their `TaskDetails`. With the condition `command`, `page_with_command`
//! repeats a search and the read of the details until enough tasks match. A *stage* is a task's state without its data,
//! such as `Failed`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::task::TasksQuery;
use tenure_api::types::{Schema, Task, TaskState, Tasks};
use tenure_protocol::TaskId;
use tenure_protocol::access::{ClientRole, Forbidden};
use tenure_protocol::text::plain;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::search::{self, SearchResult};
use tenure_sdk::tasks::{dead_tasks, details, held_tasks, summary};
use tenure_state::{Calendar, Query, TaskDetails, TaskFilter, TaskOutcome, TaskRange, TaskSearch, TaskStage, TaskView};

use super::{LIST_MAX, SEARCH_MAX, WAIT_MAX, search_time};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::routes::{CustomResponse, HandlerResult};
use crate::http::tasks::ended;
use crate::http::tasks::task_answer::{self, Details};

pub(super) async fn list(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    query: TasksQuery,
) -> HandlerResult<CustomResponse<Tasks>> {
    check_key_is_alone(&query)?;
    // `ended` makes this a different request, which asks which of the given tasks have finished.
    if let Some(ids) = query.ended.as_deref() {
        let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
        return ended::show(&state, &headers, ids, wait).await.map(CustomResponse::other);
    }
    let (range, limit) = (range_of(&query)?, query.limit.unwrap_or(100).clamp(1, LIST_MAX));
    let listing = ListRequest::new(&state, &headers, query).await?;
    let (rows, next) = state.answer(Box::pin(listing.page(range, limit))).await?;
    let calendar = state.calendar().await;
    let answer = |TaskRow { view, tenant, details }: TaskRow| {
        let details = details.as_ref().map_or(Details::None, Details::Row);
        let task = task_answer::task(TaskOutcome::new(view), details, &*state.node, &calendar);
        Task { tenant, message: task.message.as_deref().map(|text| plain(text).into_owned()), ..task }
    };
    let tasks = rows.into_iter().map(answer).collect();
    Ok(CustomResponse::new(Tasks { schema: Schema, tasks, next: next.map(|last| last.to_string()) }))
}

/// The conditions of a request, and the clients that read its tasks.
struct ListRequest {
    client: Client,
    /// The client for the details of the tasks that `client` has found. It is not restricted to the caller's
    /// permissions, so `with_details` removes what the caller may not see.
    reader: Client,
    search: TaskSearch,
    once_key: Option<String>,
    command: Option<String>,
    /// True if only the dead-letter queue is listed.
    is_dead: bool,
}

struct TaskRow {
    view: TaskView,
    tenant: Option<String>,
    /// `None` if the record has expired meanwhile.
    details: Option<TaskDetails>,
}

/// The rows of a page, and the last task that was checked if more tasks may follow it.
type RowPage = (Vec<TaskRow>, Option<TaskId>);

impl ListRequest {
    /// Converts the parameters. An empty parameter is ignored.
    async fn new(state: &HttpState, headers: &HeaderMap, query: TasksQuery) -> HandlerResult<Self> {
        let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
        let (stages, client, reader) = (stages_of(&query)?, state.client(headers), state.report_reader(headers));
        // `since` is a duration before now, and `since_date` is a date. Both are converted to cluster time, and the
        // later one counts.
        let mut since = state.answer(search::begin_of(&client, query.since)).await?;
        if let Some(text) = non_empty(query.since_date) {
            let date = parse::past(&text).map_err(|why| Diagnostic::new(Code::Usage, why))?;
            let read = async { Ok::<Calendar, Error>(client.read(Query::Calendar).await?.try_into()?) };
            since = since.max(Some(state.answer(read).await?.time_of(date)));
        }
        let mut search = TaskSearch::new(TaskFilter { stages, kind: non_empty(query.kind), since });
        (search.job, search.schedule) = (non_empty(query.job), non_empty(query.schedule));
        (search.parent, search.roots, search.held) = (query.parent, query.roots, query.held);
        Ok(Self {
            client,
            reader,
            search,
            once_key: query.once_key,
            command: non_empty(query.command),
            is_dead: query.dead,
        })
    }

    async fn page(&self, range: TaskRange, limit: u32) -> Result<RowPage, Error> {
        match &self.command {
            Some(text) => self.page_with_command(text, range, limit as usize).await,
            None => self.with_details(self.find(range, limit).await?).await,
        }
    }

    /// Finds a page of tasks.
    async fn find(&self, range: TaskRange, limit: u32) -> Result<SearchResult, Error> {
        let client = &self.client;
        let TaskSearch { filter, job, schedule, parent, roots, held, .. } = &self.search;
        let has_origin = job.is_some() || schedule.is_some() || parent.is_some() || *roots;
        if let Some(key) = &self.once_key {
            search::find_by_key(client, key).await
        } else if *held && !has_origin {
            held_tasks::find(client, filter.clone(), range, limit, SEARCH_MAX).await
        } else {
            search::find_by_origin(client, &self.search, range, limit, SEARCH_MAX).await
        }
    }

    /// Reads large pages until `limit` tasks have `text` in their summary, the one-line description of their input, or
    /// until the time limit of a search has passed.
    async fn page_with_command(&self, text: &str, mut range: TaskRange, limit: usize) -> Result<RowPage, Error> {
        // The role `observer` may not see commands, so it must not be able to search them either.
        let (needed, caller_role) = (ClientRole::Submitter, admission::own()?.role);
        if caller_role < needed {
            return Err(Error::Denied(Forbidden::Role { needed, found: caller_role }.to_string()));
        }
        let (begin, mut rows) = (Instant::now(), Vec::<TaskRow>::new());
        loop {
            // A cluster without summaries refuses this query.
            let found = search::find_by_origin(&self.client, &self.search, range, LIST_MAX, Duration::ZERO).await?;
            let (mut page, next) = self.with_details(found).await?;
            page.retain(|row| {
                row.details.as_ref().and_then(summary::summarize).is_some_and(|line| line.contains(text))
            });
            rows.append(&mut page);
            if rows.len() > limit {
                rows.truncate(limit);
                let last = rows.last().map(|row| row.view.id);
                return Ok((rows, last));
            }
            // `fill_page` is true if the outcomes of these tasks are so large that no further task fits.
            let is_full = rows.len() == limit || search::fill_page(rows.iter().map(|row| &row.view));
            let continues = !is_full && begin.elapsed() < search_time(&self.client);
            let Some(last) = next.filter(|_| continues) else { return Ok((rows, next)) };
            range = search::beyond(range, last);
        }
    }

    /// Adds the details that the client may see. A list of dead tasks omits the tasks that need no replay.
    async fn with_details(&self, SearchResult { tasks, mut tenants, next }: SearchResult) -> Result<RowPage, Error> {
        let ids = Vec::from_iter(tasks.iter().map(|view| view.id));
        let unfiltered = details::rows(&self.reader, &ids).await?;
        let visible: Vec<Option<TaskDetails>> =
            admission::visible(tenure_state::Answer::Details(unfiltered))?.try_into()?;
        let rows = tasks
            .into_iter()
            .zip(visible)
            .filter(|(_, details)| !self.is_dead || details.as_ref().is_some_and(dead_tasks::is_listed))
            .map(|(view, details)| TaskRow { tenant: tenants.remove(&view.id), view, details });
        Ok((rows.collect(), next))
    }
}

fn check_key_is_alone(query: &TasksQuery) -> Result<(), Diagnostic> {
    let alone = TasksQuery { once_key: query.once_key.clone(), limit: query.limit, ..TasksQuery::default() };
    if query.once_key.is_some() && *query != alone {
        return Err(Diagnostic::new(Code::Usage, "`once_key` cannot be combined with other conditions"));
    }
    Ok(())
}

fn range_of(query: &TasksQuery) -> Result<TaskRange, Diagnostic> {
    match (query.after, query.before) {
        (Some(_), Some(_)) => Err(Diagnostic::new(Code::Usage, "`after` cannot be combined with `before`")
            .hint("use `newest` and `after` to list the newest tasks first")),
        (after, None) if !query.newest => Ok(TaskRange::After(after.unwrap_or_default())),
        (after, before) => Ok(TaskRange::Before(after.or(before))),
    }
}

fn stages_of(query: &TasksQuery) -> Result<Vec<TaskStage>, Diagnostic> {
    let states = parse::list(query.state.as_deref().unwrap_or_default()).map(TaskState::from);
    // A set, because a state may be named twice.
    let stages: BTreeSet<TaskStage> = states.map(|state| stage(&state)).collect::<Result<_, _>>()?;
    if query.dead && stages.is_empty() {
        Ok(TaskStage::ALL.into_iter().filter(|stage| stage.is_dead()).collect())
    } else if query.dead && !stages.iter().all(|stage| stage.is_dead()) {
        Err(Diagnostic::new(Code::Usage, "`dead` can only be combined with the states `failed` and `lost`"))
    } else {
        Ok(stages.into_iter().collect())
    }
}

fn stage(state: &TaskState) -> Result<TaskStage, Diagnostic> {
    Ok(match state {
        TaskState::Pending => TaskStage::Pending,
        TaskState::Assigned => TaskStage::Assigned,
        TaskState::Done => TaskStage::Done,
        TaskState::Failed => TaskStage::Failed,
        TaskState::Cancelled => TaskStage::Cancelled,
        TaskState::Lost => TaskStage::Lost,
        TaskState::Other(word) if word == "waiting" => TaskStage::Pending,
        TaskState::Other(word) if word == "running" => TaskStage::Assigned,
        TaskState::Other(unknown) => {
            return Err(Diagnostic::new(Code::Usage, format!("unknown state `{}`", unknown.escape_debug()))
                .hint("the states are waiting (or pending), running (or assigned), done, failed, cancelled, lost"));
        }
    })
}
