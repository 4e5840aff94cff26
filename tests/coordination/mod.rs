//! Tests of sessions and locks, and of the commands that run under them.

mod commands;
mod rights;
pub mod sessions;
mod shards;
