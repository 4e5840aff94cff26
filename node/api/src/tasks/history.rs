//! The task history: `/v1/tasks:history`, and the search for a once key, which includes it.

use protocol::{TaskId, task_history};
use serde::{Deserialize, Serialize};

use crate::diagnostic::Diagnostic;
use crate::endpoint::query::Parameter;
use crate::pages::Paged;
use crate::parse::date_text;
use crate::types::{Schema, TaskState};

endpoints! {
    group "tasks";

    /// List ended tasks from the history, the last end first.
    LIST: Endpoint<(), TaskHistoryQuery, TaskHistory> = GET "/v1/tasks:history", "listTaskHistory";

    /// Find the newest task that was submitted with a once key, or its last replay, also in the history.
    FIND: Endpoint<(), WorkQuery, FoundWork> = GET "/v1/tasks:find", "findWork";
}

query! {
    /// The query of [`FIND`].
    WorkQuery {
        /// The once key. It is required.
        key: Option<String>,
        /// The `next` of the previous answer.
        before: Option<u64>,
    }
}

query! {
    /// The query of [`LIST`].
    TaskHistoryQuery {
        /// Only this task.
        task: Option<TaskId>,
        /// Only tasks that were submitted with this once key, and their replays.
        key: Option<String>,
        /// Only tasks of this job.
        job: Option<String>,
        /// Only runs of this schedule.
        schedule: Option<String>,
        /// Only tasks of this kind.
        kind: Option<String>,
        /// Only tasks in these states, separated by commas: `done`, `failed`, `cancelled`, `lost`.
        state: Option<String>,
        /// Only tasks that ended at this time or later: a date (RFC 3339), or a duration before now such as `12h`.
        since: Option<String>,
        /// Only tasks that ended before this time, in the same form.
        until: Option<String>,
        /// The `next` of the previous page.
        before: Option<u64>,
        /// The maximum number of items.
        limit: Option<u32>,
        /// Only tasks whose `input` contains this text. Not for the role `observer`.
        command: Option<String>,
        /// Only the children of this task's steps.
        parent: Option<TaskId>,
        /// Only tasks that are not children of steps.
        roots: bool,
    }
}

impl Paged for TaskHistoryQuery {
    fn set_limit(&mut self, limit: u32) {
        self.limit = Some(limit);
    }

    fn move_to(&mut self, next: &str) -> Result<(), Diagnostic> {
        self.before = Parameter::read(next)?;
        Ok(())
    }
}

rows!(TaskHistory<PastTask> in tasks, next |page, _| page.next.as_deref());

/// The result of the search for a once key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct FoundWork {
    /// The schema of this document.
    pub schema: Schema,
    /// The id of the task, or null if none was found. Its record may have expired.
    pub id: Option<String>,
    /// Its state, if its record or the history has it.
    pub state: Option<TaskState>,
    /// The value of `before` for another request, if the search is unfinished.
    pub next: Option<u64>,
}

/// One page of the task history. It may be short or empty, and still have a successor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
#[non_exhaustive]
pub struct TaskHistory<T = PastTask> {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the node that has answered.
    pub node: String,
    /// The tasks, the last end first.
    pub tasks: Vec<T>,
    /// The periods of this page in which tasks may be missing.
    pub gaps: Vec<HistoryGap>,
    /// The value of `before` for the next page, if there may be more tasks.
    pub next: Option<String>,
}

/// An ended task in the history.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct PastTask {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The kind of the task.
    pub kind: String,
    /// The state in which it has ended.
    pub state: TaskState,
    /// The number of its attempts.
    pub attempts: u32,
    /// The once key with which its work was submitted, unless a client has drawn it at random.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The name of its job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// Its number in that job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// The schedule that has submitted it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The id of the task of whose step it is a child.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// True if its steps had children at its end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_children: bool,
    /// The date of its submission (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitted_at: Option<String>,
    /// The start of the attempt with which it ended. It is missing if the task ended while it waited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// The date of its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The time of that attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// The name of the worker of that attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The exit code of its command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The first 256 bytes of its command or input, as text. Not for the role `observer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// The first 256 bytes of the reason why it failed or was cancelled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The last 1,024 bytes of its error: of stderr, of a traceback, or of a long message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A period of which the history lacks tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct HistoryGap {
    /// The reason.
    pub cause: GapCause,
    /// The reason in words.
    pub text: String,
    /// The date of its beginning. It is missing if the gap includes all earlier times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The date of its end. It is missing if the gap lasts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

words! {
    /// The reason for a gap in the task history.
    GapCause {
        /// The node keeps no history.
        Off = "off",
        /// The node began its history later.
        Earlier = "earlier",
        /// The files were removed.
        Removed = "removed",
        /// An earlier process of the node has not written the tasks.
        Restart = "restart",
        /// The node has caught up from a snapshot.
        Snapshot = "snapshot",
        /// The cluster was recovered from the loss of its quorum.
        Recovery = "recovery",
        /// Tasks ended faster than the node could write them.
        Overload = "overload",
        /// The node could not use its files.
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
            Cause::Off => (GapCause::Off, "the node has no data folder, or its history is turned off"),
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
