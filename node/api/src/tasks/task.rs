//! Tasks: `/v1/tasks`.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use protocol::{TaskId, state};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::diagnostic::Diagnostic;
use crate::endpoint::query::Parameter;
use crate::endpoint::{Body, Endpoint, Name};
use crate::pages::Paged;
use crate::request::Raw;
use crate::types::{
    Budget, Encoding, ExplainedTask, Hook, Jitter, Schema, Step, StepPause, TaskOptions, TaskProgress, decoded,
};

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
        .order(&["after", "limit", "newest", "before", "state", "kind", "since", "dead", "ended", "wait"])
        .status(200, "A page of tasks.")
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
    }
    ignores |query| if query.ended.is_some() { &["after", "before", "limit", "since"] } else { &["wait"] }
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

query! {
    /// The query of [`LOGS`].
    LogsQuery {
        /// The number of the attempt. The default is the last one.
        attempt: Option<u32>,
        /// The position in the output at which to begin, in bytes.
        offset: Option<u64>,
        /// The answer continues until the attempt has ended.
        follow: bool,
        /// Only the next part, as soon as there is any. `X-Last` says that nothing follows.
        wait: Option<Duration>,
    }
}

/// A task to record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTask {
    /// The kind of the task, which decides which handler runs it.
    pub kind: String,
    /// The input of the task as any JSON value. The handler gets the exact text that was sent.
    #[serde(default, deserialize_with = "raw", skip_serializing_if = "Option::is_none")]
    pub payload: Option<Box<RawValue>>,
    /// The input of the task as text, instead of `payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_text: Option<String>,
    /// The input of the task as base64, instead of `payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    /// Texts by name that each attempt gets, such as a request id. At most 32, with 16 KiB together.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The guarantee about the number of runs. The default is `at-least-once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
    /// The number of retries after failed attempts. The default is 3, or 0 with `at-most-once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// The wait before the first retry. It doubles with every further one. The default is one second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_ms: Option<u64>,
    /// The longest wait before a retry. Without it, the doubling ends at an hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_max_ms: Option<u64>,
    /// The random part of the wait before a retry. The default is `quarter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter: Option<Jitter>,
    /// The time limit for one attempt. The default is 0, which means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Tasks with a higher priority are assigned first. The default is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// A second submission with the same key returns the first task. The header `Idempotency-Key` has precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub once_key: Option<String>,
    /// The time for which the record is kept after the task has ended. The default is one hour. A dead task then only
    /// frees its once key, and stays for four days while there is room.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// The labels that a node must have to run the task.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, String>,
    /// The amounts that each attempt takes of its worker: `cpus`, `memory` in bytes, `gpus`, and at most 16 other names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The tenant of the task. At equal priority, the tenant that holds least goes first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Accepts the task even if no worker has a handler for its kind. It then waits for one.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub queue: bool,
    /// The task starts after this time at the earliest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_in_ms: Option<u64>,
    /// The task starts on this date at the earliest, for example `2026-12-24T02:00:00+01:00`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<String>,
    /// The task fails if it has not ended after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_in_ms: Option<u64>,
    /// The task fails if it has not ended by this date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_at: Option<String>,
    /// The task starts when these tasks are done, such as `t42`. It fails if one of them ends without a result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The tasks in `after` may end in any way.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub any_end: bool,
    /// The names of the limits under which the task runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// Of all tasks with the same value, one runs at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_per: Option<String>,
    /// The time for which an attempt goes on without a master, at most a day. Not with `limits`, `one_per` or
    /// `at-most-once`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survive_outage_ms: Option<u64>,
    /// The task is cancelled if this session, such as `s42`, has ended before or during an attempt. Not for schedules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attached_to: Option<String>,
    /// The task that the cluster submits once if this one fails for good or is lost. Without a payload, it gets the
    /// failure. It has at most 8 KiB, and no once key, start, deadline, `after`, `attached_to` or `on_failure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Box<NewTask>>,
}

impl NewTask {
    /// Returns a task with this payload as JSON, and with the defaults.
    #[must_use]
    pub fn new(kind: impl Into<String>, payload: &impl Serialize) -> Self {
        let payload = to_raw_value(payload).expect("payloads are plain data");
        Self { kind: kind.into(), payload: Some(payload), ..Self::default() }
    }
}

words! {
    /// The guarantee about the number of runs of a task.
    Delivery {
        /// The task runs again if its result is not known.
        AtLeastOnce = "at-least-once",
        /// The task never runs twice. If its worker is lost, the task is lost, too.
        AtMostOnce = "at-most-once",
    }
}

/// Tasks to record together: either all of them are recorded, or none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTasks {
    /// The tasks, at least 1 and at most 1000.
    pub tasks: Vec<NewTask>,
}

