//! Named jobs in the library: numbered sets of tasks that outlive their client.

pub mod calls;
mod options;
mod results;
mod upload;

use tenure_state::{JobAction, JobQuery, JobSetting, JobView, NewJob, Query, TaskChanges};

use self::calls::{JobCalls, WantedRetry};
pub use self::options::JobOptions;
pub use self::results::JobResult;
pub use self::upload::{member_of, weight_of};
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// A handle to a job: a named set of numbered tasks. The cluster runs the tasks and keeps their results, even after the
/// client has exited. Created by [`Client::job`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # #[task] async fn square(number: u64) -> Result<u64, TaskError> { Ok(number * number) }
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut job = client.job("squares");
/// job.add((1..=1000).map(|number| client.submit::<square>(number))).await?; // a second run adds nothing
/// job.close().await?;
/// println!("{} have failed", job.wait().await?.counts.failed);
/// # Ok(()) }
/// ```
///
/// After its first response from the cluster, a handle is bound to that job. If the job is removed and a new job takes
/// its name, the handle does not switch to the new job.
///
/// # Errors
///
/// Every method returns [`Error::NotFound`] if there is no such job, and [`Error::Job`] if a later job has taken its
/// name.
#[derive(Debug)]
pub struct Job {
    calls: JobCalls,
    /// The request with which `add` opens the job, or creates it.
    new: NewJob,
    /// The number of tasks that this handle has added. `None` until it has opened the job.
    added: Option<u64>,
}

/// # Jobs
impl Client {
    /// Returns a handle to the job with this name, without contacting the cluster. [`Job::add`] creates the job.
    #[must_use]
    pub fn job(&self, name: impl Into<String>) -> Job {
        Job { calls: JobCalls::new(self.clone(), name.into(), None), new: NewJob::default(), added: None }
    }

    /// Lists up to `limit` jobs, sorted by name. If `after` is given, the list begins after that name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn jobs(&self, after: Option<String>, limit: u32) -> Result<Vec<JobView>, Error> {
        let mut jobs: Vec<JobView> = Vec::new();
        while jobs.len() < limit as usize {
            let after = jobs.last().map(|last| &last.name).or(after.as_ref()).cloned().unwrap_or_default();
            let (prefix, limit) = (self.backend().name_prefix().to_owned(), limit - jobs.len() as u32);
            let page: Vec<JobView> =
                self.read(Query::Jobs(JobQuery::Jobs { prefix, after, limit })).await?.try_into()?;
            if page.is_empty() {
                break;
            }
            jobs.extend(page);
        }
        Ok(jobs)
    }
}

impl Job {
    /// Returns the job's task counts, rate and settings. The cost of the call does not depend on the size of the job.
    pub async fn status(&self) -> Result<JobView, Error> {
        self.calls.status().await
    }

    /// Atomically changes the settings that are set in `options`. Running tasks continue.
    pub async fn configure(&self, options: JobOptions) -> Result<JobView, Error> {
        self.calls.change(JobAction::Configure(options.0)).await
    }

    /// Pauses the job: none of its tasks starts until you call [`Self::resume`]. Running tasks continue.
    pub async fn pause(&self) -> Result<JobView, Error> {
        self.configure(JobOptions(vec![JobSetting::Paused(true)])).await
    }

    /// Resumes a paused job, so that its tasks can start again.
    pub async fn resume(&self) -> Result<JobView, Error> {
        self.configure(JobOptions(vec![JobSetting::Paused(false)])).await
    }

    /// Ends the job's wait for the jobs of [`Self::after`]. If one of them has made it fail, call [`Self::retry`] next.
    pub async fn clear_after(&self) -> Result<JobView, Error> {
        self.configure(JobOptions(vec![JobSetting::NoDependencies])).await
    }

    /// Changes the priority of the job's unfinished tasks, and of all tasks that are added or retried later. Tasks with
    /// a higher priority start first.
    pub async fn set_priority(&self, priority: i32) -> Result<JobView, Error> {
        self.configure(JobOptions(vec![JobSetting::Priority(priority)])).await
    }

    /// Runs the failed and the cancelled tasks again, and returns how many were retried. Each task keeps its number in
    /// the job, but gets a new task id.
    ///
    /// # Errors
    ///
    /// [`Error::PartlyRetried`] if the call fails after some of the tasks have been retried; see [`Error`].
    pub async fn retry(&self) -> Result<u64, Error> {
        self.calls.retry(&WantedRetry::default()).await
    }

    /// Like [`Self::retry`], but changes the options of the retried tasks.
    pub async fn retry_with(&self, changes: TaskChanges) -> Result<u64, Error> {
        self.calls.retry(&WantedRetry { changes, ..WantedRetry::default() }).await
    }

    /// Like [`Self::retry`], but also retries lost tasks, which may already have run.
    pub async fn retry_with_lost(&self) -> Result<u64, Error> {
        self.calls.retry(&WantedRetry { with_lost: true, ..WantedRetry::default() }).await
    }

    /// Runs the tasks with these numbers again, even if they succeeded, and returns how many were retried. Tasks that
    /// have not finished are skipped.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if any of the tasks is lost or does not exist, and [`Error::TooLarge`] for more than 1,024
    /// numbers.
    pub async fn retry_tasks(&self, numbers: &[u64]) -> Result<u64, Error> {
        self.calls
            .retry(&WantedRetry { numbers: Some(numbers.iter().copied().collect()), ..WantedRetry::default() })
            .await
    }

    /// Cancels the job's unfinished tasks. No task starts afterwards, and [`Self::wait`] returns when all running tasks
    /// have stopped.
    pub async fn cancel(&self) -> Result<JobView, Error> {
        self.calls.change(JobAction::Cancel).await
    }

    /// Like [`Self::cancel`], with a reason that is shown with the job and its cancelled tasks.
    pub async fn cancel_because(&self, reason: impl Into<String>) -> Result<JobView, Error> {
        self.calls.change(JobAction::CancelBecause(reason.into())).await
    }

    /// Cancels the job and removes it, together with its results. Its name can be reused immediately.
    pub async fn remove(&self) -> Result<(), Error> {
        self.calls.remove().await
    }
}
