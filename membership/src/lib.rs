//! Cluster membership and failure detection: SWIM gossip over UDP.
//!
//! Every node probes random other nodes, suspects a node that does not answer, and attaches its news to the probes. The
//! cost per node at rest does not grow with the cluster. In a small cluster, all nodes know of a crash within one or
//! two seconds, and this time grows with the logarithm of the size. The result is a hint. It can start an election
//! early and helps to place work, but only a quorum decides about locks and leadership.
//!
//! [`Membership`] is the handle to a thread that owns the socket and the timers. The thread makes no decisions. They
//! are made in [`engine`], which a simulator can drive as well. The library foca implements the core of the protocol,
//! and this is the only crate that uses it.

mod membership;

mod config;
mod member;
mod stats;
mod timing;

pub mod engine;
mod sealing;
mod udp;

mod broadcasts;
mod codec;
#[cfg(test)]
mod forms;
mod identity;
mod interner;
mod packet;
mod tombstones;

pub use config::{Config, StartError};
pub use engine::{CheckedTags, TagsTooLong};
pub use member::{LOG_TAG, MAX_TAGS, Member, MemberState, Tags, VOTER, View, ViewEvent};
pub use membership::{EventStream, Membership};
pub use stats::GossipStats;
pub use timing::GossipTiming;
