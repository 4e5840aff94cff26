//! Commands that read or write the data folder of a node.

pub(crate) mod backup;
mod doubts;
pub(crate) mod recover;
pub(crate) mod start_command;
pub(crate) mod successor_clock;
