//! Voters: the nodes that a leader knows, the policy that chooses among them, and the changes of the configuration.

pub(super) mod catch_up;
mod claims;
pub(super) mod clocks;
mod crowd;
pub(super) mod departures;
pub(super) mod histories;
pub(super) mod known_nodes;
pub(super) mod policy;
mod probation;
pub(super) mod reconcile;
pub(super) mod roll_call;
mod shortlist;
