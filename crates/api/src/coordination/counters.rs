//! The list of counters: `/v1/counters`.

use serde::{Deserialize, Serialize};

use crate::types::{Counter, Schema};

endpoints! {
    group "counters";

    /// List counters.
    LIST: Endpoint<(), CountersQuery, Counters> = GET "/v1/counters", "listCounters";
}

query! {
    /// The query of [`LIST`].
    CountersQuery {
        /// Selects only counters whose names begin with this string.
        prefix: Option<String>,
        /// Returns the items after this name.
        after: Option<String>,
        /// The maximum number of counters, at most 1000.
        limit: Option<u32>,
    }
}

paged!(CountersQuery);
rows!(Counters<Counter> in counters);

/// One page of counters, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct Counters<T = Counter> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The counters.
    pub counters: Vec<T>,
    /// The value of `after` for the next page, if there may be more counters.
    pub next: Option<String>,
}
