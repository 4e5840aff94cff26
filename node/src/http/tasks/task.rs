//! The routes under `/v1/tasks`: submit, read, explain, cancel and purge tasks. The second half of the file has helpers
//! that the other routes for tasks share.
//!
//! A submitted task is *fresh* if this request has created it. It is not fresh if its idempotency key belongs to an
//! earlier task, which the response then describes.
//!
//! The handlers `submit` and `submit_batch` check their tasks with `definition` or `definitions`, and pass them to
//! `HttpState::submit`. That method writes them with `record`, and describes earlier tasks with `add_earlier`.
//! Throughout, `state.answer(call)` awaits a call to the cluster, and turns its error into a message for the client.

mod list;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode};
use serde::de::DeserializeOwned;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::tasks::definition::too_large;
use tenure_api::tasks::task::{self, TaskQuery};
use tenure_api::types::{
    CancelTask, ExplainedTask, NewTask, NewTasks, PurgeTasks, PurgedTasks, Recorded, RecordedTask, RecordedTasks,
    Schema, Task, TaskState,
};
use tenure_api::{parse, trace_context};
use tenure_protocol::TaskId;
use tenure_protocol::access::HIDDEN;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::handler::traces;
use tenure_sdk::tasks::explanation::ExplanationFacts;
use tenure_sdk::tasks::once_keys::note_if_unsuccessful;
use tenure_sdk::tasks::search::{Purge, Purged, Removed};
use tenure_sdk::tasks::{attached, details, explanation, search};
use tenure_security::audit;
use tenure_state::{Operation, Submitted, TaskDefinition, TaskDetails, TaskOutcome, TaskPart};

use super::task_answer::{self, Details};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::shapes;
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};
use crate::http::server::{body, stale};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(task::SUBMIT, submit);
    routes.add(task::SUBMIT_BATCH, submit_batch);
    routes.add(task::LIST, list::list);
    routes.add(task::GET, show);
    routes.add(task::EXPLAIN, explain);
    routes.add(task::CANCEL, cancel);
    routes.add(task::PURGE, purge);
}

async fn submit(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<NewTask>,
) -> HandlerResult<CustomResponse<Recorded>> {
    // `counted` refuses a body whose lists or maps have too many entries, before it is parsed.
    let mut task: NewTask = parsed(body::counted(body, &shapes::TASK)?)?;
    task.once_key = body::idempotency_key(&headers).or(task.once_key);
    let definition = state.definition(&task).await?;
    let once_key = task.once_key;
    let RecordedTask { id, fresh, kind, state: earlier, note } =
        state.submit(&headers, vec![definition]).await?.pop().ok_or_else(|| {
            Diagnostic::new(Code::Internal, "the cluster's answer to the submission contains no task")
        })?;
    let status = if fresh { StatusCode::CREATED } else { StatusCode::OK };
    let location = [("location", task::GET.path(&id))];
    let recorded = Recorded { schema: Schema, id, fresh, once_key, kind, state: earlier, note };
    Ok(CustomResponse::new(recorded).status(status).headers(location))
}

async fn submit_batch(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<NewTasks>,
) -> HandlerResult<CustomResponse<RecordedTasks>> {
    let NewTasks { tasks } = parsed(body::counted(body, &shapes::BATCH)?)?;
    let definitions = state.definitions(tasks, |place| format!("task {place} of the batch")).await?;
    let tasks = state.submit(&headers, definitions).await?;
    let status = if tasks.iter().any(|one| one.fresh) { StatusCode::CREATED } else { StatusCode::OK };
    Ok(CustomResponse::new(RecordedTasks { schema: Schema, tasks }).status(status))
}

async fn show(state: HttpState, headers: HeaderMap, id: Name, query: TaskQuery) -> HandlerResult<Task> {
    let id = task_id(&id)?;
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let client = state.client(&headers);
    let begin = Instant::now();
    let waited = if wait.is_zero() {
        None
    } else {
        let end = Box::pin(client.wait_for_outcome(id, wait));
        // A stopping node responds with the current state, so that the client can continue at another node.
        state.stopping.run_until_cancelled(state.await_change(&headers, end)).await
    };
    // These futures are boxed, because they are large and most requests do not need them.
    let (outcome, details) = match waited.transpose().map_err(|error| naming_task(id, error))? {
        Some(outcome) if outcome.view.state.is_final() => (outcome, None),
        // A wait must not fail because the details cannot be read.
        Some(outcome) => Box::pin(read_details(&client, id)).await.unwrap_or((outcome, None)),
        None => Box::pin(state.answer(read_details(&client, id))).await.map_err(|error| naming_task(id, error))?,
    };
    let outcome = with_output(&client, outcome, begin).await;
    let calendar = state.calendar().await;
    Ok(task_answer::task(outcome, details.as_deref().map_or(Details::None, Details::All), &*state.node, &calendar))
}

