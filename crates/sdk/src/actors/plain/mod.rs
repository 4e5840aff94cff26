//! The parts that singletons and sharded actors share. Both run ordinary ractor actors of the application.

mod context;
pub mod derived;
pub(super) mod envelope;
pub(super) mod family;
pub(super) mod guarded;
pub(super) mod life;
pub(super) mod message_in_flight;

pub use context::ActorCx;
pub use ractor;

/// The time for `post_stop`. A kind of sharded actor can choose another one.
pub(super) const STOP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);