/// A task that was recorded, or found by its once key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Recorded {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
    /// True if this request recorded the task. False if an earlier one did, with the same once key.
    pub fresh: bool,
    /// The once key of the task, if it has one.
    pub once_key: Option<String>,
    /// The kind of the earlier task, if `fresh` is false and the node finds its record. If it is not the submitted kind,
    /// the result of that task does not answer this request. It is `(hidden)` if the token may not see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// A warning, if the task was recorded earlier with another kind or payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The recorded tasks of a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The tasks, in the order of the request.
    pub tasks: Vec<RecordedTask>,
}

/// One task of a batch. It was recorded, or found by its once key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecordedTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// True if this request recorded the task. False if an earlier one did, with the same once key.
    pub fresh: bool,
    /// The kind of the earlier task, as in the answer to a single submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// A warning, if the task was recorded earlier with another kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The cancellation of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelTask {
    /// The reason, which is shown with the task.
    #[serde(default)]
    pub reason: String,
}

/// Tasks to cancel, unless they have had an attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WithdrawTasks {
    /// The ids of the tasks, at most 1000.
    pub tasks: Vec<String>,
    /// The reason, which clients that wait for the tasks see.
    #[serde(default)]
    pub reason: String,
}

/// Those of the requested tasks that are cancelled and never had an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct WithdrawnTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// Their ids. Their records expire within seconds.
    pub tasks: Vec<String>,
}

/// The tasks to remove. All given conditions must hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PurgeTasks {
    /// Only tasks of this kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only tasks that were submitted within this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Only tasks that were submitted after this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Only tasks that were submitted before this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Removes the records of done and cancelled tasks, with their once keys, instead of waiting tasks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub ended: bool,
    /// Confirms that all tasks are meant if there is no condition.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// The reason, which clients that wait for the tasks see.
    #[serde(default)]
    pub reason: String,
}

/// The removal of waiting tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PurgedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of removed tasks.
    pub purged: u64,
    /// The value of `after` for the next request, if there may be more tasks to remove.
    pub next: Option<String>,
}

/// A task with its history. Fields that end with `_ms` are milliseconds of the cluster's clock, which stands still without
/// a master. Those that end with `_at` are dates (RFC 3339), and are missing if the cluster does not know them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Task {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The kind of the task, which decides which handler runs it.
    pub kind: String,
    /// The state of the task.
    pub state: TaskState,
    /// True if the task has ended, so that its state never changes again.
    pub is_final: bool,
    /// True if the task waits for an operator, because it may have run before a restore or a recovery.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// The number of attempts so far.
    pub attempts: u32,
    /// The once key of the task, if it has one.
    pub once_key: Option<String>,
    /// For a replay, the once key with which its work was submitted. Shown with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_key: Option<String>,
    /// The once key of its work, if a user has chosen one. Shown with `options`, and in lists of dead tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The tasks for which it still waited when it died. Shown with `options`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmet: Vec<String>,
    /// At most 100 dead tasks without a replay that waited for its work, or for each other. Shown with `options`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dead_followers: Vec<String>,
    /// The date until which the record stays while there is room, if that is beyond its `keep_ms`. Shown with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<String>,
    /// The tenant of the task, if it has one. Shown in lists, and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The time at which the task was recorded.
    pub submitted_ms: u64,
    /// The date at which the task was recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitted_at: Option<String>,
    /// The earliest time of the next attempt, while the task is pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before_ms: Option<u64>,
    /// The date of `not_before_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before_at: Option<String>,
    /// The tasks that have to end before this one starts. Only in the answer about a single task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The time by which the task must have ended. Only in the answer about a single task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// The date of `deadline_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_at: Option<String>,
    /// The id of the present attempt, such as `t42#1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<String>,
    /// The fence of the present attempt. It is larger than that of every earlier attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// The id of the node that runs the present attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The name of that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The session of that node, such as `s42`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The time at which the present attempt was assigned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// The progress of the present attempt, if it reports any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<TaskProgress>,
    /// The id of the oldest task for which the present attempt has waited for some seconds. Not in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits: Option<String>,
    /// The number of its steps, if it has any. Shown with `options`, `waits_for`, `pause` and `is_closing`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_count: Option<u32>,
    /// The step until whose end the pending task sleeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Box<Step>>,
    /// The obstacle at which the last attempt of the pending task has paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<StepPause>,
    /// True if the task has ended, but its children or the undo tasks of its steps have not. Not after a `wait`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_closing: bool,
    /// True if it is the child of a step. Only a replay of its parent runs it again. Not after a `wait`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// The id of the task that has submitted it. Shown with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The worker's warning about the output of a task that is done, for example that its end may be missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The session with which the task ends, such as `s42`. Shown with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attached_to: Option<String>,
    /// True if an operator or its first stored step has released the task from the session of its submitter. Shown with
    /// `options`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_detached: bool,
    /// The schedule that has submitted the task. Shown with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The job of the task. Shown with `options`, and in the list of the job's tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The number of the task in its job, counted from 1. Shown with `job`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// The beginning of the command or the input. Only in the list of a job's tasks, and not for observers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The whole input. Only in the list of a job's tasks, with `inputs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// The encoding of `input`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_encoding: Option<Encoding>,
    /// The number of the line from which the task was made, if its job has lines. Only in the list of a job's tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    /// The text of that line. Not for observers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line_text: Option<String>,
    /// The encoding of `line_text`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line_text_encoding: Option<Encoding>,
    /// The output of the task. It may also exist if the task has failed or was cancelled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The encoding of `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// The reason why the task has failed, was cancelled, is lost or is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The time at which the task ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// The date at which the task ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The dead task that this one replays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay_of: Option<String>,
    /// The task that replays this one. Only for a single task, unless a wait returns it as ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay: Option<String>,
    /// The limits on further attempts. In the same answers as `replay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
    /// The options of the task. In the same answers as `replay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<TaskOptions>,
    /// The hook of the task, without its command. Shown with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Box<Hook>>,
    /// The task about whose failure this one tells, if it is a hook. Shown with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hook_for: Option<String>,
    /// The history of the task, oldest event first. If it is too long, the oldest events are missing.
    pub history: Vec<TaskEvent>,
}

