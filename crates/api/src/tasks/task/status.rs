//! A task as it appears in responses.
//!
//! "Included with `options`" means that a field appears in the same responses as the field `options`: when a single
//! task is read, except if a `wait` returns the finished task. The *followers* in `dead_followers` are tasks that
//! depend on this task, and have nothing to do with Raft.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{
    Budget, Encoding, FailureCause, Hook, Schema, Step, StepPause, TaskEvent, TaskOptions, TaskProgress, decoded,
};

/// A task with its history. Times in fields that end with `_ms` are milliseconds of cluster time, which does not
/// advance while there is no master. Fields that end with `_at` are timestamps (RFC 3339), and are absent if the
/// cluster does not know them. Some fields appear only in certain responses, as noted for each field.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Task {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The task type, which determines the handler that runs the task.
    pub kind: String,
    /// The state of the task.
    pub state: TaskState,
    /// True if the task has finished, so that its state will never change again.
    pub is_final: bool,
    /// True if the task waits for an operator, because it may have run before a restore or a recovery.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// The number of attempts so far.
    pub attempts: u32,
    /// The idempotency key of the task, if it has one.
    pub once_key: Option<String>,
    /// For a replay, the idempotency key of the original submission. Included with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_key: Option<String>,
    /// The idempotency key with which the work was submitted, if a user chose the key. Included in lists and with
    /// `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// For a dead task, the dependencies for which it was still waiting. Included with `options`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmet: Vec<String>,
    /// Up to 100 dead tasks that have not been replayed, and that depended on this task or on each other. Included with
    /// `options`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dead_followers: Vec<String>,
    /// The time until which the record is kept if there is enough space, if that is later than `keep_ms` requires.
    /// Included with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<String>,
    /// The tenant of the task, if it has one. Included in lists and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The name of the token that submitted the task, its job, its schedule or the task that caused it. Included in
    /// lists and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitter: Option<String>,
    /// The cluster time at which the task was submitted.
    pub submitted_ms: u64,
    /// The wall-clock time at which the task was submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitted_at: Option<String>,
    /// The earliest cluster time at which the next attempt can start, while the task is pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before_ms: Option<u64>,
    /// `not_before_ms` as a wall-clock time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before_at: Option<String>,
    /// The dependencies: tasks that must finish before this task starts. Included in lists and with `options`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The cluster time by which the task must finish. Included only when you read a single task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// `deadline_ms` as a wall-clock time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_at: Option<String>,
    /// The id of the current attempt, such as `t42#1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<String>,
    /// The fencing token of the current attempt. It is larger than the token of every earlier attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// The id of the node that runs the current attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The name of that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The session of that node, such as `s42`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The cluster time at which the current attempt was assigned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// The progress of the current attempt, or the progress that the last attempt reported when it was suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<TaskProgress>,
    /// The id of the oldest task for which the current attempt has been waiting for several seconds. Not included in
    /// lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits: Option<String>,
    /// The number of steps, if the task has any. Included in lists and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_count: Option<u32>,
    /// The step for which the pending task is waiting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Box<Step>>,
    /// The names of up to 16 other steps, any of which also wakes the task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub also_waits_for: Vec<String>,
    /// The number of times that the workflow has restarted, if it has. Included with `options`, `waits_for` and
    /// `pause`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The number of queued signals that the task has not consumed, if there are any. Included in the same responses as
    /// `restarts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued_signals: Option<u32>,
    /// The problem that paused the last attempt, while the task is pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<StepPause>,
    /// True if the task has finished, but its children or the undo tasks of its steps have not. Not included after a
    /// `wait`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_closing: bool,
    /// True if the task is the child of a workflow step. To run it again, replay its parent. Not included after a
    /// `wait`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// True if the task's steps have children. Included in lists and with `options`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_children: bool,
    /// True if the task is unfinished and is a hook, an undo task, or a descendant of either. Included in lists and
    /// with `options`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cleanup: bool,
    /// The id of the task that submitted this task. Included in lists and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The worker's warning about the output of a successful task, for example that the end of the output may be
    /// missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The cause of the failure, if the task has failed and the cause is one that the cluster distinguishes. Programs
    /// should compare this field instead of `message`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailureCause>,
    /// The session to which the task is attached, such as `s42`. The task ends when this session ends. Included with
    /// `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attached_to: Option<String>,
    /// True if the task was detached from its submitter's session, either by an operator or because it stored its first
    /// step. Included with `options`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_detached: bool,
    /// True if a client has saved the task's output, so that the output files can be evicted. Included only when you
    /// list the tasks of a job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_delivered: bool,
    /// The schedule that submitted the task. Included in lists and with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The job to which the task belongs. Included with `options`, and in lists unless the task is the child of a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The number of the task in its job, counted from 1. Included with `job`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// The beginning of the command or input. Included in lists and with `options`, but hidden from the role
    /// `observer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The complete input. Included only when you list the tasks of a job with `inputs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// The encoding of `input`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_encoding: Option<Encoding>,
    /// The headers of the task, if it has any. Included with `input`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The number of the input line from which the task was created, if its job has lines. Included with `job`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    /// The content of that line. Hidden from the role `observer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line_text: Option<String>,
    /// The encoding of `line_text`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line_text_encoding: Option<Encoding>,
    /// The result of the task. A failed or cancelled task can have an output too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The encoding of `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_encoding: Option<Encoding>,
    /// The reason why the task failed, was cancelled, was lost or is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The cluster time at which the task finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// The wall-clock time at which the task finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The id of the dead task that this task replays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay_of: Option<String>,
    /// The id of the task that replays this task. Included only when you read a single task, and not when a `wait`
    /// returns the finished task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay: Option<String>,
    /// The task's retry budget. Included in the same responses as `replay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
    /// The options of the task. Included in the same responses as `replay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<TaskOptions>,
    /// The failure hook of the task, without its command. Included with `options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Box<Hook>>,
    /// If this task is a hook, the id of the task whose failure it reports. Included with `options`.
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
        /// The task is waiting to be assigned to a node.
        Pending = "pending",
        /// The task is running on a node.
        Assigned = "assigned",
        /// The task finished successfully and has a result.
        Done = "done",
        /// The task failed permanently, and will not be retried.
        Failed = "failed",
        /// A client has cancelled the task.
        Cancelled = "cancelled",
        /// The task is an at-most-once task, and its worker was lost. It may or may not have run.
        Lost = "lost",
    }
}

impl From<&tenure_state::TaskState> for TaskState {
    fn from(state: &tenure_state::TaskState) -> Self {
        state.stage().into()
    }
}

impl From<tenure_state::TaskStage> for TaskState {
    fn from(stage: tenure_state::TaskStage) -> Self {
        match stage {
            tenure_state::TaskStage::Pending => Self::Pending,
            tenure_state::TaskStage::Assigned => Self::Assigned,
            tenure_state::TaskStage::Done => Self::Done,
            tenure_state::TaskStage::Failed => Self::Failed,
            tenure_state::TaskStage::Cancelled => Self::Cancelled,
            tenure_state::TaskStage::Lost => Self::Lost,
        }
    }
}
