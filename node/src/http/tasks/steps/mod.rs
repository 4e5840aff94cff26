//! The routes under `/v1/tasks/{id}/steps`, the signals of a task, and the resumption of a paused task.
//!
//! Two kinds of callers use these routes. A running attempt records its steps, and proves with its fencing token that
//! it still holds the task (`change_for_attempt`). Any other client sends signals, skips waits or resumes the task, and
//! needs no fencing token (`change_for_client`).
//!
//! The log checks the fencing token of a request, so any node serves it, whether or not it runs the attempt.
//!
//! Most handlers follow the pattern of `undo`:
//!
//! 1. `body::counted` checks the number of items in a body that may be large.
//! 2. `read` parses the body. Its second argument is an example for the error message.
//! 3. The handler converts the body into a `StepAction`, which `change` sends to the cluster. There, `state.answer`
//!    converts the error of the call, and `naming_task` adds the task's id to it.
//! 4. `step_response` converts the stored step, with a `Calendar` that turns cluster times into dates.
//!
//! # Invariants
//!
//! * A request with a fencing token takes one commit. Its response has no dates, because they could need another query.
//! * Children and undo tasks are accepted even if no worker runs their kind. A deployment may stop all such workers for
//!   a while, and that must not fail the parent task.

mod actions;
mod suspension;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::tasks::{signals, steps};
use tenure_api::types::{
    BlameStep, ChangedStep, NewSignal, NewStepChildren, NewStepUndo, NewStepWait, QueueSignal, QueuedSignal,
    ResumeTask, ResumedTask, RetryStep, SignalWithStart, SignalledTask, SkipStep, Step, Steps, StepsQuery, StoreStep,
    WinStep, WithdrawStep,
};
use tenure_protocol::{Fence, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::job_refusal::JobRefusal;
use tenure_security::audit;
use tenure_state::{Calendar, NewSteps, Operation, Query, StepAction, StepCursor, StepPage, StepQuery, StepRecord};

use self::actions::Report;
pub(super) use self::suspension::SuspensionReport;
use super::jobs::answer::member;
use super::task::{naming_task, parsed_or_default, task_id};
use super::workers::read;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(steps::LIST, list);
    routes.add(steps::UNDO, undo);
    routes.add(steps::STORE, store);
    routes.add(steps::RETRY, retry);
    routes.add(steps::BLAME, blame);
    routes.add(steps::WAIT, wait);
    routes.add(steps::WITHDRAW, withdraw);
    routes.add(steps::WIN, win);
    routes.add(steps::CHILDREN, children);
    routes.add(steps::SKIP, skip);
    routes.add(signals::SIGNAL, signal);
    routes.add(signals::QUEUE, queue);
    routes.add(signals::START, start);
    routes.add(signals::RESUME, resume);
}

/// Lists one page of steps. A request can continue an earlier one in two independent ways: `after` asks for the next
/// page, and the cursor in `since` leaves out the finished steps that the client has read before.
async fn list(state: HttpState, headers: HeaderMap, id: Name, query: StepsQuery) -> HandlerResult<Steps> {
    let task = task_id(&id)?;
    let mut wanted = StepQuery::new(task);
    wanted.after = query.after.unwrap_or_default();
    wanted.only = query.name;
    wanted.with_values = query.values.unwrap_or(true);
    let client = state.client(&headers);
    let malformed =
        || actions::invalid("`since` is not a cursor").hint("use the `cursor` of an earlier response, or 0");
    let since = query.since.map(|text| StepCursor::parse(&text).ok_or_else(malformed)).transpose()?;

    let (found, calendar) = tokio::join!(state.answer(read_steps(&client, wanted, since)), state.calendar());
    let (page, cursor) = found.map_err(|why| naming_task(task, why))?;

    let mut answer = Steps::<Step>::default();
    if let Some((cursor, is_partial)) = cursor {
        (answer.cursor, answer.is_partial) = (Some(cursor.to_string()), is_partial);
    }
    answer.next = page.steps.last().filter(|_| page.has_more).map(|last| last.name.clone());
    answer.steps = page.steps.into_iter().map(|record| step_response(&state, record, &calendar)).collect();
    Ok(answer)
}

