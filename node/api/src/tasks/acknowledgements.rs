//! Acknowledgements of ended tasks: `/v1/tasks:acknowledge`.

use serde::{Deserialize, Serialize};

use crate::endpoint::Body;
use crate::types::Schema;

endpoints! {
    group "tasks";

    /// Let the records of ended tasks give way when room is short.
    ACKNOWLEDGE: Endpoint<(), Body<AcknowledgeTasks>, AcknowledgedTasks> =
        POST "/v1/tasks:acknowledge", "acknowledgeTasks", repeatable;
}

/// Tasks whose outcomes the client has used.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AcknowledgeTasks {
    /// The ids of the tasks, at most 1000. Those that have not ended stay as they are.
    pub tasks: Vec<String>,
}

/// The answer to an acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct AcknowledgedTasks {
    /// The schema of this document.
    pub schema: Schema,
    /// The number of tasks that this request has acknowledged.
    pub count: u64,
}
