//! Tokens with which workers join the cluster.

use serde::{Deserialize, Serialize};

use crate::endpoint::UnparsedBody;
use crate::types::Schema;

endpoints! {
    group "administration";

    /// Create a join token, with which a single worker can join the cluster.
    CREATE: Endpoint<(), UnparsedBody<WantedJoinToken>, JoinToken> = POST "/v1/join-tokens", "createJoinToken";
}

/// The body of `POST /v1/join-tokens`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WantedJoinToken {
    /// The role of the node that joins. Only `worker` is possible.
    pub role: String,
    /// The lifetime of the token in milliseconds, from one second to twelve hours.
    pub ttl_ms: u64,
}

/// The response to `POST /v1/join-tokens`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JoinToken {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The join token to give to the worker. It admits a single worker.
    pub token: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The role of the node that joins.
    pub role: String,
    /// The lifetime of the token, in milliseconds.
    pub ttl_ms: u64,
}
