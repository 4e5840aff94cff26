//! The task history: `/v1/tasks:history`, and the search by idempotency key, which also covers the history.
//!
//! *Work*, as in `FoundWork`, means a task together with its replays: all tasks that stem from one submission with an
//! idempotency key.

use serde::{Deserialize, Serialize};
use tenure_protocol::{TaskId, task_history};

use crate::parse::date_text;
use crate::types::{Schema, TaskState};

endpoints! {
    group "tasks";

    /// List finished tasks from the history, most recently finished first.
    LIST: Endpoint<(), TaskHistoryQuery, TaskHistory> = GET "/v1/tasks:history", "listTaskHistory";

    /// Find the newest task that was submitted with an idempotency key, or its latest replay. The history is searched
    /// too.
    FIND: Endpoint<(), WorkQuery, FoundWork> = GET "/v1/tasks:find", "findWork";
}

query! {
    /// The query of [`FIND`].
    WorkQuery {
        /// The idempotency key. This parameter is required.
        key: Option<String>,
        /// The value of `next` from the previous response.
        after: Option<u64>,
        /// Deprecated: the same as `after`.
        before: Option<u64>,
    }
}

query! {
    /// The query of [`LIST`].
    TaskHistoryQuery {
        /// Selects only the task with this id.
        task: Option<TaskId>,
        /// Selects only tasks that were submitted with this idempotency key, and their replays.
        key: Option<String>,
        /// Selects only tasks of this job.
        job: Option<String>,
        /// Selects only runs of this schedule.
        schedule: Option<String>,
        /// Selects only tasks of this task type.
        kind: Option<String>,
        /// Selects only tasks in these states, separated by commas: `done`, `failed`, `cancelled`, `lost`.
        state: Option<String>,
        /// Selects only tasks that finished at or after this time. Give a timestamp (RFC 3339), or a duration such as
        /// `12h`, which means 12 hours ago.
        since: Option<String>,
        /// Selects only tasks that finished before this time. The format is the same as for `since`.
        until: Option<String>,
        /// The value of `next` from the previous page.
        after: Option<u64>,
        /// Deprecated: the same as `after`.
        before: Option<u64>,
        /// The maximum number of items to return.
        limit: Option<u32>,
        /// Selects only tasks whose `input` contains this string. Not available to the role `observer`.
        command: Option<String>,
        /// Selects only the children that the steps of this task have submitted.
        parent: Option<TaskId>,
        /// Selects only top-level tasks, which are not children of workflow steps.
        roots: bool,
    }
}

paged!(TaskHistoryQuery);
rows!(TaskHistory<PastTask> in tasks);

/// The result of a search by idempotency key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct FoundWork {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, or null if none was found. Its record may have expired.
    pub id: Option<String>,
    /// The state of the task, if it is known from the task's record or from the history.
    pub state: Option<TaskState>,
    /// If the search is not complete, the value of `after` with which to continue it.
    pub next: Option<u64>,
}

/// One page of the task history. A page may be short or empty even though more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
#[non_exhaustive]
pub struct TaskHistory<T = PastTask> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the responding node.
    pub node: String,
    /// The tasks, most recently finished first.
    pub tasks: Vec<T>,
    /// The periods covered by this page for which tasks may be missing.
    pub gaps: Vec<HistoryGap>,
    /// The value of `after` for the next page, if there may be more tasks.
    pub next: Option<String>,
}

