//! The state machines of the Tenure protocol, without any I/O.
//!
//! No code in this crate reads a clock or uses a socket, a file or a thread. The caller passes the current time and an
//! input to a state machine. The state machine answers with effects, for example data to store and messages to send.
//! The crate `actors` carries out these effects in a real node, and the simulator does it in a simulated cluster.
//!
//! | module | state machine |
//! |---|---|
//! | `replica` | the log and the replicated state of one node; it contains `consensus` and `founding` (bootstrap) |
//! | `master` | assigns tasks to workers, on the leader |
//! | `worker` | starts and stops the attempts on one node |
//! | `client` | sends and retries the requests of one process |
//! | `archive`, `files` | a node's copy of the archive, and its files of tasks |
//! | `hosting`, `sharding` | the hosts of actors, and the senders of sharded actors |
//! | `link_plan` | the links that a node opens and closes |
//!
//! The other modules have the messages, effects and helpers that these machines share.
//!
//! The data that these machines replicate is the crate [`tenure_state`]. Its basic modules are re-exported here.

pub mod access;
pub mod archive;
pub mod backoff;
pub mod client;
pub mod consensus;
pub mod durable;
pub mod effects;
pub mod files;
pub mod founding;
pub mod gate;
pub mod history;
pub mod hosting;
pub mod image;
pub mod linearizability;
pub mod link_plan;
pub mod master;
pub mod message;
#[doc(hidden)]
pub mod mutants;
pub mod permission;
pub mod replica;
pub mod route;
pub mod sharding;
pub mod worker;

pub use effects::{Effects, Event, LocalInput, OutgoingMessage};
pub use profile::Profile;
#[cfg(test)]
use tenure_state::dice;
#[doc(hidden)]
pub use tenure_state::{coverage, deliberate_bugs, forms, sorting};
pub use tenure_state::{erasure, events, profile, split_mix, task_history, text, types, version, waits, wire};
pub use types::*;
