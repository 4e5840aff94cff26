//! The routes under `/v1/tasks`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::diagnostic::{Code, Diagnostic};
use api::endpoint::{Body, Name};
use api::tasks::definition::too_large;
use api::tasks::task::{self, TaskQuery, TasksQuery};
use api::types::{
    CancelTask, ExplainedTask, NewTask, NewTasks, PurgeTasks, PurgedTasks, Recorded, RecordedTask, RecordedTasks,
    Schema, Task, TaskState, Tasks, encoded,
};
use api::{parse, trace_context};
use axum::http::{HeaderMap, StatusCode};
use futures_util::future::try_join;
use protocol::TaskId;
use protocol::access::HIDDEN;
use protocol::state::{Operation, Submitted, TaskDefinition, TaskFilter, TaskRange, TaskStage, TaskView};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::handler::traces;
use sdk::tasks::explanation::Facts;
use sdk::tasks::once_keys::KeyUse;
use sdk::tasks::search::{Found, Purge, Purged, Removed};
use sdk::tasks::{attached, dead_tasks, details, explanation, held_tasks, search};
use serde::de::DeserializeOwned;

use super::task_answer;
use super::task_dates::add_dates;
use super::task_details::{add_brief, add_details, add_warnings};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::shapes;
use crate::http::server::routes::{Answer, Reply, Routes};
use crate::http::server::{body, stale};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(task::SUBMIT, submit);
    routes.add(task::SUBMIT_BATCH, submit_batch);
    routes.add(task::LIST, list);
    routes.add(task::GET, show);
    routes.add(task::EXPLAIN, explain);
    routes.add(task::CANCEL, cancel);
    routes.add(task::PURGE, purge);
}

async fn submit(state: HttpState, headers: HeaderMap, (): (), body: Body<NewTask>) -> Answer<Reply<Recorded>> {
    let mut task: NewTask = parsed(body::counted(body, &shapes::TASK)?)?;
    task.once_key = body::idempotency_key(&headers).or(task.once_key);
    let definition = state.definition(&task).await?;
    let (once_key, payload) = (task.once_key, definition.spec.payload.clone());
    let mut found = state.submit(&headers, vec![definition]).await?;
    let (first, RecordedTask { id, fresh, kind, note }) = found
        .pop()
        .ok_or_else(|| Diagnostic::new(Code::Internal, "the cluster's answer to the submission contains no task"))?;
    let status = if fresh { StatusCode::CREATED } else { StatusCode::OK };
    let location = [("location", task::GET.path(&id))];
    let is_other = state.payloads.differ(first, &payload);
    let ignored = is_other.then(|| format!("task {id} has this once key: its first input counts, this one is ignored"));
    let recorded = Recorded { schema: Schema, id, fresh, once_key, kind, note: note.or(ignored) };
    Ok(Reply::new(recorded).status(status).headers(location))
}

