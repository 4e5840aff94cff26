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
//! | [steps](Step) | [`cx.step`](TaskCx::step) | tasks that go on where they stopped, sleep, get signals and have children |
//! | [jobs](Job) | [`client.job`](Client::job) | many tasks under one name, with progress and results that outlive the client |
//! | [limits](Limit) | [`client.set_limit`](Client::set_limit) | how many tasks with the same name run at once, or start in a time |
//! | [schedules](Schedule) | [`client.set_schedule`](Client::set_schedule) | tasks at certain times, or at an interval |
//! | [locks](LockGuard) | [`client.lock`](Client::lock) | one writer or any number of readers |
//! | [elections](Election) | [`client.election`](Client::election) | one leader, which publishes a value |
//! | [semaphores](Semaphore) | [`client.semaphore`](Client::semaphore) | a fixed number of permits |
//! | [barriers](Barrier) | [`client.barrier`](Client::barrier) | a point at which processes wait for each other |
//! | [groups](Group) | [`client.group`](Client::group) | a list of the processes that are present |
//! | [queues](Queue) | [`client.queue`](Client::queue) | items that have one consumer at a time |
//! | [one-time work](Once) | [`client.once`](Client::once) | one recorded success in the whole cluster |
//! | [shards](Shards) | [`client.shards`](Client::shards) | a fixed number of parts, spread over the processes that are present |
//! | [durable actors](actor::DurableActor) | [`client.actor`](Client::actor) | one actor for each key, with stored state |
//! | singletons | `client.singleton` | a ractor actor that runs once in the cluster |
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
//! The feature `ractor-0-16` is on by default, too. It adds singletons, whose interface has types of that version of ractor.
//!
//! The feature `otel` makes one OpenTelemetry trace of each task, from its submission to its result: see `Builder::traces`.
//!
//! The feature `s3` lets [`Builder::store`] name a bucket.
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
//! See also `docs/guide/languages/rust.md`, and `examples/service`, which is a service with three copies.

