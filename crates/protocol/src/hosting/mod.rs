//! The decisions of a process that holds shards, runs a singleton, or hosts durable actors.
//!
//! The replicated state decides which process holds a shard and which reports count. These machines decide what the
//! process does next. They talk to the cluster through a client, and need no clock.

mod grants;
mod host;
mod message;
mod run;
mod spread;

pub use grants::{GrantEvent, Grants};
pub use host::ActorHost;
pub use message::{HostInput, HostOrder};
pub use run::{BatchRun, Handled, check_readable};
pub use spread::singleton_to_yield;
