//! Tenure is a fault-tolerant coordination service and task queue. It gives a distributed application leader election,
//! failure detection, group membership and replicated metadata, and it runs tasks, workflows and durable actors.
//!
//! This crate embeds Tenure in your application, so there is no separate server to operate. Your processes form a
//! cluster of identical nodes, which replicate their state with Raft and elect one node as the *master*. A write that
//! the cluster has acknowledged is not lost when a minority of the voting nodes fails.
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
//! # A tour by subject
//!
//! ## Run a node
//!
//! [`Node::builder`] returns a [`Builder`], on which you set the [data directory](Builder::data_dir), the
//! [address](Builder::listen) and the [nodes to join](Builder::join), and register handlers. [`Builder::start`] returns
//! the running [`Node`], and [`Node::shutdown`] stops it gracefully.
//!
//! All calls to the cluster go through a [`Client`]. Use [`Node::client`] inside a node, and [`Client::connect`] in any
//! other process.
//!
//! ## Coordinate processes
//!
//! | primitive | call | purpose |
//! |---|---|---|
//! | [`Election`] | [`Client::election`] | elect one leader, which publishes a value such as its address |
//! | [`Group`] | [`Client::group`] | track which processes are alive |
//! | [`Session`] | [`Client::session`] | detect failures: a dead process loses its locks and ephemeral keys |
//! | [`LockGuard`] | [`Client::lock`] | admit one writer, or any number of readers |
//! | [`Semaphore`] | [`Client::semaphore`] | share a fixed number of permits |
//! | [`Barrier`] | [`Client::barrier`] | make processes wait for each other |
//! | [`Queue`] | [`Client::queue`] | hand each item to one consumer at a time |
//! | [`Once`] | [`Client::once`] | do some work until one success is recorded for the whole cluster |
//! | [`Shards`] | [`Client::shards`] | distribute a fixed number of shards among the live processes |
//!
//! A process holds a lock or another primitive through a [`Guard`], which stops the protected work before another
//! process is granted the primitive. Each grant also has a fencing token, a [`Fence`]. The module [`fenced`] uses it to
//! protect files, databases and services from late writes of a former holder. In names such as [`RightId`], the word
//! `right` means any of these primitives that a session can hold.
//!
//! ## Store keys
//!
//! [`Client::kv`] returns the replicated key-value store, [`Kv`], which is meant for small values. It has
//! [compare-and-swap](Kv::cas), [transactions](Kv::txn), and [watches](Kv::watch) that stream the changes of keys.
//! [`Client::tree`] shows the same keys as a hierarchy, and [`Client::counter`] returns an atomic counter.
//!
//! ## Run tasks and workflows
//!
//! [`#[task]`](macro@task) defines a task type, and [`Builder::task`] registers it on a node. [`Client::submit`]
//! submits a task, which the cluster runs and retries, and returns a [`Handle`] for its result. In the names of
//! parameters and fields, `kind` is the task type.
//!
//! * [`Submit`] has the options of a submission, such as retries and the idempotency key.
//! * [`TaskCx::step`] turns a task into a durable workflow, which resumes after its last completed [`Step`]. A workflow
//!   can sleep, wait for a [`Signal`] and start [`Children`].
//! * [`Client::job`] groups many tasks under one name. The progress and results of a [`Job`] outlive the client.
//! * [`Client::set_schedule`] runs a task at certain times, or at an interval.
//! * [`Client::set_limit`] limits the concurrency or the rate of tasks.
//! * [`DeadTasks`] is the dead-letter queue, which holds the tasks that failed permanently.
//!
//! ## Use actors
//!
//! A [durable actor](actor::DurableActor) has a key, a mailbox and a state that the cluster stores. Define it with
//! [`#[actor]`](macro@actor), host it with [`Builder::actor`], and call it with [`Client::to`]. A *singleton* is a
//! ractor actor that runs on one node of the cluster at a time: see `Builder::singleton` and `Client::singleton`.
//! *Sharded actors* are ractor actors that run once for each key: see `Builder::sharded` and `Client::sharded`.
//!
//! ## Operate a cluster
//!
//! * [`Builder::http`] serves the HTTP API, the web UI and the metrics.
//! * [`Builder::secret_file`] encrypts the traffic between nodes, and [`Client::create_token`] authorises HTTP clients.
//! * [`Client::status`] summarises the state, and [`Client::events`] reports what has happened, in causal order.
//! * [`Node::members`] lists the nodes of the cluster, as one node sees them.
//! * [`Client::quota`] shows how much memory the data uses.
//!
//! ## Test an application
//!
//! [`testing::ProcessCluster`] starts copies of your binary, and kills, freezes and partitions them, one by one or by a
//! seeded [schedule](testing::Chaos). [`testing::TestCluster`] runs several nodes inside a test, and can also skip
//! time. With [`Register`], the application and its tests share the code that registers handlers.
//!
//! # Features
//!
//! | feature | default | effect |
//! |---|---|---|
//! | `cli` | on | builds the `tenure` command, which an application does not need |
//! | `ractor-0-16` | on | adds singletons and sharded actors, whose API uses types from that version of ractor |
//! | `async-trait` | off | is needed if the application switches on ractor's feature of that name |
//! | `otel` | off | makes one OpenTelemetry trace of each task, from submission to result: see `Builder::traces` |
//! | `s3` | off | lets [`Builder::store`] name an S3 bucket |
//!
//! To leave out the default features, set `default-features = false`.
//!
//! # Errors
//!
//! | error | meaning | what to do |
//! |---|---|---|
//! | [`StartError`] | the node did not start, or the client did not connect | follow the hint in its message |
//! | [`Error::NoQuorum`] | no response in time: there is no majority or no master | retry, but see the note below |
//! | [`Error::Busy`] | too many calls or tasks are in progress | wait until some finish; see [`Client::explain`] |
//! | [`Error::Held`] | the lock or other primitive is not free | wait longer ([`Acquire::wait`]), or do without it |
//! | [`Error::NotHeld`], [`Lost`] | the primitive or its session was lost | stop the work, and acquire it again |
//! | [`Error::Conflict`] | the key has changed | read the key again |
//! | [`Error::Task`] | the task finished without a result | see [`TaskEnd`] |
//!
//! If [`Error::maybe_applied`] returns true, the call may have been executed in spite of the error. In that case, check
//! the result before you retry.
//!
//! # In an application
//!
//! * **Your own `ractor` actors** need one line for each message type: `impl ractor::Message for Stats {}`. Tenure
//!   enables the feature `cluster` of ractor, and Cargo then enables it for the whole build.
//! * The library installs neither a `tracing` subscriber nor a `metrics` recorder. The application does that. A good
//!   filter for the log is `info,ractor=warn,ractor_cluster=error,tenure_membership=error`.
//!
//! See also `docs/guide/languages/rust.md`, and `examples/service`, which is a service with three replicas.

