//! `GET /v1/tasks?ended=t1,t2&wait=30s`: returns the given tasks that have ended.
//!
//! A client that waits for hundreds of tasks needs only a few connections for this, instead of one for each task.

use std::pin::pin;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{EndedTasks, Schema};
use tenure_protocol::TaskId;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{TaskOutcome, TaskState};

use super::task;
use super::task_answer::{self, Details};
use crate::http::HttpState;
use crate::http::server::routes::{HandlerResult, json};

/// Responds shortly after one of the tasks has ended, or when the wait has expired, with all tasks that have ended by
/// then.
pub(crate) async fn show(state: &HttpState, headers: &HeaderMap, ids: &str, wait: Duration) -> HandlerResult {
    let ids: Vec<TaskId> = parse::list(ids).map(parse::task).collect::<Result<_, _>>().map_err(usage_error)?;
    if ids.len() > IDS_MAX {
        return Err(usage_error(format!("a request can name at most {IDS_MAX} tasks, not {}", ids.len())));
    }
    let (client, begin) = (state.client(headers), Instant::now());
    // The query lasts longer than the wait of this function, so the wait ends first.
    let timeout = if wait.is_zero() { wait } else { wait + MARGIN };
    let wait_for = |id| client.wait_for_outcome(id, timeout).map(move |task| (id, task));
    let mut tasks: FuturesUnordered<_> = ids.iter().map(|&id| wait_for(id)).collect();
    let mut found = EndedAndMissing::default();
    if wait.is_zero() {
        while !found.is_full()
            && let Some((id, task)) = tasks.next().await
        {
            found.add(id, task)?;
        }
        return found.respond(state, &client, begin).await;
    }
    tokio::select! {
        // Wait for the first task to end.
        first = tasks.next() => first.into_iter().try_for_each(|(id, task)| found.add(id, task))?,
        // No task has ended, or the cluster has no quorum. In the second case, this query fails.
        () = tokio::time::sleep(wait) => {
            state.answer(client.status()).await?;
        },
        why = state.outage(headers) => return Err(why),
        () = state.stopping.cancelled() => {}
    }
    // The client's next request costs one query for each task that is still unfinished. So wait a little for more tasks
    // to end, until half of them have.
    // That delay is proportional to the number of unfinished tasks, and stays within the request's wait.
    let mut gathering =
        pin!(tokio::time::sleep((GATHER_EACH * tasks.len() as u32).min(wait.saturating_sub(begin.elapsed()))));
    while tasks.len() > ids.len() / 2 && !found.is_full() {
        tokio::select! {
            Some((id, task)) = tasks.next() => found.add(id, task)?,
            () = &mut gathering => break,
            () = state.stopping.cancelled() => break,
        }
    }
    // Includes the other tasks that have ended by now.
    while !found.is_full()
        && let Some(Some((id, task))) = tasks.next().now_or_never()
    {
        found.add(id, task)?;
    }
    found.respond(state, &client, begin).await
}

/// The tasks that have ended, and those that do not exist.
#[derive(Default)]
struct EndedAndMissing {
    ended: Vec<TaskOutcome>,
    missing: Vec<String>,
    /// Total size of the outputs, in bytes.
    size: usize,
}

impl EndedAndMissing {
    fn add(&mut self, id: TaskId, task: Result<TaskOutcome, Error>) -> Result<(), Diagnostic> {
        match task.map_err(Diagnostic::from) {
            Ok(task) if task.view.state.is_final() => {
                if let TaskState::Done { output, .. } | TaskState::Failed { output, .. } = &task.view.state {
                    self.size += output.len();
                }
                self.ended.push(task);
            }
            Ok(_) => {}
            Err(error) if error.code == Code::NotFound => self.missing.push(id.to_string()),
            // The found tasks are more useful than the error. If the problem persists, the next request reports it.
            Err(error) if self.ended.is_empty() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.size >= OUTPUTS_MAX
    }

    async fn respond(self, state: &HttpState, client: &Client, begin: Instant) -> HandlerResult {
        let ended = join_all(self.ended.into_iter().map(|outcome| task::with_output(client, outcome, begin))).await;
        let calendar = state.calendar().await;
        let shown = |outcome| task_answer::task(outcome, Details::None, &*state.node, &calendar);
        let tasks = ended.into_iter().map(shown).collect();
        Ok(json(&EndedTasks { schema: Schema, tasks, missing: self.missing }))
    }
}

fn usage_error(why: String) -> Diagnostic {
    Diagnostic::new(Code::Usage, why)
}

/// Maximum number of tasks in one request.
const IDS_MAX: usize = 1_000;

/// Size of the outputs after which no more tasks are added to a response, in bytes. The last output may exceed it.
const OUTPUTS_MAX: usize = 4 * 1024 * 1024;

/// Time for which a response waits for further ends, for each task that has not ended. It is many times the cost of a
/// query.
const GATHER_EACH: Duration = Duration::from_micros(250);

/// Time by which the query for each task outlasts the wait of the request.
const MARGIN: Duration = Duration::from_secs(1);