#[doc(hidden)]
pub mod cluster;
mod compat;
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
pub use api::diagnostic;
pub use api::types::{Budget, Explanation, Placement, PlacementGroup, Reason, ReasonCode};
/// Makes a durable actor of an `impl` block. Each method has its own arguments and reply.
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
/// * `KIND`, `State`, `VERSION`, `TIMEOUT`, `RETRY` and `upgrade` are those of [`DurableActor`](actor::DurableActor).
/// * Clients reach the `pub` functions. Only actors and timers reach those with `#[internal]`.
/// * A method takes `&self`, and may be `async`. It may take references to the state and the [`Turn`](actor::Turn), and
///   an `#[answer]` from [`Pending::then`](actor::Pending::then). Its other parameters are the arguments.
/// * An argument travels as JSON under its name, without a leading `_`. It takes `#[serde(..)]`.
/// * It returns a reply, or a `Result`. The error is a rejection of your own type, an [`ActorError`](actor::ActorError),
///   or a [`MethodError`](actor::MethodError) for both.
///
/// The macro goes by the name `Result`, and the compiler refuses an alias with another name:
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
pub use macros::actor;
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
/// Inputs and output are sent as JSON. Their types are owned and implement the traits of `serde`. The error is a
/// [`TaskError`], one of `anyhow`, a boxed error or any other error type. A generic handler implements [`TaskHandler`] itself.
///
/// A parameter such as `#[state] pool: &Pool` is no input, but a value that all attempts share. Nodes run such a task after
/// [`register(repeat::with(pool))`](Builder::register).
pub use macros::task;
pub use protocol::access::{Access, ClientRole};
pub use protocol::events::{ClusterEvent, EventId, EventPage};
pub use protocol::profile::Profile;
pub use protocol::state::bounds::Quota;
pub use protocol::state::{
    Delivery, Expect, Holding, Jitter, JobCounts, JobPace, JobSettings, JobStop, JobView, KindPause, KindView, Limit,
    LimitView, Missed, NodeView, Offer, Overlap, PauseView, PrefixQuota, Rate, ReleaseCause, Remedy, Resources,
    RightId, RightKind, RightLine, Room, Schedule, ScheduleView, SessionView, SetLine, ShardGrant, ShardMember,
    ShardSet, StepChildren, StepKind, StepOutcome, StepRecord, Submitted, TaskChanges, TaskLimits, TaskPlan, TaskSpec,
    TaskStage, TaskState, TaskView, Timing, TokenView, When,
};
pub use protocol::task_history::{GapCause, HistoryGap, HistoryPage, HistorySearch, PastTask};
pub use protocol::{Attempt, Epoch, Fence, Incarnation, JobId, NodeId, Revision, SessionId, TaskId, UnixTime};
pub use sdk::client::Client;
pub use sdk::cluster::nodes::{NodeEvent, NodeSessions};
#[doc(inline)]
pub use sdk::coordination::fenced;
pub use sdk::coordination::session::{Lost, Opening, Session};
pub use sdk::coordination::shards::{Shard, ShardMembership, Shards};
pub use sdk::coordination::{
    Acquire, Addition, Barrier, Counter, Election, Group, GroupMember, Guard, Leader, Leadership, LockGuard,
    Membership, Once, OnceError, Pass, Permit, Push, Queue, Semaphore, Taken,
};
pub use sdk::error::{Error, StartError, TaskEnd};
pub use sdk::handler::effects::{EffectError, Effects};
pub use sdk::handler::journal::StepCx;
pub use sdk::handler::lost_attempt::{AttemptEnd, LostAttempt};
pub use sdk::handler::task::{RawHandler, Returned, TaskHandler};
pub use sdk::handler::task_cx::TaskCx;
pub use sdk::handler::task_error::TaskError;
pub use sdk::job_refusal::JobRefusal;
pub use sdk::keys::kv::Kv;
#[doc(inline)]
pub use sdk::keys::{kv, tree};
pub use sdk::remote::ClientSettings;
pub use sdk::step_refusal::StepRefusal;
pub use sdk::steps::{Child, ChildError, Children, First, Signal, Started, Step};
pub use sdk::tasks::dead_tasks::DeadTasks;
pub use sdk::tasks::hooks::{Failure, Hook};
pub use sdk::tasks::jobs::{Job, JobOptions, JobResult};
pub use sdk::tasks::output_reader::OutputReader;
pub use sdk::tasks::recurring::Recurring;
pub use sdk::tasks::search::Purge;
pub use sdk::tasks::submit::{Handle, Submit};
pub use security::Token;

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
    pub use protocol::MessageId;
    pub use protocol::state::{
        ActorCounts, ActorFailure, ActorKindView, ActorLine, ActorRetry, ActorState, ActorView, DeadLetter,
    };
    #[doc(hidden)]
    pub use sdk::actors::expansion;
    pub use sdk::actors::{
        ActorError, ActorKind, ActorMethods, Address, Call, CallError, DurableActor, MethodCall, MethodError, Pending,
        Turn,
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
    #[doc = include_str!("../../docs/guide/coordination/barrier.md")]
    struct Barrier;
    #[doc = include_str!("../../docs/guide/coordination/counter.md")]
    struct Counter;
    #[doc = include_str!("../../docs/guide/actors/durable.md")]
    struct Durable;
    #[doc = include_str!("../../docs/guide/actors/errors.md")]
    struct ActorErrors;
    #[doc = include_str!("../../docs/guide/actors/effects.md")]
    struct ActorEffects;
    #[doc = include_str!("../../docs/guide/coordination/election.md")]
    struct Election;
    #[doc = include_str!("../../docs/guide/languages/rust.md")]
    struct Embedding;
    #[doc = include_str!("../../docs/concepts/fences.md")]
    struct Fences;
    #[doc = include_str!("../../docs/guide/coordination/group.md")]
    struct Group;
    #[doc = include_str!("../../docs/guide/tasks/history.md")]
    struct History;
    #[doc = include_str!("../../docs/guide/tasks/inspection.md")]
    struct Inspection;
    #[doc = include_str!("../../docs/guide/tasks/jobs-rust-http.md")]
    struct Jobs;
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
    #[doc = include_str!("../../docs/guide/tasks/retries.md")]
    struct Retries;
    #[doc = include_str!("../../docs/guide/coordination/primitives.md")]
    struct Rights;
    #[doc = include_str!("../../docs/guide/tasks/schedules.md")]
    struct Schedules;
    #[doc = include_str!("../../docs/guide/coordination/semaphore.md")]
    struct Semaphore;
    #[doc = include_str!("../../docs/concepts/sessions.md")]
    struct Sessions;
    #[doc = include_str!("../../docs/guide/coordination/shards.md")]
    struct Shards;
    #[cfg(feature = "ractor-0-16")]
    #[doc = include_str!("../../docs/guide/actors/singletons.md")]
    struct Singletons;
    #[doc = include_str!("../../docs/guide/tasks/steps.md")]
    struct Steps;
    #[doc = include_str!("../../docs/guide/tasks/effects.md")]
    struct Effects;
    #[doc = include_str!("../../docs/guide/keys/watches.md")]
    struct Watches;
}

#[cfg(test)]
mod tests;
