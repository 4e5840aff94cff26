//! Requests and responses of the routes for schedules.
//!
//! A *run* is the task that a schedule submits at one of its scheduled times. The task type `exec` runs a command.

mod settings;

use std::ffi::OsStr;

use serde::{Deserialize, Serialize};
use tenure_state::Skips;

pub use self::settings::{ConfigureSchedule, ScheduleSetting, ScheduleSettings};
use super::hooks::Hook;
use super::task::NewTask;
use crate::endpoint::{Name, UnparsedBody};
use crate::pages::PageQuery;
use crate::text::{quoted, truncated};
use crate::types::{Schema, TaskOptions, TaskState};

endpoints! {
    group "schedules";

    /// List schedules.
    LIST: Endpoint<(), PageQuery, Schedules> = GET "/v1/schedules", "listSchedules";

    /// Read a schedule.
    GET: Endpoint<Name, ScheduleQuery, Schedule> = GET "/v1/schedules/{name}", "getSchedule";

    /// Add or replace a schedule.
    SET: Endpoint<Name, UnparsedBody<NewSchedule>, Schedule> = PUT "/v1/schedules/{name}", "setSchedule", repeatable;

    /// Change some settings of a schedule.
    CONFIGURE: Endpoint<Name, UnparsedBody<ConfigureSchedule>, Schedule> =
        POST "/v1/schedules/{name}/settings", "configureSchedule", repeatable;

    /// Remove a schedule.
    REMOVE: Endpoint<Name, (), Schedule> = DELETE "/v1/schedules/{name}", "removeSchedule";

    /// Submit the task of a schedule immediately.
    RUN: Endpoint<Name, (), StartedTask> = POST "/v1/schedules/{name}/run", "runSchedule" {
        .header("If-Match", "The `edition` that the schedule must have.")
        .status(201, "The task was created.")
    };

    /// Pause a schedule.
    PAUSE: Endpoint<Name, (), Schedule> = POST "/v1/schedules/{name}/pause", "pauseSchedule", repeatable {
        .header("If-Match", "The `edition` that the schedule must have.")
    };

    /// Resume a paused schedule.
    RESUME: Endpoint<Name, (), Schedule> = POST "/v1/schedules/{name}/resume", "resumeSchedule", repeatable {
        .header("If-Match", "The `edition` that the schedule must have.")
    };
}

rows!(Schedules<Schedule> in schedules);

query! {
    /// The query of [`GET`].
    ScheduleQuery {
        /// The number of upcoming scheduled times to return. The default is 1.
        next: Option<u32>,
    }
}

/// The body of `PUT /v1/schedules/{name}`, which adds or replaces a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSchedule {
    /// The cron expression that defines the scheduled times, for example `0 2 * * *`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the cron expression, for example `Europe/Berlin`. The default is `UTC`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The interval between runs, as an alternative to `cron`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The policy for a run that is due before the previous run has finished. The default is `skip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// The policy for runs that were missed because there was no master. The default is `once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<Missed>,
    /// The task to submit for each run.
    pub task: NewTask,
    /// The failure hook: a task that is submitted for each failed or lost run. If it has no payload, it receives the
    /// failure as its input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<NewTask>,
    /// The application whose code declares the schedule. Its deployments replace or remove the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// If true, nothing is changed. The response is the existing schedule, with the field `is_unchanged`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compare_only: Option<bool>,
}

words! {
    /// The policy for a run that is due before the previous run has finished.
    Overlap {
        /// The new run is skipped.
        Skip = "skip",
        /// The new run starts when the previous run has finished.
        Queue = "queue",
        /// The new run starts anyway, and the runs execute concurrently.
        Parallel = "parallel",
    }
}

words! {
    /// The policy for runs that were missed.
    Missed {
        /// A single task is submitted for all missed runs.
        Once = "once",
        /// The missed runs are skipped.
        Skip = "skip",
        /// One task is submitted for each missed run.
        All = "all",
    }
}

