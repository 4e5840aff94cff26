//! The client: it sends the requests of one process to the cluster, retries them, and matches the responses.
//!
//! 1. The client sends a request to one node at a time. It sends it again under the same number until it is answered or
//!    its timeout ends.
//! 2. Writes belong to a session, which is opened with the first write and renewed while it is open.
//! 3. The session and the request number identify a write, so it is executed once, however often it is sent.
//!
//! # Invariants
//!
//! * A call is completed exactly once, at its timeout at the latest, unless the application forgets it.
//! * "Certainly not done" is reported only if every try was certainly refused (D9 in `docs/internals/rules.md`).
//! * A write moves to another session only if it was certainly not done in the first one (F9).
//! * At most [`WINDOW`](tenure_state::bounds::WINDOW) writes of a session are in flight, so that none is refused as
//!   busy (F9). The limit is lower while responses are slow (`in_flight_limit.rs`).

mod call;
mod cluster_choice;
mod guard;
mod in_flight_limit;
mod keepalive;
mod machine;
mod message;
mod probes;
mod session;
pub(crate) mod timeouts;

pub use cluster_choice::ClusterChoice;
pub use guard::{GuardPolicy, Validity};
pub use machine::{CALLS_MAX, Client, PUT_OFF_MAX};
pub use message::{
    CallError, CallWork, Config, Consistency, Denied, Input, Origin, Request, RequestBody, Response, SessionLoss,
};
