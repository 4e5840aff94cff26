//! The registration of a worker, and its move to another node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{AttemptSettings, Schema};

/// A program that runs tasks of these kinds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewWorker {
    /// The kinds of task.
    pub kinds: Vec<String>,
    /// The number of tasks that it runs at the same time. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// Time for which it may be silent. After that, its tasks run again elsewhere. The default is ten seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Its name in lists and histories. The default is the beginning of its public id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The name of its machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Its process id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// Labels that tasks can need. It also has those of its node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The amounts that it offers: `cpus`, `memory` in bytes, `gpus`, and names of your own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The ids of its GPUs. By default, the `gpus` in `resources` are numbered from 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// Settings for its attempts, by kind. Each holds for the tasks whose submission has left it out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub defaults: BTreeMap<String, AttemptSettings>,
    /// True if it sends `resume` when its node is lost. The cluster then keeps its attempts for it. Otherwise they run
    /// again elsewhere as soon as that node is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_move: bool,
    /// Its registration at another node, if it goes on here with its attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resume: Option<ResumedWorker>,
}

/// A worker that moves to another node. It must ignore the answers to all polls that it has sent before.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResumedWorker {
    /// The secret id of the worker.
    pub worker: String,
    /// The number of its tries to move, including this one.
    pub moves: u64,
    /// All attempts that it has, also those that stop or whose report is not answered.
    pub held: Vec<HeldAttempt>,
    /// The highest fence that it has ever got, or 0.
    pub last_fence: u64,
}

/// An attempt that a worker brings to another node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HeldAttempt {
    /// The fence of the attempt.
    pub fence: u64,
    /// The time since the worker got it, which counts for its time limit.
    #[serde(default)]
    pub ran_ms: u64,
    /// The `gpu_ids` with which the worker got it. Required if it has GPUs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
}

/// A program that has registered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RegisteredWorker {
    /// The schema of this document.
    pub schema: Schema,
    /// The secret id of the worker, for its requests.
    pub worker: String,
    /// Its public id. A worker without one cannot move and lends no slots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// True if its polls may have `parents`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_parents: bool,
    /// True if its polls may have `prefetch`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_prefetch: bool,
    /// True if its heartbeats may have `stopping`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_stopping: bool,
    /// Time for which the worker may be silent.
    pub ttl_ms: u64,
    /// The id of the node.
    pub node: String,
    /// True if the node accepts `retry_after_ms` in a failure.
    pub knows_retries: bool,
}
