//! Tokens with which workers join the cluster.

use serde::{Deserialize, Serialize};

use crate::endpoint::Body;
use crate::types::Schema;

endpoints! {
    group "administration";

    /// Create a token with which one worker joins.
    CREATE: Endpoint<(), Body<WantedJoinToken>, JoinToken> = POST "/v1/join-tokens", "createJoinToken";
}

/// The body of `POST /v1/join-tokens`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WantedJoinToken {
    /// The role of the node that joins. Only `worker` is possible.
    pub role: String,
    /// The time for which the token is valid in milliseconds, from a second to twelve hours.
    pub ttl_ms: u64,
}

/// The answer of `POST /v1/join-tokens`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JoinToken {
    /// The name and version of this document.
    pub schema: Schema,
    /// The line that the worker needs. It admits one worker.
    pub token: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The role of the node that joins.
    pub role: String,
    /// The time for which the token is valid, in milliseconds.
    pub ttl_ms: u64,
}
