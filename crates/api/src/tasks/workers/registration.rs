//! The registration of a worker, and its move to another node.
//!
//! The fields `knows_…` of the response are always true. Workers of release 0.11.0 use a feature only if they find
//! its field. A worker *lends* a slot when it uses the slot of a waiting attempt for another attempt.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{AttemptSettings, Schema};

/// The registration of an external worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewWorker {
    /// The task types that the worker runs.
    pub kinds: Vec<String>,
    /// The number of tasks that the worker runs concurrently. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// The maximum time between two requests of the worker. If it is exceeded, the worker's tasks run again elsewhere.
    /// The default is ten seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The name of the worker in lists and histories. The default is the beginning of its public id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The name of the worker's machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The process id of the worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// The labels of the worker, which tasks can require. The worker also inherits the labels of its node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The resources that the worker offers: `cpus`, `memory` in bytes, `gpus`, and custom resources.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
    /// The ids of the worker's GPUs. By default, the `gpus` in `resources` are numbered from 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// Default settings for attempts, by task type. A default applies to the tasks whose submission omitted that
    /// setting.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub defaults: BTreeMap<String, AttemptSettings>,
    /// The module of each task type's function. A task type without an entry accepts the tasks of any module.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub modules: BTreeMap<String, String>,
    /// Restrictions by task type. Unlike `defaults`, they apply whatever the submission has chosen.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub safeguards: BTreeMap<String, Safeguards>,
    /// True if the worker will send `resume` to another node when it loses its node. The cluster then keeps the
    /// worker's attempts assigned to it. Otherwise they run again elsewhere as soon as the node is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_move: bool,
    /// The worker's registration at another node, if the worker is moving to this node with its attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resume: Option<ResumedWorker>,
}

/// The restrictions that a task gets before it is granted to the worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Safeguards {
    /// True if the task runs at most once.
    #[serde(default)]
    pub at_most_once: bool,
    /// The limits that are added to the task's own limits. The task fails if one of them is not set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// The mutual exclusion key for a task that has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_per: Option<String>,
}

/// A worker that is moving to another node. It must ignore the responses to all polls that it sent before the move.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResumedWorker {
    /// The secret id of the worker.
    pub worker: String,
    /// The number of times that the worker has tried to move, including this request.
    pub moves: u64,
    /// All attempts that the worker holds, including attempts that are stopping or whose report has not been
    /// acknowledged.
    pub held: Vec<HeldAttempt>,
    /// The highest fencing token that the worker has ever received, or 0.
    pub last_fence: u64,
}

/// An attempt that a worker brings to another node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HeldAttempt {
    /// The fencing token of the attempt.
    pub fence: u64,
    /// The time since the worker received the attempt. It counts towards the attempt's time limit.
    #[serde(default)]
    pub ran_ms: u64,
    /// The `gpu_ids` that the worker received with the attempt. Required if the attempt has GPUs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
}

/// The response to the registration of a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RegisteredWorker {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The secret id of the worker, which it uses in its requests.
    pub worker: String,
    /// The public id of the worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Always true: the node accepts `parents` in polls.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_parents: bool,
    /// Always true: the node accepts `prefetch` in polls.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_prefetch: bool,
    /// Always true: the node accepts `stopping` in heartbeats.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_stopping: bool,
    /// The maximum time between two requests of the worker.
    pub ttl_ms: u64,
    /// The id of the node.
    pub node: String,
    /// Always true: the node accepts `retry_after_ms` in failure reports.
    pub knows_retries: bool,
}
