//! Commands that read or write the data folder of a node.

mod at_most_once;
pub(crate) mod backup;
pub(crate) mod recover;
pub(crate) mod start_command;
pub(crate) mod successor_clock;
