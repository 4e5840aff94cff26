//! The cluster: its nodes, its master and its events.

pub mod events;
pub mod history;
pub mod monitoring;
pub mod problems;
pub mod roster;
pub mod status;