/// Reads a task with its details.
async fn read_details(client: &Client, id: TaskId) -> Result<(TaskOutcome, Option<Box<TaskDetails>>), Error> {
    let (view, mut details) = details::with_view(client, id).await?;
    let mut outcome = TaskOutcome::new(view);
    outcome.cancelled_output = details.cancelled_output.take();
    Ok((outcome, Some(Box::new(details))))
}

async fn explain(state: HttpState, headers: HeaderMap, id: Name, (): ()) -> HandlerResult<ExplainedTask> {
    let id = task_id(&id)?;
    let client = state.client(&headers);
    let mut facts = state.answer(ExplanationFacts::read(&client, id)).await.map_err(|error| naming_task(id, error))?;
    let members = state.node.members().into_iter().filter(|member| !member.name.is_empty());
    facts.names.extend(members.map(|member| (member.node, member.name)));
    // If the cluster has no master, `facts.unled` holds a reason. Replace it with this node's own diagnosis.
    if let Some(why) = &mut facts.unled {
        *why = state.no_quorum(client.call_timeout().min(explanation::TIMEOUT)).await.message;
    }
    Ok(ExplainedTask { schema: Schema, explanation: facts.explanation(), placement: facts.placement() })
}

/// Adds the output of a cancelled command if the outcome lacks it, because its node stores it only after the
/// cancellation. `begin` is the start of the request. If the request has waited, the task has only just ended, so this
/// function also waits briefly for the output.
pub(super) async fn with_output(client: &Client, mut outcome: TaskOutcome, begin: Instant) -> TaskOutcome {
    if outcome.cancelled_output.is_none() {
        outcome.cancelled_output = attached::output_of(client, &outcome.view, begin.elapsed() > NO_WAIT_MAX).await;
    }
    outcome
}

async fn cancel(state: HttpState, headers: HeaderMap, id: Name, body: UnparsedBody<CancelTask>) -> HandlerResult<Task> {
    let id = task_id(&id)?;
    let CancelTask { reason } = parsed_or_default(body)?;
    let client = state.client(&headers);
    let answer = match state.answer(client.write(Operation::Cancel { task: id, reason })).await {
        Ok(answer) => answer,
        Err(error) => return Err(with_replay(&state, &client, id, naming_task(id, error)).await),
    };
    let task = match answer {
        tenure_state::Answer::Task(task) => *task,
        _ => state.answer(client.wait(id, Duration::ZERO)).await?,
    };
    let calendar = state.calendar().await;
    Ok(task_answer::task(TaskOutcome::new(task), Details::None, &*state.node, &calendar))
}

/// Names the replay of a task in the refusal of its cancellation, because the work continues there.
async fn with_replay(state: &HttpState, client: &Client, id: TaskId, error: Diagnostic) -> Diagnostic {
    if error.code != Code::Ended {
        return error;
    }
    let details = state.answer(details::one(client, id, TaskPart::Brief)).await;
    let Some(replay) = details.ok().and_then(|details| details.replay) else { return error };
    Diagnostic { message: format!("{}, and was replayed as {replay}", error.message), ..error }
        .hint(format!("`tenure task cancel {replay}` cancels the replay"))
}

/// Removes waiting or ended tasks, for a limited time. The field `next` of the response is the start of the next
/// request.
async fn purge(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<PurgeTasks>,
) -> HandlerResult<PurgedTasks> {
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
    // The response must arrive before the client gives up.
    let timeout = SEARCH_MAX.min(client.call_timeout() / 2);
    let stage = if ended { Removed::Ended } else { Removed::Waiting };
    let Purged { count, next } = state.answer(search::purge(&client, &wanted, stage, timeout)).await?;
    if count > 0 {
        audit::record(&audit::AuditEvent::TasksPurged {
            kind: wanted.kind,
            ended,
            count,
            by: admission::client_name(),
        });
    }
    Ok(PurgedTasks { schema: Schema, purged: count, next: next.map(|last| last.to_string()) })
}

impl HttpState {
    /// Returns an unrestricted client, for further facts about tasks that the request has already been allowed to read.
    /// It does not check each task again.
    pub(super) fn report_reader(&self, headers: &HeaderMap) -> Client {
        let client = self.node.client().timeout(self.client(headers).call_timeout());
        if stale::is_requested(headers) { client.stale() } else { client }
    }

    /// Records tasks, and returns their responses.
    async fn submit(&self, headers: &HeaderMap, tasks: Vec<TaskDefinition>) -> HandlerResult<Vec<RecordedTask>> {
        let submitted = self.record(headers, tasks).await?;
        let mut answers: Vec<_> = submitted.iter().map(task_answer::recorded).collect();
        if submitted.iter().any(|one| !one.fresh) {
            Box::pin(self.add_earlier(headers, &submitted, &mut answers)).await;
        }
        Ok(answers)
    }

