//! Requests and answers of the routes for schedules.

mod settings;

use std::ffi::OsStr;

use protocol::state::Skips;
use serde::{Deserialize, Serialize};

pub use self::settings::{ConfigureSchedule, ScheduleSetting, ScheduleSettings};
use super::hooks::Hook;
use super::task::NewTask;
use crate::endpoint::{Body, Name};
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
    SET: Endpoint<Name, Body<NewSchedule>, Schedule> = PUT "/v1/schedules/{name}", "setSchedule", repeatable;

    /// Change some settings of a schedule.
    CONFIGURE: Endpoint<Name, Body<ConfigureSchedule>, Schedule> =
        POST "/v1/schedules/{name}/settings", "configureSchedule", repeatable;

    /// Remove a schedule.
    REMOVE: Endpoint<Name, (), Schedule> = DELETE "/v1/schedules/{name}", "removeSchedule";

    /// Submit the task of a schedule at once.
    RUN: Endpoint<Name, (), StartedTask> = POST "/v1/schedules/{name}/run", "runSchedule" {
        .status(201, "The task is recorded.")
    };

    /// Stop a schedule.
    PAUSE: Endpoint<Name, (), Schedule> = POST "/v1/schedules/{name}/pause", "pauseSchedule", repeatable;

    /// Continue a schedule.
    RESUME: Endpoint<Name, (), Schedule> = POST "/v1/schedules/{name}/resume", "resumeSchedule", repeatable;
}

rows!(Schedules<Schedule> in schedules, next |page, _| page.next.as_deref());

query! {
    /// The query of [`GET`].
    ScheduleQuery {
        /// The number of next dates. The default is 1.
        next: Option<u32>,
    }
}

/// Adds a schedule or replaces it: `PUT /v1/schedules/{name}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSchedule {
    /// The dates as a cron expression, for example `0 2 * * *`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the expression, for example `Europe/Berlin`. The default is `UTC`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The time between two dates, instead of `cron`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The effect of a date while the task of an earlier one has not ended. The default is `skip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// The effect of dates that were missed because there was no master. The default is `once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<Missed>,
    /// The task.
    pub task: NewTask,
    /// The task that each failed or lost run submits. Without a payload, it gets the failure as its input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<NewTask>,
}

words! {
    /// The effect of a date while the task of an earlier one has not ended.
    Overlap {
        /// No task is submitted.
        Skip = "skip",
        /// The task starts when the earlier one has ended.
        Queue = "queue",
        /// The task runs beside the earlier one.
        Parallel = "parallel",
    }
}

words! {
    /// The effect of dates that were missed.
    Missed {
        /// One task is submitted for all of them.
        Once = "once",
        /// No task is submitted.
        Skip = "skip",
        /// One task is submitted for each date.
        All = "all",
    }
}

/// A schedule. Its dates look like `2026-12-24T02:00:00+01:00`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Schedule {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the schedule.
    pub name: String,
    /// The kind of its task.
    pub kind: String,
    /// The command of an `exec` task as a line for a shell, cut with `...` after 1,000 bytes. An observer does not get it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The folder that the command needs. An observer does not get it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The names of the variables of the command. An observer does not get them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// The names of the headers of its task. An observer does not get them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// The options of its task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<TaskOptions>,
    /// The tenant of its task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The dates as a cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The time between two dates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The effect of a date while the task of an earlier one has not ended.
    pub overlap: Overlap,
    /// The effect of dates that were missed.
    pub missed: Missed,
    /// True if it submits no tasks until it is resumed.
    pub is_paused: bool,
    /// The next dates. Empty while it is paused.
    pub next: Vec<String>,
    /// The last date that was due.
    pub last: Option<String>,
    /// The last task, such as `t42`. Its record may have expired.
    pub last_task: Option<String>,
    /// The state of the last task while its record is kept, in a list and for one schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_task_state: Option<TaskState>,
    /// The date at which a run was last done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<String>,
    /// The date at which a run last failed for good or was lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// The task of that run. Its record may have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failed_task: Option<String>,
    /// The number of runs that failed or were lost since the last success.
    pub failures_in_a_row: u64,
    /// The task that each such run submits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Hook>,
    /// The last task of the hook. Its record may have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_hook: Option<String>,
    /// True if the hook has failed, and has neither succeeded nor changed since.
    pub has_hook_failed: bool,
    /// The number of failures that submitted no hook, because tasks took more than twice the quota.
    pub skipped_hooks: u64,
    /// The number of dates on which no task was submitted.
    pub skipped: u64,
    /// The same dates by reason, in a list and for one schedule. Their sum may be less than `skipped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped_by: Option<SkippedDates>,
    /// The name of the crontab that the schedule was imported from. It is empty for a crontab without a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crontab: Option<String>,
    /// The ids of its tasks that still wait and will run, newest first. Only in the answer to its removal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_tasks: Option<Vec<String>>,
    /// True if the search for these tasks was not completed, so that more may wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more_may_wait: Option<bool>,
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

/// The numbers of dates on which a schedule submitted no task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct SkippedDates {
    /// The task of an earlier date had not ended.
    pub overlap: u64,
    /// The cluster was out or full, and `missed` is not `all`.
    pub missed: u64,
    /// The kind of the task was draining.
    pub draining: u64,
}

impl From<Skips> for SkippedDates {
    fn from(Skips { overlap, missed, draining, .. }: Skips) -> Self {
        Self { overlap, missed, draining }
    }
}

/// One page of the list of schedules, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Schedules<T = Schedule> {
    /// The schema of this document.
    pub schema: Schema,
    /// The schedules.
    pub schedules: Vec<T>,
    /// The value of `after` for the next page, if there may be more schedules.
    pub next: Option<String>,
}

/// The task that a schedule has submitted on request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StartedTask {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
}
