//! A task as answers show it.

use std::collections::BTreeMap;

use protocol::state;
use serde::{Deserialize, Serialize};

use crate::types::{Budget, Encoding, Hook, Schema, Step, StepPause, TaskEvent, TaskOptions, TaskProgress, decoded};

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
    /// The once key of its work, if a user has chosen one. Shown in lists, and with `options`.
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
    /// The tasks that have to end before this one starts. Shown in lists, and with `options`.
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
    /// The progress of the present attempt, or that with which the last one was suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<TaskProgress>,
    /// The id of the oldest task for which the present attempt has waited for some seconds. Not in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits: Option<String>,
    /// The number of its steps, if it has any. Shown in lists, and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_count: Option<u32>,
    /// The step until whose end the pending task sleeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Box<Step>>,
    /// The names of at most 16 further steps, each of which wakes the task, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub also_waits_for: Vec<String>,
    /// The number of times that it has begun anew, if it has. Shown with `options`, `waits_for` and `pause`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The number of queued signals that it has not taken, if there are any. Shown like `restarts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued_signals: Option<u32>,
    /// The obstacle at which the last attempt of the pending task has paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<StepPause>,
    /// True if the task has ended, but its children or the undo tasks of its steps have not. Not after a `wait`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_closing: bool,
    /// True if it is the child of a step. Only a replay of its parent runs it again. Not after a `wait`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// True if its steps have children. Shown in lists, and with `options`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_children: bool,
    /// True if it has not ended, and is a hook, an undo task or a descendant of one. Shown like `has_children`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cleanup: bool,
    /// The id of the task that has submitted it. Shown in lists, and with `options`.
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
    /// True if a client has saved its output, whose files may therefore give way. Only among the tasks of a job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_delivered: bool,
    /// The schedule that has submitted the task. Shown in lists, and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The job of the task. Shown with `options`, and in lists, except for the child of a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The number of the task in its job, counted from 1. Shown with `job`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// The beginning of the command or the input. Shown in lists and with `options`, but not to observers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The whole input. Only in the list of a job's tasks, with `inputs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// The encoding of `input`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_encoding: Option<Encoding>,
    /// The headers of the task, if it has any. Shown with `input`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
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
