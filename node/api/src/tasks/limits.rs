//! Requests and answers of the routes for limits.

use serde::{Deserialize, Serialize};

use crate::endpoint::{Body, Name};
use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "limits";

    /// List limits.
    LIST: Endpoint<(), PageQuery, Limits> = GET "/v1/limits", "listLimits";

    /// Read a limit.
    GET: Endpoint<Name, (), Limit> = GET "/v1/limits/{name}", "getLimit";

    /// Add or replace a limit.
    SET: Endpoint<Name, Body<NewLimit>, Limit> = PUT "/v1/limits/{name}", "setLimit", repeatable;

    /// Remove a limit.
    REMOVE: Endpoint<Name, (), Limit> = DELETE "/v1/limits/{name}", "removeLimit";
}

rows!(Limits<Limit> in limits, next |page, _| page.next.as_deref());

/// Sets a limit: `PUT /v1/limits/{name}`. At least one of its parts is given.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewLimit {
    /// The number of tasks that run at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_once: Option<u32>,
    /// The number of attempts that start within `per_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts: Option<u32>,
    /// The time for `starts`, at least a second and at most a day. The default is a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_ms: Option<u64>,
}

/// A limit and its use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Limit {
    /// The schema of this document.
    pub schema: Schema,
    /// The name of the limit.
    pub name: String,
    /// False if tasks name the limit and it is not set.
    pub is_set: bool,
    /// The number of tasks that may run at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_once: Option<u32>,
    /// The number of attempts that may start within `per_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts: Option<u32>,
    /// The time for `starts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_ms: Option<u64>,
    /// The number of tasks that have a permit: they run, or are stopping.
    pub running: u64,
    /// The permits for starts that are used at present.
    pub started: u64,
    /// The number of tasks that name the limit and have no permit.
    pub waiting: u64,
}

/// One page of the list of limits, in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Limits<T = Limit> {
    /// The schema of this document.
    pub schema: Schema,
    /// The limits.
    pub limits: Vec<T>,
    /// The value of `after` for the next page, if there may be more limits.
    pub next: Option<String>,
}
