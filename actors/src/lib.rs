//! The actors of a node, the links between nodes, and the log store.
//!
//! The state machines of `protocol` make all decisions. This crate gives them input and carries out their effects.
//!
//! The actors `election`, `master`, `worker`, `client` and `connector` each have a module. `supervisor` is their
//! parent.
//!
//! [`NodeRuntime`] runs a node. [`Remote`] runs a client in a process without a node. Neither exposes a type of ractor.

mod actor_thread;
mod admission;
mod archive;
mod client;
mod clock;
mod connector;
mod deadline_timer;
mod election;
mod fatal;
mod inbound;
mod join_names;
pub mod links;
mod machine_driver;
mod mailbox;
mod master;
mod node_runtime;
mod outbound;
mod remote;
pub mod router;
mod status_sampler;
pub mod store;
mod supervisor;
pub mod task_history;
mod tree_feed;
mod violations;
mod worker;
mod yield_note;

pub use actor_thread::Frozen;
pub use archive::ArchiveHandle;
pub use client::{ClientHandle, KeptSession};
pub use clock::{Clock, now, unix_ms};
pub use connector::MemberUpdate;
pub use election::{Inspection, KnownMaster};
pub use fatal::{Fatal, panic_message};
pub use join_names::JoinAddresses;
pub use links::throttle::Throttle;
#[doc(hidden)]
pub use mailbox::gather_calls_of_this_thread;
pub use node_runtime::{
    MembershipFeed, NodeRuntime, NoteFiles, Settings, StartError, StatusReader, Storage, Traces, Transport, WorkerFeed,
};
pub use remote::{Remote, RemoteSettings};
pub use status_sampler::StatusObserver;
pub use task_history::HistorySettings;
pub use tree_feed::TreeFeed;
pub use worker::{Executor, ResultReporter, WorkerLease};

/// A boxed future, which is compiled in this crate. With an `async fn`, each crate that awaits it would compile all the
/// code that it calls again.
pub type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[cfg(test)]
mod tests;
