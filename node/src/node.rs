//! A node: the part of a process that belongs to a cluster. It is started and stopped as a whole.
//!
//! ```no_run
//! use tenure::prelude::*;
//!
//! #[task]
//! async fn greet(name: String) -> Result<String, TaskError> {
//!     Ok(format!("hello, {name}"))
//! }
//!
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let list = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"];   // the same on every node
//! let node = Node::builder("orders")
//!     .data_dir("./data-1").listen("127.0.0.1:7001").http("127.0.0.1:8001")
//!     .join(list).label("name", "n1").slots(8)
//!     .task::<greet>()
//!     .start().await?;
//! node.ready().await;
//! let handle = node.client().submit::<greet>("Ada".to_owned()).await?;
//! println!("{}", handle.result().await?);
//! node.shutdown(std::time::Duration::from_secs(20)).await;
//! # Ok(())
//! # }
//! ```
//!
//! # Invariants
//!
//! * Handlers run on the runtime on which the node was started. Leases, heartbeats and HTTP run on their own threads,
//!   so a handler cannot delay them.
//! * [`Node::shutdown`] sends a leave message to the other nodes; dropping a node does not. Its handlers stop in both
//!   cases.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actors::links::cluster::Output;
use actors::{
    ClientHandle, Clock, Done, Executor, KeptSession, Mastership, MemberUpdate, NodeRuntime, Notes, Probe, Settings,
    Storage, Transport,
};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use membership::Membership;
use protocol::client::Work;
use protocol::effects::Part;
use protocol::replica::{Compaction, Figures, Status};
use protocol::state::{Answer, Offer, OpenSession};
use protocol::version::{Build, Version};
use protocol::worker::{AbortCause, Run};
use protocol::{ClusterId, Fence, Incarnation, NodeId, Profile, SessionId};
use security::{JoinToken, Keyring, audit};
use tokio::sync::watch;

use crate::attached::Attachments;
use crate::client::{self, Backend, Client};
use crate::diagnostic::{Code, Diagnostic};
use crate::error::{Error, StartError};
use crate::executor::Handlers;
use crate::folder::NameFile;
use crate::http::{Server, protection};
use crate::http_types::Secret;
use crate::http_workers::HttpWorkers;
use crate::join_list::{Beginning, JoinList};
use crate::member_file::{self, MemberFile};
use crate::members::{Members, Sightings};
use crate::node_access::{Identity, Member, NodeAccess, Presence, short};
use crate::ports;
use crate::process_watch::{Look, WatchClient};
use crate::readiness;
use crate::readiness_state::{DISK_MAX, Readiness};
use crate::service_thread::ServiceThread;
use crate::task::RawHandler;
use crate::task_logs::{self, TaskLogs};
use crate::{address, gossip, joining, process_watch, secrets, start, timekeeper, waiting, zookeeper};

/// A running node.
///
/// ```
/// # use std::time::Duration;
/// # use tenure::prelude::*;
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder("orders").ephemeral().start().await?;
/// node.ready().await; // waits until the node is in a cluster with a working master
/// node.client().kv().put("greeting", "hello").await?;
/// node.shutdown(Duration::from_secs(20)).await; // finishes or hands back its tasks, and leaves the cluster
/// # Ok(())
/// # }
/// ```
pub struct Node {
    inside: Arc<Inside>,
    node_runtime: NodeRuntime,
    server: Option<Server>,
    zookeeper: Option<zookeeper::Serving>,
    _service_thread: ServiceThread,
}

