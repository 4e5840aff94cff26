//! Idempotency keys of claims and of writes to keys and queues.
//!
//! Suppose that the response to a write is lost, and the client sends the write again, perhaps to another node. The
//! header `Idempotency-Key` lets the cluster recognise the repetition, but the cluster forgets such keys after a while.
//! So the client also sends `Idempotency-Since`, a revision from before its first try. If the cluster may have
//! forgotten the key since then, it refuses the write instead of executing it twice.

use serde::{Deserialize, Serialize};

use crate::types::Schema;

endpoints! {
    group "keys";

    /// Find out if a write can be repeated with an idempotency key.
    GET: Endpoint<(), (), Idempotency> = GET "/v1/idempotency", "getIdempotency";
}

/// The support of the cluster for idempotency keys on claims and on writes to keys and queues.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Idempotency {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The current revision, for the header `Idempotency-Since`. Absent if the cluster ignores such idempotency keys,
    /// because its upgrade is not complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
}

/// The header with the idempotency key.
pub const KEY: &str = "idempotency-key";

/// The header with a revision that the cluster had reached before the first try of a write.
pub const SINCE: &str = "idempotency-since";

/// Describes the two headers.
#[cfg(test)]
pub(crate) fn headers(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    operation
        .header("Idempotency-Key", "A repeated request with the same key has no effect, and returns the first result.")
        .header(
            "Idempotency-Since",
            "The `since` of `GET /v1/idempotency` before the first try. With it, a repeated request fails with \
             `compacted` instead of being executed again if the cluster has forgotten its key.",
        );
}
