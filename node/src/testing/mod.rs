//! A cluster of several nodes in one process, to test applications against crashes, pauses and network failures.
//!
//! The nodes run the same code as real ones, except for two parts. Their links run through memory and can be
//! interrupted. There is no gossip, which is only a hint in a real cluster.
//!
//! The calls of all clients and the attempts of all workers are recorded, and [`TestCluster::history`] checks them.
//!
//! # Invariants
//!
//! * After a restart, a killed node has exactly the data that was durable.

mod history;
mod missing_kinds;
mod recorder;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actors::links::memory::Hub;
use actors::{Clock, Frozen, HistorySettings, NodeRuntime, Settings, Storage, Transport};
use api::diagnostic::{Code, Diagnostic};
pub use history::History;
use missing_kinds::MissingKinds;
use protocol::effects::Role;
use protocol::replica::{Compaction, REPLACE_AFTER};
use protocol::state::{Resources, WorkerOffer};
use protocol::{NodeId, Profile};
use recorder::{Recorded, Recorder};
use sdk::actors::host::{Hosted, Hosts};
use sdk::actors::{DurableActor, durable};
#[cfg(feature = "ractor-0-16")]
use sdk::actors::{plain::ActorCx, plain::ractor, sharded, singleton};
use sdk::client::Client;
use sdk::error::{Error, StartError};
use sdk::handler::gpus;
use sdk::handler::task::{RawHandler, TaskHandler};
use sdk::start;
use tempfile::TempDir;
use tokio::task::{JoinHandle, JoinSet};

use crate::node::{Local, builder, drain_hosts};
use crate::start_errors;
use crate::tasks::executor::Handlers;
use crate::tasks::registry::Registry;

/// A cluster in this process. Its nodes are numbered from zero. It warns if tasks are waiting for which no handler is
/// registered.
///
/// ```
/// # use tenure::prelude::*;
/// # use tenure::testing::TestCluster;
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut cluster = TestCluster::builder().nodes(3).start().await?;
/// cluster.client(0).kv().put("greeting", "hello").await?;
/// let master = cluster.master().await;
/// cluster.kill(master);
/// let value = cluster.client((master + 1) % 3).kv().get("greeting").await?;
/// assert_eq!(value.expect("nothing acknowledged is lost").value, "hello");
/// # Ok(())
/// # }
/// ```
pub struct TestCluster {
    settings: Builder,
    hub: Hub,
    members: Vec<Member>,
    folder: TempDir,
    recorder: Arc<Recorder>,
    missing_kinds: MissingKinds,
}

/// The settings of a test cluster.
///
/// ```no_run
/// # use tenure::testing::TestCluster;
/// # async fn example(mut cluster: TestCluster) -> Result<(), Box<dyn std::error::Error>> {
/// # use tenure::Profile;
/// let cluster = TestCluster::builder().nodes(5).slots(2).profile(Profile::LAN).start().await?;
/// # drop(cluster);
/// # Ok(()) }
/// ```
#[must_use = "a cluster starts with `start()`"]
pub struct Builder {
    nodes: usize,
    slots: u32,
    resources: Resources,
    profile: Profile,
    handlers: Registry,
    hosted: Vec<Hosted>,
}

struct Member {
    hosts: Hosts,
    state: State,
    node: NodeId,
    clock: Clock,
    client: Client,
    /// The watch for missing kinds. The set ends it when the member is dropped.
    watch: JoinSet<()>,
}

enum State {
    Up(NodeRuntime),
    Paused {
        _frozen: Frozen,
        node_runtime: NodeRuntime,
    },
    /// The node was killed. Its threads may still be ending.
    Down(Option<JoinHandle<()>>),
}

impl TestCluster {
    /// Returns the settings of a cluster. The defaults are three nodes with four slots each, and the timers of
    /// `Profile::DEV`.
    pub fn builder() -> Builder {
        Builder {
            nodes: 3,
            slots: 4,
            resources: Resources::default(),
            profile: Profile::DEV,
            handlers: Registry::default(),
            hosted: Vec::new(),
        }
    }

