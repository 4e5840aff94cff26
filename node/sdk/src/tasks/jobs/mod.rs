//! Named jobs in the library: numbered sets of tasks that outlive their client.

pub mod calls;
mod options;
mod results;
mod upload;

use protocol::state::{JobAction, JobQuery, JobSetting, JobView, NewJob, Query, TaskChanges};

use self::calls::{JobCalls, WantedRetry};
pub use self::options::JobOptions;
pub use self::results::JobResult;
pub use self::upload::{member_of, weight_of};
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// A handle to a job: a numbered set of tasks with a name. The cluster runs them and keeps their results, also after
/// the client has ended. Created by [`Client::job`].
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
/// A handle stays with the job that has answered it first.
///
/// # Errors
///
/// Each call returns [`Error::NotFound`] if there is no such job, and [`Error::Job`] if a later job has taken its name.
/// It returns [`Error::Invalid`] while a node of an earlier release is in the cluster.
#[derive(Debug)]
pub struct Job {
    calls: JobCalls,
    new: NewJob,
    /// The number of tasks that this handle has added. `None` until it has opened the job.
    added: Option<u64>,
}

impl Client {
    /// Returns a handle to the job with this name, without a request. [`Job::add`] creates the job.
    #[must_use]
    pub fn job(&self, name: impl Into<String>) -> Job {
        Job { calls: JobCalls::new(self.clone(), name.into(), None), new: NewJob::default(), added: None }
    }

    /// Lists jobs in the order of their names, at most `limit`. If `after` is given, the list begins after this name.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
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
    /// Returns the counts, the rate and the settings. The cost does not depend on the size of the job.
    pub async fn status(&self) -> Result<JobView, Error> {
        self.calls.status().await
    }

    /// Changes the settings that `options` names, all or none. Tasks that run go on.
    pub async fn configure(&self, options: JobOptions) -> Result<JobView, Error> {
        self.calls.change(JobAction::Configure(options.0)).await
    }

    /// Starts no further task until [`Self::resume`]. Tasks that run go on. Needs cluster version 9.
    pub async fn pause(&self) -> Result<JobView, Error> {
        self.configure(JobOptions(vec![JobSetting::Paused(true)])).await
    }

    /// Lets the tasks of a paused job start again.
    pub async fn resume(&self) -> Result<JobView, Error> {
        self.configure(JobOptions(vec![JobSetting::Paused(false)])).await
    }

    /// Replaces the priority of the unfinished tasks, and of those that are added or retried later. A higher one goes
    /// first. Needs cluster version 9.
    pub async fn set_priority(&self, priority: i32) -> Result<JobView, Error> {
        self.configure(JobOptions(vec![JobSetting::Priority(priority)])).await
    }

    /// Runs the failed and the cancelled tasks again, and returns their number. Each keeps its number in the job, and
    /// gets a new id.
    ///
    /// # Errors
    ///
    /// [`Error::PartlyRetried`] if the call fails after some of them; see [`Error`].
    pub async fn retry(&self) -> Result<u64, Error> {
        self.calls.retry(&WantedRetry::default()).await
    }

    /// Does the same as [`Self::retry`] with other options. All but resources need cluster version 9.
    pub async fn retry_with(&self, changes: TaskChanges) -> Result<u64, Error> {
        self.calls.retry(&WantedRetry { changes, ..WantedRetry::default() }).await
    }

    /// Does the same as [`Self::retry`], and includes lost tasks. These may have run already.
    pub async fn retry_with_lost(&self) -> Result<u64, Error> {
        self.calls.retry(&WantedRetry { with_lost: true, ..WantedRetry::default() }).await
    }

    /// Does the same as [`Self::retry`] with other amounts, such as `[("memory", 16 << 30)]`. Zero removes an amount,
    /// and those that are not named stay.
    pub async fn retry_with_resources(
        &self,
        amounts: impl IntoIterator<Item = (impl Into<String>, u64)>,
    ) -> Result<u64, Error> {
        self.retry_with(TaskChanges::new().resources(amounts)).await
    }

    /// Runs the tasks with these numbers again, even if they are done, and returns their number. Those that have not
    /// ended are left out.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if one of them is lost or does not exist, and [`Error::TooLarge`] for more than 1,024.
    pub async fn retry_tasks(&self, numbers: &[u64]) -> Result<u64, Error> {
        self.calls
            .retry(&WantedRetry { numbers: Some(numbers.iter().copied().collect()), ..WantedRetry::default() })
            .await
    }

    /// Cancels the tasks that have not ended. None starts afterwards, and [`Self::wait`] returns when all have stopped.
    pub async fn cancel(&self) -> Result<JobView, Error> {
        self.calls.change(JobAction::Cancel).await
    }

    /// Cancels the job, and removes it with its results. Its name is free at once.
    pub async fn remove(&self) -> Result<(), Error> {
        self.calls.remove().await
    }
}
