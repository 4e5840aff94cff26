//! Acknowledgements of finished tasks: `/v1/tasks:acknowledge`.

use serde::{Deserialize, Serialize};

use crate::endpoint::UnparsedBody;
use crate::types::Schema;

endpoints! {
    group "tasks";

    /// Acknowledge finished tasks, so that their records can be evicted when space is short.
    ACKNOWLEDGE: Endpoint<(), UnparsedBody<AcknowledgeTasks>, AcknowledgedTasks> =
        POST "/v1/tasks:acknowledge", "acknowledgeTasks", repeatable;
}

/// The finished tasks whose outcomes the client has consumed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AcknowledgeTasks {
    /// The ids of the tasks, at most 1000. Tasks that have not finished are not affected.
    pub tasks: Vec<String>,
}

/// The response to an acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct AcknowledgedTasks {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The number of tasks that this request has acknowledged.
    pub count: u64,
}
