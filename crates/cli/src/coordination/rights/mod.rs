//! Locks and similar tools for scripts, with one module per command. `claim`, `holders`, `naming` and `under` are
//! their common parts.

pub mod barrier;
pub(super) mod claim;
pub mod counter;
pub mod elect;
pub mod group;
mod health;
mod holders;
pub mod lock;
pub(super) mod naming;
pub mod once;
pub mod queue;
mod registration;
pub mod right;
pub mod sem;
pub(super) mod under;
