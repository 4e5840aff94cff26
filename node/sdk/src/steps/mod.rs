//! Steps: the parts of a task that are stored once, so that a later attempt goes on where the last one has stopped.
//!
//! `code` has the steps that run code, `waits` has sleeps and signals, and `children` the steps that submit tasks.
//! `turn` has the rules that they share, and `requests` the calls of clients. `handler::journal` keeps the state of an
//! attempt.
//!
//! # Invariants
//!
//! * A step returns only what the cluster has stored. So its first run and all later ones return the same.
//! * An attempt without steps makes no request for them.

mod blame;
mod children;
mod code;
mod hashed;
mod order;
mod requests;
mod turn;
mod waits;

#[doc(hidden)]
pub use self::blame::blame_for;
pub use self::children::{Child, ChildError, Children};
pub use self::code::Step;
pub use self::waits::Signal;
