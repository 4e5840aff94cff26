//! Tenure runs a cluster of identical nodes inside your application. The nodes elect a master, detect crashes, run
//! tasks, and provide locks and a key-value store. A write that the cluster has acknowledged is not lost.
//!
//! This program starts one node, runs one task, and prints `hello, world`:
//!
//! ```no_run
//! use std::time::Duration;
//! use tenure::prelude::*;
//!
//! #[task]
//! async fn greet(name: String) -> Result<String, TaskError> {
//!     Ok(format!("hello, {name}"))
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let node = Node::builder("hello").ephemeral().task::<greet>().start().await?;
//!     let greeting = node.client().submit::<greet>("world".into()).await?.result().await?;
//!     println!("{greeting}");
//!     node.shutdown(Duration::from_secs(5)).await;
//!     Ok(())
//! }
//! ```
//!
//! A [`Node`] takes part in the cluster, and a [`Builder`] has its settings. A [`Client`] calls the cluster, inside a
//! node or from another process ([`Client::connect`]).
//!
//! # Primitives
//!
//! | primitive | call | purpose |
//! |---|---|---|
//! | [tasks](macro@task) | [`client.submit`](Client::submit) | work that nodes run and retry, until it has a result |
//! | [limits](Limit) | [`client.set_limit`](Client::set_limit) | how many tasks with the same name run at once, or start in a time |
//! | [schedules](Schedule) | [`client.set_schedule`](Client::set_schedule) | tasks at certain times, or at an interval |
//! | [locks](LockGuard) | [`client.lock`](Client::lock) | one writer or any number of readers |
//! | [elections](Election) | [`client.election`](Client::election) | one leader, which publishes a value |
//! | [semaphores](Semaphore) | [`client.semaphore`](Client::semaphore) | a fixed number of permits |
//! | [barriers](Barrier) | [`client.barrier`](Client::barrier) | a point at which processes wait for each other |
//! | [groups](Group) | [`client.group`](Client::group) | a list of the processes that are present |
//! | [queues](Queue) | [`client.queue`](Client::queue) | items that have one consumer at a time |
//! | [one-time work](Once) | [`client.once`](Client::once) | one recorded success in the whole cluster |
//! | [counters](Counter) | [`client.counter`](Client::counter) | numbers that all clients can add to |
//! | [keys](Kv) | [`client.kv`](Client::kv) | small values, with preconditions and transactions |
//! | [watches](kv::Watch) | [`client.kv().watch`](Kv::watch) | changes of keys, as a stream |
//! | [sessions](Session) | [`client.session`](Client::session) | keys and rights that end with their process |
//! | [events](ClusterEvent) | [`client.events`](Client::events) | what has happened in the cluster, in causal order |
//! | [members](Members) | [`node.members`](Node::members) | the nodes of the cluster, as one node sees them |
//! | [fenced sinks](fenced) | [`fenced::File::open`] | storage that refuses writes of a former holder |
//!
//! A lock or another right comes with a [`Guard`], which stops work before another process gets the right. To test an
//! application, start a cluster in the test: see [`testing`].
//!
//! # Features
//!
//! The feature `cli` is on by default. It adds the command line `tenure`, which an application does not need. To leave
//! it out, set `default-features = false`.
//!
//! The feature `otel` makes one OpenTelemetry trace of each task, from its submission to its result: see `Builder::traces`.
//!
//! # Errors
//!
//! | error | meaning | reaction |
//! |---|---|---|
//! | [`StartError`] | the node did not start, or the client did not connect | follow the hint in its text |
//! | [`Error::NoQuorum`] | no answer in time: there is no majority or no master | repeat the call; see the note below |
//! | [`Error::Busy`] | too many calls or tasks are in progress | wait for some of them; see [`Client::explain`] |
//! | [`Error::Held`] | the right is not free | wait longer ([`Acquire::wait`]), or do without it |
//! | [`Error::NotHeld`], [`Lost`] | the right or its session has ended | stop the work, and claim the right again |
//! | [`Error::Conflict`] | the key has changed | read it again |
//! | [`Error::Task`] | the task ended without a result | see [`TaskEnd`] |
//!
//! If [`Error::maybe_applied`] returns true, the call may have been executed in spite of the error. Then check the
//! result before you repeat the call.
//!
//! # In an application
//!
//! * **Your own `ractor` actors** need one line for each message type: `impl ractor::Message for Stats {}`. Tenure
//!   enables the feature `cluster` of ractor, and Cargo then enables it for the whole build.
//! * The library installs neither a `tracing` subscriber nor a `metrics` recorder. The application does that. A good
//!   filter for the log is `info,ractor=warn,ractor_cluster=error,membership=error`.
//!
//! See also `docs/guide/cluster/embedding.md`, and `examples/service`, which is a service with three copies.

