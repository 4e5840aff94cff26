//! Explanations of tasks: `/v1/tasks/{id}/explain`.

use protocol::state::TaskDetails;
use protocol::state::bounds::MAX_DEATHS;
use serde::{Deserialize, Serialize};

use crate::types::{Schema, TaskState, millis};

/// An explanation of a task, as an answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExplainedTask {
    /// The schema of this document.
    pub schema: Schema,
    /// The explanation.
    #[serde(flatten)]
    pub explanation: Explanation,
    /// The exact reasons why the task has no worker, if it waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
}

/// The exact reasons why a task waits. Later releases may add words, which earlier ones show as `other`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Placement {
    /// True if the master has answered. Otherwise, holds may be missing, and a worker that `fits` may be busy.
    pub is_from_master: bool,
    /// The reasons that hold at every worker: `plan` (its start or other tasks), `held`, `sleep`, `permit`, `job`,
    /// `job-kept` (for a larger task), `stopping`, `undo`, `paused`, `not-due`, `starting` or `suspect` (a worker died).
    pub holds: Vec<String>,
    /// All workers by their reasons, as if the task had no hold. Those that come closest to taking it are first.
    pub workers: Vec<PlacementGroup>,
}

/// The workers that refuse a task for the same reason, or those that would take it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct PlacementGroup {
    /// The first rule that refuses the task, or `fits`. These last until an operator acts: `kind`, `label`, `too-small`,
    /// `drained` and `zero-slots`. The others are `unreachable`, `handed-back`, `slots-taken`, `isolation`, `depth`,
    /// `parents`, `in-use`, `earmarked`, `no-time-limit`, `failing` and `avoided`.
    pub reason: String,
    /// The number of workers.
    pub count: u32,
    /// The names of up to five of them. There are none for `kind`.
    pub names: Vec<String>,
    /// The ids of up to five tasks that are in the way there.
    pub tasks: Vec<String>,
}

/// The reasons why a task is in its present state, and why it had more than one attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Explanation {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The kind of the task.
    pub kind: String,
    /// The tenant of the task, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The state of the task.
    pub state: TaskState,
    /// The number of attempts so far.
    pub attempts: u32,
    /// The reasons for the present state. There is at least one. The most important one comes first.
    pub reasons: Vec<Reason>,
    /// The attempts that ended without a result, and what followed. Those that a wait or a pause has ended are left
    /// out. The oldest ones are missing if the history is too long.
    pub repeats: Vec<Reason>,
    /// The limits on further attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
}

/// One reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Reason {
    /// The kind of the reason, for programs.
    pub code: ReasonCode,
    /// The reason as a sentence, in lower case and without a full stop.
    pub text: String,
    /// The number of the attempt that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
}

words! {
    /// The kind of a reason.
    ReasonCode {
        /// The cluster has no master, so no attempt can begin and no result can be recorded.
        NoMaster = "no-master",
        /// The next attempt must not start yet, or a step waits for a time or a signal.
        Later = "later",
        /// The task must not start before a time that its submitter chose.
        StartTime = "start-time",
        /// The task waits for the end of other tasks, such as its children or its undo tasks.
        After = "after",
        /// The task waits for a limit that it names, or for that of its job.
        Limit = "limit",
        /// No live node has a handler for this kind of task.
        NoHandler = "no-handler",
        /// No node that runs this kind of task has the labels and offers the resources that the task needs.
        NoLabel = "no-label",
        /// The nodes that can run the task have no free slot, or its resources are in use or kept for a larger task.
        NoSlot = "no-slot",
        /// The nodes with free slots are those on which this task or its kind has failed before.
        Avoided = "avoided",
        /// A worker died during an earlier attempt, so the task waits for a node on which nothing else has just begun.
        Isolated = "isolated",
        /// A node has a free slot, so the next attempt starts soon.
        Soon = "soon",
        /// An attempt runs.
        Running = "running",
        /// The task has ended with a result.
        Done = "done",
        /// The attempt has failed, or the task or the undo task of one of its steps has failed for good.
        Failed = "failed",
        /// A client has cancelled the task.
        Cancelled = "cancelled",
        /// The worker was lost, and the task must not run twice.
        Lost = "lost",
        /// The attempt exceeded its time limit.
        TimedOut = "timed-out",
        /// The worker was dead: its connection was closed, and a new one was refused.
        Evidence = "evidence",
        /// The session of the worker ended.
        SessionEnded = "session-ended",
        /// The worker no longer held the attempt.
        NotHeld = "not-held",
        /// The worker handed the attempt back before it began.
        HandedBack = "handed-back",
        /// The kind or the job of the task is paused, or an operator has to release it. Or it cannot go on with its steps.
        Paused = "paused",
        /// All nodes that can run the task are drained.
        Drained = "drained",
    }
}

/// The limits on further attempts of a task, and how much of them is used. Failures of the task and deaths of its
/// workers have separate limits. An attempt that was handed back or suspended counts for neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Budget {
    /// The number of failed attempts that are followed by another one.
    pub retries: u32,
    /// The number of attempts that failed or exceeded their time limit.
    pub failures: u32,
    /// The wait before the first retry, without its random part. It doubles with every further one.
    pub backoff_ms: u64,
    /// The number of attempts whose worker died.
    pub worker_deaths: u32,
    /// The number of such attempts after which the task fails, unless it has a retry left for each from then on.
    pub worker_deaths_max: u32,
}

impl From<&TaskDetails> for Budget {
    fn from(task: &TaskDetails) -> Self {
        let policy = task.definition.policy();
        Self {
            retries: policy.retries,
            failures: task.failures,
            backoff_ms: millis(policy.backoff_max.map_or(policy.backoff, |max| max.min(policy.backoff))),
            worker_deaths: task.deaths,
            worker_deaths_max: MAX_DEATHS,
        }
    }
}