impl Task {
    /// Returns the bytes of the output, if there is one.
    #[must_use]
    pub fn output(&self) -> Option<Vec<u8>> {
        decoded(self.output.as_deref(), self.output_encoding.as_ref())
    }
}

words! {
    /// The state of a task.
    TaskState {
        /// The task waits for a node that runs it.
        Pending = "pending",
        /// A node runs the task.
        Assigned = "assigned",
        /// The task has ended with a result.
        Done = "done",
        /// The task has failed, and no further attempt follows.
        Failed = "failed",
        /// A client has cancelled the task.
        Cancelled = "cancelled",
        /// The task must not run twice, and its worker was lost. It may or may not have run.
        Lost = "lost",
    }
}

/// An event in the history of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TaskEvent {
    /// The time of the event.
    pub at_ms: u64,
    /// The date of the event (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub date: Option<String>,
    /// The time since the attempt was assigned, if this event ends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// The number of the attempt, counted from 1. It is 0 if the event is about the whole task.
    pub attempt: u32,
    /// The kind of the event.
    pub event: TaskEventKind,
    /// The event as a sentence.
    pub text: String,
    /// The id of the node that got the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The name of that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The id of the outside worker that got the attempt. Shown with the task's `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The name of that worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_name: Option<String>,
    /// True if the attempt that was assigned has ended at a step, without a failure. It has no further event.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_suspended: bool,
    /// The reason why the attempt was taken back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<ReleaseCause>,
    /// The error of a failure, at most 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The fence of the late result that was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
}

words! {
    /// The kind of an event in the history of a task.
    TaskEventKind {
        /// The attempt was assigned to a node.
        Assigned = "assigned",
        /// The attempt was taken back from its node.
        Released = "released",
        /// The result of the attempt was recorded.
        Done = "done",
        /// The attempt has failed.
        Failed = "failed",
        /// The attempt had been taken back when its result arrived, so the result was refused.
        LateResultRefused = "late-result-refused",
        /// A client has cancelled the task.
        Cancelled = "cancelled",
    }
}

words! {
    /// The reason why an attempt was taken back from its node.
    ReleaseCause {
        /// The worker is dead: its connection was closed, and a new one was refused.
        Evidence = "evidence",
        /// The worker's session ended.
        SessionEnded = "session-ended",
        /// The worker no longer holds the attempt.
        NotHeld = "not-held",
        /// The attempt exceeded its time limit.
        TimedOut = "timed-out",
        /// The worker handed the attempt back.
        HandedBack = "handed-back",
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

/// Deserializes any JSON value, including `null`, as the exact text that was sent. An absent field becomes `None`.
fn raw<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(source).map(Some)
}

impl From<&state::TaskState> for TaskState {
    fn from(state: &state::TaskState) -> Self {
        state.stage().into()
    }
}

impl From<state::TaskStage> for TaskState {
    fn from(stage: state::TaskStage) -> Self {
        match stage {
            state::TaskStage::Pending => Self::Pending,
            state::TaskStage::Assigned => Self::Assigned,
            state::TaskStage::Done => Self::Done,
            state::TaskStage::Failed => Self::Failed,
            state::TaskStage::Cancelled => Self::Cancelled,
            state::TaskStage::Lost => Self::Lost,
        }
    }
}

impl From<state::ReleaseCause> for ReleaseCause {
    fn from(cause: state::ReleaseCause) -> Self {
        match cause {
            state::ReleaseCause::Evidence => Self::Evidence,
            state::ReleaseCause::SessionEnded => Self::SessionEnded,
            state::ReleaseCause::NotHeld => Self::NotHeld,
            state::ReleaseCause::TimedOut => Self::TimedOut,
            state::ReleaseCause::HandedBack => Self::HandedBack,
        }
    }
}
