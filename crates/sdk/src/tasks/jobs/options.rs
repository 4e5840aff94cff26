//! The settings of a job, as an application gives them.

use std::mem::discriminant;
use std::time::Duration;

use tenure_state::JobSetting;

#[cfg(doc)]
use super::Job;
use crate::tasks::hooks::Hook;

/// Settings for [`Job::options`] and [`Job::configure`]. A setting that you do not set keeps its current value, and
/// passing `None` resets it to its default.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let options = tenure::JobOptions::default().max_running(8).max_failures(None);
/// client.job("frames").configure(options).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct JobOptions(pub(super) Vec<JobSetting>);

impl JobOptions {
    /// Sets the maximum number of the job's tasks that run concurrently. By default, only the capacity of the workers
    /// limits this number.
    pub fn max_running(self, tasks: impl Into<Option<u32>>) -> Self {
        self.with(JobSetting::MaxRunning(tasks.into()))
    }

    /// Sets the number of failed or lost tasks at which the job cancels its waiting tasks. By default, the job
    /// continues no matter how many tasks fail.
    pub fn max_failures(self, tasks: impl Into<Option<u64>>) -> Self {
        self.with(JobSetting::MaxFailures(tasks.into()))
    }

    /// Sets the retention period: how long the job and its results are kept after the job has finished. The default is
    /// three days, and the maximum is 30 days.
    pub fn keep(self, keep: impl Into<Option<Duration>>) -> Self {
        self.with(JobSetting::Keep(keep.into()))
    }

    /// Sets the failure hook: a task that the cluster submits once if the job finishes with failures.
    pub fn on_failure(self, hook: impl Into<Option<Hook>>) -> Self {
        self.with(JobSetting::OnFailure(hook.into().map(|hook| Box::new(hook.into()))))
    }

    fn with(mut self, setting: JobSetting) -> Self {
        self.0.retain(|earlier| discriminant(earlier) != discriminant(&setting));
        self.0.push(setting);
        self
    }
}
