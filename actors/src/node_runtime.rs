//! A node: its store, links and actors, started and stopped as a whole.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use protocol::durable::Durable;
use protocol::effects::{Effects, Local, Role};
use protocol::replica::{Figures, Replica, Status};
use protocol::state::Offer;
use protocol::version::Build;
use protocol::{ClusterId, Incarnation, Nanos, NodeId, Profile, SessionId, client, master, replica, worker};
use ractor::{Actor, ActorRef};
use security::{Keyring, Tls};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::actor_thread::{ActorThread, Built, Frozen};
use crate::client::ClientHandle;
use crate::clock::Clock;
use crate::connector::{self, MemberUpdate};
use crate::join_names::JoinAddresses;
use crate::links::cluster::Gate;
use crate::links::{self, Inbox, Links, cluster, memory};
use crate::machine_driver::MachineDriver;
use crate::outbound::{Outbound, Routes};
use crate::replica::{Mastership, Views};
use crate::store::{
    self, DiskStore, LogStore, MemoryStore, Note, Noting, StoreError, StoreEvent, StoreHandle, StoreThread,
};
use crate::supervisor::{Fatal, Stopping, Supervisor};
use crate::violations::Violations;
use crate::worker::{Duty, Executor};
use crate::{admission, clock, inbound};

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's name.
    pub cluster: String,
    /// Location of the node's data.
    pub storage: Storage,
    /// The network to the other nodes.
    pub transport: Transport,
    /// The join list, in the same order on every node. If it is empty, the node creates a cluster of its own.
    pub join: Vec<String>,
    /// True if no join list was given for this start, so the saved one of an earlier start is used.
    pub is_join_recalled: bool,
    /// True if the node knew other nodes before it restarted. It then belongs to their cluster, even if its own log is
    /// lost.
    pub had_others: bool,
    /// Small files that are written next to the log.
    pub notes: Notes,
    /// Addresses at which other nodes listened before the restart. They are asked whether this data folder is a copy in
    /// use.
    pub known: Vec<SocketAddr>,
    /// The wanted number of voters. Read only when this node creates a cluster.
    pub voters: Option<u8>,
    /// The timers.
    pub profile: Profile,
    /// The tasks that the node offers to run.
    pub offer: Offer,
    /// Time that a voter may be unreachable before another member replaces it.
    pub replace_after: Duration,
    /// Rules for snapshots: when to write one, and how many older log entries to keep.
    pub compaction: replica::Compaction,
    /// The build of this node, which the other nodes learn.
    pub build: Build,
    /// The clock of the node's timers.
    pub clock: Clock,
}

/// Small files of the data folder that the next start reads. If one cannot be written, the node stops.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    /// Files that are durable before the node opens its links.
    pub at_start: Vec<Note>,
    /// Files that are durable before the node reports that it is in a cluster.
    pub at_genesis: Vec<Note>,
}

/// Location of a node's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    /// A folder, which is created if it does not exist.
    Folder(PathBuf),
    /// Memory only. After a restart, the node has a new identity.
    Memory,
}

