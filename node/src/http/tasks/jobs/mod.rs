//! The routes under `/v1/jobs`.
//!
//! A job is a named set of tasks. This file lists, shows, retries, cancels and removes jobs. The submodule `upload`
//! creates jobs and adds their tasks, and `members` lists these tasks.
//!
//! A handler for one job builds a `NamedJob`, whose `JobCalls` make the calls to the cluster. A request names its job,
//! and may add the job's `id`, so that it cannot reach a later job with the same name. The cluster describes a job by a
//! `JobView`, which `answer::job` converts into the JSON of the response. For that, it needs the *calendar*, which
//! converts cluster time to dates.

pub(super) mod answer;
mod members;
mod outputs;
mod sent_files;
mod upload;
mod usage;

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody};
use tenure_api::pages::PageQuery;
use tenure_api::tasks::jobs::{self, JobIdQuery, JobQuery};
use tenure_api::types::{CancelJob, Job, Jobs, RetriedJob, RetryJob, Schema};
use tenure_protocol::JobId;
use tenure_sdk::error::Error;
use tenure_sdk::tasks::jobs::calls::{JobCalls, WantedRetry};
use tenure_security::audit;
use tenure_state::{JobAction, JobView};

use super::task::{LIST_MAX, WAIT_MAX, parsed_or_default, task_id};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::{self, shapes};
use crate::http::server::problem::naming;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(jobs::LIST, list);
    routes.add(jobs::GET, show);
    routes.add(jobs::OPEN, upload::open);
    routes.add(jobs::REMOVE, remove);
    routes.add(jobs::CONFIGURE, upload::configure);
    routes.add(jobs::TASKS, members::list);
    routes.add(jobs::ADD, upload::add);
    routes.add(jobs::CLOSE, upload::close);
    routes.add(jobs::RETRY, retry);
    routes.add(jobs::CANCEL, cancel);
    routes.add(jobs::FAILURES, members::failures);
    routes.add(jobs::USAGE, usage::show);
    routes.add(jobs::OUTPUTS, outputs::count);
    routes.add(jobs::DELIVER, outputs::deliver);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<Jobs> {
    let limit = query.limit.unwrap_or(100).clamp(1, LIST_MAX);
    let found = state.answer(state.client(&headers).jobs(query.after, limit)).await?;
    let next = found.last().filter(|_| found.len() == limit as usize).map(|last| last.name.clone());
    let calendar = state.calendar().await;
    Ok(Jobs { schema: Schema, jobs: found.into_iter().map(|job| answer::job(job, &calendar)).collect(), next })
}

async fn show(state: HttpState, headers: HeaderMap, name: Name, query: JobQuery) -> HandlerResult<Job> {
    let job = NamedJob::new(&state, &headers, name, query.id);
    let wait = query.wait.unwrap_or_default().min(WAIT_MAX);
    let view = job.waited(&headers, wait, job.calls.wait(wait), job.calls.status()).await?;
    Ok(job.shown(view).await)
}

async fn retry(
    state: HttpState,
    headers: HeaderMap,
    name: Name,
    body: UnparsedBody<RetryJob>,
) -> HandlerResult<RetriedJob> {
    let RetryJob { id, lost, numbers, tasks, after, resources, changes, send } =
        parsed_or_default(body::counted(body, &shapes::JOB_RETRY)?)
            .map_err(|why| why.hint(r#"send no body, or for example {"numbers": [7]}"#))?;
    if tasks.is_some() && numbers.is_none() {
        return Err(Diagnostic::new(Code::Usage, "`tasks` needs the `numbers` of these tasks"));
    }
    let wanted = WantedRetry {
        with_lost: lost,
        numbers: numbers.map(BTreeSet::from_iter),
        tasks: tasks.map(|ids| ids.iter().map(|id| task_id(id)).collect()).transpose()?,
        changes: changes.unwrap_or_default().with_resources(resources)?,
        uploads: send.iter().map(|hash| tenure_api::tasks::uploads::hash(hash)).collect::<Result<_, _>>()?,
    };
    let job = NamedJob::new(&state, &headers, name, id);
    // A retry may bring new files (`uploads`) for its tasks. A client may split a retry into several requests, each
    // continuing `after` a task number. Only the first request checks the tasks, and it does so for the whole retry.
    if !wanted.uploads.is_empty() && after.unwrap_or(0) == 0 {
        Box::pin(sent_files::check_retry(&job, wanted.numbers.as_ref(), &state.client(&headers))).await?;
    }
    let (retried, next) = match after {
        Some(after) => job.answer(job.calls.retry_portion(&wanted, after)).await.map(|it| (it.count, it.next))?,
        None => (job.answer(job.calls.retry(&wanted)).await?, None),
    };
    // The retry has taken effect, so an error of this read must not say that nothing was done.
    let view = job.answer(job.calls.status()).await.map_err(|why| why.maybe_applied(true))?;
    Ok(RetriedJob { schema: Schema, retried, next, job: job.shown(view).await })
}

async fn cancel(state: HttpState, headers: HeaderMap, name: Name, body: UnparsedBody<CancelJob>) -> HandlerResult<Job> {
    let CancelJob { id, reason } =
        parsed_or_default(body).map_err(|why| why.hint(r#"send no body, or for example {"id": 7}"#))?;
    let action = if reason.is_empty() { JobAction::Cancel } else { JobAction::CancelBecause(reason) };
    NamedJob::new(&state, &headers, name, id).change(action).await
}

/// Removes a job, and responds with its last state.
async fn remove(state: HttpState, headers: HeaderMap, name: Name, query: JobIdQuery) -> HandlerResult<Job> {
    let job = NamedJob::new(&state, &headers, name, query.id);
    let view = job.answer(job.calls.status()).await?;
    job.answer(job.calls.remove()).await?;
    let (name, count) = (view.name.clone(), view.counts.total());
    audit::record(&audit::AuditEvent::JobRemoved { name, count, by: admission::client_name() });
    Ok(job.shown(view).await)
}

/// The job that a request names.
struct NamedJob {
    state: HttpState,
    calls: JobCalls,
}

impl NamedJob {
    fn new(state: &HttpState, headers: &HeaderMap, name: Name, id: Option<u64>) -> Self {
        Self { state: state.clone(), calls: JobCalls::new(state.client(headers), name, id.map(JobId)) }
    }

    async fn change(&self, action: JobAction) -> HandlerResult<Job> {
        let view = self.answer(self.calls.change(action)).await?;
        Ok(self.shown(view).await)
    }

    /// Awaits `waiting`, the long-polling form of a read. A stopping node instead responds with the result of `plain`,
    /// the same read without a wait, so that the client can continue at another node.
    async fn waited<T>(
        &self,
        headers: &HeaderMap,
        wait: Duration,
        waiting: impl Future<Output = Result<T, Error>>,
        plain: impl Future<Output = Result<T, Error>>,
    ) -> HandlerResult<T> {
        tokio::select! {
            biased;
            answer = self.answer(waiting) => answer,
            why = self.state.outage(headers), if !wait.is_zero() => Err(why),
            () = self.state.stopping.cancelled() => self.answer(plain).await,
        }
    }

    /// Awaits a call about the job, and adds the job's name to its error.
    async fn answer<T>(&self, call: impl Future<Output = Result<T, Error>>) -> HandlerResult<T> {
        self.state.answer(call).await.map_err(|why| naming("job", self.calls.name(), why))
    }

    /// Converts the state's view of the job into the document of the response.
    async fn shown(&self, view: JobView) -> Job {
        answer::job(view, &self.state.calendar().await)
    }
}
