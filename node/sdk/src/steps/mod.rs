//! Steps: the parts of a task that are stored once, so that a later attempt continues where the last one has stopped.
//!
//! `code` has the steps that run code, `waits` and `first` have sleeps and signals, and `children` the steps that
//! submit tasks. `active_step` has the rules that they share, and `requests` the calls of clients. `driver` polls a
//! handler, and `endings` decides what its error means. `handler::journal` keeps the state of an attempt, and
//! `withdrawals` frees the signals of the waits that it does not await. `dropped_signals` pauses a task whose
//! new code would lose a signal that it has received. `wins` stores which step has won a race, and `blame` tells the
//! cluster which steps a replay must repeat.
//!
//! # Invariants
//!
//! * A step returns only what the cluster has stored. So its first run and all later ones return the same.
//! * An attempt without steps makes no request for them.

mod active_step;
mod blame;
mod children;
mod code;
mod driver;
mod dropped_signals;
mod endings;
mod first;
mod hashed;
mod order;
mod requests;
mod reruns;
mod restarts;
mod started;
mod tries;
mod undone;
mod waits;
mod wins;
mod withdrawals;

pub use self::children::{Child, ChildError, Children};
pub use self::code::Step;
#[doc(hidden)]
pub use self::endings::run_handler;
pub use self::first::First;
#[doc(hidden)]
pub use self::requests::change_step;
#[doc(hidden)]
pub use self::reruns::remedy_warning;
pub use self::started::Started;
pub use self::waits::Signal;
