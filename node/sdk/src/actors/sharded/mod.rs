//! Sharded actors: ordinary ractor actors, one for each key, spread over the nodes that host their kind.
//!
//! `protocol::sharding` makes the decisions. `hosting` drives its host, which runs each `instance` and reports
//! `trouble`. `outgoing` drives its sender, which follows the `placement`. Applications use the `handle`, and each
//! `reference` is a local actor that stands for one key.

mod handle;
mod hosting;
mod instance;
mod outgoing;
mod placement;
mod quiescing;
mod reference;
mod shutdown;
mod spec;
mod trouble;

pub use handle::ShardedActors;
pub(crate) use handle::ShardedKinds;
pub use hosting::hosted;
pub(super) use outgoing::no_links;
pub use shutdown::{finish_work, flush_all, hurry_after};
pub use spec::Sharded;
