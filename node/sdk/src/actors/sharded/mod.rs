//! Sharded actors: ordinary ractor actors, one for each key, spread over the nodes that host their kind.
//!
//! `protocol::sharding` makes the decisions. `hosting` drives its host and runs the actors, and `outgoing` drives its
//! sender. Applications use the `handle`, and each `reference` is a local actor that stands for one key.

mod handle;
mod hosting;
mod outgoing;
mod reference;
mod spec;

pub(crate) use handle::Kinds;
pub use handle::{ShardedActors, flush_all};
pub use hosting::hosted;
pub(super) use outgoing::no_links;
pub use spec::Sharded;
