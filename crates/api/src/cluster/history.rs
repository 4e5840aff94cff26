//! The activity of the cluster during the last hour: `/v1/history`.

use serde::{Deserialize, Serialize};

use crate::types::Schema;

endpoints! {
    group "cluster";

    /// Read the activity of the cluster during the last hour.
    GET: Endpoint<(), (), Activity> = GET "/v1/history", "getHistory";
}

/// The activity of the whole cluster, as the responding node has recorded it in memory since it started. Reading it
/// does not need a quorum.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Activity {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The intervals of the last hour, oldest first. An interval lasts 5 seconds, or 15 seconds on a node that does not
    /// hold the log. The last interval ends at the time of the request, and is therefore shorter.
    pub samples: Vec<ActivitySample>,
}

/// The activity during one interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ActivitySample {
    /// The time since the end of the interval, in milliseconds.
    pub ago_ms: u64,
    /// The length of the interval, in milliseconds.
    pub length_ms: u64,
    /// The number of tasks that were waiting at the end of the interval.
    pub waiting: u64,
    /// The number of tasks that were running at the end of the interval.
    pub running: u64,
    /// The number of tasks that finished successfully during the interval.
    pub done: u64,
    /// The number of attempts that ended without a result: they failed, timed out, or were cancelled or lost.
    pub failed_attempts: u64,
    /// The number of revisions, that is, changes to keys, tasks, coordination primitives and sessions.
    pub writes: u64,
}
