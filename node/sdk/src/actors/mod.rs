//! The actors of applications: durable actors by key, and singletons.
//!
//! The mailboxes are in the replicated state (`protocol::state`), and `protocol::hosting` decides what a host does.

mod address;
mod call;
mod durable;
pub mod host;
mod kind;
mod runner;
#[cfg(feature = "ractor-0-16")]
pub mod singleton;
mod turn;

pub use address::Address;
pub use call::Call;
pub(crate) use call::Received;
pub use durable::{ActorError, DurableActor};
pub use kind::ActorKind;
pub use runner::durable;
pub use turn::Turn;