/// A finished task in the history.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct PastTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The task type.
    pub kind: String,
    /// The final state of the task.
    pub state: TaskState,
    /// The number of attempts.
    pub attempts: u32,
    /// The idempotency key with which the work was submitted, unless a client generated the key at random.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The name of the task's job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The number of the task within its job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// The number of the input line from which the task was created, if its job has lines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    /// The schedule that submitted the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The id of the parent task, if a workflow step submitted this task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// True if the task's steps had children when it finished.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_children: bool,
    /// The time at which the task was submitted (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitted_at: Option<String>,
    /// The time at which the final attempt started. Absent if the task ended while it was waiting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// The time at which the task finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The duration of the final attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// The name of the worker that ran the final attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The exit code, if the task is a command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The first 256 bytes of the command or input, as text. Hidden from the role `observer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// The first 256 bytes of the reason why the task failed or was cancelled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The last 1,024 bytes of the error, taken from stderr, a traceback or a long message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A period for which tasks are missing from the history.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct HistoryGap {
    /// The cause of the gap.
    pub cause: GapCause,
    /// A human-readable description of the cause.
    pub text: String,
    /// The time at which the gap begins. Absent if the gap includes all earlier times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The time at which the gap ends. Absent if the gap is still open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

words! {
    /// The reason for a gap in the task history.
    GapCause {
        /// The node keeps no history.
        Off = "off",
        /// The node started recording its history after this period.
        Earlier = "earlier",
        /// The history files were removed.
        Removed = "removed",
        /// The node restarted, and its previous process had not written these tasks.
        Restart = "restart",
        /// The node caught up from a snapshot.
        Snapshot = "snapshot",
        /// The cluster was recovered from the loss of its quorum.
        Recovery = "recovery",
        /// Tasks finished faster than the node could write them to the history.
        Overload = "overload",
        /// The node could not read or write its history files.
        Disk = "disk",
        /// A file is damaged.
        Damage = "damage",
    }
}

impl TaskHistory {
    /// Converts a page of the node with this name.
    #[must_use]
    pub fn new(node: String, page: task_history::HistoryPage) -> Self {
        Self {
            schema: Schema,
            node,
            tasks: page.tasks.into_iter().map(PastTask::from).collect(),
            gaps: page.gaps.into_iter().map(HistoryGap::from).collect(),
            next: page.next.map(|serial| serial.to_string()),
        }
    }
}

impl From<task_history::PastTask> for PastTask {
    fn from(task: task_history::PastTask) -> Self {
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let duration_ms = task.duration_ms();
        let (job, number) = task.job.unzip();
        Self {
            id: task.id.to_string(),
            kind: task.kind,
            state: task.stage.into(),
            attempts: task.attempts,
            key: task.key,
            job,
            number,
            line: task.line,
            schedule: task.schedule,
            parent: task.parent.map(|parent| parent.to_string()),
            has_children: task.has_children,
            submitted_at: task.submitted.and_then(date_text),
            started_at: task.started.and_then(date_text),
            ended_at: task.ended.and_then(date_text),
            duration_ms,
            worker: task.worker,
            exit_code: task.exit_code,
            input: given(String::from_utf8_lossy(&task.input).into_owned()),
            message: given(task.message),
            error: given(task.error),
        }
    }
}

impl From<task_history::HistoryGap> for HistoryGap {
    fn from(gap: task_history::HistoryGap) -> Self {
        use task_history::GapCause as Cause;
        let (cause, text) = match gap.cause {
            Cause::Off => (GapCause::Off, "the node has no data directory, or its history is turned off"),
            Cause::Earlier => (GapCause::Earlier, "the node has joined, was upgraded or was restored later"),
            Cause::Removed => (GapCause::Removed, "their files were removed: for their age, for space, or as damaged"),
            Cause::Restart => (GapCause::Restart, "the node has crashed, or has run without a history"),
            Cause::Snapshot => (GapCause::Snapshot, "the node was away, and has caught up from a snapshot"),
            Cause::Recovery => (GapCause::Recovery, "the cluster was recovered from the loss of its quorum"),
            Cause::Overload => (GapCause::Overload, "the disk was too slow"),
            Cause::Damage => (GapCause::Damage, "a file is damaged"),
            _ => (GapCause::Disk, "the node could not write or read its files"),
        };
        Self { cause, text: text.to_owned(), from: gap.from.and_then(date_text), until: gap.until.and_then(date_text) }
    }
}