    /// Returns a client that sends its calls through this node. A restarted node has a new client.
    #[must_use]
    pub fn client(&self, index: usize) -> Client {
        self.members[index].client.clone()
    }

    /// Waits until a running node is master, and returns its number. Cancellation safe.
    pub async fn master(&self) -> usize {
        loop {
            for (index, member) in self.members.iter().enumerate() {
                if let State::Up(node_runtime) = &member.state
                    && node_runtime
                        .status()
                        .await
                        .is_some_and(|status| status.role == Role::Leader && status.master_fresh)
                {
                    return index;
                }
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills a node. Data that was not durable is lost, and the other nodes see its connections close.
    pub fn kill(&mut self, index: usize) {
        let member = &mut self.members[index];
        self.hub.kill(member.node);
        member.hosts = Hosts::default();
        member.watch.abort_all();
        let state = std::mem::replace(&mut member.state, State::Down(None));
        let ended = match state {
            State::Up(node_runtime) | State::Paused { node_runtime, .. } => {
                Some(tokio::task::spawn_blocking(move || drop(node_runtime)))
            }
            State::Down(ended) => ended,
        };
        self.members[index].state = State::Down(ended);
    }

    /// Shuts a node down gracefully, like [`Node::shutdown`](crate::Node::shutdown). A paused node is resumed for that.
    pub async fn shutdown(&mut self, index: usize, drain: Duration) {
        self.resume(index);
        let member = &mut self.members[index];
        match std::mem::replace(&mut member.state, State::Down(None)) {
            State::Up(node_runtime) => {
                let began = std::time::Instant::now();
                drain_hosts(std::mem::take(&mut member.hosts), &node_runtime, drain, std::future::pending).await;
                node_runtime.shutdown(drain.saturating_sub(began.elapsed()), std::future::pending(), async {}).await;
            }
            down => member.state = down,
        }
        self.kill(index);
    }

    /// Restarts a node that was killed or shut down.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the node does not start.
    ///
    /// # Panics
    ///
    /// If the node is running.
    pub async fn restart(&mut self, index: usize) -> Result<(), StartError> {
        let State::Down(ended) = &mut self.members[index].state else { panic!("node {index} is running") };
        if let Some(ended) = ended.take() {
            let _ = ended.await;
        }
        self.members[index] = self.member(index).await?;
        Ok(())
    }

    /// Pauses a node until it is [resumed](Self::resume), like a process that the operating system has stopped.
    pub fn pause(&mut self, index: usize) {
        let member = &mut self.members[index];
        member.state = match std::mem::replace(&mut member.state, State::Down(None)) {
            State::Up(node_runtime) => State::Paused { _frozen: node_runtime.freeze(), node_runtime },
            other => other,
        };
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, index: usize) {
        let member = &mut self.members[index];
        member.state = match std::mem::replace(&mut member.state, State::Down(None)) {
            State::Paused { node_runtime, .. } => State::Up(node_runtime),
            other => other,
        };
    }

    /// Simulates a network partition: interrupts all links between these groups of nodes, without closing them. Nodes
    /// in no group keep all their links.
    ///
    /// ```no_run
    /// # use tenure::testing::TestCluster;
    /// # async fn example(mut cluster: TestCluster) -> Result<(), Box<dyn std::error::Error>> {
    /// cluster.partition([&[0], &[1, 2]]);
    /// assert!(cluster.client(0).kv().put("a", "1").await.is_err(), "no quorum");
    /// # Ok(()) }
    /// ```
    pub fn partition<const GROUPS: usize>(&self, groups: [&[usize]; GROUPS]) {
        for (at, group) in groups.iter().enumerate() {
            let others = groups[at + 1..].iter().flat_map(|other| other.iter());
            for (a, b) in others.flat_map(|other| group.iter().map(move |one| (*one, *other))) {
                self.hub.cut(self.members[a].node, self.members[b].node);
            }
        }
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.hub.heal_all();
    }

    /// Delays all messages between this node and the others by this time, in each direction.
    pub fn lag(&self, index: usize, span: Duration) {
        for other in (0..self.members.len()).filter(|other| *other != index) {
            self.hub.lag(self.members[index].node, self.members[other].node, span);
        }
    }

    /// Changes the rate of a node's clock. At 1.02, it gains 20 ms per second. The rate affects all timers of the node
    /// and the sessions of its clients, from the next time that they are set. The cluster tolerates rates from 0.9 to
    /// 1.1. A restarted node has a correct clock.
    ///
    /// # Panics
    ///
    /// If the rate is not within 0.1 to 10.
    pub fn skew(&self, index: usize, rate: f64) {
        self.members[index].clock.set_rate(rate);
    }

    /// Returns the recorded history: the responses to clients, the attempts of workers, and the masters that the nodes
    /// saw. It also queries the current state of the tasks, which needs a quorum. Cancellation safe.
    ///
    /// ```
    /// # use tenure::prelude::*;
    /// # use tenure::testing::TestCluster;
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut cluster = TestCluster::builder().nodes(3).start().await?;
    /// cluster.client(0).kv().put("greeting", "hello").await?;
    /// let master = cluster.master().await;
    /// cluster.kill(master);
    /// cluster.client((master + 1) % 3).kv().get("greeting").await?;
    /// cluster.history().await?.assert_single_master_per_epoch().assert_linearizable();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn history(&self) -> Result<History, Error> {
        let index = self.master().await;
        let names = (1..=self.members.len()).map(|number| format!("n{number}")).collect();
        History::new(&self.recorder, names, &self.members[index].client).await
    }

    async fn member(&self, index: usize) -> Result<Member, StartError> {
        let Builder { nodes, slots, resources, profile, handlers, hosted } = &self.settings;
        let wrong = |why: String| StartError::new(Diagnostic::new(Code::Config, why));
        resources.check().map_err(|why| wrong(Diagnostic::from(Error::from(why)).message))?;
        let gpu_ids = gpus::choose(Some(resources.gpus), Vec::new()).map_err(wrong)?;
        let address = |index: usize| SocketAddr::from(([127, 0, 0, 1], FIRST_PORT + index as u16));
        let join = (0..*nodes).map(|index| address(index).to_string());
        let name = format!("n{}", index + 1);
        let offer = WorkerOffer {
            label: name.clone(),
            slots: *slots,
            resources: resources.clone(),
            kinds: handlers.by_kind().keys().cloned().collect(),
            ..WorkerOffer::default()
        };
        let clock = Clock::rated();
        let settings = Settings {
            cluster: NAME.to_owned(),
            storage: Storage::Folder(self.folder.path().join(&offer.label)),
            transport: Transport::Memory { hub: self.hub.clone(), address: Some(address(index)) },
            join: if *nodes == 1 { Vec::new() } else { join.collect() },
            is_join_recalled: false,
            had_others: false,
            notes: actors::Notes::default(),
            known: Vec::new(),
            voters: None,
            profile: *profile,
            offer,
            gpu_ids,
            replace_after: REPLACE_AFTER,
            history: HistorySettings::default(),
            cron: api::cron::next,
            compaction: Compaction::default(),
            build: builder::build(),
            clock: clock.clone(),
        };
        let runtime = tokio::runtime::Handle::current();
        let handlers = Handlers::new(NAME.to_owned(), handlers.by_kind().clone(), runtime);
        let client_of_handlers = handlers.client();
        let handlers = Arc::new(Recorded::new(handlers, index, &self.recorder));
        let node_runtime = NodeRuntime::start(settings, handlers).await.map_err(start::node_runtime)?;
        tokio::spawn(self.recorder.clone().follow(index, node_runtime.mastership()));
        let client = Client::new(Arc::new(Recorded::new(Local::of(&node_runtime), index, &self.recorder)), *profile);
        client_of_handlers.set(client.clone()).expect("a node starts once");
        let hosts = Hosts::start(&client, &name, hosted.clone());
        let mut watch = JoinSet::new();
        watch.spawn(self.missing_kinds.clone().watch(client.clone()));
        Ok(Member { hosts, node: node_runtime.node(), clock, client, watch, state: State::Up(node_runtime) })
    }
}

impl Builder {
    /// Sets the number of nodes. The default is three.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the number of attempts that one node runs concurrently. The default is four.
    pub fn slots(mut self, slots: u32) -> Self {
        self.slots = slots;
        self
    }

    /// Lets each node offer an amount of `cpus`, `memory` in bytes, `gpus`, or a custom resource. The nodes do not
    /// detect any hardware, so a test behaves the same on all machines. Their GPUs are numbered from 0, and need not
    /// exist.
    pub fn resource(mut self, name: &str, amount: u64) -> Self {
        self.resources.set(name, amount);
        self
    }

    /// Sets the timing profile. The default is `Profile::DEV`.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Registers a task type on every node. `H` is the name of a function with [`#[task]`](macro@crate::task).
    ///
    /// [`Self::start`] fails if two different functions have the same name, such as `mail::send` and `sms::send`.
    pub fn task<H: TaskHandler + Default>(mut self) -> Self {
        self.handlers.task::<H>();
        self
    }

    /// Registers a handler on every node. An earlier handler for the same task type is replaced, with a warning.
    pub fn register<H: TaskHandler>(mut self, handler: H) -> Self {
        self.handlers.register(handler);
        self
    }

    /// Registers a handler for the task type `kind` on every node. Its input and output are raw bytes.
    pub fn register_raw(mut self, kind: impl Into<String>, handler: impl RawHandler) -> Self {
        self.handlers.register_raw(kind.into(), handler);
        self
    }

    /// Hosts durable actors of this type on every node.
    pub fn actor<A: DurableActor>(mut self, actor: A) -> Self {
        self.hosted.push(durable(actor));
        self
    }

    /// Offers to run this [singleton](crate::Builder::singleton) on every node.
    #[cfg(feature = "ractor-0-16")]
    pub fn singleton<A: ractor::Actor>(
        mut self,
        name: &str,
        make: impl Fn(protocol::Fence) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        self.hosted.push(singleton::hosted(name.into(), move |cx| make(cx.fence())));
        self
    }

    /// Offers to run this [singleton](crate::Builder::singleton_with) on every node.
    #[cfg(feature = "ractor-0-16")]
    pub fn singleton_with<A: ractor::Actor>(
        mut self,
        singleton: impl Into<singleton::Singleton>,
        make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        self.hosted.push(singleton::hosted(singleton.into(), make));
        self
    }

    /// Hosts these [sharded actors](crate::Builder::sharded) on every node.
    #[cfg(feature = "ractor-0-16")]
    pub fn sharded<A: ractor::Actor>(
        mut self,
        kind: impl Into<sharded::Sharded>,
        make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        self.hosted.push(sharded::hosted(kind.into(), make));
        self
    }

    /// Starts the nodes, and waits until one is master.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a node did not start. Nothing is left running.
    pub async fn start(self) -> Result<TestCluster, StartError> {
        if self.nodes == 0 || self.nodes > NODES_MAX {
            let why = format!("a test cluster has 1 to {NODES_MAX} nodes, not {}", self.nodes);
            return Err(StartError::new(Diagnostic::new(Code::Config, why)));
        }
        self.handlers.check().map_err(StartError::new)?;
        Hosted::check(&self.hosted).map_err(StartError::new)?;
        let folder = tempfile::tempdir().map_err(start_errors::thread)?;
        let (hub, members, recorder) = (Hub::new(), Vec::new(), Arc::default());
        let missing_kinds = MissingKinds::new(&self.handlers);
        let mut cluster = TestCluster { settings: self, hub, members, folder, recorder, missing_kinds };
        for index in 0..cluster.settings.nodes {
            let member = cluster.member(index).await?;
            cluster.members.push(member);
        }
        cluster.master().await;
        for member in &cluster.members {
            member.hosts.joined().await;
        }
        Ok(cluster)
    }
}

impl std::fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestCluster").field("nodes", &self.members.len()).finish_non_exhaustive()
    }
}

const NAME: &str = "test";

/// Only names for links in memory. No socket listens there.
const FIRST_PORT: u16 = 9_000;

const NODES_MAX: usize = 64;

/// Interval between two checks for a master.
const POLL: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests;
