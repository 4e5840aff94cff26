//! Requests to clusters of earlier versions, and the reading of their responses.

pub mod attempts;
pub(crate) mod batches;
pub mod cuts;
pub(crate) mod declines;
pub(crate) mod details;
pub(crate) mod nodes;
pub(crate) mod outcomes;
pub mod parents;
pub(crate) mod remedies;
pub(crate) mod replays;
pub(crate) mod report_keys;
pub mod search;
#[cfg(feature = "ractor-0-16")]
pub(crate) mod sharding;
pub mod steps;
#[cfg(feature = "otel")]
pub(crate) mod traces;
pub(crate) mod wording;
