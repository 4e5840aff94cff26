//! The cluster: its nodes, its master and its events.

pub mod events;
pub mod nodes;