/// A schedule. Its timestamps look like `2026-12-24T02:00:00+01:00`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Schedule {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the schedule.
    pub name: String,
    /// A string that changes with the definition of the schedule, for the header `If-Match`. Absent if the client may
    /// not read the whole definition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edition: Option<String>,
    /// The type of the scheduled task.
    pub kind: String,
    /// For an `exec` task, the command as a shell command line, truncated with `...` after 1,000 bytes. Hidden from the
    /// role `observer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The directory that the command needs. Hidden from the role `observer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The names of the files and directories that the command receives. An upload without a name is shown as `upload`
    /// and the start of its hash. Hidden from the role `observer`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub send: Vec<String>,
    /// The paths that the command returns. Hidden from the role `observer`.
    #[serde(rename = "return", skip_serializing_if = "Vec::is_empty")]
    pub returned: Vec<String>,
    /// The names of the command's environment variables. Hidden from the role `observer`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// The names of the task's headers. Hidden from the role `observer`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// The options of the scheduled task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<TaskOptions>,
    /// The tenant of the scheduled task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The application whose code declares the schedule. Its deployments replace or remove the schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// The cron expression that defines the scheduled times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The interval between runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The policy for a run that is due before the previous run has finished.
    pub overlap: Overlap,
    /// The policy for runs that were missed.
    pub missed: Missed,
    /// True if the schedule is paused, so that it submits no tasks until it is resumed.
    pub is_paused: bool,
    /// The upcoming scheduled times. Empty while the schedule is paused.
    pub next: Vec<String>,
    /// The most recent scheduled time that was due.
    pub last: Option<String>,
    /// The id of the most recently submitted task, such as `t42`. Its record may have expired.
    pub last_task: Option<String>,
    /// The state of that task, as long as its record is kept. Included when you list schedules or read a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_task_state: Option<TaskState>,
    /// The time of the most recent successful run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<String>,
    /// The most recent time at which a run failed permanently or was lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// The id of the task of that failed run. Its record may have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failed_task: Option<String>,
    /// The number of runs that failed or were lost since the last success.
    pub failures_in_a_row: u64,
    /// The failure hook: the task that is submitted for each failed or lost run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Hook>,
    /// The id of the most recent hook task. Its record may have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_hook: Option<String>,
    /// True if the hook has failed, and has neither succeeded nor changed since.
    pub has_hook_failed: bool,
    /// The number of failures for which no hook was submitted, because tasks were using more than twice the quota.
    pub skipped_hooks: u64,
    /// The number of scheduled times at which no task was submitted.
    pub skipped: u64,
    /// The skipped runs, counted by reason. The sum may be less than `skipped`. Included when you list schedules or
    /// read a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped_by: Option<SkippedDates>,
    /// The name of the crontab that the schedule was imported from. It is empty for a crontab without a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crontab: Option<String>,
    /// The ids of the schedule's tasks that are still waiting and will run, newest first. Included only when the
    /// schedule is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_tasks: Option<Vec<String>>,
    /// True if the search for `waiting_tasks` was not completed, so that more tasks may be waiting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more_may_wait: Option<bool>,
    /// True if the schedule has exactly the definition in the request. Included only for `compare_only`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_unchanged: Option<bool>,
}

impl Schedule {
    /// Maximum length of a command, in bytes. A page may have a thousand of them.
    const COMMAND_MAX: usize = 1_000;

    /// Returns the field `command` for a program and its arguments.
    pub fn command_line(words: impl Iterator<Item = impl AsRef<OsStr>>) -> String {
        let words: Vec<_> = words.map(|word| quoted(&word.as_ref().to_string_lossy())).collect();
        truncated(&words.join(" "), Self::COMMAND_MAX)
    }
}

/// The number of runs that a schedule has skipped, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct SkippedDates {
    /// Runs that were skipped because an earlier run had not finished.
    pub overlap: u64,
    /// Runs that were skipped because the cluster was unavailable or full, and `missed` is not `all`.
    pub missed: u64,
    /// Runs that were skipped because the task type was draining.
    pub draining: u64,
}

impl From<Skips> for SkippedDates {
    fn from(Skips { overlap, missed, draining, .. }: Skips) -> Self {
        Self { overlap, missed, draining }
    }
}

/// One page of the list of schedules, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Schedules<T = Schedule> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The schedules.
    pub schedules: Vec<T>,
    /// The value of `after` for the next page, if there may be more schedules.
    pub next: Option<String>,
}

/// The task that was submitted by running a schedule manually.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StartedTask {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
}
