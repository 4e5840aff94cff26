//! The routes under `/v1/workers/{id}`, through which external workers fetch attempts and report their outcomes.
//!
//! An external worker polls for attempts, sends heartbeats while it runs them, and ends each with a *report*: a result,
//! a failure or a suspension. The node holds these attempts on the worker's behalf (see `tasks/http_workers`), and the
//! worker names each by its fencing token. Polls and heartbeats `renew` the worker's lease. Other requests `touch` the
//! worker: they count as a sign of life if it has registered at this node with the caller's token. Otherwise they fail,
//! except that `complete`, `fail` and `suspend` may still return the log's decision.
//!
//! The node responds to a result when the log has accepted or refused it. If it came too late, the response is 409 with
//! the reason. A repeated result gets the same response as the first one, from any node.
//!
//! A report that the node cannot read changes nothing, so the worker may send another one. If the worker polls instead,
//! the attempt fails with the reason why its report was refused.
//!
//! `complete`, `fail` and `suspend` take the same steps. They pass the outcome to the held attempt (`finish`), which is
//! possible only once, so `is_new` is false for a repeated report. They then wait for the log (`await_verdict`), and
//! build the response (`recorded`). In between, `before_answer` may delay the response: a worker may abandon its
//! open poll when it gets that response, and must first have time to read the attempts that the poll has returned.
//!
//! `admission::token()` is the token of the current request. `body::counted` refuses a body whose lists are longer than
//! its entry in `shapes` allows, and `given` decodes a field that is text or base64. `state.answer` awaits a call to
//! the cluster and converts its error, and `state.in_time` applies the request's timeout.
//!
//! A worker needs a token that may submit tasks of its kinds, and that may make the changes of its effects.

use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use bytes::Bytes;
use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::parse;
use tenure_api::tasks::workers;
use tenure_api::types::{
    AttemptResult, AttemptResults, AttemptWait, ChangedWorker, CompleteAttempt, FailAttempt, NewCheckpoint, NewOutput,
    NewUndo, PollTasks, PolledTask, PolledTasks, RecordedAttempt, RecordedResults, ReleaseAttempt, Schema,
    SuspendAttempt, TaskEventKind, TaskProgress, WorkerHeartbeat, WorkerOrders, encoded, given, millis,
};
use tenure_protocol::backoff::Backoff;
use tenure_protocol::version::Version;
use tenure_protocol::{Attempt, Fence};
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::handler::allocation;
use tenure_sdk::handler::effects::Effects;
use tenure_sdk::handler::exec::EffectLine;
use tenure_sdk::handler::reports::{CHECKPOINT_MAX, store_detail};
use tenure_sdk::handler::task_cx::TaskCxInternals as _;
use tenure_sdk::handler::task_error::TaskError;
use tenure_state::bounds::MAX_EFFECTS;
use tenure_state::{AttemptReport, Delivery, HistoryEvent, TaskState, TaskView};

use super::steps::SuspensionReport;
use super::task::task_id;
use super::task_answer;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::body::{Completion, shapes};
use crate::http::server::routes::{HandlerResult, Routes};
use crate::tasks::http_workers::{Poll, RelayedAttempt};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(workers::POLL, poll);
    routes.add(workers::HEARTBEAT, heartbeat);
    routes.add(workers::COMPLETE, complete);
    routes.add(workers::RESULTS, results);
    routes.add(workers::RELEASE, release);
    routes.add(workers::FAIL, fail);
    routes.add(workers::SUSPEND, suspend);
    routes.add(workers::CHECKPOINT, checkpoint);
    routes.add(workers::WAIT, wait);
    routes.add(workers::UNDO, undo);
    routes.add(workers::LOG, log);
    routes.add(workers::DRAIN, drain);
    routes.add(workers::REMOVE, leave);
}

