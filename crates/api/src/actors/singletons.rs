//! Singletons: `/v1/singletons`. Their messages are Rust types, so the HTTP API can only list singletons.

use serde::{Deserialize, Serialize};

use crate::pages::PageQuery;
use crate::types::Schema;

endpoints! {
    group "actors";

    /// List the singletons, each with the node that runs it.
    LIST: Endpoint<(), PageQuery, Singletons> = GET "/v1/singletons", "listSingletons";
}

rows!(Singletons<Singleton> in singletons);

/// One page of the singletons, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Singletons<T = Singleton> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The singletons.
    pub singletons: Vec<T>,
    /// The value of `after` for the next page, if there may be more items.
    pub next: Option<String>,
}

/// A singleton: an actor that runs on one node of the cluster at a time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Singleton {
    /// The name of the singleton.
    pub name: String,
    /// The name of the node that runs it, if there is one.
    pub node: Option<String>,
    /// The fencing token of that node.
    pub fence: Option<u64>,
    /// The number of nodes that offer to run it.
    pub hosts: u32,
    /// The number of messages that the cluster stores for it.
    pub waiting: u32,
}
