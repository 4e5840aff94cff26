//! Coordination primitives for applications: locks, elections, semaphores, barriers, groups, queues, shards, one-time
//! work, and counters. Released names such as `RightId` call a coordination primitive a *right*.
//!
//! Each primitive has its own file. A process that holds one gets a [`Guard`], which has a fencing token, knows until
//! when it is valid, and stops the work under it before the cluster grants the primitive to another session. Claims are
//! granted in strict order. Dropping the future of a claim withdraws it.

mod barrier;
pub mod claim;
pub mod claim_watch;
mod counter;
mod election;
pub mod fenced;
mod group;
pub(crate) mod guard;
mod held_right;
mod lock;
mod once;
pub mod pause;
mod queue;
mod registration;
mod semaphore;
pub mod session;
pub mod shards;
pub mod watch;

pub use barrier::{Barrier, Pass};
pub use counter::{Addition, Counter};
pub use election::{Election, Leader, Leadership};
pub use group::{Group, GroupMember, Membership};
pub use guard::Guard;
use guard::guards;
pub use held_right::Acquire;
pub use lock::LockGuard;
pub use once::{Once, OnceError};
pub use queue::{Push, Queue, Taken};
pub use registration::Registration;
pub use semaphore::{Permit, Semaphore};

guards! { LockGuard Leadership Permit Pass Membership Taken }