/// The network between the nodes.
#[derive(Clone)]
pub enum Transport {
    /// TCP.
    Tcp {
        /// The address to listen at. Port 0 picks a free port.
        listen: SocketAddr,
        /// The keys that encrypt all connections. Without them, connections are open.
        keyring: Option<Arc<Keyring>>,
        /// The address that other nodes use, if it is not the one to listen at.
        advertise: Option<SocketAddr>,
        /// True if unencrypted connections may leave the machine.
        insecure: bool,
    },
    /// Links inside this process, for tests.
    Memory {
        /// The network.
        hub: memory::Hub,
        /// The node's address on this network. `None` picks one.
        address: Option<SocketAddr>,
    },
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp { listen, advertise, keyring, insecure } => {
                let encrypted = keyring.is_some();
                write!(f, "Tcp({listen}, advertise: {advertise:?}, encrypted: {encrypted}, insecure: {insecure})")
            }
            Self::Memory { address, .. } => write!(f, "Memory({address:?})"),
        }
    }
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The timers of the profile contradict each other. The text says how.
    #[error("inconsistent profile: {0}")]
    Profile(String),
    /// The data folder cannot be opened or read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The links cannot be started, for example because the address is in use.
    #[error(transparent)]
    Links(#[from] cluster::StartError),
    /// The data folder belongs to another node than the credentials of the worker.
    #[error("the data folder belongs to node {found}, and the credentials of the worker to node {expected}")]
    OtherWorker {
        /// The node of the data folder.
        found: NodeId,
        /// The node of the credentials.
        expected: NodeId,
    },
    /// The data folder is a copy, and a process is running on the original.
    #[error("this data folder is a copy of that of node {node}, which runs at {at}")]
    Copy {
        /// The node.
        node: NodeId,
        /// The address of the running process.
        at: SocketAddr,
    },
    /// The system refused a thread or a timer.
    #[error("the system refused a thread or a timer: {0}")]
    System(#[from] std::io::Error),
}

/// A running node. If it is dropped, it stops without a leave message.
pub struct NodeRuntime {
    parts: Parts,
    actor_thread: ActorThread,
}

impl NodeRuntime {
    /// Starts a node and returns when it is running. [`NodeRuntime::mastership`] shows when it is in a cluster.
    ///
    /// # Errors
    ///
    /// [`StartError`], and nothing is left running.
    pub async fn start(settings: Settings, executor: Arc<dyn Executor>) -> Result<Self, StartError> {
        settings.profile.validate().map_err(StartError::Profile)?;
        let (actor_thread, parts) = ActorThread::start(async || begin(settings, executor).await, end).await?;
        Ok(Self { parts, actor_thread })
    }

    /// Returns the id of this node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.parts.node
    }

    /// Returns the incarnation of this process.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.parts.incarnation
    }

    /// Returns the address at which other nodes reach this one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.parts.address
    }

    /// Returns a watch of the addresses of the join list. They change when a host name has a new address.
    #[must_use]
    pub fn join_addresses(&self) -> watch::Receiver<JoinAddresses> {
        self.parts.join_addresses.clone()
    }

    /// Returns a handle for calls to the cluster, through this node.
    #[must_use]
    pub fn client(&self) -> ClientHandle {
        self.parts.client.clone()
    }

    /// Returns the status of the node and of its cluster, read in one step. `None` if the node has stopped.
    pub async fn status(&self) -> Option<Status> {
        self.probe().status().await
    }

    /// Returns a handle that reads the status without borrowing the node.
    #[must_use]
    pub fn probe(&self) -> Probe {
        Probe { replica: self.parts.replica.clone() }
    }

    /// Returns the exchange of the output of attempts with other nodes, if the transport has one.
    #[must_use]
    pub fn output(&self) -> Option<cluster::Output> {
        self.parts.outbound.links().output()
    }

    /// Returns a handle to the store, for checks that the disk still answers.
    #[must_use]
    pub fn store(&self) -> StoreHandle {
        self.parts.store.clone()
    }

    /// Returns a watch of the current leader and of this node's role.
    #[must_use]
    pub fn mastership(&self) -> watch::Receiver<Mastership> {
        self.parts.mastership.subscribe()
    }

    /// Blocks the thread of all actors until the returned value is dropped.
    pub fn freeze(&self) -> Frozen {
        self.actor_thread.freeze()
    }

    /// Passes an update about a member from membership to the node.
    pub fn tell(&self, update: MemberUpdate) {
        self.membership_feed().tell(update);
    }

    /// Returns a handle that passes updates about members to the node, and can be moved to another thread.
    #[must_use]
    pub fn membership_feed(&self) -> MembershipFeed {
        MembershipFeed { connector: self.parts.connector.clone() }
    }

    /// Returns a handle that passes inputs to the worker of this node.
    #[must_use]
    pub fn worker_feed(&self) -> WorkerFeed {
        WorkerFeed { outbound: self.parts.outbound.clone() }
    }

    /// Returns a view of the peers and of the worker session, for the nodes that watch this process.
    #[must_use]
    pub fn traces(&self) -> Traces {
        Traces { outbound: self.parts.outbound.clone(), duty: self.parts.duty.subscribe() }
    }

    /// Waits for the reason why this node must stop.
    pub fn fatal(&self) -> impl Future<Output = String> + Send + 'static {
        let fatal = self.parts.fatal.clone();
        async move { fatal.raised().await }
    }

    /// Stops the node gracefully.
    ///
    /// If the node leads, it first transfers its leadership. Then it takes no new work, waits at most `drain` for
    /// running attempts, stops the rest, and ends its sessions and links.
    ///
    /// `is_last` resolves when so many voters have left the cluster that no quorum can form again. From then on the
    /// node still waits for running attempts, but not for a new leader or for an answer.
    ///
    /// `last_calls` is awaited before the client closes, for at most half a second. The calls that it waits for still get
    /// their answers. Calls that take longer fail when the client closes.
    pub async fn shutdown(
        self,
        drain: Duration,
        is_last: impl Future<Output = ()>,
        last_calls: impl Future<Output = ()>,
    ) {
        let Self { parts, actor_thread } = self;
        parts.outbound.deliver(Local::Replica(replica::Input::Leave));
        let nothing_runs_in_vain = async {
            is_last.await;
            // The sender is in `parts`, so this cannot fail.
            let _ = parts.duty.subscribe().wait_for(|duty| duty.running == 0).await;
        };
        tokio::select! {
            () = leave(&parts, drain) => {}
            () = nothing_runs_in_vain => tracing::info!(
                target: "actors::host",
                "too few voters are left for a quorum: this node stops without waiting for a new leader"
            ),
        }
        let mut last_calls = pin!(last_calls);
        let is_quiet = tokio::time::timeout(LAST_CALLS, last_calls.as_mut()).await.is_ok();
        parts.client.close();
        tokio::time::sleep(GOODBYE).await;
        actor_thread.stop().await;
        if !is_quiet {
            last_calls.await;
        }
    }
}

