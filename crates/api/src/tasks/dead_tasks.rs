//! The dead-letter queue, which holds the tasks that failed permanently or were lost: `/v1/tasks:replay` and
//! `/v1/tasks:drop`.
//!
//! A *replay* submits a new task with the input of a dead task. The replay of a workflow can keep the stored values of
//! finished steps, so that these steps do not run again. If the undo task of a step has run, that step and the later
//! steps do run again, with new idempotency keys. The request must list each of them that was not undone in
//! `keep_steps` or `repeat_steps`.
//!
//! A step such as a `map` has child tasks. If only some of them have succeeded, the replay *continues* the step: those
//! children keep their results, and each other child resumes after its own finished steps. A *preview* replays nothing,
//! and only tells the caller which work a replay would repeat or keep.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::endpoint::UnparsedBody;
use crate::types::{ChangedOptions, Schema};

endpoints! {
    group "tasks";

    /// Replay dead tasks, which failed permanently or were lost, by submitting them again.
    REPLAY: Endpoint<(), UnparsedBody<WantedDeadTasks>, ReplayedTasks> = POST "/v1/tasks:replay", "replayTasks", repeatable {
        .with(super::parent::document)
    };

    /// Remove the records of dead tasks.
    DROP: Endpoint<(), UnparsedBody<WantedDeadTasks>, DroppedTasks> = POST "/v1/tasks:drop", "dropTasks", repeatable;
}

/// Selects the dead tasks to replay or drop. Either list them in `tasks`, or select them with the filters.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WantedDeadTasks {
    /// The ids of the tasks, at most 1000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<String>,
    /// Selects only tasks of this task type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Selects only tasks that were submitted within this period before the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Selects only tasks that were submitted after the task with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Selects only tasks that were submitted before the task with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Includes lost tasks. These are at-most-once tasks that may already have run.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lost: bool,
    /// Confirms that a request without a filter applies to all dead tasks.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// For a replay only: new resource amounts for the tasks, for example more `memory`. An amount of 0 removes that
    /// resource, and resources that are not listed are kept. An existing replay is not changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// For a replay only: other options to change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<ChangedOptions>,
    /// For a replay only: the name of a step. This step and all later steps run again, whatever their outcomes were.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_step: Option<String>,
    /// For a replay only: finished steps that keep their values, although an earlier step was undone. If the request
    /// lists a single task, each name must belong to a finished step without an undo task. You can also name a step of
    /// which only some children have succeeded. These children then keep their results, and the other children resume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep_steps: Vec<String>,
    /// For a replay only: steps that may run again with new idempotency keys, although their work was not undone. The
    /// replay is refused unless each such step is in this list or in `keep_steps`. A preview lists them in
    /// `repeated_steps`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeat_steps: Vec<String>,
    /// For a replay only: true to replay nothing, and to return only `repeated_steps`, `kept_in_children`,
    /// `kept_after_failures` and `failed_undos`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub preview: bool,
}

/// The result of replaying dead tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReplayedTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The dead tasks with their replays, either oldest first or in the order of the request.
    pub tasks: Vec<ReplayedTask>,
    /// The dead tasks that were not replayed, although they match the filters or are among several tasks listed in the
    /// request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOutTask>,
    /// The value of `after` for the next request, if there may be more tasks to replay.
    pub next: Option<String>,
    /// The value of `before` for the next request. It excludes the tasks that were submitted since the first request,
    /// in particular the replays themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// In a preview: the finished or interrupted steps that the replays would run again, although they were not undone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repeated_steps: Vec<RepeatedStep>,
    /// In a preview: the steps that would not run again when a child that has not succeeded resumes. Each is a path:
    /// `import/read` is the step `read` in a child of the step `import`. A path that ends with `*` stands for further
    /// steps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_in_children: Vec<String>,
    /// In a preview: the steps that ran after a failure and would keep their values, by the name of the failed step.
    /// The replay tries the failed step again, so it is refused until `keep_steps` lists them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_after_failures: BTreeMap<String, BTreeSet<String>>,
    /// In a preview: the undo tasks without a result, of the dead tasks and of their descendants. Replay them first.
    /// For the children of one step, at most 16 are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_undos: Vec<FailedUndoTask>,
}

/// An undo task that has failed or was cancelled, or its unfinished replay. The work of its step was not undone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct FailedUndoTask {
    /// The id of the undo task, or of its newest replay.
    pub id: String,
    /// The id of the task that has the step.
    pub task: String,
    /// The name of the step.
    pub step: String,
}

/// A finished or interrupted step that a replay runs again with a new idempotency key, because another step was undone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RepeatedStep {
    /// The name of the step.
    pub name: String,
    /// The ids of the dead tasks that have run it.
    pub tasks: Vec<String>,
    /// True if it is the step of a descendant, which `keep_steps` cannot name. `name` is then a path: `seller/payout`
    /// is the step `payout` in a child of the step `seller`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_in_child: bool,
}

/// A dead task that was skipped by a replay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LeftOutTask {
    /// The id of the dead task.
    pub id: String,
    /// The id of the task that prevents the replay. Usually this is a dependency that has no result and has not been
    /// replayed. For a child task it is the parent, and for a closing task it is the task itself.
    pub needs: String,
    /// True if the task is the child of a workflow step. To run it again, replay its parent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// True if the task's children or undo tasks have not finished yet. The task can be replayed when they have.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_closing: bool,
    /// True if the task in `needs` is a newer task with the same idempotency key, which now receives the signals for
    /// that key. The dead task can be replayed when the newer task has finished.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_rival: bool,
}

/// A dead task with its replay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReplayedTask {
    /// The id of the dead task.
    pub id: String,
    /// The id of the task that has taken over the work. If `fresh` is false, the record of that task may have expired.
    pub replay: String,
    /// True if this request created the new task. False if the dead task had already been replayed, retried or
    /// resubmitted. In that case, `resources`, `changes` and `from_step` were not applied.
    pub fresh: bool,
    /// The idempotency key with which the work was submitted, if a user chose the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A warning, if the new task runs without the result of one of the dead task's dependencies. That is possible
    /// only below cluster version 12.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl RepeatedStep {
    /// Returns the step of these tasks.
    #[must_use]
    pub fn new(name: String, tasks: &[tenure_protocol::TaskId]) -> Self {
        Self { name, tasks: tasks.iter().map(ToString::to_string).collect(), is_in_child: false }
    }
}

/// The result of dropping dead tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DroppedTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of removed records.
    pub dropped: u64,
    /// The number of tasks that were kept because they belong to jobs. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_jobs: Option<u64>,
    /// The number of tasks that were kept because their children or undo tasks have not finished. Absent if there are
    /// none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closing: Option<u64>,
    /// The value of `after` for the next request, if there may be more tasks to drop.
    pub next: Option<String>,
}
