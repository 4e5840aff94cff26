//! The routes under `/v1/tasks`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::diagnostic::{Code, Diagnostic};
use api::endpoint::{Body, Name};
use api::tasks::task::{self, TaskQuery, TasksQuery};
use api::types::{
    Budget, CancelTask, ExplainedTask, NewTask, NewTasks, PurgeTasks, PurgedTasks, Recorded, RecordedTask,
    RecordedTasks, Schema, Task, TaskOptions, TaskState, Tasks, encoded, from_base64,
};
use api::{parse, trace_context, types};
use axum::http::{HeaderMap, StatusCode};
use protocol::TaskId;
use protocol::state::{
    Delivery, Operation, PlanView, Submitted, TaskFilter, TaskLimits, TaskPlan, TaskRange, TaskSpec, TaskStage,
    TaskView, When,
};
use protocol::version::Version;
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::handler::{reports, traces};
use sdk::tasks::explanation::Facts;
use sdk::tasks::search::{Found, Purge, Purged, Removed};
use sdk::tasks::{attached, dead_tasks, explanation, held_tasks, search};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::task_answer;
use super::task_dates::add_dates;
use super::task_details::{add_details, add_warnings};
use super::worker_sessions::add_runners;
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
    let once_key = task.once_key.clone();
    let plans = plan(&task)?.map(|plan| (0, plan)).into_iter().collect();
    let spec = state.spec(task).await?;
    let payload = spec.payload.clone();
    let submitted = state.record(&headers, vec![spec], plans).await?;
    let first = submitted
        .first()
        .ok_or_else(|| Diagnostic::new(Code::Internal, "the cluster's answer to the submission contains no task"))?;
    let status = if first.fresh { StatusCode::CREATED } else { StatusCode::OK };
    let id = first.task.to_string();
    let location = [("location", task::GET.path(&id))];
    let is_other = state.payloads.differ(*first, &payload);
    let note = is_other.then(|| format!("task {id} has this once key: its first input counts, this one is ignored"));
    let recorded = Recorded { schema: Schema, id, fresh: first.fresh, once_key, note };
    Ok(Reply::new(recorded).status(status).headers(location))
}

async fn submit_batch(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: Body<NewTasks>,
) -> Answer<Reply<RecordedTasks>> {
    let NewTasks { tasks } = parsed(body::counted(body, &shapes::BATCH)?)?;
    if tasks.is_empty() {
        let why = format!("a batch must have 1 to {} tasks, not 0", shapes::TASKS_MAX);
        return Err(Diagnostic::new(Code::Invalid, why));
    }
    let (mut specs, mut plans) = (Vec::with_capacity(tasks.len()), BTreeMap::new());
    for (place, task) in (0..).zip(tasks) {
        let named = |why: Diagnostic| match why.code {
            // The message names the kind, which says more than an index.
            Code::UnknownKind => why,
            _ => Diagnostic { message: format!("task {place} of the batch: {}", why.message), ..why },
        };
        plans.extend(plan(&task).map_err(named)?.map(|plan| (place, plan)));
        specs.push(state.spec(task).await.map_err(named)?);
    }
    let bytes: usize = specs.iter().map(|spec| spec.payload.len()).sum();
    if bytes > protocol::wire::MAX_VALUE {
        return Err(too_large("the payloads of the batch together", bytes).hint("send smaller batches"));
    }
    let submitted = state.record(&headers, specs, plans).await?;
    let tasks = submitted.iter().map(|one| RecordedTask { id: one.task.to_string(), fresh: one.fresh }).collect();
    let status = if submitted.iter().any(|one| one.fresh) { StatusCode::CREATED } else { StatusCode::OK };
    Ok(Reply::new(RecordedTasks { schema: Schema, tasks }).status(status))
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: TasksQuery) -> Answer<Reply<Tasks>> {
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
    if is_dead {
        state.answer(client.require(Version::V3)).await?;
    }
    let Found { mut tasks, mut tenants, next } = if query.held {
        state.answer(held_tasks::find(&client, filter, range, limit, SEARCH_MAX)).await?
    } else {
        state.answer(search::find(&client, filter, range, limit, SEARCH_MAX)).await?
    };
    if is_dead {
        tasks = state.answer(dead_tasks::unreplayed(&client, tasks)).await?;
    }
    let members = state.node.members();
    let tasks = tasks.iter().map(|task| Task { tenant: tenants.remove(&task.id), ..task_answer::task(task, &members) });
    let mut tasks: Vec<Task> = tasks.collect();
    state.answer(super::held_tasks::mark(&client, &mut tasks)).await?;
    state.answer(add_warnings(&state.report_reader(&headers), &mut tasks)).await?;
    let calendar = state.calendar().await;
    tasks.iter_mut().for_each(|task| add_dates(task, &calendar));
    let running = tasks.iter().filter(|task| task.attempt.is_some()).filter_map(|task| task_id(&task.id).ok());
    let running: Vec<TaskId> = running.collect();
    if !running.is_empty() {
        let mut known = reports::progress_of(&state.report_reader(&headers).timeout(PROGRESS_TIMEOUT), running).await;
        for task in &mut tasks {
            task.progress = task.attempt.as_ref().and_then(|attempt| known.remove(attempt));
        }
    }
    Ok(Reply::new(Tasks { schema: Schema, tasks, next: next.map(|last| last.to_string()) }))
}