#[doc(hidden)]
pub mod cluster;
mod files;
#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod forms;
#[doc(hidden)]
pub mod http;
mod node;
mod register;
mod start_errors;
mod tasks;
pub mod testing;
mod zookeeper;

#[doc(inline)]
pub use tenure_api::diagnostic;
pub use tenure_api::types::{Budget, Explanation, Placement, PlacementGroup, Reason, ReasonCode};
/// Defines a durable actor from an `impl` block. Each method handles one type of message, and has its own arguments
/// and reply.
///
/// ```
/// struct Visits;
///
/// #[tenure::actor]
/// impl Visits {
///     const KIND: &str = "visits";
///     type State = u64;
///
///     pub fn add(&self, count: &mut u64, more: u64) -> u64 {
///         *count += more;
///         *count
///     }
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = tenure::Node::builder("shop").ephemeral().actor(Visits).start().await?;
/// assert_eq!(node.client().to::<Visits>("home").add(2).await?, 2);
/// # Ok(()) }
/// ```
///
/// * `KIND`, `State`, `VERSION`, `TIMEOUT`, `RETRY` and `upgrade` have the same meaning as in
///   [`DurableActor`](actor::DurableActor).
/// * Clients can call the `pub` methods. Only actors and timers can call the methods that are marked `#[internal]`.
/// * A method takes `&self`, and may be `async`. It may take references to the state and the [`Turn`](actor::Turn), and
///   an `#[answer]` from [`Pending::then`](actor::Pending::then). Its other parameters are the arguments.
/// * Each argument is sent as a JSON field with the parameter's name, without a leading `_`. A parameter may have
///   `#[serde(..)]` attributes.
/// * A method returns a reply or a `Result`. The error type is your own type for rejections, an
///   [`ActorError`](actor::ActorError) for failures, or a [`MethodError`](actor::MethodError) for both.
///
/// The macro recognises a `Result` by its name, so an alias with another name does not compile:
///
/// ```compile_fail,E0080
/// # struct Door;
/// type Outcome = Result<(), String>;
///
/// #[tenure::actor]
/// impl Door {
/// #   const KIND: &str = "door";
/// #   type State = bool;
///     pub fn open(&self) -> Outcome { Err("it is locked".into()) }
/// }
/// ```
pub use tenure_macros::actor;
/// Turns an `async fn` into a task type.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// /// The first parameter may be the context of the attempt. The other parameters are the input.
/// #[task]
/// async fn repeat(cx: &TaskCx, word: String, times: usize) -> Result<String, TaskError> {
///     cx.effects().add("repeated", 1)?;
///     Ok(word.repeat(times))
/// }
///
/// /// An explicit name stays the same when the function is renamed. Any error causes a retry.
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
/// Inputs and output are sent as JSON. Their types are owned and implement the traits of `serde`. The error is a
/// [`TaskError`], an `anyhow` error, a boxed error or any other error type. For a generic handler, implement
/// [`TaskHandler`] by hand.
///
/// A parameter such as `#[state] pool: &Pool` is not part of the input. It is a value that all attempts share.
/// Register such a task with [`register(repeat::with(pool))`](Builder::register).
pub use tenure_macros::task;
pub use tenure_protocol::access::{Access, ClientRole};
pub use tenure_protocol::events::{ClusterEvent, EventId, EventPage};
pub use tenure_protocol::profile::Profile;
pub use tenure_protocol::task_history::{GapCause, HistoryGap, HistoryPage, HistorySearch, PastTask};
pub use tenure_protocol::{Attempt, Epoch, Fence, Incarnation, JobId, NodeId, Revision, SessionId, TaskId, UnixTime};
pub use tenure_sdk::client::Client;
pub use tenure_sdk::cluster::nodes::{NodeEvent, NodeSessions};
#[doc(inline)]
pub use tenure_sdk::coordination::fenced;
pub use tenure_sdk::coordination::session::{Lost, Opening, Session};
pub use tenure_sdk::coordination::shards::{Shard, ShardMembership, Shards};
pub use tenure_sdk::coordination::{
    Acquire, Addition, Barrier, Counter, Election, Group, GroupMember, Guard, Leader, Leadership, LockGuard,
    Membership, Once, OnceError, Pass, Permit, Push, Queue, Registration, Semaphore, Taken,
};
pub use tenure_sdk::error::{Error, StartError, TaskEnd};
pub use tenure_sdk::handler::effects::{EffectError, Effects};
pub use tenure_sdk::handler::journal::StepCx;
pub use tenure_sdk::handler::lost_attempt::{AttemptEnd, LostAttempt};
pub use tenure_sdk::handler::task::{RawHandler, Returned, TaskHandler};
pub use tenure_sdk::handler::task_cx::TaskCx;
pub use tenure_sdk::handler::task_error::TaskError;
pub use tenure_sdk::job_refusal::JobRefusal;
pub use tenure_sdk::keys::kv::Kv;
#[doc(inline)]
pub use tenure_sdk::keys::{kv, tree};
pub use tenure_sdk::remote::ClientSettings;
pub use tenure_sdk::step_refusal::StepRefusal;
pub use tenure_sdk::steps::{Child, ChildError, Children, First, Signal, Started, Step};
pub use tenure_sdk::tasks::dead_tasks::DeadTasks;
pub use tenure_sdk::tasks::hooks::{Failure, Hook};
pub use tenure_sdk::tasks::jobs::{Job, JobOptions, JobResult};
pub use tenure_sdk::tasks::output_reader::OutputReader;
pub use tenure_sdk::tasks::recurring::Recurring;
pub use tenure_sdk::tasks::search::Purge;
pub use tenure_sdk::tasks::submit::{Handle, Submit};
pub use tenure_security::Token;
pub use tenure_state::bounds::Quota;
pub use tenure_state::{
    Delivery, Expect, Holding, Jitter, JobCounts, JobPace, JobSettings, JobStop, JobView, KindPause, KindView, Limit,
    LimitView, Missed, Overlap, PauseView, PrefixQuota, Rate, ReleaseCause, Remedy, Resources, RightId, RightKind,
    RightLine, Room, Schedule, ScheduleDefinition, ScheduleDetails, SessionView, SetLine, ShardGrant, ShardMember,
    ShardSet, StepChildren, StepKind, StepOutcome, StepRecord, Submitted, TaskChanges, TaskLimits, TaskPlan, TaskSpec,
    TaskStage, TaskState, TaskView, Timing, TokenView, When, WorkerOffer, WorkerView,
};

