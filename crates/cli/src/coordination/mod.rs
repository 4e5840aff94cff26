//! Coordination: sessions, and the locks and other rights that they hold.

mod descendants;
pub mod fence;
pub mod guardian;
pub mod held_session;
pub mod item;
pub mod rights;
pub mod sentinel;
pub mod session;
pub mod shards;
pub mod terminal;