    /// Adds the type, the state and a note to the responses for tasks whose idempotency key already belonged to an
    /// earlier task.
    async fn add_earlier(&self, headers: &HeaderMap, submitted: &[Submitted], answers: &mut [RecordedTask]) {
        let earlier: Vec<_> = submitted.iter().filter(|one| !one.fresh).map(|one| one.task).collect();
        // The tasks are recorded, so the request must not fail because of this read.
        let found = self.report_reader(headers).timeout(SEARCH_MAX).describe(&earlier).await.unwrap_or_default();
        let found: BTreeMap<_, _> = found.iter().flatten().map(|it| (it.task, it)).collect();
        for (one, answer) in submitted.iter().zip(answers) {
            if let Some(&earlier) = found.get(&one.task).filter(|_| !one.fresh) {
                // The earlier task may have a kind outside the prefix of the client's token. It then stays hidden.
                let visible = Some(earlier).filter(|it| admission::covers(&it.definition.spec.kind));
                let kind = visible.map_or(HIDDEN, |it| it.definition.spec.kind.as_str());
                answer.note = visible.and_then(note_if_unsuccessful);
                (answer.kind, answer.state) = (Some(kind.to_owned()), visible.map(|it| TaskState::from(it.stage)));
            }
        }
    }

    /// Records tasks, all or none. If the cluster is full, the error says how much of the quota is used.
    async fn record(&self, headers: &HeaderMap, tasks: Vec<TaskDefinition>) -> Result<Vec<Submitted>, Diagnostic> {
        let client = self.client(headers);
        match traces::within(trace_context::Span::of_headers(headers), client.record(tasks)).await {
            Err(Error::Busy) => Err(Box::pin(client.explain(Error::Busy)).await),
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
        for (place, task) in (0..).zip(&tasks) {
            definitions.push(task.definition().map_err(|why| in_batch(&name_of(place), why))?);
            // This error names the kind, which says more than an index.
            self.check_kinds(task).await?;
        }
        check_payloads(&definitions)?;
        Ok(definitions)
    }

    /// Checks a new task and its kind, and adds the defaults.
    pub(crate) async fn definition(&self, task: &NewTask) -> Result<TaskDefinition, Diagnostic> {
        let definition = task.definition()?;
        self.check_kinds(task).await?;
        Ok(definition)
    }

    /// Checks the kinds of a new task and of its hook.
    pub(super) async fn check_kinds(&self, task: &NewTask) -> Result<(), Diagnostic> {
        for task in std::iter::once(task).chain(task.on_failure.as_deref()) {
            // With `queue`, the client accepts that no worker offers the kind yet.
            if !task.queue {
                self.kinds.check(&*self.node, &task.kind).await?;
            }
        }
        Ok(())
    }
}

/// Puts the name of one task of a request in front of the error about it.
pub(super) fn in_batch(name: &str, why: Diagnostic) -> Diagnostic {
    Diagnostic { message: format!("{name}: {}", why.message), ..why }
}

/// Refuses tasks whose inputs together are too large for one request.
pub(super) fn check_payloads(tasks: &[TaskDefinition]) -> Result<(), Diagnostic> {
    let bytes: usize = tasks.iter().map(|task| task.spec.payload.len()).sum();
    if bytes > tenure_protocol::wire::MAX_VALUE {
        return Err(too_large("the payloads of the batch together", bytes).hint("send smaller batches"));
    }
    Ok(())
}

/// Parses a body that may be empty.
pub(crate) fn parsed_or_default<T: DeserializeOwned + Default>(body: UnparsedBody<T>) -> Result<T, Diagnostic> {
    if body.bytes.as_ref().is_ok_and(|bytes| bytes.is_empty()) { Ok(T::default()) } else { parsed(body) }
}

pub(crate) fn parsed<T: DeserializeOwned>(body: UnparsedBody<T>) -> Result<T, Diagnostic> {
    body::parsed(body, |error| {
        let what = if error.is_data() { "invalid request" } else { "the body is not valid JSON" };
        let code = if error.is_data() { Code::Invalid } else { Code::MalformedJson };
        Diagnostic::new(code, format!("{what}: {error}"))
            .hint(r#"a new task looks like {"kind": "tenure.echo", "payload": 1}"#)
    })
}

/// Returns the time limit of a search. The response must arrive before the client gives up.
pub(super) fn search_time(client: &Client) -> Duration {
    SEARCH_MAX.min(client.call_timeout() / 4)
}

pub(crate) fn task_id(text: &str) -> Result<TaskId, Diagnostic> {
    let hint = "`GET /v1/tasks:find?key=KEY` returns the id of the task with an idempotency key";
    parse::task(text).map_err(|why| Diagnostic::new(Code::Usage, why).hint(hint))
}

/// Adds the id of the task and a hint to a `not-found` or `ended` error. Other errors stay as they are.
pub(crate) fn naming_task(id: TaskId, diagnostic: Diagnostic) -> Diagnostic {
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
const NO_WAIT_MAX: Duration = Duration::from_millis(20);

pub(super) const LIST_MAX: u32 = 1000;

/// Time limit for the search or the removal of one request. The field `next` of its response is the start of the next
/// one.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// The longest wait of one request. For longer waits, clients repeat the request, because proxies often close
/// connections that are silent for longer.
pub(crate) const WAIT_MAX: Duration = Duration::from_mins(1);