/// Transfers leadership, ends the work of this node, and returns when the master knows.
async fn leave(parts: &Parts, drain: Duration) {
    hand_over(parts).await;
    parts.outbound.deliver(Local::Worker(worker::Input::Drain));
    let mut is_idle = parts.is_idle.subscribe();
    if tokio::time::timeout(drain, is_idle.wait_for(|idle| *idle)).await.is_err() {
        parts.outbound.deliver(Local::Worker(worker::Input::Stop));
        // The worker stops within `LAST_WORDS` and one election timeout. The limit here is longer, and ends the wait if
        // the thread of the actors is blocked.
        let _ = tokio::time::timeout(worker::LAST_WORDS + parts.patience * 2, is_idle.wait_for(|idle| *idle)).await;
    }
    // This node may still lead, or lead again, because no other node was able to. Another one may be able to by now.
    hand_over(parts).await;
}

/// The linked peers and the worker session of a node. Nodes on the same machine need them to end the session when
/// the node's process dies.
#[derive(Clone)]
pub struct Traces {
    outbound: Outbound,
    duty: watch::Receiver<Duty>,
}

impl Traces {
    /// Returns the nodes that are linked.
    #[must_use]
    pub fn peers(&self) -> Vec<NodeId> {
        let peers = self.outbound.links().peers();
        peers.into_iter().filter(|peer| peer.role == links::Role::Node).map(|peer| peer.node).collect()
    }

    /// Returns the session under which the node runs attempts, if it has one.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.duty.borrow().session
    }
}

/// Reads the status of a node.
#[derive(Clone)]
pub struct Probe {
    replica: ActorRef<crate::replica::Message>,
}

