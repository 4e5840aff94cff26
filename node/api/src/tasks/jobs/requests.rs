//! The bodies of requests about jobs.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::types::{ChangedOptions, Encoding, NewTask};

/// A job to create, or to continue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJob {
    /// A hash or a version of all that must not change between two uploads. An existing job must have the same.
    #[serde(default)]
    pub signature: String,
    /// A short text for people, such as the command.
    #[serde(default)]
    pub description: String,
    /// The exact number of tasks. The job is refused at once if they do not fit into the quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_tasks: Option<u64>,
    /// An estimate of their size together: the kinds, the inputs, and the first 250 bytes of each input once more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_bytes: Option<u64>,
    /// The settings of a new job. An existing one keeps its own.
    #[serde(default)]
    pub settings: NewJobSettings,
}

/// Settings to give to a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJobSettings {
    /// The number of tasks that may run at the same time. By default, only the workers limit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_running: Option<u32>,
    /// The number of failed or lost tasks at which the job cancels those that wait. By default, it goes on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u64>,
    /// The time for which the job and its results are kept after its end. The default is three days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// A task that is submitted once if the job ends with failures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<NewTask>,
    /// True pauses the job: its running tasks go on, and no other starts. False resumes it. Needs cluster version 9.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_paused: Option<bool>,
    /// The priority that replaces that of its unfinished, later and retried tasks. Needs cluster version 9.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
}

/// A change of the settings of a job. A setting that is not named stays.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigureJob {
    /// The request is refused if the job has another id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The settings that get a new value.
    #[serde(default)]
    pub set: NewJobSettings,
    /// The settings that return to their defaults, unless `set` has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clear: Vec<JobSetting>,
}

words! {
    /// The name of a setting of a job.
    JobSetting {
        /// The number of tasks that may run at the same time.
        MaxRunning = "max_running",
        /// The number of failures at which the job stops.
        MaxFailures = "max_failures",
        /// The time for which the job is kept.
        Keep = "keep_ms",
        /// The hook.
        OnFailure = "on_failure",
    }
}

/// Tasks with consecutive numbers, to add to a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJobTasks {
    /// The request is refused if the job has another id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The number of the first of these tasks. The numbers of a job begin at 1, and have no gaps.
    pub first: u64,
    /// The tasks, at least 1 and at most 1000.
    pub tasks: Vec<NewTask>,
    /// If the tasks are made from a file: the line of each. The command line names the tasks by them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<NewJobLine>,
}

/// The line of a file from which a task is made.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJobLine {
    /// Its number in the file, counted from 1. A later task has a later line.
    pub number: u64,
    /// Its text, at most 4096 bytes.
    pub text: String,
    /// The encoding of `text`. The default is `utf-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text_encoding: Option<Encoding>,
}

/// The end of the upload of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CloseJob {
    /// The request is refused if the job has another id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The number of all tasks. The request is refused if the job has more or fewer.
    pub total: u64,
}

/// The tasks of a job to run again. By default, these are the failed and the cancelled ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RetryJob {
    /// The request is refused if the job has another id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Includes lost tasks. They may have run, and were not allowed to run twice.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lost: bool,
    /// Only the tasks with these numbers, even if they are done. At most 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numbers: Option<Vec<u64>>,
    /// The ids of the tasks with these `numbers`. From cluster version 9, a number with a newer task does not run again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<Vec<String>>,
    /// Retries only a portion of the tasks after this number. Begin with 0, and go on with `next` of the answer. Without
    /// it, the request lasts until all tasks are written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// Amounts that replace those of these tasks, such as more `memory`. 0 removes one, and the others stay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// Further options that replace those of these tasks. Needs cluster version 9.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<ChangedOptions>,
}

/// Tasks of a job whose outputs a client has saved durably.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DeliverJobTasks {
    /// The request is refused if the job has another id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The ids of the tasks, at most 1000. Those that have not ended, or are not in the job, are ignored.
    pub tasks: Vec<String>,
}

/// The cancellation of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelJob {
    /// The request is refused if the job has another id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
}
