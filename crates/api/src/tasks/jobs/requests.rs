//! The bodies of requests about jobs.
//!
//! A client creates a job, adds its tasks in numbered batches, and then closes it. `NewJob` calls this the *upload* of
//! the job, which an interrupted client can resume. The uploads in `RetryJob::send` are different: they are archives of
//! files for commands.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::types::{ChangedOptions, Encoding, NewTask};

/// A job to create, or an existing job whose upload is to be resumed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJob {
    /// A hash or version string that identifies everything that must not change between two uploads of the job. If the
    /// job already exists, it must have the same signature.
    #[serde(default)]
    pub signature: String,
    /// A short human-readable description, such as the command.
    #[serde(default)]
    pub description: String,
    /// The exact number of tasks. If they would not fit into the quota, the job is rejected immediately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_tasks: Option<u64>,
    /// An estimate of the total size of the tasks. Add up the task type names and the inputs, and count the first 250
    /// bytes of each input twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_bytes: Option<u64>,
    /// The settings for a new job. An existing job keeps its current settings.
    #[serde(default)]
    pub settings: NewJobSettings,
    /// The names of at most 64 existing jobs that must succeed before a task of this job starts. If one of them ends in
    /// another way, this job fails and its tasks are cancelled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Starts the tasks when the jobs in `after` have finished, whatever their outcome.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub any_end: bool,
}

/// The settings of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJobSettings {
    /// The maximum number of tasks that may run concurrently. By default, only the capacity of the workers limits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_running: Option<u32>,
    /// The number of failed or lost tasks at which the job cancels its waiting tasks. By default, the job continues
    /// however many tasks fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u64>,
    /// The retention period: how long the job and its results are kept after it has finished. The default is three
    /// days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// The failure hook: a task that is submitted once if the job finishes with failures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<NewTask>,
    /// True pauses the job: running tasks continue, but no further task starts. False resumes the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_paused: Option<bool>,
    /// A priority that overrides the priority of the job's unfinished tasks, and of tasks that are added or retried
    /// later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
}

/// A change to the settings of a job. Settings that are not mentioned keep their values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigureJob {
    /// The expected id of the job. The request is rejected if the job has a different id, for example because it was
    /// removed and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The settings to change, with their new values.
    #[serde(default)]
    pub set: NewJobSettings,
    /// The settings to reset to their defaults. A setting that also appears in `set` gets the value from `set`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clear: Vec<JobSetting>,
}

words! {
    /// The name of a setting of a job.
    JobSetting {
        /// The maximum number of tasks that may run concurrently.
        MaxRunning = "max_running",
        /// The number of failures at which the job stops.
        MaxFailures = "max_failures",
        /// The retention period of the job.
        Keep = "keep_ms",
        /// The failure hook.
        OnFailure = "on_failure",
        /// The wait for other jobs. It can only be cleared.
        After = "after",
    }
}

/// Tasks with consecutive numbers, to add to a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJobTasks {
    /// The expected id of the job. The request is rejected if the job has a different id, for example because it was
    /// removed and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The number of the first task in this request. The tasks of a job are numbered from 1, without gaps.
    pub first: u64,
    /// The tasks, at least 1 and at most 1000.
    pub tasks: Vec<NewTask>,
    /// If the tasks were created from a file, the source line of each task. The CLI uses these lines to identify the
    /// tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<NewJobLine>,
}

/// The line of a file from which a task was created.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJobLine {
    /// The line number, counted from 1. Line numbers must increase from task to task.
    pub number: u64,
    /// The content of the line, at most 4096 bytes.
    pub text: String,
    /// The encoding of `text`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text_encoding: Option<Encoding>,
}

/// A request to close a job after all its tasks have been added.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CloseJob {
    /// The expected id of the job. The request is rejected if the job has a different id, for example because it was
    /// removed and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The total number of tasks. The request is rejected if the job has a different number of tasks.
    pub total: u64,
}

/// Selects the tasks of a job to run again. By default, the failed and cancelled tasks are selected.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RetryJob {
    /// The expected id of the job. The request is rejected if the job has a different id, for example because it was
    /// removed and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Includes lost tasks. They may have run, and were not allowed to run twice.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lost: bool,
    /// Selects only the tasks with these numbers, even if they are done. You can list at most 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numbers: Option<Vec<u64>>,
    /// The ids of the tasks in `numbers`. If a number already belongs to a newer task, it is not retried again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<Vec<String>>,
    /// Retries one batch of the tasks after this number. Start with 0, and then pass the value of `next` from each
    /// response. Without this field, the request does not return until all tasks are written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// New resource amounts for the tasks, for example more `memory`. An amount of 0 removes that resource, and
    /// resources that are not listed are kept.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// Other options to change for the retried tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<ChangedOptions>,
    /// The hashes of uploads that the retried commands receive in addition, such as a corrected script. Their files
    /// replace those with the same names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub send: Vec<String>,
}

/// Tasks of a job whose outputs a client has saved durably.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DeliverJobTasks {
    /// The expected id of the job. The request is rejected if the job has a different id, for example because it was
    /// removed and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The ids of the tasks, at most 1000. Tasks that have not finished or do not belong to the job are ignored.
    pub tasks: Vec<String>,
}

/// A request to cancel a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelJob {
    /// The expected id of the job. The request is rejected if the job has a different id, for example because it was
    /// removed and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The reason, which is shown with the job and its cancelled tasks. It is truncated to 256 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}
