//! The request that changes some settings of a schedule.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::{ChangedOptions, Delivery, Missed, NewTask, Overlap};

/// A change of the settings of a schedule. A setting that is not named stays. Needs cluster version 9.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigureSchedule {
    /// The settings that get a new value.
    #[serde(default)]
    pub set: ScheduleSettings,
    /// The settings that return to their defaults, before `set` is applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clear: Vec<ScheduleSetting>,
}

/// Settings to give to a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ScheduleSettings {
    /// The dates as a cron expression. The time zone stays; after an interval, it is `UTC`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The time between two dates, instead of `cron`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The effect of a date while the task of an earlier one has not ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// The effect of dates that were missed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<Missed>,
    /// The kind of the task. The input stays, unless it is a command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The whole input of the task as a JSON value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<Box<RawValue>>,
    /// The whole input of the task as text, instead of `payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_text: Option<String>,
    /// Parts of the input of an `exec` task: an object with `command`, `folder` or `env`. Other variables stay. A hook
    /// that is a command gets the variables, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<Box<RawValue>>,
    /// The guarantee about the number of runs. Another one resets the number of retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
    /// The time after which each run starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_in_ms: Option<u64>,
    /// The time within which each run must end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_in_ms: Option<u64>,
    /// Of all tasks with the same value, one runs at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_per: Option<String>,
    /// The time for which an attempt goes on without a master.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survive_outage_ms: Option<u64>,
    /// The further options of the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<ChangedOptions>,
    /// The whole hook. A command gets those variables of the task that it does not set itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<NewTask>,
    /// Further limits under which the task runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// Amounts that each attempt takes of its worker. 0 removes one, and the others stay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// Accepts `kind` even if no worker has a handler for it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub queue: bool,
}

words! {
    /// The name of a setting of a schedule.
    ScheduleSetting {
        /// The effect of a date during an earlier run.
        Overlap = "overlap",
        /// The effect of missed dates.
        Missed = "missed",
        /// The input of a task that is no command.
        Payload = "payload",
        /// The folder of the command.
        Folder = "folder",
        /// All variables of the command and of its hook.
        Env = "env",
        /// The guarantee about the number of runs.
        Delivery = "delivery",
        /// The number of retries.
        Retries = "retries",
        /// The wait before the first retry.
        Backoff = "backoff_ms",
        /// The longest wait before a retry.
        BackoffMax = "backoff_max_ms",
        /// The random part of that wait.
        Jitter = "jitter",
        /// The time limit for one attempt.
        Timeout = "timeout_ms",
        /// The time after which each run starts.
        Start = "start_in_ms",
        /// The time within which each run must end.
        Deadline = "deadline_in_ms",
        /// The priority.
        Priority = "priority",
        /// All labels that a node must have.
        Needs = "needs",
        /// The number of processors.
        Cpus = "cpus",
        /// The memory.
        Memory = "memory",
        /// The number of GPUs.
        Gpus = "gpus",
        /// All resources but these three.
        OtherResources = "other_resources",
        /// All limits.
        Limits = "limits",
        /// The key of which one task runs at a time.
        OnePer = "one_per",
        /// The time for which an attempt goes on without a master.
        SurviveOutage = "survive_outage_ms",
        /// The tenant.
        Tenant = "tenant",
        /// All headers.
        Headers = "headers",
        /// The time for which the record of a run is kept.
        Keep = "keep_ms",
        /// The hook.
        OnFailure = "on_failure",
    }
}