pub use self::cluster::members::{MemberEvent, Members};
pub use self::cluster::node_access::{Member, Presence};
pub use self::node::Node;
pub use self::node::builder::Builder;
#[doc(hidden)]
pub use self::node::builder::SNAPSHOT_EVERY_MIN;
pub use self::register::Register;
#[doc(inline)]
pub use self::tasks::builtin;
pub use self::zookeeper::ZooKeeperPort;

/// Durable actors: one actor for each key, whose state the cluster stores. Begin with [`#[actor]`](macro@actor).
pub mod actor {
    /// Lets the messages of a sharded actor or a singleton travel between nodes.
    ///
    /// ```
    /// #[derive(tenure::actor::Message)]
    /// enum Room {
    ///     Say(String),
    ///     #[rpc]
    ///     Count(ractor::RpcReplyPort<u64>),
    /// }
    /// ```
    ///
    /// A variant with a reply port needs `#[rpc]`. Fields and replies must implement ractor's `BytesConvertable`.
    ///
    /// The encoding is the same as with `ractor_cluster::RactorClusterMessage`, which works too. But the reply ports of
    /// that macro close only at their timeout, and not as soon as the caller stops waiting.
    #[cfg(feature = "ractor-0-16")]
    pub use tenure_macros::Message;
    pub use tenure_protocol::MessageId;
    #[doc(hidden)]
    pub use tenure_sdk::actors::expansion;
    #[cfg(feature = "ractor-0-16")]
    #[doc(hidden)]
    pub use tenure_sdk::actors::plain::derived;
    #[cfg(feature = "ractor-0-16")]
    pub use tenure_sdk::actors::sharded::{Next, Sharded, ShardedActors, Subscription};
    pub use tenure_sdk::actors::{
        ActorError, ActorKind, ActorMethods, Address, Call, CallError, DurableActor, MethodCall, MethodError, Pending,
        Turn,
    };
    #[cfg(feature = "ractor-0-16")]
    pub use tenure_sdk::actors::{plain::ActorCx, singleton::Singleton};
    pub use tenure_state::{
        ActorCounts, ActorFailure, ActorKindView, ActorLine, ActorRetry, ActorState, ActorView, DeadLetter,
    };
}