/// Returns a page of steps. With `since`, also returns the next cursor, and true if the page leaves out steps that the
/// client already knows.
async fn read_steps(
    client: &Client,
    query: StepQuery,
    since: Option<StepCursor>,
) -> Result<(StepPage, Option<(StepCursor, bool)>), Error> {
    if let Some(known) = since {
        let new: NewSteps = client.read_as(Query::NewSteps(query, known)).await?;
        return Ok((new.page, Some((new.cursor, new.is_partial))));
    }
    Ok((client.read(Query::Steps(query)).await?.try_into()?, None))
}

/// Records the undo task of a step whose code is about to run.
async fn undo(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<NewStepUndo>,
) -> HandlerResult<ChangedStep> {
    let example = r#"{"fence": 7, "name": "charge", "task": {"kind": "refund", "payload": 42}}"#;
    let NewStepUndo { fence, name, task, .. } = read(body::counted(body, &shapes::WITH_TASK)?, example)?;
    let action = StepAction::Undo { fence: Fence(fence), by: Box::new(task.definition()?) };
    change_for_attempt(&state, &headers, (id, name), action).await
}

/// Stores the value or the error of a step.
async fn store(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<StoreStep>,
) -> HandlerResult<ChangedStep> {
    let body = body::counted(body, &shapes::STEP_OUTCOME)?.read_as();
    let report: Report = read(body, r#"{"fence": 7, "name": "charge", "output": "payment 42"}"#)?;
    let (name, action) = (report.name.clone(), actions::store(report)?);
    change_for_attempt(&state, &headers, (id, name), action).await
}

/// Records that a try of a step's code has failed, and when the next one may begin.
async fn retry(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<RetryStep>,
) -> HandlerResult<ChangedStep> {
    let failed = read(body, r#"{"fence": 7, "name": "mail", "tries": 1, "error": "no answer", "pause_ms": 1000}"#)?;
    let action = actions::retry(&failed)?;
    change_for_attempt(&state, &headers, (id, failed.name), action).await
}

/// Records the step that is responsible if the attempt fails at this point. A replay runs that step again.
async fn blame(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<BlameStep>,
) -> HandlerResult<ChangedStep> {
    let BlameStep { fence, name, .. } = read(body, r#"{"fence": 7, "name": "charge"}"#)?;
    change_for_attempt(&state, &headers, (id, name), StepAction::Blame { fence: Fence(fence) }).await
}

/// Begins a step that waits, for example for a time or a signal.
async fn wait(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<NewStepWait>,
) -> HandlerResult<ChangedStep> {
    let body = body::counted(body, &shapes::STEP_WAIT)?;
    let new = read(body, r#"{"fence": 7, "name": "rest", "for": "time", "timeout_ms": 60000}"#)?;
    let action = actions::wait(&new)?;
    change_for_attempt(&state, &headers, (id, new.name), action).await
}

/// Takes back a wait for a signal that the task's code has stopped awaiting.
async fn withdraw(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<WithdrawStep>,
) -> HandlerResult<ChangedStep> {
    let WithdrawStep { fence, name, is_cancelled, requeued_as, .. } = read(body, r#"{"fence": 7, "name": "next"}"#)?;
    let action = StepAction::Withdraw { fence: Fence(fence), is_cancelled, requeued_as };
    change_existing(&state, &headers, (id, name), action).await
}

/// Records which steps have lost a race to this step, so that later attempts get the same winner.
async fn win(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<WinStep>,
) -> HandlerResult<ChangedStep> {
    let example = r#"{"fence": 7, "name": "quote", "losers": ["limit"]}"#;
    let WinStep { fence, name, losers, is_open_race, .. } = read(body::counted(body, &shapes::STEP_WIN)?, example)?;
    let action = StepAction::Win { fence: Fence(fence), losers, is_open: is_open_race };
    change_existing(&state, &headers, (id, name), action).await
}

/// Changes a step for an attempt, with an action that does not create the step.
async fn change_existing(
    state: &HttpState,
    headers: &HeaderMap,
    (id, name): (Name, Name),
    action: StepAction,
) -> HandlerResult<ChangedStep> {
    // The fencing token is checked first, so only the step can be missing.
    let missing = Diagnostic::new(Code::NotFound, format!("{id} has no step `{}`", name.escape_debug()));
    let changed = change_for_attempt(state, headers, (id, name), action).await;
    changed.map_err(|why| if why.code == Code::NotFound { missing } else { why })
}

/// Submits child tasks of a step. A step with many children sends them in several requests.
async fn children(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<NewStepChildren>,
) -> HandlerResult<ChangedStep> {
    let example = r#"{"fence": 7, "name": "pack", "total": 1, "first": 1, "tasks": [{"kind": "pack", "payload": 1}]}"#;
    let new = read(body::counted(body, &shapes::STEP_CHILDREN)?, example)?;
    let action = actions::children(&new)?;
    change_for_attempt(&state, &headers, (id, new.name), action).await
}

async fn skip(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<SkipStep>,
) -> HandlerResult<ChangedStep> {
    let SkipStep { name, .. } = read(body, r#"{"name": "rest"}"#)?;
    change_for_client(&state, &headers, (id, name), StepAction::Skip).await
}

/// Sends a plain signal, which is stored as the step with its name, so a task has only one signal of each name. In
/// contrast, `queue` can send many signals with the same name.
async fn signal(
    state: HttpState,
    headers: HeaderMap,
    step: (Name, Name),
    body: UnparsedBody<NewSignal>,
) -> HandlerResult<ChangedStep> {
    let NewSignal { value, value_encoding, .. } =
        parsed_or_default(body).map_err(|why| why.hint(r#"send for example {"value": true}"#))?;
    let action = StepAction::Signal(actions::value(value, value_encoding.as_ref())?);
    change_for_client(&state, &headers, step, action).await
}

/// Adds a signal to the task's queue for this name.
async fn queue(
    state: HttpState,
    headers: HeaderMap,
    (id, name): (Name, Name),
    body: UnparsedBody<QueueSignal>,
) -> HandlerResult<QueuedSignal> {
    let mut signal = parsed_or_default(body).map_err(|why| why.hint(r#"send for example {"value": 7, "id": "a1"}"#))?;
    let (task, client, mut queued) = (task_id(&id)?, state.client(&headers), QueuedSignal::default());
    // `identify` returns the signal's id, by which a repeated request is recognised.
    (queued.task, queued.name, queued.id) = (task.to_string(), name, signal.identify().to_owned());
    let value = actions::value(signal.value, signal.value_encoding.as_ref())?;
    state
        .answer(client.send_signal_raw(task, &queued.name, &queued.id, value))
        .await
        .map_err(|why| naming_task(task, why))?;
    audit_client_action(task, "send", Some(queued.name.clone()));
    Ok(queued)
}

/// Queues a signal in the task with an idempotency key, and starts that task if none is unfinished.
async fn start(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<SignalWithStart>,
) -> HandlerResult<SignalledTask> {
    let example = r#"{"task": {"kind": "digest", "once_key": "user-7"}, "name": "event", "value": 7}"#;
    let mut signal: SignalWithStart = read(body::counted(body, &shapes::WITH_TASK)?, example)?;
    let mut answer = SignalledTask::default();
    (answer.id, answer.name) = (signal.identify().to_owned(), signal.name);
    let value = actions::value(signal.value, signal.value_encoding.as_ref())?;
    let task = state.definition(&signal.task).await?;
    let request = tenure_state::SignalWithStart::new(task, answer.name.clone(), answer.id.clone(), value);
    let submitted =
        state.answer(tenure_sdk::tasks::signals::signal_with_start(&state.client(&headers), request)).await?;
    audit_client_action(submitted.task, "send", Some(answer.name.clone()));
    (answer.task, answer.is_started) = (submitted.task.to_string(), submitted.fresh);
    Ok(answer)
}

/// Resumes a paused task with a *remedy*, such as a new value for a step. A preview only returns the warning.
async fn resume(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<ResumeTask>,
) -> HandlerResult<ResumedTask> {
    let hint = r#"values are strings, as in {"step": "charge", "value": "42"}"#;
    let wanted: ResumeTask = parsed_or_default(body).map_err(|why| why.hint(hint))?;
    let (is_preview, remedy) = (wanted.preview, actions::remedy(wanted)?);
    let (task, client, mut resumed) = (task_id(&id)?, state.client(&headers), ResumedTask::default());
    resumed.task = task.to_string();
    let warning = state.answer(tenure_sdk::steps::remedy_warning(&client, task, &remedy)).await;
    resumed.warning = warning.map_err(|why| naming_task(task, why))?;
    if !is_preview {
        state.answer(client.write(Operation::Remedy { task, remedy })).await.map_err(|why| naming_task(task, why))?;
        audit_client_action(task, "resume", None);
    }
    Ok(resumed)
}

/// Changes a step, and responds without dates. To convert cluster times into dates, a node without the log would need a
/// further round trip.
async fn change_for_attempt(
    state: &HttpState,
    headers: &HeaderMap,
    step: (Name, Name),
    action: StepAction,
) -> HandlerResult<ChangedStep> {
    let record = change(state, headers, step, action).await?;
    Ok(changed_step(state, record, &Calendar::default()))
}

/// Signals or skips a step, and responds with dates.
async fn change_for_client(
    state: &HttpState,
    headers: &HeaderMap,
    step: (Name, Name),
    action: StepAction,
) -> HandlerResult<ChangedStep> {
    let (task, name) = (task_id(&step.0)?, step.1.clone());
    let verb = if matches!(action, StepAction::Skip) { "skip" } else { "signal" };
    let record = change(state, headers, step, action).await?;
    audit_client_action(task, verb, Some(name));
    Ok(changed_step(state, record, &state.calendar().await))
}

/// Writes a client's signal, skip or resumption to the audit log.
fn audit_client_action(task: TaskId, action: &'static str, name: Option<String>) {
    audit::record(&audit::AuditEvent::TaskSignalled {
        task: task.to_string(),
        action,
        name,
        by: admission::client_name(),
    });
}

/// Changes the step with this name of the task with this id, and returns its record.
async fn change(
    state: &HttpState,
    headers: &HeaderMap,
    (id, name): (Name, Name),
    action: StepAction,
) -> Result<StepRecord, Diagnostic> {
    let (task, client) = (task_id(&id)?, state.client(headers));
    let written = tenure_sdk::steps::change_step(&client, task, &name, action).await;
    if let Some(why) = written.as_ref().err().and_then(|error| reworded(task, error)) {
        return Err(why);
    }
    state.answer(std::future::ready(written)).await.map_err(|why| naming_task(task, why))
}

/// Rewords a refusal for a step. The usual messages speak of a lock, or of a job that a client can change.
fn reworded(task: TaskId, error: &Error) -> Option<Diagnostic> {
    let difference = match error {
        Error::NotHeld { .. } => {
            let why = format!("the step was refused: {task} has no running attempt with this fence");
            return Some(Diagnostic::new(Code::Fenced, why).hint("stop the attempt"));
        }
        Error::Job(JobRefusal::OtherTask(number)) => format!("child {number} has another kind or input"),
        Error::Job(JobRefusal::OtherTotal(total)) => format!("the step has a total of {total}"),
        _ => return None,
    };
    let why = format!("the children do not match those that the step has begun with: {difference}");
    Some(Diagnostic::new(Code::Conflict, why).hint("each attempt must send the same children in the same order"))
}

fn changed_step(state: &HttpState, record: StepRecord, calendar: &Calendar) -> ChangedStep {
    let mut answer = ChangedStep::default();
    answer.step = step_response(state, record, calendar);
    answer
}

/// Converts the record of a step for a response, with the children that were read with it.
fn step_response(state: &HttpState, record: StepRecord, calendar: &Calendar) -> Step {
    let mut step = Step::new(&record, calendar);
    if let Some(children) = &mut step.children {
        // The children of a step form a job, so each is converted like a member of a job. The record includes them only
        // if the step has ended and they are small.
        let shown = |child| member(child, &children.job, &*state.node, calendar);
        let (only, tasks) = (record.only_child.map(|only| shown(*only)), record.small_children.into_iter().map(shown));
        (children.only, children.tasks) = (only.map(Box::new), tasks.collect());
    }
    step
}