mod address;
#[doc(hidden)]
pub mod attached;
mod builder;
pub mod builtin;
mod claim_watch;
mod client;
mod cron;
mod dead_tasks;
pub mod diagnostic;
mod effects;
mod error;
#[doc(hidden)]
pub mod escaping;
mod events;
mod executor;
mod explanation;
pub mod fenced;
#[doc(hidden)]
pub mod folder;
#[cfg(test)]
mod forms;
mod gossip;
#[doc(hidden)]
pub mod http;
mod http_types;
mod http_workers;
mod join_list;
#[doc(hidden)]
pub mod joining;
pub mod kv;
mod limits;
mod lost_attempt;
#[doc(hidden)]
pub mod member_file;
mod member_tags;
mod members;
mod node;
mod node_access;
mod nodes;
#[doc(hidden)]
pub mod open_files;
#[doc(hidden)]
pub mod parse;
#[doc(hidden)]
pub mod paths;
mod pauses;
mod ports;
#[doc(hidden)]
pub mod proc;
#[doc(hidden)]
pub mod process_watch;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod processes;
mod readiness;
mod readiness_state;
mod recipes;
mod remote;
mod reports;
mod schedules;
mod search;
mod secret_files;
mod secrets;
mod service_thread;
mod session;
mod start;
mod start_errors;
mod submit;
mod task;
mod task_cx;
mod task_error;
mod task_logs;
pub mod testing;
mod timekeeper;
mod tokens;
mod trace_context;
mod traces;
pub mod tree;
mod undo;
mod waiting;
mod zookeeper;

