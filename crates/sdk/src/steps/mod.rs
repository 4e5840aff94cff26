//! Steps: the parts of a task that are stored once, so that a later attempt continues where the last one has stopped.
//!
//! For example, a handler charges a card in one step, and then sleeps for a day in another. Its attempt is suspended
//! during the sleep. The next attempt runs the handler from its beginning, but the first step returns its stored value
//! instead of charging the card again. Begin with `code` and `active_step`. The state of an attempt is in
//! `handler::journal`.
//!
//! | modules | subject |
//! |---|---|
//! | `code`, `tries` | steps that run code, with their retries and time limits |
//! | `waits`, `first` | sleeps and signals, and the wait for the first of several events (a race) |
//! | `children`, `started` | steps that submit tasks, and children and timers that run while the handler continues |
//! | `restarts`, `undone` | starting a task over with a new input, and the value that an undo task receives |
//! | `active_step` | the life cycle that all kinds of step share |
//! | `driver`, `endings` | polling a handler, and reporting an attempt that ends without a result |
//! | `wins`, `blame` | telling the cluster which step has won a race, and which steps a replay must repeat |
//! | `withdrawals` | freeing the signals of waits that the handler has dropped or has not reached |
//! | `missed` | pausing a task whose changed code leaves out a stored step |
//! | `hashed`, `order` | the warning about a value whose order differs between attempts |
//! | `requests`, `reruns` | the calls of clients, such as signals, and the warnings about the rerun of a step |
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
mod endings;
mod first;
mod hashed;
mod missed;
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
