//! Requests and responses of the routes for limits.

use serde::{Deserialize, Serialize};

use crate::endpoint::{Name, UnparsedBody};
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "limits";

    /// List the concurrency and rate limits.
    LIST: Endpoint<(), PageQuery, Limits> = GET "/v1/limits", "listLimits";

    /// Read a limit.
    GET: Endpoint<Name, (), Limit> = GET "/v1/limits/{name}", "getLimit";

    /// Add or replace a limit.
    SET: Endpoint<Name, UnparsedBody<NewLimit>, Limit> = PUT "/v1/limits/{name}", "setLimit", repeatable;

    /// Remove a limit.
    REMOVE: Endpoint<Name, (), Limit> = DELETE "/v1/limits/{name}", "removeLimit";
}

rows!(Limits<Limit> in limits);

/// The body of `PUT /v1/limits/{name}`. Set a concurrency limit (`at_once`), a rate limit (`starts`), or both.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewLimit {
    /// The concurrency limit: the maximum number of tasks that run at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_once: Option<u32>,
    /// The rate limit: the maximum number of attempts that start within `per_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts: Option<u32>,
    /// The time window for `starts`, from one second to one day. The default is one minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_ms: Option<u64>,
}

/// A concurrency or rate limit, and its current usage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Limit {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The name of the limit.
    pub name: String,
    /// False if tasks refer to the limit, but it has not been set.
    pub is_set: bool,
    /// The maximum number of tasks that may run concurrently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_once: Option<u32>,
    /// The number of attempts that may start within `per_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts: Option<u32>,
    /// The time window for `starts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_ms: Option<u64>,
    /// The number of tasks that hold a permit, because they are running or stopping.
    pub running: u64,
    /// The number of rate limit permits that are currently used.
    pub started: u64,
    /// The number of tasks that refer to the limit and do not hold a permit.
    pub waiting: u64,
}

/// One page of the list of limits, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Limits<T = Limit> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The limits.
    pub limits: Vec<T>,
    /// The value of `after` for the next page, if there may be more limits.
    pub next: Option<String>,
}