/// Returns new attempts for a worker, as soon as there are any or its wait has expired.
async fn poll(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<PollTasks>,
) -> HandlerResult<PolledTasks> {
    let body = body::counted(body, &shapes::HELD)?;
    let PollTasks { max, wait_ms, held, waiting, parents, prefetch } =
        read(body, r#"{"max": 1, "wait_ms": 5000, "held": []}"#)?;
    let workers = state.node.http_workers();
    let ttl = state.in_time(&headers, workers.renew(&id, admission::token())).await?;
    // The worker's default attempt settings must be in the cluster before its first poll offers its slots.
    state.declare_defaults(&headers, &id).await?;

    // Describe the poll. `held` has all attempts of the worker, `waiting` the ones that lend their slots, and
    // `parents` those that do so because they wait for other tasks. A repeated poll with the same `key` gets the same
    // attempts.
    let is_leaving = state.node.is_leaving();
    let wait = if is_leaving { Duration::ZERO } else { allowed_wait(wait_ms, ttl) };
    let held: Option<Vec<Fence>> = held.map(fences);
    let key = body::idempotency_key(&headers);
    if key.as_ref().is_some_and(|key| key.len() > KEY_MAX) {
        return Err(invalid(format!("the Idempotency-Key of a poll may have at most {KEY_MAX} bytes")));
    }
    let (waiting, parents, max) = (fences(waiting), fences(parents), max.unwrap_or(1) as usize);
    let poll = Poll { held: held.as_deref(), waiting: &waiting, parents: &parents, key: key.as_deref(), max, prefetch };

    // Wait for attempts, or until the node stops. `confirm` fails if the token has ended while the poll waited.
    let fetched = tokio::select! {
        fetched = workers.fetch(&id, poll, wait, || state.answer(admission::confirm())) => fetched?,
        () = state.stopping.cancelled() => Vec::new(),
    };
    workers.touch(&id, admission::token())?;
    // `has_offer` is true if another poll could get an attempt immediately.
    let has_more = prefetch && workers.has_offer(&id, Poll::default())?;
    let tasks = fetched.into_iter().map(polled).collect();
    Ok(PolledTasks { schema: Schema, tasks, has_more, is_leaving })
}

/// Renews a worker's lease, stores its progress, and returns the attempts that it must stop.
async fn heartbeat(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<WorkerHeartbeat>,
) -> HandlerResult<WorkerOrders> {
    let body = body::counted(body, &shapes::HELD)?;
    let WorkerHeartbeat { held, stopping, wait_ms, progress } = read(body, r#"{"held": [7], "wait_ms": 2000}"#)?;
    let workers = state.node.http_workers();
    let ttl = state.in_time(&headers, workers.renew(&id, admission::token())).await?;
    for report in progress {
        if let Some(attempt) = workers.held(&id, Fence(report.fence)) {
            attempt.cx.report_progress(TaskProgress::new(report.fraction, report.text));
        }
    }

    // Wait until one of the `held` attempts must stop, apart from those that the worker is `stopping` already.
    let (held, stopping) = (fences(held), fences(stopping));
    let stop = tokio::select! {
        stop = workers.stopped(&id, &held, &stopping, allowed_wait(wait_ms, ttl)) => stop,
        () = state.stopping.cancelled() => Vec::new(),
    };
    if !stop.is_empty() {
        // Attempts also count as stopped when this node has dropped the worker. But the worker may keep them if it
        // moves to another node, so it must not be told to stop them. This second renewal fails for a dropped worker,
        // which then gets a 404 instead.
        state.in_time(&headers, workers.renew(&id, admission::token())).await?;
    }
    let stop = stop.into_iter().map(|fence| fence.0).collect();
    Ok(WorkerOrders { schema: Schema, stop, is_leaving: state.node.is_leaving() })
}

/// Ends an attempt with its result and its effects.
async fn complete(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<CompleteAttempt>,
) -> HandlerResult<RecordedAttempt> {
    let record_refusal = state.refusal_recorder(&id, &body.bytes);
    let Completion { attempt, fence, output, output_encoding, effects, warning } =
        read(body.read_as(), r#"{"attempt": "t42#1", "fence": 7, "output": "done"}"#).inspect_err(&record_refusal)?;
    let (attempt, fence) = (parse_attempt(&attempt).inspect_err(&record_refusal)?, Fence(fence));
    let output = given(output, output_encoding.as_ref()).map_err(invalid).inspect_err(&record_refusal)?;

    // Pass the result on, unless this node does not hold the attempt for the worker, as after an earlier report.
    let held = state.held(&id, attempt, fence);
    if let Some((held, warning)) = held.as_ref().zip(warning.filter(|warning| !warning.is_empty())) {
        state.warn(&headers, held, &warning).await?;
    }
    let is_new = held.is_some_and(|held| {
        let result = add_effects(&held, &effects).map(|()| output);
        state.node.http_workers().finish(&id, fence, result)
    });
    let view = state.await_verdict(&headers, &id, attempt, fence, is_new.then_some(DONE_WAIT)).await?;
    state.node.http_workers().before_answer(&id).await;
    state.recorded(&view, attempt, is_done(&view, attempt))
}

/// Takes several results with their logs. The results then share a commit.
async fn results(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<AttemptResults>,
) -> HandlerResult<RecordedResults> {
    let example = r#"{"results": [{"attempt": "t42#1", "fence": 7, "output": "done"}]}"#;
    let AttemptResults { results, .. } = read(body::counted(body, &shapes::RESULTS)?, example)?;
    let parse = |AttemptResult { attempt, fence, output, output_encoding, log, log_encoding, .. }| {
        let output = given(output, output_encoding.as_ref()).map_err(invalid)?;
        let log = given(log, log_encoding.as_ref()).map_err(invalid)?;
        Ok((parse_attempt(&attempt)?, Fence(fence), output, log))
    };
    let results: Vec<_> = results.into_iter().map(parse).collect::<Result<_, Diagnostic>>()?;
    let workers = state.node.http_workers();
    workers.touch(&id, admission::token())?;
    let record = async |(attempt, fence, output, log): (Attempt, Fence, Bytes, Bytes)| {
        let is_new = workers.held(&id, fence).filter(|held| held.cx.attempt() == attempt).is_some_and(|held| {
            held.log(Some(0), &log);
            workers.finish(&id, fence, Ok(output))
        });
        let view = state.await_verdict(&headers, &id, attempt, fence, is_new.then_some(DONE_WAIT)).await.ok()?;
        is_done(&view, attempt).then_some(fence.0)
    };
    let mut answer = RecordedResults::default();
    answer.recorded = join_all(results.into_iter().map(record)).await.into_iter().flatten().collect();
    workers.before_answer(&id).await;
    Ok(answer)
}

/// Ends an attempt that the worker has given up without a result.
async fn release(
    state: HttpState,
    _: HeaderMap,
    id: Name,
    body: UnparsedBody<ReleaseAttempt>,
) -> HandlerResult<ChangedWorker> {
    let ReleaseAttempt { fence, message, .. } = read(body, r#"{"fence": 7, "message": "another task has crashed"}"#)?;
    let workers = state.node.http_workers();
    workers.touch(&id, admission::token())?;
    workers.release(&id, Fence(fence), &message);
    Ok(ChangedWorker { schema: Schema, worker: id })
}

/// Ends an attempt with a failure.
async fn fail(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<FailAttempt>,
) -> HandlerResult<RecordedAttempt> {
    let record_refusal = state.refusal_recorder(&id, &body.bytes);
    let example = r#"{"attempt": "t42#1", "fence": 7, "message": "no such file", "retry": true}"#;
    let FailAttempt {
        attempt,
        fence,
        message,
        retry,
        retry_after_ms,
        not_started,
        has_crashed,
        pause_if_final,
        output,
        output_encoding,
    } = read(body, example).inspect_err(&record_refusal)?;
    let (attempt, fence) = (parse_attempt(&attempt).inspect_err(&record_refusal)?, Fence(fence));
    let output = given(output, output_encoding.as_ref()).map_err(invalid).inspect_err(&record_refusal)?;
    // Nodes of earlier versions would record the decline for another worker than this node does.
    let is_declined = not_started && state.answer(state.node.client().version()).await? >= Version::V12;
    let error = match (retry, retry_after_ms) {
        _ if is_declined => TaskError::postponed(message),
        (Some(false), _) => TaskError::fatal(message),
        (_, Some(delay_ms)) => TaskError::retry_after(Duration::from_millis(delay_ms), message),
        (_, None) => TaskError::retry(message),
    };
    let error = if has_crashed { error.because(tenure_state::FailureCause::Exited) } else { error };
    let may_pause = pause_if_final.is_some();
    let error = if let Some(why) = pause_if_final { error.pausing_if_final(why) } else { error };
    let is_new = state.held(&id, attempt, fence).is_some()
        && state.node.http_workers().finish(&id, fence, Err(error.with_output(output)));
    let view = state.await_verdict(&headers, &id, attempt, fence, is_new.then_some(FAILURE_WAIT)).await?;
    state.node.http_workers().before_answer(&id).await;
    let has_paused = may_pause && task_answer::was_suspended(&view, attempt.number);
    state.recorded(&view, attempt, is_declined || has_paused || has_failed(&view, attempt))
}

/// Ends an attempt whose handler waits for a step, pauses its task, or restarts it with a new input.
async fn suspend(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<SuspendAttempt>,
) -> HandlerResult<RecordedAttempt> {
    let record_refusal = state.refusal_recorder(&id, &body.bytes);
    let body = body::counted(body, &shapes::SUSPENSION).inspect_err(&record_refusal)?.read_as();
    let report: SuspensionReport =
        read(body, r#"{"attempt": "t42#1", "fence": 7, "name": "approval"}"#).inspect_err(&record_refusal)?;
    let (attempt, fence) = (parse_attempt(&report.attempt).inspect_err(&record_refusal)?, Fence(report.fence));
    let suspension = report.suspension().inspect_err(&record_refusal)?;
    let is_new = state.held(&id, attempt, fence).is_some_and(|held| {
        if let Some(last) = &report.progress {
            held.cx.report_progress(TaskProgress::new(last.fraction, &last.text));
        }
        // A handler returns a suspension as an error. If an effect is refused, that error is returned instead.
        let result = add_effects(&held, report.effects()).and(Err(TaskError::suspended(suspension)));
        state.node.http_workers().finish(&id, fence, result)
    });
    let view = state.await_verdict(&headers, &id, attempt, fence, is_new.then_some(FAILURE_WAIT)).await?;
    state.node.http_workers().before_answer(&id).await;
    state.recorded(&view, attempt, task_answer::was_suspended(&view, attempt.number))
}

/// Stores a checkpoint, even for an attempt that must stop. The log refuses it if another attempt may have begun.
async fn checkpoint(
    state: HttpState,
    _: HeaderMap,
    id: Name,
    body: UnparsedBody<NewCheckpoint>,
) -> HandlerResult<ChangedWorker> {
    let NewCheckpoint { fence, checkpoint, checkpoint_encoding } =
        read(body, r#"{"fence": 7, "checkpoint": "row 64"}"#)?;
    let workers = state.node.http_workers();
    workers.touch(&id, admission::token())?;
    let data = given(checkpoint, checkpoint_encoding.as_ref()).map_err(invalid)?;
    if data.len() > CHECKPOINT_MAX {
        let why = format!("the checkpoint has {} bytes, more than the {CHECKPOINT_MAX} allowed", data.len());
        return Err(Diagnostic::new(Code::TooLarge, why).hint("store it elsewhere and pass a reference"));
    }
    let held = workers.held(&id, Fence(fence)).ok_or_else(|| not_held("checkpoint", fence))?;
    let stored = state.answer(held.cx.store_checkpoint(data)).await;
    stored.map_err(|why| if why.code == Code::Fenced { not_held("checkpoint", fence) } else { why })?;
    Ok(ChangedWorker { schema: Schema, worker: id })
}

/// Records the task for which an attempt is waiting, or that it waits for none.
async fn wait(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<AttemptWait>,
) -> HandlerResult<ChangedWorker> {
    let AttemptWait { fence, task, .. } = read(body, r#"{"fence": 7, "task": "t43"}"#)?;
    state.node.http_workers().touch(&id, admission::token())?;
    let report = AttemptReport::Awaits(task.as_deref().map(task_id).transpose()?);
    let held = state.live(&id, Fence(fence), "wait")?;
    state.answer(store_detail(&state.client(&headers), &held.cx, report)).await?;
    Ok(ChangedWorker { schema: Schema, worker: id })
}

/// Records a task that undoes a side effect if the attempt ends without a result. The token of the worker must allow
/// submitting the task.
async fn undo(
    state: HttpState,
    headers: HeaderMap,
    id: Name,
    body: UnparsedBody<NewUndo>,
) -> HandlerResult<ChangedWorker> {
    let body = body::counted(body, &shapes::UNDO)?;
    let new: NewUndo = read(body, r#"{"fence": 7, "task": {"kind": "refund", "payload": 42}}"#)?;
    state.node.http_workers().touch(&id, admission::token())?;
    let (fence, by) = (Fence(new.fence), new.into_task()?.definition()?);
    let held = state.live(&id, fence, "undo task")?;
    state.answer(state.client(&headers).undo_attempt(held.cx.task(), fence, by)).await?;
    Ok(ChangedWorker { schema: Schema, worker: id })
}

/// Adds output to the log of an attempt that runs.
async fn log(state: HttpState, _: HeaderMap, id: Name, body: UnparsedBody<NewOutput>) -> HandlerResult<ChangedWorker> {
    let NewOutput { fence, offset, output, output_encoding } =
        read(body, r#"{"fence": 7, "output": "42 of 64 rows\n"}"#)?;
    let workers = state.node.http_workers();
    workers.touch(&id, admission::token())?;
    let output = given(output, output_encoding.as_ref()).map_err(invalid)?;
    if offset.is_some_and(|offset| offset > OFFSET_MAX) {
        return Err(invalid(format!("`offset` must be at most {OFFSET_MAX}")));
    }
    workers.held(&id, Fence(fence)).ok_or_else(|| not_held("output", fence))?.log(offset, &output);
    Ok(ChangedWorker { schema: Schema, worker: id })
}

/// Gives a worker no further attempts, except those that its waiting parents may need.
async fn drain(state: HttpState, _: HeaderMap, id: Name, (): ()) -> HandlerResult<ChangedWorker> {
    let workers = state.node.http_workers();
    workers.touch(&id, admission::token())?;
    workers.close(&id);
    Ok(ChangedWorker { schema: Schema, worker: id })
}

async fn leave(state: HttpState, _: HeaderMap, id: Name, (): ()) -> HandlerResult<ChangedWorker> {
    let workers = state.node.http_workers();
    workers.touch(&id, admission::token())?;
    workers.remove(&id);
    Ok(ChangedWorker { schema: Schema, worker: id })
}

/// The only field that the node needs of a report that it refuses.
#[derive(Deserialize)]
struct RefusedReport {
    fence: u64,
}

impl HttpState {
    /// Returns a function that notes on the attempt why this report was refused. If the worker sends no other report,
    /// the attempt fails with that reason.
    fn refusal_recorder<'a>(&'a self, id: &'a str, body: &Result<Bytes, Diagnostic>) -> impl Fn(&Diagnostic) + use<'a> {
        let report = body.as_ref().ok().cloned().unwrap_or_default();
        move |why| {
            let workers = self.node.http_workers();
            if workers.touch(id, admission::token()).is_ok() {
                let fence = body::from_json(&report).ok().map(|RefusedReport { fence }| Fence(fence));
                workers.refuse(id, fence, &why.message);
            }
        }
    }

    /// Stores the warning about a result before the result, so that no reader misses it.
    async fn warn(&self, headers: &HeaderMap, held: &RelayedAttempt, warning: &str) -> Result<(), Diagnostic> {
        match self.answer(store_detail(&self.client(headers), &held.cx, AttemptReport::warning(warning))).await {
            // The result is late, and its own refusal will tell the worker more.
            Err(why) if why.code == Code::Fenced => Ok(()),
            stored => stored,
        }
    }

    /// Returns an attempt if the worker has it and the request may speak for the worker.
    fn held(&self, id: &str, attempt: Attempt, fence: Fence) -> Option<RelayedAttempt> {
        let workers = self.node.http_workers();
        workers.touch(id, admission::token()).ok()?;
        workers.held(id, fence).filter(|held| held.cx.attempt() == attempt)
    }

    /// Returns an attempt if the worker has it and may continue with it. `what` is for the error.
    fn live(&self, id: &str, fence: Fence, what: &str) -> Result<RelayedAttempt, Diagnostic> {
        let held = self.node.http_workers().held(id, fence).filter(|held| !held.cx.is_cancelled());
        held.ok_or_else(|| not_held(what, fence.0))
    }

    /// Waits until the log has accepted or refused the result of an attempt, and returns the task. Returns immediately
    /// if no result is in flight.
    ///
    /// It reads the task repeatedly, and each read returns when the task ends or after a limited time. `first_wait` is
    /// that time for the first read, or `None` if the worker has repeated its report. Callers pass a short time for a
    /// failure or a suspension, which rarely ends the task.
    async fn await_verdict(
        &self,
        headers: &HeaderMap,
        id: &str,
        attempt: Attempt,
        fence: Fence,
        first_wait: Option<Duration>,
    ) -> Result<TaskView, Diagnostic> {
        let (client, begin) = (self.client(headers), Instant::now());
        let (own_node, mut read_wait) = (self.node.identity().node, first_wait.unwrap_or_default());
        loop {
            let view = self.answer(client.wait(attempt.task, read_wait)).await?;
            // If the task is not running any more, the log has decided.
            let TaskState::Assigned { fence: current_fence, node, .. } = view.state else { return Ok(view) };
            // `runs` is true if this node has the attempt, and still waits for its outcome.
            let lacks_outcome = self.node.http_workers().runs(fence);
            // If the attempt is with this worker, the worker has moved to this node after it sent the result. The
            // result has then reached no handler, and must be sent again, which the error below asks for.
            let has_moved_here = lacks_outcome && self.held(id, attempt, fence).is_some();
            // Otherwise the attempt is not this worker's, so the report has had no effect.
            let is_not_with_worker = lacks_outcome && !has_moved_here;
            let has_later_attempt = current_fence != fence;
            if has_later_attempt || is_not_with_worker {
                return Ok(view);
            }

            // The result may still be in flight.
            if node != own_node {
                // The log has the attempt at another node, so waiting makes sense only if the worker has moved here.
                // Otherwise `touch` fails, and the worker can still move and send the result again.
                self.node.http_workers().touch(id, admission::token())?;
            }
            if has_moved_here || begin.elapsed() >= client.call_timeout() {
                let why = format!("the result of {attempt} was not recorded in time");
                return Err(Diagnostic::new(Code::Deadline, why).hint("send it again").maybe_applied(true));
            }
            read_wait = Backoff::new(FAILURE_WAIT, DONE_WAIT).after(read_wait);
        }
    }

    /// Returns the response to a result. If it is not recorded, the error has the reason from the history of the task.
    fn recorded(&self, view: &TaskView, attempt: Attempt, is_recorded: bool) -> HandlerResult<RecordedAttempt> {
        let task = task_answer::from_view(view, &*self.node);
        if is_recorded {
            return Ok(RecordedAttempt { schema: Schema, attempt: attempt.to_string(), state: task.state });
        }
        let is_reason =
            |kind: &TaskEventKind| !matches!(kind, TaskEventKind::Assigned | TaskEventKind::LateResultRefused);
        let reason_event =
            task.history.iter().rev().find(|event| event.attempt == attempt.number && is_reason(&event.event));
        let why = match (&view.state, reason_event) {
            (TaskState::Cancelled { reason, .. }, _) => format!("the task was cancelled: {reason}"),
            (_, Some(event)) => event.text.clone(),
            _ if task_answer::was_suspended(view, attempt.number) => "the attempt was suspended".to_owned(),
            (_, None) => "this worker does not have the attempt any more".to_owned(),
        };
        Err(Diagnostic::new(Code::Fenced, format!("the result of {attempt} was refused: {why}")))
    }
}

fn is_done(view: &TaskView, attempt: Attempt) -> bool {
    view.history.iter().any(|line| line.attempt == attempt.number && line.what == HistoryEvent::Done)
}

fn has_failed(view: &TaskView, attempt: Attempt) -> bool {
    view.history.iter().any(|line| line.attempt == attempt.number && matches!(line.what, HistoryEvent::Failed(_)))
}

/// Returns the response for an attempt, with the end of the previous one and the last checkpoint.
fn polled(attempt: RelayedAttempt) -> PolledTask {
    let RelayedAttempt { cx, kind, payload, delivery, timeout, previous, was_paused, checkpoint, .. } = attempt;
    let (payload, payload_encoding) = encoded(&payload);
    let (checkpoint, checkpoint_encoding) = checkpoint.as_deref().map(encoded).unwrap_or_default();
    PolledTask {
        id: cx.task().to_string(),
        attempt: cx.attempt().to_string(),
        fence: cx.fence().0,
        kind,
        payload,
        payload_encoding,
        headers: cx.headers().clone(),
        resources: cx.resources().to_map(),
        gpu_ids: cx.gpu_ids().to_vec(),
        env: allocation::variables(cx.allocation()).into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        once_key: cx.once_key().to_owned(),
        has_steps: cx.has_steps(),
        is_child: cx.is_child(),
        undoes_step: cx.undoes_step(),
        undoes: cx.undone_step().map(Into::into),
        step_key: cx.step_key().to_owned(),
        restarts: Some(cx.restarts()).filter(|&restarts| restarts > 0),
        at_most_once: delivery == Delivery::AtMostOnce,
        planned_at: cx.planned_at_text(),
        timeout_ms: millis(timeout),
        survive_outage_ms: Some(millis(cx.survive_outage())).filter(|&outage_ms| outage_ms > 0),
        parent: cx.parent().map(|parent| parent.to_string()),
        traceparent: cx.span().map(|span| span.parent.clone()),
        tracestate: cx.span().and_then(|span| span.state.clone()),
        previous: previous.as_ref().map(Into::into),
        was_paused,
        has_crashed: cx.has_crashed(),
        checkpoint,
        checkpoint_encoding,
    }
}

/// Adds the effects of a worker to its attempt, if its token allows all of them. Otherwise it returns a `mistake`, an
/// error that pauses a task with steps and fails any other task permanently.
fn add_effects(held: &RelayedAttempt, effects: &[Box<RawValue>]) -> Result<(), TaskError> {
    // The effects are parsed twice: first into a scratch list to check the permissions, and then into the attempt.
    let asked = Effects::default();
    gather(effects, &asked)?;
    // The parser truncates a list that is too long. `gather` may still accept it, because it counts several writes of
    // one key as one effect. So the length is checked here, too.
    if effects.len() > MAX_EFFECTS {
        return Err(TaskError::mistake(format!("the report has more than {MAX_EFFECTS} effects")));
    }
    admission::allow_effects(&asked.take())
        .map_err(|why| TaskError::mistake(format!("an effect was refused: {why}")))?;
    gather(effects, held.cx.effects())
}

/// Parses effects and adds them to `into`. Each has the JSON format of a line that a command writes to the file
/// `TENURE_EFFECTS`.
pub(super) fn gather(effects: &[Box<RawValue>], into: &Effects) -> Result<(), TaskError> {
    for (place, effect) in effects.iter().enumerate() {
        let wrong = |why: String| TaskError::mistake(format!("effect {place}: {why}"));
        let line: EffectLine = serde_json::from_str(effect.get()).map_err(|error| wrong(error.to_string()))?;
        line.add_to(into).map_err(wrong)?;
    }
    Ok(())
}

fn not_held(what: &str, fence: u64) -> Diagnostic {
    Diagnostic::new(Code::Fenced, format!("the {what} was refused: this worker has no attempt with fence {fence}"))
}

pub(super) fn read<T: DeserializeOwned>(body: UnparsedBody<T>, example: &str) -> Result<T, Diagnostic> {
    body::parsed(body, |error| invalid(format!("invalid request: {error}")).hint(format!("send for example {example}")))
}

fn invalid(why: String) -> Diagnostic {
    Diagnostic::new(Code::Invalid, why)
}

fn parse_attempt(text: &str) -> Result<Attempt, Diagnostic> {
    let parts = text.split_once('#').and_then(|(task, number)| Some((parse::task(task).ok()?, number.parse().ok()?)));
    let (task, number) = parts.ok_or_else(|| {
        Diagnostic::new(Code::Usage, format!("`{}` is not an attempt; use for example t42#1", text.escape_debug()))
    })?;
    Ok(Attempt { task, number })
}

fn fences(numbers: Vec<u64>) -> Vec<Fence> {
    numbers.into_iter().map(Fence).collect()
}

/// Returns the time for which a request of a worker may wait. The worker must be able to send another one in time.
fn allowed_wait(asked_ms: Option<u64>, ttl: Duration) -> Duration {
    Duration::from_millis(asked_ms.unwrap_or_default()).min(ttl / 2)
}

/// The highest offset in an attempt's output, in bytes. JSON parsers that use `f64` keep integers up to 2^53 exact.
const OFFSET_MAX: u64 = 1 << 53;

/// Maximum length of the key of a poll, in bytes.
const KEY_MAX: usize = 256;

/// Time for which one read waits for the end of a task whose result was sent.
const DONE_WAIT: Duration = Duration::from_secs(1);

/// Time for which the first read waits after a failure or a suspension. Later reads wait longer, up to `DONE_WAIT`.
const FAILURE_WAIT: Duration = Duration::from_millis(5);