async fn show(state: HttpState, headers: HeaderMap, id: Name, query: TaskQuery) -> Answer<Task> {
    let id = task_id(&id)?;
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let client = state.client(&headers);
    let begin = Instant::now();
    let task = tokio::select! {
        task = state.answer(client.wait(id, wait)) => task,
        // A stopping node answers with the current state, so that the client can continue at another node.
        () = state.stopping.cancelled() => state.answer(client.wait(id, Duration::ZERO)).await,
    }
    .map_err(|error| about(id, error))?;
    let mut task = with_output(&state, &client, &task, begin).await;
    let calendar = state.calendar().await;
    add_dates(&mut task, &calendar);
    if wait.is_zero() || !task.is_final {
        // The rest of the answer is useful without this.
        if wait.is_zero() {
            let known = client.describe(&[id]).await.ok().and_then(|mut known| known.pop()?);
            task.budget = known.as_ref().map(Budget::from);
            task.options = known.as_ref().map(TaskOptions::from);
            task.tenant = known.as_ref().and_then(|known| known.spec.tenant()).map(str::to_owned);
            task.replay = known.and_then(|known| known.replay).map(|replay| replay.to_string());
            add_runners(&mut task, &sdk::tasks::outside::runners(&client, id).await.unwrap_or_default());
        }
        if !task.is_final
            && let Ok(Some(plan)) = client.plan_of(id).await
        {
            add_plan(&mut task, plan);
            add_dates(&mut task, &calendar);
        }
    }
    if wait.is_zero() || task.state == TaskState::Done {
        state.answer(add_details(&state.report_reader(&headers), &mut task)).await?;
    }
    // A wait must not fail for this detail.
    let _ = super::held_tasks::mark(&client, std::slice::from_mut(&mut task)).await;
    if let Some(attempt) = &task.attempt {
        task.progress = reports::progress_of(&state.report_reader(&headers).timeout(PROGRESS_TIMEOUT), vec![id])
            .await
            .remove(attempt);
    }
    Ok(task)
}

/// Adds the plan of a task that has not ended to the answer about it.
fn add_plan(task: &mut Task, PlanView { start, deadline, after, .. }: PlanView) {
    task.not_before_ms = start.map(|start| start.0).or(task.not_before_ms);
    task.deadline_ms = deadline.map(|deadline| deadline.0);
    task.after = after.into_iter().map(|task| task.to_string()).collect();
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
    Ok(ExplainedTask { schema: Schema, explanation: facts.explanation() })
}

/// Returns the answer for a task, without dates. If the task was cancelled, its output so far is included. The request
/// for it began at `begin`.
pub(crate) async fn with_output(state: &HttpState, client: &Client, view: &TaskView, begin: Instant) -> Task {
    let mut task = task_answer::task(view, &state.node.members());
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
    let mut task = task_answer::task(&task, &state.node.members());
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

    /// Records tasks, all or none. If the cluster is full, the error has the figures.
    async fn record(
        &self,
        headers: &HeaderMap,
        specs: Vec<TaskSpec>,
        plans: BTreeMap<u32, TaskPlan>,
    ) -> Result<Vec<Submitted>, Diagnostic> {
        let client = self.client(headers);
        match traces::within(trace_context::Span::of_headers(headers), client.submit_planned_part(specs, plans)).await {
            Err(Error::Busy) => Err(client.explain(Error::Busy).await),
            result => self.answer(std::future::ready(result)).await,
        }
    }

    /// Checks the description of a task and adds the defaults.
    pub(crate) async fn spec(&self, task: NewTask) -> Result<TaskSpec, Diagnostic> {
        if !task.queue {
            self.kinds.check(&*self.node, &task.kind).await?;
        }
        let payload = payload(&task)?;
        if payload.len() > protocol::wire::MAX_VALUE {
            return Err(too_large("the payload", payload.len()));
        }
        let mut spec = TaskSpec::new(task.kind, payload);
        spec.delivery = match task.delivery {
            None | Some(types::Delivery::AtLeastOnce) => Delivery::AtLeastOnce,
            Some(types::Delivery::AtMostOnce) => {
                spec.retries = 0;
                Delivery::AtMostOnce
            }
            Some(types::Delivery::Other(other)) => {
                return Err(Diagnostic::new(Code::Invalid, format!("unknown delivery `{}`", other.escape_debug()))
                    .hint("use `at-least-once` or `at-most-once`"));
            }
        };
        spec.retries = task.retries.unwrap_or(spec.retries);
        spec.backoff = task.backoff_ms.map_or(spec.backoff, Duration::from_millis);
        spec.timeout = task.timeout_ms.map_or(spec.timeout, Duration::from_millis);
        spec.keep = task.keep_ms.map_or(spec.keep, Duration::from_millis);
        spec.priority = task.priority.unwrap_or(spec.priority);
        spec.once_key = task.once_key;
        spec.needs = task.needs;
        if let Some(tenant) = task.tenant {
            spec.set_tenant(tenant);
        }
        Ok(spec)
    }
}

