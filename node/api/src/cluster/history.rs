//! The activity of the cluster during the last hour: `/v1/history`.

use serde::{Deserialize, Serialize};

use crate::types::Schema;

endpoints! {
    group "cluster";

    /// Read the activity of the last hour.
    GET: Endpoint<(), (), Activity> = GET "/v1/history", "getHistory";
}

/// The activity of the whole cluster, as the asked node has recorded it in memory since its start. It needs no quorum.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Activity {
    /// The schema of this document.
    pub schema: Schema,
    /// The intervals of the last hour, oldest first. They last 5 seconds, or 15 at a node without the log. The last
    /// one ends now, and is shorter.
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
    /// The number of tasks that were waiting at its end.
    pub waiting: u64,
    /// The number of tasks that were running at its end.
    pub running: u64,
    /// The number of tasks that were done during the interval.
    pub done: u64,
    /// The number of attempts that ended without a result: they failed, timed out, or were cancelled or lost.
    pub failed_attempts: u64,
    /// The number of revisions: changes of keys, tasks, rights and sessions.
    pub writes: u64,
}