async fn submit_batch(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: Body<NewTasks>,
) -> Answer<Reply<RecordedTasks>> {
    let NewTasks { tasks } = parsed(body::counted(body, &shapes::BATCH)?)?;
    let definitions = state.definitions(tasks, |place| format!("task {place} of the batch")).await?;
    let tasks: Vec<_> = state.submit(&headers, definitions).await?.into_iter().map(|(_, answer)| answer).collect();
    let status = if tasks.iter().any(|one| one.fresh) { StatusCode::CREATED } else { StatusCode::OK };
    Ok(Reply::new(RecordedTasks { schema: Schema, tasks }).status(status))
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: TasksQuery) -> Answer<Reply<Tasks>> {
    check_key_is_alone(&query)?;
    if let Some(ids) = query.ended.as_deref() {
        let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
        return super::ended::show(&state, &headers, ids, wait).await.map(Reply::other);
    }
    let (after, before) = (query.after, query.before);
    let is_newest_first = query.newest || before.is_some();
    if after.is_some() && is_newest_first {
        return Err(Diagnostic::new(Code::Usage, "`after` cannot be combined with `before` or `newest`"));
    }
    let limit = query.limit.unwrap_or(100).clamp(1, LIST_MAX);
    let states = parse::list(query.state.as_deref().unwrap_or_default()).map(TaskState::from);
    // A set, because a state may be named twice.
    let mut stages: BTreeSet<TaskStage> = states.map(|state| stage(&state)).collect::<Result<_, _>>()?;
    let is_dead = query.dead;
    if is_dead && stages.is_empty() {
        stages = TaskStage::ALL.into_iter().filter(|stage| stage.is_dead()).collect();
    } else if is_dead && !stages.iter().all(|stage| stage.is_dead()) {
        return Err(Diagnostic::new(Code::Usage, "`dead` can only be combined with the states `failed` and `lost`"));
    }
    let kind = query.kind.filter(|kind| !kind.is_empty());
    let client = state.client(&headers);
    let since = state.answer(search::begin_of(&client, query.since)).await?;
    let filter = TaskFilter { stages: stages.into_iter().collect(), kind, since };
    let range = if is_newest_first { TaskRange::Before(before) } else { TaskRange::After(after.unwrap_or_default()) };
    let found = async {
        if let Some(key) = &query.once_key {
            search::find_by_key(&client, key).await
        } else if query.held {
            held_tasks::find(&client, filter, range, limit, SEARCH_MAX).await
        } else if is_dead {
            search::find(&client, filter, range, limit, SEARCH_MAX).await
        } else {
            sdk::compat::search::find(&client, filter, range, limit, SEARCH_MAX).await
        }
    };
    // Both reads are in flight together, so a list of waiting tasks takes one round trip.
    let reader = state.report_reader(&headers);
    let both = Box::pin(try_join(found, held_tasks::count(&reader)));
    let (Found { mut tasks, mut tenants, next }, held) = state.answer(both).await?;
    let mut keys = BTreeMap::new();
    if is_dead {
        let listed = state.answer(dead_tasks::unreplayed(&client, tasks)).await?;
        keys.extend(
            listed.iter().filter_map(|(task, known)| Some((task.id, known.definition.chosen_key()?.to_owned()))),
        );
        tasks = listed.into_iter().map(|(task, _)| task).collect();
    }
    let notable = state.answer(details::notable(&reader, &tasks, query.held || held > 0)).await?;
    let calendar = state.calendar().await;
    let answer = |view: &TaskView| {
        let mut task = Task { tenant: tenants.remove(&view.id), ..task_answer::task(view, &*state.node) };
        task.key = keys.remove(&view.id);
        if let Some(details) = notable.get(&view.id) {
            add_brief(&mut task, details, &calendar);
        }
        add_dates(&mut task, &calendar);
        task
    };
    let tasks = tasks.iter().map(answer).collect();
    Ok(Reply::new(Tasks { schema: Schema, tasks, next: next.map(|last| last.to_string()) }))
}

fn check_key_is_alone(query: &TasksQuery) -> Result<(), Diagnostic> {
    let alone = TasksQuery { once_key: query.once_key.clone(), limit: query.limit, ..TasksQuery::default() };
    if query.once_key.is_some() && *query != alone {
        return Err(Diagnostic::new(Code::Usage, "`once_key` cannot be combined with other conditions"));
    }
    Ok(())
}

async fn show(state: HttpState, headers: HeaderMap, id: Name, query: TaskQuery) -> Answer<Task> {
    let id = task_id(&id)?;
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let client = state.client(&headers);
    let begin = Instant::now();
    let waited = if wait.is_zero() {
        None
    } else {
        // A stopping node answers with the current state, so that the client can continue at another node.
        state.stopping.run_until_cancelled(state.answer(client.wait(id, wait))).await
    };
    let (view, details) = match waited.transpose().map_err(|error| about(id, error))? {
        Some(view) if view.state.is_final() => (view, None),
        // A wait must not fail for the details.
        Some(view) => details::with_view(&client, id).await.unwrap_or((view, None)),
        None => state.answer(details::with_view(&client, id)).await.map_err(|error| about(id, error))?,
    };
    let mut task = with_output(&state, &client, &view, begin).await;
    let calendar = state.calendar().await;
    match details {
        Some(details) => add_details(&mut task, details, &calendar),
        None => state.answer(add_warnings(&state.report_reader(&headers), std::slice::from_mut(&mut task))).await?,
    }
    add_dates(&mut task, &calendar);
    Ok(task)
}

async fn explain(state: HttpState, headers: HeaderMap, id: Name, (): ()) -> Answer<ExplainedTask> {
    let id = task_id(&id)?;
    let client = state.client(&headers);
    let mut facts = state.answer(Facts::read(&client, id)).await.map_err(|error| about(id, error))?;
    let members = state.node.members().into_iter().filter(|member| !member.name.is_empty());
    facts.names.extend(members.map(|member| (member.node, member.name)));
    if let Some(why) = &mut facts.unled {
        *why = state.no_quorum(client.call_timeout().min(explanation::TIMEOUT)).await.message;
    }
    Ok(ExplainedTask { schema: Schema, explanation: facts.explanation(), placement: facts.placement() })
}