/// Returns the time, the tasks and the limits that a new task waits for, and its deadline, if it has any of them.
pub(crate) fn plan(task: &NewTask) -> Result<Option<TaskPlan>, Diagnostic> {
    let start = when("start", task.start_in_ms, task.start_at.as_deref())?;
    let deadline = when("deadline", task.deadline_in_ms, task.deadline_at.as_deref())?;
    let after: BTreeSet<TaskId> = task.after.iter().map(|id| task_id(id)).collect::<Result<_, _>>()?;
    let limits = TaskLimits { names: task.limits.iter().cloned().collect(), one_per: task.one_per.clone() };
    let is_planned = start.is_some() || deadline.is_some() || !after.is_empty() || !limits.is_empty();
    Ok(is_planned.then_some(TaskPlan { start, deadline, after, any_end: task.any_end, limits }))
}

fn when(name: &str, span_ms: Option<u64>, date: Option<&str>) -> Result<Option<When>, Diagnostic> {
    let invalid = |why: String| Diagnostic::new(Code::Invalid, why);
    match (span_ms, date) {
        (Some(_), Some(_)) => Err(invalid(format!("give only one of `{name}_in_ms` and `{name}_at`"))),
        (Some(span_ms), None) => Ok(Some(When::In(Duration::from_millis(span_ms)))),
        // A date without an offset would be in the time zone of the node.
        (None, Some(date)) if date.parse::<jiff::Timestamp>().is_err() => {
            let why = format!("`{name}_at`: `{}` is not a date with an offset", date.escape_debug());
            Err(invalid(why).hint("use for example 2026-12-24T02:00:00+01:00"))
        }
        (None, Some(date)) => parse::date(date).map(|date| Some(When::At(date))).map_err(invalid),
        (None, None) => Ok(None),
    }
}

fn payload(task: &NewTask) -> Result<Vec<u8>, Diagnostic> {
    match (&task.payload, &task.payload_text, &task.payload_base64) {
        (None, None, None) => Ok(Vec::new()),
        (Some(json), None, None) => Ok(json.get().as_bytes().to_vec()),
        // Clients that always send every field use `null` for an empty one.
        (payload, Some(text), None) if is_nothing(payload) => Ok(text.clone().into_bytes()),
        (payload, None, Some(text)) if is_nothing(payload) => {
            from_base64(text).map_err(|why| Diagnostic::new(Code::Invalid, format!("`payload_base64` is {why}")))
        }
        _ => Err(Diagnostic::new(Code::Invalid, "give only one of `payload`, `payload_text` and `payload_base64`")),
    }
}

fn is_nothing(payload: &Option<Box<RawValue>>) -> bool {
    payload.as_ref().is_none_or(|json| json.get() == "null")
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

fn too_large(what: &str, len: usize) -> Diagnostic {
    Diagnostic::new(Code::TooLarge, format!("{what}: {len} bytes exceed the limit of {}", protocol::wire::MAX_VALUE))
        .hint("store it elsewhere and pass a reference")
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
        Code::NotFound => Diagnostic { message: format!("no task {id}"), ..diagnostic }
            .hint("it was never recorded, or its record has expired"),
        Code::Ended => Diagnostic { message: format!("{id} has ended already"), ..diagnostic }
            .hint(format!("`tenure task get {id}` shows how it ended")),
        _ => diagnostic,
    }
}

/// A request that takes longer than this has waited for the end of its task.
const AT_ONCE: Duration = Duration::from_millis(20);

/// Time limit for reading the progress of tasks, which is only an addition to an answer.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

const LIST_MAX: u32 = 1000;

/// Time limit for the search or the removal of one request. The field `next` of its answer is the start of the next
/// one.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// The longest wait of one request. For longer waits, clients repeat the request, because proxies often close
/// connections that are silent for longer.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
