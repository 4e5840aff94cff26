//! Singletons: ractor actors that run once in the cluster.
//!
//! A caller has a local actor, the `proxy`, which appends each message to the mailbox in the log. The node that holds
//! the grant runs the `instance`, and passes the messages on to it.

mod call;
mod instance;
mod open_call;
mod progress;
mod proxy;
mod spec;

pub use instance::hosted;
pub(crate) use proxy::Proxies;
pub use spec::Singleton;