/// Checked settings of a node that is about to start.
pub(crate) struct Plan {
    pub(crate) cluster: String,
    pub(crate) storage: Storage,
    pub(crate) listen: SocketAddr,
    pub(crate) advertise: Option<SocketAddr>,
    pub(crate) http: Option<protection::Settings>,
    pub(crate) advertise_http: Option<SocketAddr>,
    /// The port for the clients of ZooKeeper.
    pub(crate) zookeeper: Option<zookeeper::Bound>,
    pub(crate) join: Vec<String>,
    pub(crate) voters: Option<u8>,
    pub(crate) offer: Offer,
    pub(crate) profile: Profile,
    pub(crate) handlers: BTreeMap<String, Arc<dyn RawHandler>>,
    pub(crate) keyring: Option<Arc<Keyring>>,
    pub(crate) join_token: Option<PathBuf>,
    pub(crate) is_insecure: bool,
    pub(crate) replace_after: Duration,
    pub(crate) compaction: Compaction,
    pub(crate) build: Build,
    pub(crate) task_logs: task_logs::Limits,
    pub(crate) is_tracing: bool,
}

/// The state of a node that its HTTP server can read.
struct Inside {
    identity: Identity,
    client: Client,
    probe: Probe,
    membership: Membership,
    mastership: watch::Receiver<Mastership>,
    sightings: Arc<Sightings>,
    is_leaving: AtomicBool,
    join: Vec<String>,
    readiness: Readiness,
    keyring: Option<Arc<Keyring>>,
    http_workers: Arc<HttpWorkers>,
    task_logs: TaskLogs,
    output: Option<Output>,
    read_only_since: OnceLock<std::time::Instant>,
}