/// The types that most programs need.
pub mod prelude {
    pub use crate::{
        Client, Error, Expect, Fence, Guard, Handle, Kv, LostAttempt, Node, Profile, RawHandler, Revision, Session,
        StepCx, TaskCx, TaskEnd, TaskError, TaskHandler, TaskId, task,
    };
}

/// Compiles the examples of the README and the guides as doc tests.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../../README.md")]
    struct Readme;
    #[doc = include_str!("../../docs/concepts/actors.md")]
    struct Actors;
    #[doc = include_str!("../../docs/concepts/fences.md")]
    struct Fences;
    #[doc = include_str!("../../docs/concepts/sessions.md")]
    struct Sessions;
    #[doc = include_str!("../../docs/guide/actors/durable.md")]
    struct Durable;
    #[cfg(feature = "ractor-0-16")]
    #[doc = include_str!("../../docs/guide/actors/sharded.md")]
    struct Sharded;
    #[cfg(feature = "ractor-0-16")]
    #[doc = include_str!("../../docs/guide/actors/singletons.md")]
    struct Singletons;
    #[doc = include_str!("../../docs/guide/coordination/election.md")]
    struct Election;
    #[doc = include_str!("../../docs/guide/coordination/group.md")]
    struct Group;
    #[doc = include_str!("../../docs/guide/coordination/lock.md")]
    struct Lock;
    #[doc = include_str!("../../docs/guide/coordination/primitives.md")]
    struct Primitives;
    #[doc = include_str!("../../docs/guide/coordination/shards.md")]
    struct Shards;
    #[doc = include_str!("../../docs/guide/keys/keys.md")]
    struct Keys;
    #[doc = include_str!("../../docs/guide/keys/watches.md")]
    struct Watches;
    #[doc = include_str!("../../docs/guide/languages/rust.md")]
    struct Rust;
    #[doc = include_str!("../../docs/guide/tasks/inspection.md")]
    struct Inspection;
    #[doc = include_str!("../../docs/guide/tasks/jobs.md")]
    struct Jobs;
    #[doc = include_str!("../../docs/guide/testing/test-cluster.md")]
    struct TestCluster;
}

#[cfg(test)]
mod tests;
