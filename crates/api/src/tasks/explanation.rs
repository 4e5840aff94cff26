//! Explanations of tasks: `/v1/tasks/{id}/explain`.
//!
//! Some reasons concern *parents*, which are running tasks that wait for their child tasks. A waiting parent lends its
//! slot, so that its children can run, and keeps resources such as memory. A child is one level deeper than its parent,
//! and a worker with waiting parents accepts only a limited number of tasks of each level, so that lent slots go to
//! children and not to further parents. The reason `depth` means that this limit is reached for the explained task.

use serde::{Deserialize, Serialize};
use tenure_state::TaskDetails;
use tenure_state::bounds::MAX_DEATHS;

use crate::types::{Schema, TaskState, millis};

/// The response to `GET /v1/tasks/{id}/explain`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExplainedTask {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The explanation.
    #[serde(flatten)]
    pub explanation: Explanation,
    /// For a waiting task, the detailed reasons why it has not been assigned to a worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
}

/// The detailed reasons why a task is waiting. Later releases may add reasons, which earlier releases show as `other`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Placement {
    /// True if this information comes from the master. Otherwise `holds` may be incomplete, and a worker listed as
    /// `fits` may be busy.
    pub is_from_master: bool,
    /// The reasons that keep the task from starting on any worker: `plan` (it is waiting for its start time or for
    /// other tasks), `held` (an operator must release it), `sleep` (it is waiting for a step), `permit` (it is waiting
    /// for a limit or for its `one_per` key), `job` (its job lets no more tasks start), `job-kept` (its job is
    /// reserving capacity for larger tasks), `stopping` (its last attempt has not stopped), `undo` (its last attempt is
    /// being undone), `paused`, `quota` (the prefix of its type is too far beyond its quota), `not-due` (its next
    /// attempt is not due yet), `starting` (it is being assigned) and `suspect` (a worker died while running it).
    pub holds: Vec<String>,
    /// All workers, grouped by the reason why they cannot take the task, regardless of `holds`. The groups that come
    /// closest to taking the task are listed first.
    pub workers: Vec<PlacementGroup>,
}

/// A group of workers that cannot take a task for the same reason, or the group of workers that could take it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct PlacementGroup {
    /// The first placement rule that excludes these workers, or `fits` if no rule does. Some reasons last until an
    /// operator acts: `kind` (the worker does not run this task type), `module` (its function is from another module),
    /// `label` (it lacks a label), `too-small` (it offers less than the task requests), `drained` and `zero-slots`. The
    /// other reasons are temporary: `unreachable`, `handed-back` (the worker has just handed an attempt back),
    /// `slots-taken`, `isolation` (it is reserved for a task that may have killed workers), `depth` (its free slots are
    /// lent to more deeply nested tasks), `parents` (waiting parents hold the resources), `in-use` (running attempts
    /// hold them), `earmarked` (they are reserved for another task), `no-time-limit` (they are reserved, but a task
    /// with a short enough time limit could use them first), `failing` (similar tasks fail there and succeed
    /// elsewhere), `avoided` (this task has failed there), `flapping` (the worker keeps losing contact with the master)
    /// and `declined` (the worker lacks a directory or file that this command needs).
    pub reason: String,
    /// The number of workers.
    pub count: u32,
    /// The names of up to five of these workers. Empty if the reason is `kind`.
    pub names: Vec<String>,
    /// The ids of up to five tasks that block the task on these workers.
    pub tasks: Vec<String>,
}

/// An explanation of why a task is in its current state, and why it needed more than one attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Explanation {
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The task type.
    pub kind: String,
    /// The tenant of the task, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The state of the task.
    pub state: TaskState,
    /// The number of attempts so far.
    pub attempts: u32,
    /// The reasons for the current state, most important first. There is always at least one.
    pub reasons: Vec<Reason>,
    /// The attempts that ended without a result, and what happened after each. Attempts that ended because the task was
    /// suspended or paused are omitted. If the history is too long, the oldest attempts are omitted as well.
    pub repeats: Vec<Reason>,
    /// The task's retry budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
}

/// One reason in the explanation of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Reason {
    /// A machine-readable code for the reason.
    pub code: ReasonCode,
    /// The reason as a sentence, in lower case and without a full stop.
    pub text: String,
    /// The number of the attempt to which the reason refers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
}

words! {
    /// The machine-readable code of a reason.
    ReasonCode {
        /// The cluster has no master, so no attempt can begin and no result can be recorded.
        NoMaster = "no-master",
        /// The next attempt is not due yet, or a step is sleeping or waiting for a signal.
        Later = "later",
        /// The start time that the submitter chose has not been reached.
        StartTime = "start-time",
        /// The task is waiting for other tasks to finish, such as its children, its undo tasks or an earlier job.
        After = "after",
        /// The task is waiting for a permit from one of its limits, or from its job's limit.
        Limit = "limit",
        /// No live node has a handler for this task type.
        NoHandler = "no-handler",
        /// None of the nodes that run this task type has the labels and resources that the task needs.
        NoLabel = "no-label",
        /// The nodes that can run the task have no free slot, or the resources that it needs are in use or reserved for
        /// a larger task.
        NoSlot = "no-slot",
        /// The only nodes with free slots are nodes on which this task or its task type has failed before.
        Avoided = "avoided",
        /// A worker died during an earlier attempt, so the task is waiting for a node on which no other task has just
        /// started.
        Isolated = "isolated",
        /// A node has a free slot, so the next attempt starts soon.
        Soon = "soon",
        /// An attempt is running.
        Running = "running",
        /// The task finished successfully and has a result.
        Done = "done",
        /// An attempt failed, the task failed permanently, or the undo task of one of its steps failed permanently.
        Failed = "failed",
        /// A client has cancelled the task.
        Cancelled = "cancelled",
        /// The worker was lost, and the task must not run twice.
        Lost = "lost",
        /// The attempt exceeded its time limit.
        TimedOut = "timed-out",
        /// The worker died: its connection was closed, and a new connection was refused.
        Evidence = "evidence",
        /// The session of the worker ended.
        SessionEnded = "session-ended",
        /// The worker no longer held the attempt.
        NotHeld = "not-held",
        /// The worker handed the attempt back before it began.
        HandedBack = "handed-back",
        /// The task type or the job is paused, the task is held until an operator releases it, or the workflow cannot
        /// continue with its steps.
        Paused = "paused",
        /// All nodes that can run the task are drained.
        Drained = "drained",
    }
}

/// The retry budget of a task, and how much of it has been used. Task failures and worker deaths are counted against
/// separate limits. An attempt that was handed back or suspended counts against neither limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Budget {
    /// The maximum number of retries after failed attempts.
    pub retries: u32,
    /// The number of attempts that failed or exceeded their time limit.
    pub failures: u32,
    /// The delay before the first retry, without jitter. The delay doubles with each further retry.
    pub backoff_ms: u64,
    /// The number of attempts whose worker died.
    pub worker_deaths: u32,
    /// The number of worker deaths at which deaths start to count as failures. From this number on, each death uses a
    /// retry, and the task fails if it has none left.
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