impl Probe {
    /// Returns the status of the node and of its cluster, read in one step. `None` if the node has stopped.
    pub async fn status(&self) -> Option<Status> {
        let (reply, status) = oneshot::channel();
        self.replica.cast(crate::replica::Message::Status(reply)).ok()?;
        status.await.ok()
    }

    /// Returns the numbers for the metrics, read in one step. `None` if the node does not hold the log or has stopped.
    pub async fn figures(&self) -> Option<Figures> {
        let (reply, figures) = oneshot::channel();
        self.replica.cast(crate::replica::Message::Figures(reply)).ok()?;
        figures.await.ok().flatten()
    }

    /// Returns a feed with the news of the tree. A node has one: an earlier feed gets no more news.
    #[must_use]
    pub fn follow_tree(&self) -> crate::TreeFeed {
        let feed = crate::TreeFeed::default();
        // If this fails, the node is stopping and has no news.
        let _ = self.replica.cast(crate::replica::Message::FollowTree(feed.clone()));
        feed
    }
}

impl Probe {
    /// Passes on an operator's order: create the cluster without the nodes at these places of the join list.
    pub fn found_without(&self, places: BTreeSet<usize>) {
        // If this fails, the node is stopping and creates no cluster.
        let input = replica::Input::FoundWithout { places };
        let _ = self.replica.cast(crate::replica::Message::Step(input, links::Credit::default()));
    }
}

/// Passes updates about members to a node.
#[derive(Clone)]
pub struct MembershipFeed {
    connector: ActorRef<connector::Message>,
}

impl MembershipFeed {
    /// Passes on one update.
    pub fn tell(&self, update: MemberUpdate) {
        // If this fails, the node is stopping and does not need the update.
        let _ = self.connector.cast(connector::Message::Update(update));
    }
}

/// Passes inputs to the worker of a node.
#[derive(Clone)]
pub struct WorkerFeed {
    outbound: Outbound,
}

impl WorkerFeed {
    /// Passes on one input. It is dropped if the node has stopped.
    pub fn tell(&self, input: worker::Input) {
        self.outbound.deliver(Local::Worker(input));
    }
}

/// The parts of a node that other threads may use.
#[derive(Clone)]
struct Parts {
    node: NodeId,
    incarnation: Incarnation,
    address: SocketAddr,
    outbound: Outbound,
    client: ClientHandle,
    store: StoreHandle,
    replica: ActorRef<crate::replica::Message>,
    connector: ActorRef<connector::Message>,
    join_addresses: watch::Receiver<JoinAddresses>,
    mastership: watch::Sender<Mastership>,
    /// Becomes true when the worker has finished its work and sent its leave message.
    is_idle: watch::Sender<bool>,
    duty: watch::Sender<Duty>,
    fatal: Fatal,
    /// The limit for a leadership transfer: one election timeout.
    patience: Duration,
}

/// The objects that live on the thread of the actors.
struct Inside {
    parts: Parts,
    links: Arc<dyn Links>,
    supervisor: ActorRef<Stopping>,
    store: StoreThread,
}

impl Built for Inside {
    type Outside = Parts;

    fn outside(&self) -> Parts {
        self.parts.clone()
    }
}

