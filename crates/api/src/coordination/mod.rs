//! Coordination: sessions, and the locks and other primitives that they hold.

pub mod counters;
pub mod rights;
pub mod sessions;
pub mod shards;
