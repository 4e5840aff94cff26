//! Dead tasks, which failed for good or were lost: `/v1/tasks:replay` and `/v1/tasks:drop`.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::endpoint::Body;
use crate::types::{ChangedOptions, Schema};

endpoints! {
    group "tasks";

    /// Submit dead tasks again.
    REPLAY: Endpoint<(), Body<WantedDeadTasks>, ReplayedTasks> = POST "/v1/tasks:replay", "replayTasks", repeatable;

    /// Remove the records of dead tasks.
    DROP: Endpoint<(), Body<WantedDeadTasks>, DroppedTasks> = POST "/v1/tasks:drop", "dropTasks", repeatable;
}

/// The dead tasks to replay or to drop: either those in `tasks`, or all that meet the other conditions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WantedDeadTasks {
    /// The ids of the tasks, at most 1000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<String>,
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
    /// Also tasks that were lost. They may have run, and were not allowed to run twice.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub lost: bool,
    /// Confirms that all dead tasks are meant if there is no condition.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// Only for a replay: amounts that replace those of these tasks, such as more `memory`. 0 removes one, and the
    /// others stay. A replay that exists already does not change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// Only for a replay: further options that replace those of these tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<ChangedOptions>,
    /// Only for a replay: the name of a step that runs again whatever its outcome was, like all steps after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_step: Option<String>,
}

/// The tasks that replay dead tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReplayedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The dead tasks with their replays, oldest first, or in the order of the request.
    pub tasks: Vec<ReplayedTask>,
    /// The dead tasks that meet the conditions, or are among several named ones, and were not replayed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOutTask>,
    /// The value of `after` for the next request, if there may be more tasks to replay.
    pub next: Option<String>,
    /// The value of `before` for the next request. It leaves out the tasks that were submitted since the first request,
    /// above all the replays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
}

/// A dead task that was not replayed. It is replayed if a request names it alone, unless it is a child or is closing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LeftOutTask {
    /// The id of the dead task.
    pub id: String,
    /// The id of a task whose result it needs, and which has no result and no replay. For a child, its parent.
    /// For a task that is closing, that task itself.
    pub needs: String,
    /// True if it is the child of a step. Only a replay of its parent runs it again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_child: bool,
    /// True if its children or its undo tasks have not ended. It can be replayed after that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_closing: bool,
}

/// A dead task with its replay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReplayedTask {
    /// The id of the dead task.
    pub id: String,
    /// The id of the task that has taken up its work. Unless it is `fresh`, its record may have expired.
    pub replay: String,
    /// True if this request recorded the new task. False if the task was replayed, retried or submitted again before;
    /// `resources`, `changes` and `from_step` were then not applied.
    pub fresh: bool,
    /// The once key of the work, if a user has chosen one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A warning, if the new task runs without the result of a task that the dead one needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The removal of the records of dead tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DroppedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of removed records.
    pub dropped: u64,
    /// The number of tasks that stay because they belong to jobs, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_jobs: Option<u64>,
    /// The number of tasks that stay because they are still closing, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closing: Option<u64>,
    /// The value of `after` for the next request, if there may be more tasks to drop.
    pub next: Option<String>,
}