async fn begin(settings: Settings, executor: Arc<dyn Executor>) -> Result<Inside, StartError> {
    let (store, durable) = open_store(&settings)?;
    let worker = worker_of(&settings);
    if let Some(expected) = worker.filter(|worker| *worker != durable.node) {
        return Err(StartError::OtherWorker { found: durable.node, expected });
    }
    let identity = identity(&settings, &durable);
    let tls = match &settings.transport {
        Transport::Tcp { keyring: Some(keyring), .. } => Some(cluster::encryption(keyring.clone(), &identity)),
        Transport::Tcp { keyring: None, .. } | Transport::Memory { .. } => None,
    };
    let known = known(&settings).await;
    refuse_copy(&settings, &identity, tls.as_ref(), &known).await?;
    // Not earlier: until the store was open, the folder could belong to another process.
    settings.notes.at_start.iter().try_for_each(Note::write)?;
    let store = Box::new(Noting { store, at_genesis: settings.notes.at_genesis.clone() });
    let (node, incarnation) = (durable.node, durable.incarnation);
    let workers = watch::Sender::new(None);
    let (requests, wanted) = mpsc::channel(admission::REQUESTS_MAX);
    let (gate, known_workers) = (Gate { workers: workers.subscribe(), requests }, workers.subscribe());
    let (links, inbox) = open_links(&settings, identity.clone(), tls.clone(), gate).await?;
    let fatal = Fatal::new();

    let late = Arc::new(OnceLock::new());
    let store = StoreThread::start(store, on_store(Arc::clone(&late)))?;
    let clock = settings.clock.clone();
    let outbound = Outbound::new(node, incarnation, clock.clone(), Arc::clone(&links), Some(store.handle()));
    assert!(late.set(outbound.clone()).is_ok(), "set once");

    let now = clock.now();
    let Settings {
        cluster,
        join,
        is_join_recalled,
        had_others,
        voters,
        profile,
        mut offer,
        replace_after,
        compaction,
        build,
        ..
    } = settings;
    offer.labels.insert(Build::LABEL.to_owned(), build.to_label());
    let mastership = watch::Sender::new(Mastership { cluster: durable.cluster(), ..Mastership::default() });
    let is_idle = watch::Sender::new(false);
    let is_forgetful = matches!(settings.storage, Storage::Memory);
    // A node that was in a cluster waits for that cluster and does not create one. But if the operator gives a new join
    // list of several addresses, they may create a cluster if there is none.
    let was_with_others = had_others && (join.len() <= 1 || is_join_recalled);
    let has_given_up = matches!(&settings.storage, Storage::Folder(folder) if store::has_given_up(folder));
    let is_left_behind = durable.genesis.is_none() && (was_with_others || has_given_up);
    let mut replica = Replica::new(
        replica::Config {
            node,
            profile,
            name: cluster,
            join: join.clone(),
            voters,
            seed: rand::random(),
            cluster: ClusterId(rand::random()),
            replace_after,
            is_forgetful,
            compaction,
            speaks: build.speaks,
        },
        durable,
        now,
    );
    if is_left_behind {
        tracing::warn!(
            target: "actors::host",
            "this node was in a cluster and has no log: it waits for the other nodes, and creates no cluster while its \
             data folder has a file `members` or `*.damaged-*`"
        );
    }
    // The cluster of a worker exists, because it has issued the certificate.
    if is_left_behind || worker.is_some() {
        replica.step(now, replica::Input::ClusterExists, &mut Effects::new());
    }
    let violations = Violations::new(match &settings.storage {
        Storage::Folder(folder) => Some(folder.as_path()),
        Storage::Memory => None,
    });
    let views =
        Views { mastership: mastership.clone(), links: Arc::clone(&links), fatal: fatal.clone(), workers, violations };
    let master = master::Mastership::new(node, profile);
    let worker = worker::Worker::new(worker::Config { node, incarnation, offer, profile }, now);
    let client = client::Client::new(client_config(node, true, profile, now));

    let (supervisor, _) = Supervisor::spawn(None, Supervisor, fatal.clone()).await.expect("it cannot fail to begin");
    let parent = || supervisor.get_cell();
    let arguments =
        crate::replica::Arguments { driver: MachineDriver::new(replica, outbound.clone())?, views: views.clone() };
    let (replica, _) = spawned(Actor::spawn_linked(None, crate::replica::ReplicaActor, arguments, parent()).await);
    let arguments = MachineDriver::new(master, outbound.clone())?;
    let (master, _) = spawned(Actor::spawn_linked(None, crate::master::Master, arguments, parent()).await);
    let duty = watch::Sender::new(Duty::default());
    let driver = MachineDriver::new(worker, outbound.clone())?;
    let arguments = crate::worker::Arguments { driver, executor, is_idle: is_idle.clone(), duty: duty.clone() };
    let (worker, _) = spawned(Actor::spawn_linked(None, crate::worker::Worker, arguments, parent()).await);
    let arguments = MachineDriver::new(client, outbound.clone())?;
    let (client, _) = spawned(Actor::spawn_linked(None, crate::client::Client, arguments, parent()).await);
    outbound.connect(Routes {
        replica: Some(replica.clone()),
        master: Some(master),
        worker: Some(worker),
        client: client.clone(),
    });
    let (known_addresses, join_addresses) = watch::channel(JoinAddresses::default());
    let arguments =
        connector::Arguments { outbound: outbound.clone(), node, fatal: fatal.clone(), join, known_addresses };
    let (connector, _) = spawned(Actor::spawn_linked(None, connector::Connector, arguments, parent()).await);
    tokio::spawn(pass_on_part(mastership.subscribe(), connector.clone()));
    let inbound = tokio::spawn(inbound::run(
        node,
        inbox,
        outbound.clone(),
        Some(connector.clone()),
        inbound::ProcessKind::Node(views),
    ));
    tokio::spawn(look_for_original(identity, tls, known, Arc::clone(&links), fatal.clone()));
    let deaf = fatal.clone();
    tokio::spawn(async move {
        // The task ends by itself when the links are shut down. After a panic, the node would receive nothing, so it
        // must stop.
        if let Err(error) = inbound.await
            && error.is_panic()
        {
            deaf.raise(format!("the task that receives messages failed: {error}"));
        }
    });
    outbound.wake_all();

    let address = links.address();
    let client = ClientHandle::new(client);
    if let Transport::Tcp { keyring: Some(keyring), .. } = &settings.transport {
        tokio::spawn(admission::run(wanted, known_workers, client.clone(), keyring.clone()));
    }
    let patience = profile.election_timeout;
    let parts = Parts {
        node,
        incarnation,
        address,
        outbound,
        client,
        store: store.handle(),
        replica,
        connector,
        join_addresses,
        mastership,
        is_idle,
        duty,
        fatal,
        patience,
    };
    Ok(Inside { parts, links, supervisor, store })
}

