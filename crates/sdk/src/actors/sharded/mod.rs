//! Sharded actors: ordinary ractor actors, one for each key, spread over the nodes that host their kind.
//!
//! `tenure_protocol::sharding` makes the decisions, in two state machines: the host and the sender. The modules here
//! drive them.
//!
//! * On a node that runs actors, `hosting` drives the host. `instance` is one running actor, and `trouble` reports
//!   actors that fail or are stuck.
//! * In a client, `outgoing` drives the sender, and `placement` tells it which node holds each shard.
//! * Applications send through a `handle`, or through a `reference`, which is a local actor that stands for one key.
//! * An event travels from the actor's `publisher` through its host to the `subscribers` of a client, and to each
//!   `subscription` there.

mod endpoint;
mod handle;
mod hosting;
mod instance;
mod outgoing;
mod placement;
mod publisher;
mod quiescing;
mod reference;
mod shutdown;
mod spec;
mod subscribers;
mod subscription;
mod trouble;

pub(super) use endpoint::no_links;
pub use handle::ShardedActors;
pub(crate) use handle::ShardedKinds;
pub use hosting::hosted;
pub(super) use publisher::Publisher;
pub use shutdown::{finish_work, flush_all, hurry_after, serve_leaving_nodes, warn_of_rest};
pub use spec::Sharded;
pub use subscription::Subscription;
pub use tenure_protocol::sharding::Next;
