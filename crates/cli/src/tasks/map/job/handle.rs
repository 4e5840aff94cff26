//! The requests that `tenure map` and `tenure job` send about one job, to wait for it and to list or retry its tasks.
//!
//! A user may remove a job and create another with the same name while a command runs. So a `JobHandle` remembers the
//! job's id and names it in each request, which therefore never reaches the later job.

use std::time::Duration;

use tenure_api::client::{Cluster, LONG_POLL};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::jobs::{self, JobQuery, JobTasksQuery};
use tenure_api::text::counted;
use tenure_api::types::{Job, JobTasks, RetriedJob, RetryJob};
use tenure_sdk::handler::exec::WaitGuard;

use super::view;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Output;
use crate::shell::progress_line::ProgressLine;
use crate::shell::retry::reconnecting;
use crate::tasks::map::work::OutstandingTasks;

/// A job that was found in the cluster, with the client for further requests.
pub(super) struct JobHandle {
    pub(super) name: String,
    pub(super) id: u64,
    /// The job's signature, which identifies the work that it was created for.
    signature: String,
    pub(super) cluster: Cluster,
    pub(super) output: Output,
}

impl JobHandle {
    pub(super) fn new(job: &Job, frame: &CommandFrame) -> Result<Self, Diagnostic> {
        let cluster = frame.cluster()?.timeout(TIMEOUT);
        Ok(Self {
            name: job.name.clone(),
            id: job.id,
            signature: job.signature.clone(),
            cluster,
            output: frame.output.clone(),
        })
    }

    /// Looks a job up. Waits for a master, but fails if no node is reached, because the address may be wrong.
    pub(super) async fn find(name: &str, frame: &CommandFrame) -> Result<Self, Diagnostic> {
        let cluster = frame.cluster()?.timeout(TIMEOUT);
        Self::new(&first_response(&frame.output, || cluster.fetch(jobs::GET.at(name))).await?, frame)
    }

    /// Returns a string that distinguishes this job from all others, except from the same work in another cluster.
    pub(super) fn identity(&self) -> String {
        format!("{} {} {}", self.id, self.signature, self.name)
    }

    /// Repeats a request until the cluster responds.
    pub(super) async fn with_retries<T, F>(&self, request: impl Fn() -> F) -> Result<T, Diagnostic>
    where
        F: Future<Output = Result<T, Diagnostic>>,
    {
        reconnecting(None, &self.output, request).await
    }

    /// Shows the progress until the job has ended, and returns the job. Meanwhile, `awaited` has the id of the job's
    /// first unfinished task, so that the caller can report on that task.
    pub(super) async fn ended(&self, awaited: &OutstandingTasks) -> Result<Job, Diagnostic> {
        // This process may itself be the command of a task. The guard then tells that task's worker that it is waiting,
        // and `name` says for which task.
        let (mut waiting, mut progress) = (WaitGuard::begin(), ProgressLine::default());
        // The first request does not wait, so that the awaited task is reported even during a short wait.
        let mut wait = None;
        loop {
            // `replace` returns the previous value: `None` for the first request, and `LONG_POLL` from then on.
            let query = JobQuery { id: Some(self.id), wait: wait.replace(LONG_POLL) };
            let job = self.with_retries(|| self.cluster.poll(jobs::GET.request(&self.name, &query), LONG_POLL)).await?;
            if job.has_ended {
                return Ok(job);
            }
            waiting.name(job.first_unfinished.as_deref().and_then(|id| parse::task(id).ok()));
            *awaited.lock() = job.first_unfinished.iter().cloned().collect();
            progress.show(&view::progress(&job), &self.output);
        }
    }

    /// Returns a page of the finished tasks from the number `from` on, up to the first task that has not ended. If
    /// there is no such task yet, waits for at most `wait`.
    pub(super) async fn ended_tasks(&self, from: u64, wait: Duration) -> Result<JobTasks, Diagnostic> {
        let query = JobTasksQuery { ended: true, wait: Some(wait), ..self.query(from, PAGE) };
        self.with_retries(|| self.cluster.poll(jobs::TASKS.request(&self.name, &query), wait)).await
    }

    /// Returns the tasks from a number on, in any state. Unlike `ended_tasks`, it does not retry during an outage.
    pub(super) async fn tasks(&self, from: u64, limit: u32) -> Result<JobTasks, Diagnostic> {
        self.cluster.call(jobs::TASKS, &self.name, &self.query(from, limit)).await
    }

    /// Returns a page of the tasks from a number on, in any state and without their outputs.
    pub(super) async fn brief_tasks(&self, from: u64) -> Result<JobTasks, Diagnostic> {
        let query = JobTasksQuery { brief: true, ..self.query(from, PAGE) };
        self.with_retries(|| self.cluster.call(jobs::TASKS, &self.name, &query)).await
    }

    /// Runs the wanted tasks again. The cluster retries one portion of them per request.
    pub(super) async fn retry(&self, wanted: RetryJob) -> Result<RetriedJob, Diagnostic> {
        // With `after`, the node retries one portion and says in `next` where to continue.
        let mut request = RetryJob { id: Some(self.id), after: Some(0), ..wanted };
        let (mut retried, mut progress) = (0_u64, ProgressLine::default());
        loop {
            let so_far = format!("{} will run again", counted(retried, "task"));
            progress.show(&so_far, &self.output);
            let response = self.cluster.poll(jobs::RETRY.request(&self.name, &request), LONG_POLL).await;
            let portion = match response {
                Err(error) if retried > 0 => return Err(error.cause(format!("{so_far}; retry again for the others"))),
                portion => portion?,
            };
            (retried, request.after) = (retried + portion.retried, portion.next);
            if portion.next.is_none() {
                return Ok(RetriedJob { retried, ..portion });
            }
        }
    }

    fn query(&self, from: u64, limit: u32) -> JobTasksQuery {
        JobTasksQuery { id: Some(self.id), from: Some(from), limit: Some(limit), ..JobTasksQuery::default() }
    }
}

/// Repeats the first request of a command until the cluster responds, unless no node is reached at all.
pub(super) async fn first_response<T, F>(output: &Output, request: impl Fn() -> F) -> Result<T, Diagnostic>
where
    F: Future<Output = Result<T, Diagnostic>>,
{
    match request().await {
        Err(error) if error.code.is_retryable() && error.code != Code::Unreachable => {
            reconnecting(None, output, request).await
        }
        response => response,
    }
}

/// Maximum number of tasks in a request or a response.
pub(super) const PAGE: u32 = 1_000;

/// Time limit for one try of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