impl Node {
    /// Starts a node. The future is boxed here, because a program that embeds a node would otherwise compile all of its
    /// asynchronous code once more.
    pub(crate) fn start(plan: Plan) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::begin(plan).boxed()
    }

    async fn begin(mut plan: Plan) -> Result<Self, StartError> {
        let service_thread = ServiceThread::start().map_err(start::thread)?;
        let kinds: BTreeSet<String> = plan.offer.kinds.clone();
        let runtime = tokio::runtime::Handle::current();
        let (attachments, orders) = Attachments::new();
        let http_workers = Arc::new(HttpWorkers::new(&plan.offer));
        let handlers = Handlers::new(plan.cluster.clone(), plan.handlers, runtime).tracing(plan.is_tracing);
        let log_folder = match &plan.storage {
            Storage::Folder(folder) => Some(folder.join("task-logs")),
            Storage::Memory => None,
        };
        let task_logs = TaskLogs::start(log_folder, plan.task_logs).map_err(start::thread)?;
        let handlers = handlers.attached(attachments).relaying_to(Arc::clone(&http_workers));
        let handlers = Arc::new(handlers.logging_to(task_logs.clone()));
        if let Storage::Folder(folder) = &plan.storage {
            actors::store::complete_recovery(folder).map_err(|error| start::node_runtime(error.into()))?;
        }
        let folder = match &plan.storage {
            Storage::Folder(folder) => Some(folder.as_path()),
            Storage::Memory => None,
        };
        let name_file = folder.map(NameFile::new);
        name_file.as_ref().map_or(Ok(()), |file| file.check(&plan.cluster)).map_err(StartError::new)?;
        let credentials = match plan.keyring {
            Some(_) => None,
            None => joining::open(&plan.cluster, folder, plan.join_token.take(), &plan.offer.label)
                .await
                .map_err(StartError::new)?,
        };
        if let Some(credentials) = &credentials {
            plan.keyring = Some(credentials.keyring(&plan.cluster).map_err(StartError::new)?);
            if plan.join.is_empty() {
                plan.join.clone_from(&credentials.addresses);
            }
        }
        let member_file = folder.map(MemberFile::new);
        let known = member_file.as_ref().map_or_else(Vec::new, MemberFile::read);
        let beginning = Beginning::new(folder, JoinList { addresses: plan.join, voters: plan.voters });
        let JoinList { addresses: join, voters } = beginning.list;
        // Gossip must use the same port as the links, because other nodes expect it there. If the port is 0, one free
        // port is reserved for both, until membership binds it.
        let (listen, reserved) = if plan.listen.port() == 0 {
            let held = ports::hold(plan.listen.ip()).map_err(|error| start::no_port(&error))?;
            (held.address, Some(held.datagrams))
        } else {
            (plan.listen, None)
        };
        let advertise = plan.advertise.map(|addr| address::with_port(addr, listen.port()));
        let settings = Settings {
            cluster: plan.cluster.clone(),
            storage: plan.storage,
            transport: Transport::Tcp { listen, advertise, keyring: plan.keyring.clone(), insecure: plan.is_insecure },
            join: join.clone(),
            is_join_recalled: beginning.is_recalled,
            had_others: !known.is_empty() || beginning.is_damaged,
            known: known.iter().map(|known| known.link).collect(),
            notes: Notes {
                at_start: beginning.note.into_iter().collect(),
                at_genesis: name_file.iter().map(|file| file.note(&plan.cluster)).collect(),
            },
            voters,
            profile: plan.profile,
            offer: plan.offer.clone(),
            replace_after: plan.replace_after,
            compaction: plan.compaction,
            build: plan.build,
            clock: Clock::default(),
        };
        let client_of_handlers = handlers.client();
        let node_runtime = NodeRuntime::start(settings, handlers).await.map_err(start::node_runtime)?;
        let worker_feed = node_runtime.worker_feed();
        http_workers.connect(move |input| worker_feed.tell(input));
        let http = plan.http.as_ref().and_then(|http| http.listener.local_addr().ok());
        let link = node_runtime.address();
        let http = http.map(|http| address::advertised_http(http, plan.advertise_http, link));
        let name = if plan.offer.label.is_empty() { short(node_runtime.node()) } else { plan.offer.label };
        let identity = Identity {
            node: node_runtime.node(),
            incarnation: node_runtime.incarnation(),
            cluster: plan.cluster,
            name,
            link,
            http,
            kinds,
            is_forgetful: member_file.is_none(),
        };
        let mut keys = plan.keyring.as_ref().map(|keyring| keyring.subscribe());
        let tags = gossip::tags(&identity, ClusterId::NONE, Part::Outside, secrets::tag(keys.as_mut()));
        let mut names = node_runtime.join_addresses();
        // A slow name server delays this by two seconds at most. An error means that the node has stopped already.
        let found = names.wait_for(|names| names.is_complete).await.map(|names| names.clone()).unwrap_or_default();
        let settings = gossip::Settings {
            profile: plan.profile,
            listen,
            join: &found,
            known: &known,
            keyring: plan.keyring.as_ref(),
            is_insecure: plan.is_insecure,
        };
        drop(reserved);
        let (membership, events) = gossip::start(&identity, &settings, tags)?;
        if let (Some(credentials), Some(keyring)) = (credentials, &plan.keyring) {
            let links = found.addresses.iter().copied().chain(known.iter().map(|known| known.link)).collect();
            let keep = joining::keep(credentials, Arc::clone(keyring), membership.clone(), links);
            service_thread.handle().spawn(keep);
        }
        let membership_feed = node_runtime.membership_feed();
        known.iter().for_each(|known| membership_feed.tell(MemberUpdate::Was { node: known.node, link: known.link }));
        service_thread.handle().spawn(gossip::follow_names(names, known, membership.clone()));
        let sightings = Arc::new(Sightings::new(&membership));
        service_thread.handle().spawn(gossip::pass_on(
            events,
            membership.clone(),
            node_runtime.membership_feed(),
            node_runtime.mastership(),
            Arc::clone(&sightings),
        ));
        if let Some(member_file) = member_file {
            let changes = sightings.members(&membership);
            service_thread.handle().spawn(member_file::keep(
                member_file,
                membership.clone(),
                changes,
                node_runtime.mastership(),
            ));
        }
        let show = gossip::show(identity.clone(), node_runtime.mastership(), keys, membership.clone());
        service_thread.handle().spawn(show);
        if let Some(file) = name_file {
            service_thread.handle().spawn(sign(file, identity.cluster.clone(), node_runtime.mastership()));
        }
        let client = Client::new(Arc::new(Local::of(&node_runtime).watched(&node_runtime)), plan.profile);
        client_of_handlers.set(client.clone()).expect("a node starts once");
        service_thread.handle().spawn(orders.serve(client.clone()));
        service_thread.handle().spawn(timekeeper::keep(client.clone(), identity.node, node_runtime.mastership()));
        match process_watch::WatchServer::open(identity.node) {
            Ok(server) => drop(service_thread.handle().spawn(server.serve(client.clone()))),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot watch client processes on this machine: their sessions end only when they expire"
                )
            }
        }
        let is_leaving = AtomicBool::new(false);
        let (probe, mastership, readiness) =
            (node_runtime.probe(), node_runtime.mastership(), Readiness::new(Some(node_runtime.store())));
        let output = node_runtime.output();
        if let Some(output) = &output {
            let logs = task_logs.clone();
            output.serve(move |asked| {
                let logs = logs.clone();
                async move { logs.read(asked.attempt, asked.offset, asked.wait).await }
            });
        }
        let inside = Arc::new(Inside {
            identity,
            client,
            probe,
            membership,
            mastership,
            sightings,
            is_leaving,
            join,
            readiness,
            keyring: plan.keyring.clone(),
            http_workers,
            task_logs,
            output,
            read_only_since: OnceLock::new(),
        });
        let node: Arc<dyn NodeAccess> = inside.clone();
        service_thread.handle().spawn(waiting::say(Arc::downgrade(&node)));
        let zookeeper = plan.zookeeper.map(|port| port.serve(node.clone(), &node_runtime, plan.profile));
        let zookeeper = zookeeper.transpose().map_err(start::thread)?;
        let server = match plan.http {
            Some(http) => Some(Server::start(http, node, plan.keyring, service_thread.handle())?),
            None => None,
        };
        Ok(Self { inside, node_runtime, server, zookeeper, _service_thread: service_thread })
    }

    /// Lets the HTTP server answer every read from the data of this node, and refuse every write.
    #[doc(hidden)]
    pub fn serve_only_reads(&self) {
        self.inside.read_only_since.get_or_init(std::time::Instant::now);
    }

    /// Returns a client that sends its calls through this node.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// node.client().kv().put("greeting", "hello").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn client(&self) -> Client {
        self.inside.client.clone()
    }

    /// Returns the node's id. It is random, and stays the same as long as the data folder exists.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// println!("node {}, incarnation {}", node.id(), node.incarnation());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.inside.identity.node
    }

    /// Returns the incarnation: the number of this run of the node. It grows with every restart.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// println!("node {}, incarnation {}", node.id(), node.incarnation());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.inside.identity.incarnation
    }

    /// Returns the node's name, for display.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// println!("its name is {}", node.name());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn name(&self) -> &str {
        &self.inside.identity.name
    }

    /// Returns the address at which other nodes and [`Client::connect`] reach this node.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// println!("others join with --join {}", node.address());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.inside.identity.link
    }

    /// Returns the address of the node's HTTP server, if it has one.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// if let Some(http) = node.http_address() {
    ///     println!("curl http://{http}/v1/status");
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.server.as_ref().map(Server::address)
    }

    /// Returns the address at which the node answers the clients of ZooKeeper, if it does.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # fn example(node: Node) {
    /// if let Some(address) = node.zookeeper_address() {
    ///     println!("zkCli.sh -server {address}");
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn zookeeper_address(&self) -> Option<SocketAddr> {
        self.zookeeper.as_ref().map(|serving| serving.address)
    }

    /// Returns the members that this node sees, itself included, as a snapshot or as a stream that begins with one. The
    /// list is a hint and may be out of date. No lock or other right depends on it.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// for member in node.members().snapshot() {
    ///     println!("{} at {}", member.name, member.link);
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn members(&self) -> Members {
        self.inside.sightings.members(&self.inside.membership)
    }

    /// Returns the node's view of the cluster, read in one step, or `None` if its control plane does not answer.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) {
    /// if let Some(status) = node.status().await {
    ///     println!("{:?} in epoch {}, {} entries applied", status.role, status.epoch, status.applied);
    /// }
    /// # }
    /// ```
    pub async fn status(&self) -> Option<Status> {
        self.inside.status().await
    }

    /// Waits until this node is in a cluster that has a working master. From then on, the cluster answers requests
    /// through this node. Cancellation safe.
    ///
    /// The node may not be a voter yet, and may not hold the data yet. [`Node::seated`] waits for that, too.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// node.ready().await;
    /// println!("the cluster accepts writes");
    /// # Ok(()) }
    /// ```
    pub async fn ready(&self) {
        loop {
            match self.status().await {
                Some(status) if status.cluster != ClusterId::NONE && status.leader.is_some() && status.master_fresh => {
                    return;
                }
                _ => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Waits until this node has its final role and the data. It is then a voter that holds all committed data, or no
    /// voter's place is free for it. Do not replace another machine of the cluster before that. Cancellation safe.
    ///
    /// `/readyz` and `tenure status --exit-when-ready` check the same conditions. The wait may take minutes: a voter
    /// that does not answer keeps its place for some time ([`Builder::replace_after`](crate::Builder::replace_after)),
    /// and a node that could replace it waits until then.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// node.seated().await;
    /// println!("the next machine may be replaced");
    /// # Ok(()) }
    /// ```
    pub async fn seated(&self) {
        while readiness::checks(&*self.inside, DISK_MAX).await.iter().any(|check| check.failure.is_some()) {
            tokio::time::sleep(SEAT_POLL).await;
        }
    }

    /// Waits until this node cannot continue, and returns the reason: its disk failed, it does not belong to the
    /// cluster that it found, or another process runs with its identity. Then shut the node down. Cancellation safe.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// tokio::select! {
    ///     why = node.fatal() => eprintln!("it stopped by itself: {why}"),
    ///     _ = tokio::signal::ctrl_c() => {}
    /// }
    /// # Ok(()) }
    /// ```
    pub fn fatal(&self) -> impl Future<Output = String> + Send + 'static {
        self.node_runtime.fatal()
    }

    /// Waits until an operator has removed this node from the cluster. Then shut the node down. Cancellation safe.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// # use std::time::Duration;
    /// node.removed().await;
    /// node.shutdown(Duration::from_secs(20)).await; // an operator has removed it
    /// # Ok(()) }
    /// ```
    pub fn removed(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut mastership = self.node_runtime.mastership();
        async move {
            if mastership.wait_for(|now| now.is_removed).await.is_err() {
                // The node is stopping in any case.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Reads the files of [`Builder::secret_file`](crate::Builder::secret_file) and
    /// [`Builder::certificates`](crate::Builder::certificates) again. New connections and datagrams use the new content,
    /// and links to other nodes stay open.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) {
    /// if let Err(error) = node.reload_secret() {
    ///     eprintln!("the old secret stays in use: {}", error.message);
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// If a file cannot be used, or if the node has no secret. Then nothing changes.
    pub fn reload_secret(&self) -> Result<(), Diagnostic> {
        let keyring = self.inside.keyring.as_ref();
        let keyring = keyring.ok_or_else(|| Diagnostic::new(Code::Config, "this node was started without a secret"))?;
        let before = keyring.keys().ids();
        keyring.reload().map_err(|error| secrets::explain(&error))?;
        let secrets = keyring.keys().ids();
        if secrets != before {
            audit::record(&audit::Event::SecretsChanged { secrets });
        }
        Ok(())
    }

    /// Shuts the node down gracefully: it accepts no more work, waits at most `drain` for running attempts, stops the
    /// others, and leaves the cluster.
    ///
    /// A stopped attempt sees [`TaskCx::cancelled`](crate::TaskCx::cancelled), and its future is dropped shortly after.
    /// A command has up to 1.6 s to end. The task then runs again on another node; a graceful shutdown does not count
    /// as the death of a worker. A task that may run only once, and has begun, ends as lost.
    ///
    /// If nothing runs, the shutdown takes about a second, also on the last of several nodes that stop together. After
    /// `drain`, it takes at most seven election timeouts and four seconds. That is the time to find out that no other
    /// node can take over or receive the leave message.
    ///
    /// Not cancellation safe: if the future is dropped, the node stops without a leave message.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(node: Node) -> Result<(), Error> {
    /// # use std::time::Duration;
    /// node.shutdown(Duration::from_secs(20)).await; // running tasks have 20 s to end
    /// # Ok(()) }
    /// ```
    pub async fn shutdown(self, drain: Duration) {
        self.ending(drain).await;
    }

    /// Returns the work of [`Node::shutdown`], boxed for the same reason as in [`Node::start`].
    fn ending(self, drain: Duration) -> BoxFuture<'static, ()> {
        self.end(drain).boxed()
    }

    async fn end(self, drain: Duration) {
        let Self { inside, node_runtime, server, zookeeper, .. } = self;
        // These clients take their sessions to other nodes.
        drop(zookeeper);
        inside.is_leaving.store(true, Ordering::Relaxed);
        let last_answers = async {
            if let Some(server) = server {
                server.stop().await;
            }
        };
        node_runtime.shutdown(drain, inside.is_last(), last_answers).await;
        // Membership ends last, because the other nodes must keep their links to this node until the last result is
        // recorded.
        inside.membership.leave(FAREWELL).await;
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("identity", &self.inside.identity).finish_non_exhaustive()
    }
}

impl Inside {
    /// Waits until so many voters have left that a quorum is no longer possible, which means that the whole cluster is
    /// stopping. An unreachable voter counts only if another voter has left on purpose, because a broken network can
    /// recover.
    async fn is_last(&self) {
        loop {
            tokio::time::sleep(LAST_POLL).await;
            let Some(status) = self.status().await else { continue };
            let members = self.members();
            let is = |voter: &NodeId, presence: Presence| {
                members.iter().any(|member| member.node == *voter && member.presence == presence)
            };
            let left = status.voters.iter().filter(|voter| is(voter, Presence::Left)).count();
            let missing = status.voters.iter().filter(|voter| is(voter, Presence::Unreachable)).count();
            if left > 0 && 2 * (status.voters.len() - left - missing) <= status.voters.len() {
                return;
            }
        }
    }
}

impl NodeAccess for Inside {
    fn identity(&self) -> &Identity {
        &self.identity
    }

    fn client(&self) -> Client {
        self.client.clone()
    }

    fn status(&self) -> BoxFuture<'_, Option<Status>> {
        async { tokio::time::timeout(PATIENCE, self.probe.status()).await.ok().flatten() }.boxed()
    }

    fn figures(&self) -> BoxFuture<'_, Option<Figures>> {
        async { tokio::time::timeout(PATIENCE, self.probe.figures()).await.ok().flatten() }.boxed()
    }

    fn members(&self) -> Vec<Member> {
        gossip::members(&self.membership)
    }

    fn foreigners(&self) -> BTreeMap<NodeId, String> {
        gossip::foreigners(&self.membership.members(), self.mastership.borrow().cluster)
    }

    fn secrets(&self) -> Vec<Secret> {
        let cluster = self.mastership.borrow().cluster;
        self.keyring.as_ref().map_or_else(Vec::new, |keys| secrets::known(keys, &self.membership.members(), cluster))
    }

    fn join_token(&self, addresses: Vec<String>) -> Option<JoinToken> {
        self.keyring.as_ref()?.join_token(addresses)
    }

    fn forgetful(&self) -> BTreeSet<NodeId> {
        gossip::forgetful(&self.membership)
    }

    fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    fn http_workers(&self) -> &Arc<HttpWorkers> {
        &self.http_workers
    }

    fn read_only_since(&self) -> Option<std::time::Instant> {
        self.read_only_since.get().copied()
    }

    fn output(&self) -> Option<&Output> {
        self.output.as_ref()
    }

    fn task_logs(&self) -> &TaskLogs {
        &self.task_logs
    }

    fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    fn found_without(&self, addresses: &[String]) -> Result<(), Diagnostic> {
        let place = |address: &String| {
            self.join.iter().position(|listed| listed == address).ok_or_else(|| {
                Diagnostic::new(Code::Invalid, format!("`{}` is not in the join list", address.escape_debug()))
                    .hint(format!("the join list is {}", self.join.join(",")))
            })
        };
        let places = addresses.iter().map(place).collect::<Result<_, _>>()?;
        self.probe.found_without(places);
        Ok(())
    }
}

/// Client backend that passes calls to the client state machine of this node.
pub(crate) struct Local {
    client: ClientHandle,
    host: protocol::state::Host,
    probe: Probe,
    /// Tells other nodes of this machine which sessions this process has. They report it when the process ends.
    watch_client: Option<WatchClient>,
}

impl Local {
    pub(crate) fn of(node_runtime: &NodeRuntime) -> Self {
        let run = protocol::state::Host { node: node_runtime.node(), incarnation: node_runtime.incarnation() };
        Self { client: node_runtime.client(), host: run, probe: node_runtime.probe(), watch_client: None }
    }

    /// Lets other nodes of this machine watch this process.
    fn watched(mut self, node_runtime: &NodeRuntime) -> Self {
        let traces = node_runtime.traces();
        let look = move || Some(Look { peers: traces.peers().into_iter().collect(), own: traces.session() });
        self.watch_client.insert(WatchClient::new(look)).begin();
        self
    }
}

impl Backend for Local {
    fn call(&self, work: Work, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        self.client.call(work, timeout).map(|result| result.map_err(Error::from)).boxed()
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        async move {
            let kept = client::kept(self.client.keep(opening, timeout).await?)?;
            if let Some(watch_client) = &self.watch_client {
                watch_client.name(kept.id, kept.validity.clone());
            }
            Ok(kept)
        }
        .boxed()
    }

    fn end(&self, session: SessionId) {
        self.client.end(session);
    }

    fn host(&self) -> Option<protocol::state::Host> {
        Some(self.host)
    }

    fn calls(&self) -> usize {
        self.client.calls()
    }

    fn version(&self) -> BoxFuture<'_, Option<Version>> {
        async {
            let status = tokio::time::timeout(PATIENCE, self.probe.status()).await.ok().flatten()?;
            (status.part != Part::Outside).then_some(status.version)
        }
        .boxed()
    }
}

