//! The actors of applications: durable actors, singletons and sharded actors.
//!
//! The mailboxes of durable actors and singletons are in the replicated state (`tenure_state`), and
//! `tenure_protocol::hosting` decides what a host does.

mod address;
mod answers;
mod call;
mod durable;
mod errors;
mod fields;
pub mod host;
mod kind;
mod methods;
mod mismatch;
mod outbox;
mod own_turn;
#[cfg(feature = "ractor-0-16")]
pub mod plain;
mod runner;
#[cfg(feature = "ractor-0-16")]
pub mod sharded;
#[cfg(feature = "ractor-0-16")]
pub mod singleton;
mod spread;
mod turn;

pub use address::Address;
pub use answers::Pending;
pub use call::Call;
pub(crate) use call::Received;
pub use durable::DurableActor;
pub use errors::{ActorError, CallError, MethodError};
pub use kind::ActorKind;
pub use methods::{ActorMethods, MethodCall, expansion};
pub(crate) use outbox::Outbox;
pub use runner::durable;
pub use turn::Turn;
