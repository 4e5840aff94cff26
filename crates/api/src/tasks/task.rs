//! Tasks: `/v1/tasks`.

mod cancellation;
mod events;
mod logs;
mod status;
mod submission;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_protocol::TaskId;

pub use self::cancellation::*;
pub use self::events::*;
pub use self::logs::*;
pub use self::status::*;
pub use self::submission::*;
use crate::endpoint::{Endpoint, Name, UnparsedBody};
use crate::request::RawResponse;
use crate::types::{ExplainedTask, Schema};

endpoints! {
    group "tasks";

    /// Submit a task.
    SUBMIT: Endpoint<(), UnparsedBody<NewTask>, Recorded> = POST "/v1/tasks", "submitTask" {
        .header("Idempotency-Key", "The idempotency key of the task.")
        .with(traceparent)
        .with(super::parent::document)
        .status(201, "The task was created.")
        .status(200, "A task with this idempotency key already exists.")
    };

    /// Submit several tasks atomically.
    SUBMIT_BATCH: Endpoint<(), UnparsedBody<NewTasks>, RecordedTasks> = POST "/v1/tasks:batch", "submitTasks" {
        .with(traceparent)
        .with(super::parent::document)
        .status(201, "The tasks were created.")
        .status(200, "Tasks with all of these idempotency keys already exist.")
    };

    /// List tasks, oldest first.
    LIST: Endpoint<(), TasksQuery, Tasks> = GET "/v1/tasks", "listTasks" {
        .order(&["after", "limit", "newest", "before", "state", "kind", "since", "since_date", "dead", "ended", "wait"])
        .status(200, "A page of tasks. A filtered page may be short or empty even though more pages follow.")
        .answer::<EndedTasks>(200, "With `ended`: the tasks that have finished.")
    };

    /// Read a task.
    GET: Endpoint<Name, TaskQuery, Task> = GET "/v1/tasks/{id}", "getTask";

    /// Explain why a task is waiting, and why it needed several attempts.
    EXPLAIN: Endpoint<Name, (), ExplainedTask> = GET "/v1/tasks/{id}/explain", "explainTask";

    /// Cancel a task.
    CANCEL: Endpoint<Name, UnparsedBody<CancelTask>, Task> = POST "/v1/tasks/{id}/cancel", "cancelTask", repeatable {
        .optional_body()
    };

    /// Cancel the given tasks, except for tasks that have already started.
    WITHDRAW: Endpoint<(), UnparsedBody<WithdrawTasks>, WithdrawnTasks> = POST "/v1/tasks:withdraw", "withdrawTasks", repeatable;

    /// Read the output of an attempt, even while it is running.
    LOGS: Endpoint<Name, LogsQuery, RawResponse> = GET "/v1/tasks/{id}/logs", "getTaskOutput" {
        .other(200, "text/plain", "The output. `X-Offset` is the position of its first byte. An empty response has \
            `X-Removed` if the output is not stored any more.")
    };

    /// Remove waiting tasks.
    PURGE: Endpoint<(), UnparsedBody<PurgeTasks>, PurgedTasks> = POST "/v1/tasks:purge", "purgeTasks", repeatable;
}

/// [`LIST`] with the parameter `ended`.
pub const ENDED: Endpoint<(), TasksQuery, EndedTasks> = LIST.answering();

#[cfg(test)]
fn traceparent(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    let about = "The trace of the caller (W3C Trace Context). The attempts of the task join this trace.";
    operation.header("traceparent", about);
    operation.header("tracestate", "The data that tracing systems have added to that trace.");
}

query! {
    /// The query of [`LIST`].
    TasksQuery {
        /// Returns the tasks that follow this one in the list. With `newest`, these are older tasks.
        after: Option<TaskId>,
        /// Deprecated: the same as `after` with `newest`.
        before: Option<TaskId>,
        /// Sorts the tasks newest first.
        newest: bool,
        /// The maximum number of items to return.
        limit: Option<u32>,
        /// Selects only tasks in these states, separated by commas: `waiting` (or `pending`), `running` (or
        /// `assigned`), `done`, `failed`, `cancelled`, `lost`.
        state: Option<String>,
        /// Selects only tasks of this task type.
        kind: Option<String>,
        /// Selects only tasks that were submitted within this period before the request.
        since: Option<Duration>,
        /// Selects only tasks that were submitted at or after this time, such as `2026-12-24T02:00:00Z`.
        since_date: Option<String>,
        /// Task ids, separated by commas. The response contains the tasks in this list that have finished.
        ended: Option<String>,
        /// With `ended`: the maximum time to wait for one of the tasks to finish, up to one minute.
        wait: Option<Duration>,
        /// Selects only dead tasks: tasks that failed permanently or were lost, and have not been replayed.
        dead: bool,
        /// Selects only held tasks, which wait for an operator after a restore or a recovery.
        held: bool,
        /// Selects the task with this idempotency key. Cannot be combined with other filters.
        once_key: Option<String>,
        /// Selects only tasks of this job.
        job: Option<String>,
        /// Selects only runs of this schedule.
        schedule: Option<String>,
        /// Selects only tasks whose `summary` contains this string. Not available to the role `observer`.
        command: Option<String>,
        /// Selects only the children that the steps of this task have submitted.
        parent: Option<TaskId>,
        /// Selects only top-level tasks, which are not children of workflow steps.
        roots: bool,
    }
    ignores |query| if query.ended.is_some() { &["after", "before", "limit", "since", "since_date"] } else { &["wait"] }
}

paged!(TasksQuery);
rows!(Tasks<Task> in tasks);
rows!(EndedTasks<Task>);

query! {
    /// The query of [`GET`].
    TaskQuery {
        /// The maximum time to wait for the task to finish, up to one minute.
        wait: Option<Duration>,
    }
}

/// One page of a list of tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Tasks<T = Task> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The tasks, in the requested order.
    pub tasks: Vec<T>,
    /// The value of `after` for the next page, if there may be more tasks.
    pub next: Option<String>,
}

/// The requested tasks that have finished.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct EndedTasks<T = Task> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The tasks that have finished.
    pub tasks: Vec<T>,
    /// The ids of the tasks that do not exist, for example because their records have expired.
    pub missing: Vec<String>,
}