impl Executor for Handlers {
    fn start(&self, run: Run, done: Done) {
        Self::start(self, run, move |outcome| done.finish(outcome));
    }

    fn abort(&self, fence: Fence, why: AbortCause) {
        Self::abort(self, fence, why);
    }
}

/// Restores the cluster's name in the data folder if it is missing there, after a master of that cluster was heard.
async fn sign(file: NameFile, cluster: String, mut mastership: watch::Receiver<Mastership>) {
    if mastership.wait_for(|now| now.cluster != ClusterId::NONE && now.leader.is_some()).await.is_ok() {
        // This fails only if the node is stopping.
        let _ = tokio::task::spawn_blocking(move || file.restore(&cluster)).await;
    }
}

/// Timeout for a status query. A control plane that takes longer is stuck.
const PATIENCE: Duration = Duration::from_secs(1);

/// Interval between two checks for voters that have left.
const LAST_POLL: Duration = Duration::from_millis(20);

/// Interval between two checks while the node is not ready.
const POLL: Duration = Duration::from_millis(10);

/// Interval between two checks while the node is not seated. Each check may send a query to the master.
const SEAT_POLL: Duration = Duration::from_millis(100);

/// Time limit for the leave message to the members.
const FAREWELL: Duration = Duration::from_secs(1);
