//! Commands that read or write the data directory of a node.

pub(crate) mod backup;
mod in_doubt_work;
pub(crate) mod recover;
pub(crate) mod start_command;
pub(crate) mod successor_clock;
