//! Tasks: `/v1/tasks`.

mod cancellation;
mod events;
mod logs;
mod status;
mod submission;

use std::time::Duration;

use protocol::TaskId;
use serde::{Deserialize, Serialize};

pub use self::cancellation::*;
pub use self::events::*;
pub use self::logs::*;
pub use self::status::*;
pub use self::submission::*;
use crate::diagnostic::Diagnostic;
use crate::endpoint::query::Parameter;
use crate::endpoint::{Body, Endpoint, Name};
use crate::pages::Paged;
use crate::request::Raw;
use crate::types::{ExplainedTask, Schema};

endpoints! {
    group "tasks";

    /// Submit a task.
    SUBMIT: Endpoint<(), Body<NewTask>, Recorded> = POST "/v1/tasks", "submitTask" {
        .header("Idempotency-Key", "The once key of the task.")
        .with(traceparent)
        .with(super::parent::document)
        .status(201, "The task is recorded.")
        .status(200, "An earlier request has recorded the task with this once key.")
    };

    /// Submit several tasks, all or none.
    SUBMIT_BATCH: Endpoint<(), Body<NewTasks>, RecordedTasks> = POST "/v1/tasks:batch", "submitTasks" {
        .with(traceparent)
        .with(super::parent::document)
        .status(201, "The tasks are recorded.")
        .status(200, "Earlier requests have recorded all of them, with the same once keys.")
    };

    /// List tasks, oldest first.
    LIST: Endpoint<(), TasksQuery, Tasks> = GET "/v1/tasks", "listTasks" {
        .order(&["after", "limit", "newest", "before", "state", "kind", "since", "since_date", "dead", "ended", "wait"])
        .status(200, "A page of tasks. With conditions, it may be short or empty, and still have a successor.")
        .answer::<EndedTasks>(200, "With `ended`: the tasks that have ended.")
    };

    /// Read a task.
    GET: Endpoint<Name, TaskQuery, Task> = GET "/v1/tasks/{id}", "getTask";

    /// Learn why a task waits, and why it had several attempts.
    EXPLAIN: Endpoint<Name, (), ExplainedTask> = GET "/v1/tasks/{id}/explain", "explainTask";

    /// Cancel a task.
    CANCEL: Endpoint<Name, Body<CancelTask>, Task> = POST "/v1/tasks/{id}/cancel", "cancelTask", repeatable {
        .optional_body()
    };

    /// Cancel those of these tasks that have not begun.
    WITHDRAW: Endpoint<(), Body<WithdrawTasks>, WithdrawnTasks> = POST "/v1/tasks:withdraw", "withdrawTasks", repeatable;

    /// Read the output of an attempt, also while it runs.
    LOGS: Endpoint<Name, LogsQuery, Raw> = GET "/v1/tasks/{id}/logs", "getTaskOutput" {
        .other(200, "text/plain", "The output. `X-Offset` is the position of its first byte.")
    };

    /// Remove waiting tasks.
    PURGE: Endpoint<(), Body<PurgeTasks>, PurgedTasks> = POST "/v1/tasks:purge", "purgeTasks", repeatable;
}

/// [`LIST`] with the parameter `ended`.
pub const ENDED: Endpoint<(), TasksQuery, EndedTasks> = LIST.answering();

#[cfg(test)]
fn traceparent(operation: &mut crate::openapi::Operation<'_>) {
    let about = "The trace of the caller (W3C Trace Context). The attempts of the task become a part of it.";
    operation.header("traceparent", about);
    operation.header("tracestate", "The data that tracing systems have added to that trace.");
}

query! {
    /// The query of [`LIST`].
    TasksQuery {
        /// The page begins after this item.
        after: Option<TaskId>,
        /// Newest first, and the page begins before this task.
        before: Option<TaskId>,
        /// Newest first.
        newest: bool,
        /// The maximum number of items.
        limit: Option<u32>,
        /// Only tasks in these states, separated by commas: `waiting` (or `pending`), `running` (or `assigned`),
        /// `done`, `failed`, `cancelled`, `lost`.
        state: Option<String>,
        /// Only tasks of this kind.
        kind: Option<String>,
        /// Only tasks that were submitted within this time.
        since: Option<Duration>,
        /// Only tasks that were submitted at this date or later, such as `2026-12-24T02:00:00Z`.
        since_date: Option<String>,
        /// Ids of tasks, separated by commas. The answer has those that have ended.
        ended: Option<String>,
        /// With `ended`: the time to wait until one has ended, at most a minute.
        wait: Option<Duration>,
        /// Only tasks that failed for good or were lost, and were not replayed.
        dead: bool,
        /// Only tasks that wait for an operator after a restore or a recovery.
        held: bool,
        /// Only the task with this once key. It cannot be combined with other conditions.
        once_key: Option<String>,
        /// Only tasks of this job.
        job: Option<String>,
        /// Only runs of this schedule.
        schedule: Option<String>,
        /// Only tasks whose `summary` contains this text. Not for the role `observer`.
        command: Option<String>,
        /// Only the children of this task's steps.
        parent: Option<TaskId>,
        /// Only tasks that are not children of steps.
        roots: bool,
    }
    ignores |query| if query.ended.is_some() { &["after", "before", "limit", "since", "since_date"] } else { &["wait"] }
}

impl Paged for TasksQuery {
    fn set_limit(&mut self, limit: u32) {
        self.limit = Some(limit);
    }

    fn move_to(&mut self, next: &str) -> Result<(), Diagnostic> {
        let position = if self.newest || self.before.is_some() { &mut self.before } else { &mut self.after };
        *position = Parameter::read(next)?;
        Ok(())
    }
}

rows!(Tasks<Task> in tasks, next |page, _| page.next.as_deref());
rows!(EndedTasks<Task>);

query! {
    /// The query of [`GET`].
    TaskQuery {
        /// The time to wait for the end of the task, at most a minute.
        wait: Option<Duration>,
    }
}

/// One page of a list of tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Tasks<T = Task> {
    /// The schema of this document.
    pub schema: Schema,
    /// The tasks, in the requested order.
    pub tasks: Vec<T>,
    /// The value of `after` or `before` for the next page, if there may be more tasks.
    pub next: Option<String>,
}

/// Those of the requested tasks that have ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct EndedTasks<T = Task> {
    /// The schema of this document.
    pub schema: Schema,
    /// The tasks that have ended.
    pub tasks: Vec<T>,
    /// The ids of the tasks that do not exist, for example because their records have expired.
    pub missing: Vec<String>,
}
