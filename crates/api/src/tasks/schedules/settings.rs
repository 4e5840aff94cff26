//! The request that changes some settings of a schedule.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::tasks::options::{attempt_options, plain_options, with_options, words_with_options};
use crate::types::{ChangedOptions, Delivery, Missed, NewTask, Overlap};

/// A change to the settings of a schedule. Settings that are not mentioned keep their values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfigureSchedule {
    /// The settings to change, with their new values.
    #[serde(default)]
    pub set: ScheduleSettings,
    /// The settings to reset to their defaults. They are reset before `set` is applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clear: Vec<ScheduleSetting>,
}

with_options! {
    /// New values for the settings of a schedule.
    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    #[serde(deny_unknown_fields)]
    pub struct ScheduleSettings {
        /// The cron expression that defines the scheduled times. The time zone is kept. If the schedule had an interval
        /// before, the time zone is `UTC`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cron: Option<String>,
        /// The time zone of the cron expression.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub zone: Option<String>,
        /// The interval between runs, as an alternative to `cron`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub every_ms: Option<u64>,
        /// The policy for a run that is due before the previous run has finished.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub overlap: Option<Overlap>,
        /// The policy for runs that were missed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub missed: Option<Missed>,
        /// The task type. The input is kept, unless it is a command.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub kind: Option<String>,
        /// The complete input of the task, as a JSON value.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<Box<RawValue>>,
        /// The complete input of the task as a string, as an alternative to `payload`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_text: Option<String>,
        /// The parts of an `exec` task's input to change: an object with `command`, `folder`, `env`, `send` or
        /// `return`. Environment variables that are not listed are kept, and a hook that is a command receives them
        /// too. A `folder` replaces `send` and `return`, and `send` may come with `send_names`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub exec: Option<Box<RawValue>>,
        /// The delivery guarantee. Changing it resets the number of retries.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub delivery: Option<Delivery>,
        /// The delay before each run starts.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub start_in_ms: Option<u64>,
        /// The time within which each run must finish.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub deadline_in_ms: Option<u64>,
        /// A mutual exclusion key: tasks with the same value run one at a time.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub one_per: Option<String>,
        ..plain_options,
        /// Other options of the task.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub options: Option<ChangedOptions>,
        /// The complete failure hook. A hook that is a command inherits the task's environment variables, except for
        /// the variables that it sets itself.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub on_failure: Option<NewTask>,
        /// Additional concurrency and rate limits for the task.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub limits: Vec<String>,
        /// The resources that each attempt reserves on its worker. An amount of 0 removes that resource, and resources
        /// that are not listed are kept.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub resources: BTreeMap<String, u64>,
        /// Accepts `kind` even if no worker has a handler for it.
        #[serde(default, skip_serializing_if = "Not::not")]
        pub queue: bool,
    }
}

words_with_options! {
    /// The name of a setting of a schedule.
    ScheduleSetting {
        /// The policy for overlapping runs.
        Overlap = "overlap",
        /// The policy for missed runs.
        Missed = "missed",
        /// The input of a task that is not a command.
        Payload = "payload",
        /// The directory of the command.
        Folder = "folder",
        /// All environment variables of the command and its hook.
        Env = "env",
        /// The files that the command receives.
        Send = "send",
        /// The files that the command returns.
        Return = "return",
        /// The delivery guarantee: at least once or at most once.
        Delivery = "delivery",
        ..attempt_options,
        /// The delay before each run starts.
        Start = "start_in_ms",
        /// The time within which each run must finish.
        Deadline = "deadline_in_ms",
        /// The priority.
        Priority = "priority",
        /// All labels that a node must have.
        Needs = "needs",
        /// The number of CPUs.
        Cpus = "cpus",
        /// The memory.
        Memory = "memory",
        /// The number of GPUs.
        Gpus = "gpus",
        /// All resources other than CPUs, memory and GPUs.
        OtherResources = "other_resources",
        /// All limits.
        Limits = "limits",
        /// The mutual exclusion key.
        OnePer = "one_per",
        ..plain_options,
        /// The tenant.
        Tenant = "tenant",
        /// All headers.
        Headers = "headers",
        /// The retention period of each run's record.
        Keep = "keep_ms",
        /// The failure hook.
        OnFailure = "on_failure",
    }
}