/// Closes the links with a leave message, then stops the actors, then the store. In this order, nothing is acknowledged
/// without the store.
async fn end(inside: Inside) {
    let Inside { parts, links, supervisor, store } = inside;
    let _ = supervisor.cast(Stopping);
    links.shutdown().await;
    let _ = supervisor.stop_and_wait(None, Some(STOP_MAX)).await;
    drop(parts);
    drop(store);
}

/// Opens and reads the store.
///
/// A damaged log is replaced by an empty one, and the node gets a new identity (F2). This happens only if other nodes
/// may hold the lost entries: some are known from the join list or from before the restart, and this node was not the
/// only voter. Otherwise the node would create an empty cluster, and the loss would not be noticed.
fn open_store(settings: &Settings) -> Result<(Box<dyn LogStore>, Durable), StoreError> {
    let worker = worker_of(settings);
    let fresh = || worker.unwrap_or_else(|| NodeId(rand::random_range(1..=u64::MAX)));
    match &settings.storage {
        Storage::Folder(folder) if settings.join.len() > 1 || settings.had_others => {
            let (store, durable, replaced) =
                store::open_or_replace(folder, clock::unix_ms(), settings.join.len() > 1, fresh)?;
            if let Some(replaced) = replaced {
                tracing::error!(
                    target: "actors::host",
                    "{replaced}; this node joins again as {}, with an empty log",
                    durable.node
                );
            }
            Ok((Box::new(store), durable))
        }
        Storage::Folder(folder) => {
            let mut store = DiskStore::open(folder, clock::unix_ms(), fresh())?;
            let durable = store.load()?;
            Ok((Box::new(store), durable))
        }
        Storage::Memory => {
            let mut store = MemoryStore::new(fresh(), Incarnation(clock::unix_ms()));
            let durable = store.load()?;
            Ok((Box::new(store), durable))
        }
    }
}