/// Returns the answer for a task, without dates. If the task was cancelled, its output so far is included. The request
/// for it began at `begin`.
pub(crate) async fn with_output(state: &HttpState, client: &Client, view: &TaskView, begin: Instant) -> Task {
    let mut task = task_answer::task(view, &*state.node);
    if let Some(output) = attached::output_of(client, view, begin.elapsed() > AT_ONCE).await {
        (task.output, task.output_encoding) = encoded(&output);
    }
    task
}

async fn cancel(state: HttpState, headers: HeaderMap, id: Name, body: Body<CancelTask>) -> Answer<Task> {
    let id = task_id(&id)?;
    let CancelTask { reason } = parsed_or_default(body)?;
    let client = state.client(&headers);
    let answer =
        state.answer(client.write(Operation::Cancel { task: id, reason })).await.map_err(|error| about(id, error))?;
    let task = match answer {
        protocol::state::Answer::Task(task) => *task,
        _ => state.answer(client.wait(id, Duration::ZERO)).await?,
    };
    let mut task = task_answer::task(&task, &*state.node);
    add_dates(&mut task, &state.calendar().await);
    Ok(task)
}

/// Removes waiting or ended tasks, for a limited time. The field `next` of the answer is the start of the next request.
async fn purge(state: HttpState, headers: HeaderMap, (): (), body: Body<PurgeTasks>) -> Answer<PurgedTasks> {
    let PurgeTasks { kind, since_ms, after, before, ended, all, reason } =
        parsed(body).map_err(|why| why.hint(r#"send for example {"kind": "tenure.echo"}, or {"all": true}"#))?;
    let after = after.as_deref().map(task_id).transpose()?.filter(|after| *after != TaskId(0));
    let before = before.as_deref().map(task_id).transpose()?;
    if !all && kind.is_none() && since_ms.is_none() && after.is_none() && before.is_none() {
        let which = if ended { "ended" } else { "waiting" };
        return Err(Diagnostic::new(
            Code::Usage,
            format!("there is no condition, so all {which} tasks would be removed"),
        )
        .hint("add a condition, or select all of them, as in `tenure task purge --all` (`\"all\": true`)"));
    }
    admission::allow_purging(kind.as_deref())?;
    let client = state.client(&headers);
    let wanted = Purge { kind, since: since_ms.map(Duration::from_millis), after, before, reason };
    // The answer must be there before the client gives up.
    let timeout = SEARCH_MAX.min(client.call_timeout() / 2);
    let stage = if ended { Removed::Ended } else { Removed::Waiting };
    let Purged { count, next } = state.answer(search::purge(&client, &wanted, stage, timeout)).await?;
    Ok(PurgedTasks { schema: Schema, purged: count, next: next.map(|last| last.to_string()) })
}

impl HttpState {
    /// Returns a client that reads the reports of tasks that the request has read. It does not check each task again.
    pub(super) fn report_reader(&self, headers: &HeaderMap) -> Client {
        let client = self.node.client().timeout(self.client(headers).call_timeout());
        if stale::is_asked(headers) { client.stale() } else { client }
    }

    /// Records tasks, and returns each with its answer. That tells if its once key belongs to another kind.
    async fn submit(&self, headers: &HeaderMap, tasks: Vec<TaskDefinition>) -> Answer<Vec<(Submitted, RecordedTask)>> {
        let keys: Vec<_> = tasks.iter().map(|task| KeyUse::of(&task.spec)).collect();
        let submitted = self.record(headers, tasks).await?;
        let earlier: Vec<_> = submitted.iter().filter(|one| !one.fresh).map(|one| one.task).collect();
        // The tasks are recorded, so the request must not fail for this read.
        let kinds =
            details::kinds(&self.report_reader(headers).timeout(SEARCH_MAX), &earlier).await.unwrap_or_default();
        let answer = |(one, key): (Submitted, Option<KeyUse>)| {
            let kind = kinds.get(&one.task).filter(|_| !one.fresh);
            let kind = kind.map(|kind| if admission::covers(kind) { kind.as_str() } else { HIDDEN });
            let note = key.zip(kind).and_then(|(key, kind)| key.conflict(one.task, kind));
            (one, RecordedTask { id: one.task.to_string(), fresh: one.fresh, kind: kind.map(str::to_owned), note })
        };
        Ok(submitted.into_iter().zip(keys).map(answer).collect())
    }

    /// Records tasks, all or none. If the cluster is full, the error has the figures.
    async fn record(&self, headers: &HeaderMap, tasks: Vec<TaskDefinition>) -> Result<Vec<Submitted>, Diagnostic> {
        let client = self.client(headers);
        match traces::within(trace_context::Span::of_headers(headers), client.record(tasks)).await {
            Err(Error::Busy) => Err(client.explain(Error::Busy).await),
            result => self.answer(std::future::ready(result)).await,
        }
    }

    /// Checks the size of a batch and each of its tasks, and adds the defaults.
    /// `name_of` turns an index into the name of that task in an error.
    pub(super) async fn definitions(
        &self,
        tasks: Vec<NewTask>,
        name_of: impl Fn(u64) -> String + Send + Sync,
    ) -> Result<Vec<TaskDefinition>, Diagnostic> {
        if tasks.is_empty() {
            let why = format!("a batch must have 1 to {} tasks, not 0", shapes::TASKS_MAX);
            return Err(Diagnostic::new(Code::Invalid, why));
        }
        let mut definitions = Vec::with_capacity(tasks.len());
        for (place, task) in (0..).zip(tasks) {
            let named = |why: Diagnostic| match why.code {
                // The message names the kind, which says more than an index.
                Code::UnknownKind => why,
                _ => in_batch(&name_of(place), why),
            };
            definitions.push(self.definition(&task).await.map_err(named)?);
        }
        check_payloads(&definitions)?;
        Ok(definitions)
    }

    /// Checks a new task and its kind, and adds the defaults.
    pub(crate) async fn definition(&self, task: &NewTask) -> Result<TaskDefinition, Diagnostic> {
        let definition = task.definition()?;
        for task in std::iter::once(task).chain(task.on_failure.as_deref()) {
            if !task.queue {
                self.kinds.check(&*self.node, &task.kind).await?;
            }
        }
        Ok(definition)
    }
}

/// Puts the name of one task of a request in front of the error about it.
pub(super) fn in_batch(name: &str, why: Diagnostic) -> Diagnostic {
    Diagnostic { message: format!("{name}: {}", why.message), ..why }
}

/// Refuses tasks whose inputs together are too large for one request.
pub(super) fn check_payloads(tasks: &[TaskDefinition]) -> Result<(), Diagnostic> {
    let bytes: usize = tasks.iter().map(|task| task.spec.payload.len()).sum();
    if bytes > protocol::wire::MAX_VALUE {
        return Err(too_large("the payloads of the batch together", bytes).hint("send smaller batches"));
    }
    Ok(())
}

/// Parses a body that may be empty.
pub(crate) fn parsed_or_default<T: DeserializeOwned + Default>(body: Body<T>) -> Result<T, Diagnostic> {
    if body.bytes.as_ref().is_ok_and(|bytes| bytes.is_empty()) { Ok(T::default()) } else { parsed(body) }
}

pub(crate) fn parsed<T: DeserializeOwned>(body: Body<T>) -> Result<T, Diagnostic> {
    body::parsed(body, |error| {
        let what = if error.is_data() { "invalid request" } else { "the body is not valid JSON" };
        let code = if error.is_data() { Code::Invalid } else { Code::MalformedJson };
        Diagnostic::new(code, format!("{what}: {error}"))
            .hint(r#"a new task looks like {"kind": "tenure.echo", "payload": 1}"#)
    })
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

pub(crate) fn task_id(text: &str) -> Result<TaskId, Diagnostic> {
    parse::task(text).map_err(|why| Diagnostic::new(Code::Usage, why))
}

pub(crate) fn about(id: TaskId, diagnostic: Diagnostic) -> Diagnostic {
    match diagnostic.code {
        Code::NotFound => Diagnostic { message: format!("no task {id}"), ..diagnostic }.hint(format!(
            "if its record has expired, ask the history: `tenure task get {id}`, or `GET /v1/tasks:history?task={id}`"
        )),
        Code::Ended => Diagnostic { message: format!("{id} has ended already"), ..diagnostic }
            .hint(format!("`tenure task get {id}` shows how it ended")),
        _ => diagnostic,
    }
}

/// A request that takes longer than this has waited for the end of its task.
const AT_ONCE: Duration = Duration::from_millis(20);

pub(super) const LIST_MAX: u32 = 1000;

/// Time limit for the search or the removal of one request. The field `next` of its answer is the start of the next
/// one.
pub(super) const SEARCH_MAX: Duration = Duration::from_secs(2);

/// The longest wait of one request. For longer waits, clients repeat the request, because proxies often close
/// connections that are silent for longer.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
