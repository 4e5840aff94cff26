//! The methods of `Job` that submit a job: a handle opens it, adds its tasks in parts, and closes it. This is the
//! *upload* of the job, which is unrelated to the uploads of files.
//!
//! Each handle numbers its tasks from 1, and the cluster compares them with the tasks that the job already has. So a
//! program that was interrupted can simply run again: it adds only the missing tasks.

use tenure_api::diagnostic::Diagnostic;
use tenure_api::text::truncated;
use tenure_api::types::{NewTask, Schedule};
use tenure_protocol::wire::MAX_VALUE;
use tenure_state::{JobAction, JobTask, JobView, TaskDefinition};

use super::{Job, JobOptions};
use crate::error::Error;
use crate::handler::exec::ExecPayload;
use crate::job_refusal::JobRefusal;
use crate::tasks::submit::{PART, Submit};
use crate::tasks::summary::{SUMMARY_MAX, arguments_in};

impl Job {
    /// Sets the job's signature, of at most 256 bytes: a hash or a version of everything that must not change between
    /// two uploads of the job, such as the version of your code. [`Self::add`] fails if the job exists with a different
    /// signature. The types and inputs of the tasks are always compared, so the signature need not cover them.
    #[must_use]
    pub fn signature(mut self, signature: impl Into<String>) -> Self {
        self.new.signature = signature.into();
        self
    }

    /// Sets the description that job lists show. It applies only if the job is new.
    #[must_use]
    pub fn description(mut self, description: impl Into<String>) -> Self {
        self.new.description = description.into();
        self
    }

    /// Declares the exact number of tasks and the approximate total size of their inputs. If they do not fit into the
    /// quota, the cluster rejects the job before any task runs.
    #[must_use]
    pub fn expecting(mut self, tasks: u64, bytes: u64) -> Self {
        // The cluster also stores the beginning of each input as a summary, which counts against the quota.
        let summaries = bytes.min(tasks.saturating_mul(SUMMARY_MAX as u64));
        (self.new.tasks, self.new.bytes) = (Some(tasks), bytes.saturating_add(summaries));
        self
    }

    /// Lets a new job wait for existing jobs: none of its tasks starts until all of these jobs have succeeded. If one
    /// of them ends in another way, this job fails and its tasks are cancelled. Retry that job, and then this one.
    ///
    /// [`Self::add`] returns [`Error::Invalid`] if one of the jobs does not exist, or has ended without success.
    #[must_use]
    pub fn after(mut self, jobs: impl IntoIterator<Item = impl Into<String>>) -> Self {
        (self.new.after, self.new.any_end) = (jobs.into_iter().map(Into::into).collect(), false);
        self
    }

    /// Like [`Self::after`], but the tasks start when the jobs have finished, whatever their outcome.
    #[must_use]
    pub fn after_any(self, jobs: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut job = self.after(jobs);
        job.new.any_end = true;
        job
    }

    /// Sets the job's settings. A new job has them from the start. An existing job receives them in [`Self::close`],
    /// after it has accepted all tasks.
    #[must_use]
    pub fn options(mut self, options: JobOptions) -> Self {
        self.new.settings = options.0;
        self
    }

    /// Appends any number of tasks to the tasks that this handle has already added, and creates the job if it does not
    /// exist. The tasks may start immediately. They cannot have an [idempotency key](Submit::key) or
    /// [dependencies](Submit::after).
    ///
    /// A call that fails or is dropped may have added some of the tasks. Repeat the call with the same tasks; no task
    /// is added twice.
    ///
    /// # Errors
    ///
    /// [`Error::Job`] if the job already has different tasks with these numbers, or a different signature, or has
    /// finished. [`Error::Quota`] if the job does not fit; the error names the quota that the job needs.
    pub async fn add<T>(&mut self, tasks: impl IntoIterator<Item = Submit<T>>) -> Result<(), Error> {
        let mut added = self.open().await?;
        let (mut part, mut bytes) = (Vec::new(), 0);
        for task in tasks {
            let task = member_of(task.into_definition()?);
            let size = task.size();
            if part.len() == PART || bytes + size > MAX_VALUE {
                added = self.add_part(added, std::mem::take(&mut part)).await?;
                bytes = 0;
            }
            bytes += size;
            part.push(task);
        }
        self.added = Some(self.add_part(added, part).await?);
        Ok(())
    }

    /// Declares that this handle has added all tasks, so that the job can finish.
    ///
    /// # Errors
    ///
    /// [`Error::Job`] if the job has or expects a different number of tasks.
    pub async fn close(&mut self) -> Result<JobView, Error> {
        let total = self.open().await?;
        let job = self.calls.change(JobAction::Close { total }).await?;
        if self.new.settings.is_empty() { Ok(job) } else { self.configure(JobOptions(self.new.settings.clone())).await }
    }

    /// Opens the job, unless this handle has done so. Returns the number of tasks that the handle has added.
    async fn open(&mut self) -> Result<u64, Error> {
        if self.added.is_none() {
            let job = self.calls.change(JobAction::Open(Box::new(self.new.clone()))).await?;
            // Its stored results would be mistaken for new ones.
            if job.is_closed && job.ended.is_some() {
                return Err(Error::Job(JobRefusal::Finished));
            }
        }
        Ok(*self.added.get_or_insert(0))
    }

    /// Adds tasks after the one with this number, and returns the number of the last.
    async fn add_part(&self, after: u64, tasks: Vec<JobTask>) -> Result<u64, Error> {
        let last = after + tasks.len() as u64;
        if !tasks.is_empty() {
            self.calls.add(after + 1, tasks).await?;
        }
        Ok(last)
    }
}

/// Returns a task with its summary: the beginning of its command, or else of its input.
pub fn member_of(task: TaskDefinition) -> JobTask {
    let input = &task.spec.payload;
    let text = match ExecPayload::of_task(&task.spec.kind, input) {
        Some(exec) => Schedule::command_line(exec.command.iter().map(|word| &word.0)),
        None => String::from_utf8_lossy(arguments_in(&input[..input.len().min(2 * SUMMARY_MAX)])).into_owned(),
    };
    JobTask::new(task, truncated(&text, SUMMARY_MAX))
}

/// Returns the share of a task in the `expected_bytes` of its job.
pub fn weight_of(task: &NewTask) -> Result<u64, Diagnostic> {
    Ok(member_of(task.definition()?).weight())
}