/// Returns the addresses of other nodes, from the join list and from before the restart. Leaves out those to which this
/// node must not connect.
async fn known(settings: &Settings) -> BTreeSet<SocketAddr> {
    let Transport::Tcp { insecure, keyring, .. } = &settings.transport else { return BTreeSet::new() };
    let mut known: BTreeSet<SocketAddr> = settings.known.iter().copied().collect();
    let mut names: JoinSet<Option<SocketAddr>> = settings
        .join
        .iter()
        .cloned()
        .map(|name| async move { tokio::net::lookup_host(name).await.ok()?.next() })
        .collect();
    // A name that cannot be resolved yet delays the start by at most `LOOKUP_MAX`. A copy is also noticed when the node
    // connects later.
    let lookup = async {
        while let Some(found) = names.join_next().await {
            known.extend(found.ok().flatten());
        }
    };
    let _ = tokio::time::timeout(LOOKUP_MAX, lookup).await;
    known.retain(|addr| *insecure || keyring.is_some() || addr.ip().is_loopback());
    known
}

/// Returns an error if the other nodes know of another process with the identity of this node.
async fn refuse_copy(
    settings: &Settings,
    identity: &links::Identity,
    tls: Option<&Arc<Tls>>,
    known: &BTreeSet<SocketAddr>,
) -> Result<(), StartError> {
    let Transport::Tcp { listen, advertise, .. } = settings.transport else { return Ok(()) };
    let own = advertise.unwrap_or(listen);
    match cluster::find_original(identity, own, None, tls, known.iter().copied()).await {
        Some(at) => Err(StartError::Copy { node: identity.node, at }),
        None => Ok(()),
    }
}

/// Repeats the search for another process with this identity until another node is linked.
///
/// At the start, maybe no node could answer. Gossip does not answer a copy, so without this search the copy would wait
/// forever and not report why.
async fn look_for_original(
    identity: links::Identity,
    tls: Option<Arc<Tls>>,
    known: BTreeSet<SocketAddr>,
    links: Arc<dyn Links>,
    fatal: Fatal,
) {
    while !known.is_empty() && !links.peers().iter().any(|peer| peer.role == links::Role::Node) {
        tokio::time::sleep(LOOK_AGAIN).await;
        let known = known.iter().copied();
        if let Some(at) = cluster::find_original(&identity, links.address(), None, tls.as_ref(), known).await {
            let node = identity.node;
            return fatal.raise(StartError::Copy { node, at }.to_string());
        }
    }
}

/// Returns the id of this node if it is a worker that has joined with a token. The id then follows from its key.
fn worker_of(settings: &Settings) -> Option<NodeId> {
    match &settings.transport {
        Transport::Tcp { keyring: Some(keyring), .. } => keyring.worker().map(NodeId),
        Transport::Tcp { keyring: None, .. } | Transport::Memory { .. } => None,
    }
}

fn identity(settings: &Settings, durable: &Durable) -> links::Identity {
    links::Identity {
        cluster_name: settings.cluster.clone(),
        cluster: durable.cluster(),
        node: durable.node,
        incarnation: durable.incarnation,
        role: if worker_of(settings).is_some() { links::Role::Worker } else { links::Role::Node },
    }
}

async fn open_links(
    settings: &Settings,
    identity: links::Identity,
    tls: Option<Arc<Tls>>,
    gate: Gate,
) -> Result<(Arc<dyn Links>, Inbox), StartError> {
    Ok(match &settings.transport {
        Transport::Tcp { listen, advertise, insecure, .. } => {
            let (listen, advertise, insecure) = (*listen, *advertise, *insecure);
            let config = cluster::Config { identity, listen, advertise, secret: None, tls, insecure };
            let (links, inbox) = cluster::start(config).await?;
            links.open_gate(gate);
            (links as Arc<dyn Links>, inbox)
        }
        Transport::Memory { hub, address } => {
            let (links, inbox) = hub.join(identity, *address);
            (Arc::new(links) as Arc<dyn Links>, inbox)
        }
    })
}

