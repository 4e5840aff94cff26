//! The cluster: its nodes, its master and its events.

pub mod events;
pub mod fleet;
pub(crate) mod hand_over;
pub mod members;
pub mod node_facts;
mod problems;
pub mod quota;
pub mod roster;
pub mod status;
pub mod top;
