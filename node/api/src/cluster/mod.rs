//! The cluster: its nodes, its master and its events.

pub mod events;
pub mod monitoring;
pub mod roster;
pub mod status;