pub use builder::Builder;
#[doc(hidden)]
pub use builder::SNAPSHOT_EVERY_MIN;
pub use client::Client;
pub use dead_tasks::DeadTasks;
pub use effects::{EffectError, Effects};
pub use error::{Error, StartError, TaskEnd};
pub use http_types::{Budget, Explanation, Reason, ReasonCode};
pub use kv::Kv;
pub use lost_attempt::{AttemptEnd, LostAttempt};
/// Turns an `async fn` into a kind of task.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// /// Takes its input and, first and only if it wants to, the context of its attempt.
/// #[task]
/// async fn repeat(cx: &TaskCx, word: String, times: usize) -> Result<String, TaskError> {
///     cx.effects().add("repeated", 1)?;
///     Ok(word.repeat(times))
/// }
///
/// /// Submitted by another name, which stays when the function is renamed. Any error is worth another attempt.
/// #[task(name = "clock.tick")]
/// async fn tick() -> std::io::Result<()> {
///     std::fs::write("tick", "tock")
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let node = Node::builder("orders").task::<repeat>().task::<tick>().start().await?;
///     let client = node.client();
///     client.submit::<tick>(()).await?;
///     let echo = client.submit::<repeat>(("echo ".to_owned(), 3)).retries(5).await?; // several inputs are a tuple
///     assert_eq!(echo.result().await?, "echo echo echo ");
///     tick().await?; // the function can still be called directly
///     Ok(())
/// }
/// ```
///
/// Nodes run the task after [`task::<repeat>()`](Builder::task), and clients submit it with
/// [`submit::<repeat>(input)`](Client::submit). Both use the function's name, which the macro also makes the name of a
/// type. [`TaskCx`] describes the attempt, and [`Handle`] waits for the result.
///
/// Inputs and output are sent as JSON. Their types are owned and implement the traits of `serde`. A handler that has
/// state or is generic implements [`TaskHandler`] itself.
pub use macros::task;
pub use members::{MemberEvent, Members};
pub use node::Node;
#[doc(hidden)]
pub use node_access::name_of;
pub use node_access::{Member, Presence};
#[doc(hidden)]
pub use nodes::short;
pub use nodes::{NodeEvent, NodeSessions};
pub use protocol::access::{Access, ClientRole};
pub use protocol::events::{ClusterEvent, EventId, EventPage};
pub use protocol::profile::Profile;
pub use protocol::state::limits::Quota;
pub use protocol::state::{
    Delivery, Expect, KindPause, KindView, Limit, LimitView, Missed, NodeView, Offer, Overlap, PauseView, Rate,
    ReleaseCause, RightId, RightKind, RightLine, Room, Schedule, ScheduleView, SessionView, Submitted, TaskLimits,
    TaskPlan, TaskSpec, TaskState, TaskView, Timing, TokenView, When,
};
pub use protocol::{Attempt, Epoch, Fence, Incarnation, NodeId, Revision, SessionId, TaskId, UnixTime};
pub use recipes::{
    Acquire, Addition, Barrier, Counter, Election, Group, GroupMember, Guard, Leader, Leadership, LockGuard,
    Membership, Once, OnceError, Pass, Permit, Push, Queue, Semaphore, Taken,
};
pub use remote::ClientSettings;
pub use search::Purge;
pub use security::Token;
pub use session::{Lost, Opening, Session};
pub use submit::{Handle, Submit};
pub use task::{RawHandler, Returned, TaskHandler};
pub use task_cx::TaskCx;
pub use task_error::TaskError;

pub use self::zookeeper::ZooKeeperPort;

/// The types that most programs need.
pub mod prelude {
    pub use crate::{
        Client, Error, Expect, Fence, Guard, Handle, Kv, LostAttempt, Node, Profile, RawHandler, Revision, Session,
        TaskCx, TaskEnd, TaskError, TaskHandler, TaskId, task,
    };
}

/// Compiles the examples of the README and the guides as doc tests.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../../README.md")]
    struct Readme;
    #[doc = include_str!("../../docs/guide/coordination/barrier.md")]
    struct Barrier;
    #[doc = include_str!("../../docs/guide/coordination/counter.md")]
    struct Counter;
    #[doc = include_str!("../../docs/guide/coordination/election.md")]
    struct Election;
    #[doc = include_str!("../../docs/guide/cluster/embedding.md")]
    struct Embedding;
    #[doc = include_str!("../../docs/concepts/fences.md")]
    struct Fences;
    #[doc = include_str!("../../docs/guide/coordination/group.md")]
    struct Group;
    #[doc = include_str!("../../docs/guide/tasks/inspection.md")]
    struct Inspection;
    #[doc = include_str!("../../docs/guide/coordination/lock.md")]
    struct Lock;
    #[doc = include_str!("../../docs/guide/cluster/members.md")]
    struct Members;
    #[doc = include_str!("../../docs/guide/keys/keys.md")]
    struct Metadata;
    #[doc = include_str!("../../docs/guide/coordination/once.md")]
    struct Once;
    #[doc = include_str!("../../docs/guide/coordination/queue.md")]
    struct Queue;
    #[doc = include_str!("../../docs/guide/coordination/rights.md")]
    struct Rights;
    #[doc = include_str!("../../docs/guide/tasks/schedules.md")]
    struct Schedules;
    #[doc = include_str!("../../docs/guide/coordination/semaphore.md")]
    struct Semaphore;
    #[doc = include_str!("../../docs/concepts/sessions.md")]
    struct Sessions;
    #[doc = include_str!("../../docs/guide/tasks/tasks.md")]
    struct Tasks;
    #[doc = include_str!("../../docs/guide/keys/watches.md")]
    struct Watches;
}

#[cfg(test)]
mod tests;
