//! The state machines of the Tenure protocol, without any I/O.
//!
//! No code in this crate reads a clock or uses a socket, a file or a thread. The caller passes the current time and an
//! input to a state machine. The state machine answers with effects, for example data to store and messages to send.
//! The crate `actors` carries out these effects in a real node, and the simulator does it in a simulated cluster.

pub mod access;
pub mod client;
pub mod consensus;
#[doc(hidden)]
pub mod coverage;
#[cfg(test)]
mod dice;
pub mod durable;
pub mod effects;
pub mod erasure;
pub mod events;
#[doc(hidden)]
pub mod forms;
pub mod founding;
pub mod gate;
pub mod hosting;
pub mod image;
pub mod linearizability;
pub mod link_plan;
pub mod master;
pub mod message;
#[doc(hidden)]
pub mod mutants;
mod numbered;
pub mod permission;
pub mod profile;
pub mod replica;
pub mod route;
#[doc(hidden)]
pub mod sorting;
pub mod split_mix;
pub mod state;
pub mod task_history;
pub mod text;
pub mod types;
pub mod version;
pub mod waits;
pub mod wire;
pub mod worker;

pub use effects::{Effects, Event, Local, Outgoing};
pub use profile::Profile;
pub use types::*;
