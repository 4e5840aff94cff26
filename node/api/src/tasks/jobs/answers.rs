//! The answers about jobs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{Hook, Schema, Task, TaskState};

/// A job and its progress. Fields that end with `_at` are dates (RFC 3339).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Job {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the job.
    pub name: String,
    /// The id of the job. A later job with the same name has another one.
    pub id: u64,
    /// The signature with which the job was created.
    pub signature: String,
    /// A short text for people, such as the command. Empty for observers.
    pub description: String,
    /// The kinds of its tasks and of their hooks. A client can retry the job only if it may submit all of them.
    pub kinds: Vec<String>,
    /// The state of the job.
    pub state: JobState,
    /// True if the job has all its tasks.
    pub is_closed: bool,
    /// True if the job has ended. Only a retry starts it again.
    pub has_ended: bool,
    /// The reason why the job was cancelled or has stopped.
    pub message: Option<String>,
    /// The number of tasks that were added.
    pub total: u64,
    /// The number of tasks that the job has when it is closed, if that is known.
    pub expected_tasks: Option<u64>,
    /// The number of tasks that wait.
    pub waiting: u64,
    /// The number of tasks that run.
    pub running: u64,
    /// The number of tasks that have a result.
    pub done: u64,
    /// The number of tasks that have failed for good.
    pub failed: u64,
    /// The number of cancelled tasks.
    pub cancelled: u64,
    /// The number of tasks that may or may not have run, and must not run twice.
    pub lost: u64,
    /// The number of tasks that end in a second, if it is known.
    pub per_second: Option<f64>,
    /// The time that the remaining tasks take at this rate.
    pub left_ms: Option<u64>,
    /// The date at which the job was created.
    pub created_at: Option<String>,
    /// The date at which the job ended.
    pub ended_at: Option<String>,
    /// The date at which the ended job will be removed.
    pub expires_at: Option<String>,
    /// True if no task starts until the job is resumed. `state` does not show this.
    pub is_paused: bool,
    /// The priority that replaces those of its tasks, if one was set.
    pub priority: Option<i32>,
    /// The number of tasks that may run at the same time.
    pub max_running: Option<u32>,
    /// The number of failed or lost tasks at which the job cancels those that wait.
    pub max_failures: Option<u64>,
    /// The time for which the job and its results are kept after its end.
    pub keep_ms: u64,
    /// The task that is submitted if the job ends with failures.
    pub on_failure: Option<Hook>,
    /// The id of the task that `on_failure` has submitted last, such as `t42`.
    pub last_hook: Option<String>,
    /// The id of the first task that has not ended. In a page of tasks, those before `from` do not count.
    pub first_unfinished: Option<String>,
    /// The id of the task whose children its tasks are, if a step owns the job. Only that task changes and removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

words! {
    /// The state of a job.
    JobState {
        /// More tasks may be added. Those that the job has are already being run.
        Open = "open",
        /// The job has all its tasks, and some have not ended.
        Running = "running",
        /// The job was cancelled or has too many failures, and some tasks have not stopped.
        Stopping = "stopping",
        /// All tasks are done.
        Done = "done",
        /// The job has ended, and some tasks have no result or were never added.
        Failed = "failed",
        /// The job has ended because it was cancelled.
        Cancelled = "cancelled",
    }
}

/// One page of the list of jobs, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Jobs<T = Job> {
    /// The schema of this document.
    pub schema: Schema,
    /// The jobs.
    pub jobs: Vec<T>,
    /// The value of `after` for the next page, if there may be more jobs.
    pub next: Option<String>,
}

/// A job after a retry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RetriedJob {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of tasks that run again.
    pub retried: u64,
    /// The value of `after` for the next portion, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
    /// The job.
    pub job: Job,
}

/// One page of the tasks of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The job, at the same moment as its tasks.
    pub job: Job,
    /// The tasks, each with its `number` and its `summary`.
    pub tasks: Vec<Task>,
    /// The value of `from` for the next page, if there may be more tasks. With `ended`, this includes tasks that an
    /// open job does not have yet.
    pub next: Option<u64>,
}

/// The failed and lost tasks of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobFailures {
    /// The schema of this document.
    pub schema: Schema,
    /// The groups, the largest first. At most 100.
    pub groups: Vec<JobFailureGroup>,
    /// The number of failed and lost tasks that are in none of these groups. At most 10,000 tasks are examined.
    pub others: u64,
}

/// Tasks of a job whose errors differ only in numbers, paths and quoted texts. Exit codes do separate groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobFailureGroup {
    /// `failed` or `lost`.
    pub state: TaskState,
    /// The error with `…` in the place of numbers, paths and quoted texts. Empty for lost tasks.
    pub pattern: String,
    /// The error of the first task, at most 300 characters.
    pub example: String,
    /// The id of the first task, such as `t42`.
    pub task: String,
    /// The number of tasks.
    pub count: u64,
    /// The numbers of the first tasks in the job, at most 10.
    pub numbers: Vec<u64>,
    /// The line of each of these tasks, or its number if it has none.
    pub lines: Vec<u64>,
}

/// The amounts that the tasks of a job ask for, and the usage of its commands that are done or have failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct JobUsage {
    /// The schema of this document.
    pub schema: Schema,
    /// The processor time in milliseconds, if it is known for any command.
    pub cpu_ms: Option<JobDistribution>,
    /// The peak memory in bytes, if it is known for any command. Short peaks are missed, so these are lower bounds.
    pub peak_memory: Option<JobDistribution>,
    /// True if only some tasks were examined: at most 1000, spread over the job. The maxima then include up to 1000
    /// failed tasks, too.
    pub is_sample: bool,
    /// The number of examined tasks in any state. A large job has more tasks.
    pub examined: u64,
    /// The largest amount of each resource that an examined task asks for, with at most 19 names. The amounts may be
    /// those of different tasks.
    pub largest_asked: BTreeMap<String, u64>,
    /// The largest limit of memory that an examined task has exceeded, in bytes, if any was killed for that.
    pub exceeded_limit: Option<u64>,
}

/// The outputs of a job that are too large for their results. Stdout and stderr are a file each.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct JobOutputs {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of files that the examined tasks name.
    pub files: u64,
    /// The number of those that a client has saved. They count neither for `one_copy` nor for `missing`.
    pub delivered: u64,
    /// The number of those that only one node has.
    pub one_copy: u64,
    /// The number of those that neither the store nor a node that answers has.
    pub missing: u64,
    /// The number of examined tasks, from the first one on.
    pub examined: u64,
    /// True if two seconds were not enough to examine all ended tasks.
    pub is_sample: bool,
}

/// The distribution of one measure over the commands of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct JobDistribution {
    /// The number of examined commands for which the measure is known.
    pub count: u64,
    /// The smallest value that half of them do not exceed.
    pub median: u64,
    /// The smallest value that 90% of them do not exceed.
    pub p90: u64,
    /// The greatest value.
    pub max: u64,
}

impl JobDistribution {
    /// Returns the distribution of these values, if there are any.
    #[must_use]
    pub fn of(mut values: Vec<u64>) -> Option<Self> {
        values.sort_unstable();
        let max = *values.last()?;
        let percentile = |percent: usize| values[(values.len() * percent).div_ceil(100) - 1];
        Some(Self { count: values.len() as u64, median: percentile(50), p90: percentile(90), max })
    }
}