/// Transfers leadership if this node leads, so that the cluster is hardly interrupted. If no other node can lead, each
/// of two attempts takes a little longer than an election timeout.
async fn hand_over(parts: &Parts) {
    let mut mastership = parts.mastership.subscribe();
    // The first transfer target may be stopping as well and not answer. The second attempt then picks another one.
    for _ in 0..2 {
        if mastership.borrow_and_update().role != Role::Leader {
            return;
        }
        let status = Probe { replica: parts.replica.clone() }.status().await;
        if status.is_none_or(|status| status.heard.len() < 2) {
            return;
        }
        parts.outbound.deliver(Local::Replica(replica::Input::Transfer { to: None }));
        let handed = mastership.wait_for(|now| now.role != Role::Leader);
        // The replica gives up after one election timeout. This wait is a little longer.
        let _ = tokio::time::timeout(parts.patience * 5 / 4, handed).await;
    }
    if mastership.borrow().role == Role::Leader {
        tracing::info!(target: "actors::host", "leadership was not transferred: no other node has taken over");
    }
}

/// Tells the actor `Connector` whether this node votes, learns or holds no log. Begins when the node is in a cluster,
/// and repeats it after each change.
async fn pass_on_part(mut mastership: watch::Receiver<Mastership>, connector: ActorRef<connector::Message>) {
    let mut told = None;
    loop {
        let now = *mastership.borrow_and_update();
        let part = (now.cluster != ClusterId::NONE).then_some(now.part);
        if let Some(part) = part.filter(|_| part != told) {
            told = Some(part);
            if connector.cast(connector::Message::Part(part)).is_err() {
                return;
            }
        }
        if mastership.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the callback that passes events of the store to the replica, directly from the store's thread.
fn on_store(outbound: Arc<OnceLock<Outbound>>) -> Box<dyn Fn(StoreEvent) + Send> {
    Box::new(move |event| {
        let input = match event {
            StoreEvent::Persisted { seq } => replica::Input::Persisted { seq },
            StoreEvent::Image(done) => replica::Input::ImageDone(done),
            StoreEvent::Failed { message } => replica::Input::StorageFailed { why: message },
        };
        outbound.get().expect("nothing is persisted before this is set").deliver(Local::Replica(input));
    })
}

/// Returns the configuration of a client, inside a node or outside.
pub(crate) fn client_config(node: NodeId, local_replica: bool, profile: Profile, now: Nanos) -> client::Config {
    client::Config {
        node,
        local_replica,
        ttl: profile.session * 10,
        patience: profile.election_timeout * 2,
        // A random start, so that the numbers of an earlier process of this node are not used again. At least half of
        // the range is left.
        first_number: rand::random_range(1..=u64::MAX / 2),
        now,
    }
}

/// Unwraps an actor that was started. Starting it cannot fail, because everything that can fail is done before.
fn spawned<T, E: std::fmt::Debug>(result: Result<T, E>) -> T {
    result.expect("an unnamed actor whose beginning cannot fail")
}

/// Pause between two searches for another process with this identity, while no node is linked.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// Limit for resolving the join list before the node starts.
const LOOKUP_MAX: Duration = Duration::from_secs(1);

/// Time in which the last calls get their answers. Without a quorum, there may be none.
const LAST_CALLS: Duration = Duration::from_millis(500);

/// Time to send the end of the client's sessions. If that is too short, the sessions expire instead.
const GOODBYE: Duration = Duration::from_millis(20);

/// Limit for stopping the actors. After it, their thread ends without them.
const STOP_MAX: Duration = Duration::from_secs(2);
