//! The responses about jobs.
//!
//! A job may have *lines*: `tenure map` creates one task for each line of its input, and the job remembers the line of
//! each task. *The store* is the output store, a shared directory or a bucket.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{Hook, Schema, Task, TaskState};

/// A job and its progress. Fields that end with `_at` are timestamps (RFC 3339).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Job {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the job.
    pub name: String,
    /// The id of the job. A later job with the same name gets a different id.
    pub id: u64,
    /// The signature with which the job was created.
    pub signature: String,
    /// A short human-readable description, such as the command. Empty for the role `observer`.
    pub description: String,
    /// The name of the token that created the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitter: Option<String>,
    /// The task types of the job's tasks and their hooks. A client can retry the job only if it is allowed to submit
    /// all of these types.
    pub kinds: Vec<String>,
    /// The state of the job.
    pub state: JobState,
    /// True if all tasks have been added to the job.
    pub is_closed: bool,
    /// True if the job has finished. Only a retry starts it again.
    pub has_ended: bool,
    /// The reason why the job was cancelled or has stopped.
    pub message: Option<String>,
    /// The number of tasks that were added.
    pub total: u64,
    /// The number of tasks that the job will have when it is closed, if that is known.
    pub expected_tasks: Option<u64>,
    /// The number of waiting tasks.
    pub waiting: u64,
    /// The number of running tasks.
    pub running: u64,
    /// The number of tasks that finished successfully.
    pub done: u64,
    /// The number of tasks that have failed permanently.
    pub failed: u64,
    /// The number of cancelled tasks.
    pub cancelled: u64,
    /// The number of lost tasks. These are at-most-once tasks that may or may not have run.
    pub lost: u64,
    /// The number of tasks that finish per second, if it is known.
    pub per_second: Option<f64>,
    /// The estimated time that the remaining tasks need at this rate.
    pub left_ms: Option<u64>,
    /// The time at which the job was created.
    pub created_at: Option<String>,
    /// The time at which the job finished.
    pub ended_at: Option<String>,
    /// The time at which the finished job will be removed.
    pub expires_at: Option<String>,
    /// True if the job is paused, so that no task starts until it is resumed. A pause does not change `state`.
    pub is_paused: bool,
    /// The names of the jobs for which this job still waits. No task starts until there are none. The wait does not
    /// change `state`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// The name of the job in `after` that has stopped this job, because it ended without success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_dependency: Option<String>,
    /// The priority of the job, if one was set. It overrides the priorities of the job's tasks.
    pub priority: Option<i32>,
    /// The maximum number of tasks that may run concurrently.
    pub max_running: Option<u32>,
    /// The number of failed or lost tasks at which the job cancels its waiting tasks.
    pub max_failures: Option<u64>,
    /// The retention period: how long the job and its results are kept after it has finished.
    pub keep_ms: u64,
    /// The failure hook: the task that is submitted if the job finishes with failures.
    pub on_failure: Option<Hook>,
    /// The id of the most recent task that was submitted for `on_failure`, such as `t42`.
    pub last_hook: Option<String>,
    /// The id of the first unfinished task. In a page of tasks, the tasks before `from` are not considered.
    pub first_unfinished: Option<String>,
    /// The id of the parent task, if the job holds the children of a workflow step. Only the parent can change or
    /// remove such a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

words! {
    /// The state of a job.
    JobState {
        /// More tasks can be added. The tasks that were added so far are already being run.
        Open = "open",
        /// All tasks have been added, and some have not finished.
        Running = "running",
        /// The job was cancelled or has too many failures, and some tasks have not stopped yet.
        Stopping = "stopping",
        /// All tasks are done.
        Done = "done",
        /// The job has finished, and some tasks have no result or were never added.
        Failed = "failed",
        /// The job has finished because it was cancelled.
        Cancelled = "cancelled",
    }
}

/// One page of the list of jobs, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Jobs<T = Job> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The jobs.
    pub jobs: Vec<T>,
    /// The value of `after` for the next page, if there may be more jobs.
    pub next: Option<String>,
}

/// The result of retrying a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RetriedJob {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of tasks that run again.
    pub retried: u64,
    /// The value of `after` for the next request, if more tasks remain.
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
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The job, read at the same moment as the tasks.
    pub job: Job,
    /// The tasks, each with its `number` and its `summary`.
    pub tasks: Vec<Task>,
    /// The value of `after` for the next page, if there may be more tasks. It is the number at which that page begins.
    /// With `ended`, this includes tasks that have not been added to an open job yet.
    pub next: Option<u64>,
}

/// The failed and lost tasks of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobFailures {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The groups, largest first. At most 100 groups are listed.
    pub groups: Vec<JobFailureGroup>,
    /// The number of failed and lost tasks that are in none of these groups. At most 10,000 tasks are examined.
    pub others: u64,
}

/// Tasks of a job whose errors differ only in numbers, paths and quoted strings. Errors with different exit codes are
/// in different groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobFailureGroup {
    /// `failed` or `lost`.
    pub state: TaskState,
    /// The error message, with numbers, paths and quoted strings replaced by `…`. Empty for lost tasks.
    pub pattern: String,
    /// The error of the first task, at most 300 characters.
    pub example: String,
    /// The id of the first task, such as `t42`.
    pub task: String,
    /// The number of tasks.
    pub count: u64,
    /// The numbers that the first tasks of the group have in the job. At most 10 are listed.
    pub numbers: Vec<u64>,
    /// The input line number of each of these tasks, or the task's number in the job if it has no line.
    pub lines: Vec<u64>,
}

/// The resources that the tasks of a job request, and the measured usage of the job's commands that are done or have
/// failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct JobUsage {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The CPU time in milliseconds, if it is known for any command.
    pub cpu_ms: Option<JobDistribution>,
    /// The peak memory in bytes, if it is known for any command. Short peaks can be missed, so the values are lower
    /// bounds.
    pub peak_memory: Option<JobDistribution>,
    /// True if only a sample of at most 1000 tasks, spread over the job, was examined. The maximum values then also
    /// take up to 1000 failed tasks into account.
    pub is_sample: bool,
    /// The number of tasks that were examined, in any state. For a large job, this is less than its number of tasks.
    pub examined: u64,
    /// The largest amount of each resource that any examined task requests, for at most 19 resources. The amounts may
    /// come from different tasks.
    pub largest_asked: BTreeMap<String, u64>,
    /// The largest memory limit that an examined task exceeded, in bytes, if any task was killed for exceeding its
    /// limit.
    pub exceeded_limit: Option<u64>,
}

/// Statistics about the outputs of a job that are stored in files, because they are too large for the task results.
/// Stdout and stderr each count as one file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct JobOutputs {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of output files that the examined tasks refer to.
    pub files: u64,
    /// The number of files that a client has saved. These files are not counted in `one_copy` or `missing`.
    pub delivered: u64,
    /// The number of files that exist on only one node.
    pub one_copy: u64,
    /// The number of files that are neither in the store nor on a reachable node.
    pub missing: u64,
    /// The number of files that no reachable node has, but that may be in the store, which cannot be read.
    pub unknown: u64,
    /// The number of tasks that were examined, starting with the first task of the job.
    pub examined: u64,
    /// True if not all finished tasks could be examined within two seconds.
    pub is_sample: bool,
}

/// The distribution of one measurement over the commands of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct JobDistribution {
    /// The number of examined commands for which the measurement is known.
    pub count: u64,
    /// The median: the smallest value that half of the commands do not exceed.
    pub median: u64,
    /// The 90th percentile: the smallest value that 90% of the commands do not exceed.
    pub p90: u64,
    /// The maximum value.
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
