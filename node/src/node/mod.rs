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

pub(crate) mod builder;
mod cluster_stop;
mod directory;
mod launch;
mod local;
mod node_internals;
mod test_faults;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::{Fatal, NodeRuntime};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::secret_files;
use tenure_protocol::replica::Status;
use tenure_protocol::{ClusterId, Incarnation, NodeId};
use tenure_sdk::actors::host::ActorHosts;
use tenure_sdk::client::{Client, polling};
use tenure_sdk::os::service_thread::ServiceThread;
use tenure_security::audit;

pub(crate) use self::launch::LaunchPlan;
pub(crate) use self::local::LocalBackend;
use self::node_internals::NodeInternals;
use crate::cluster::alarms;
use crate::cluster::members::Members;
use crate::cluster::node_access::NodeAccess;
use crate::cluster::readiness;
use crate::cluster::readiness_state::DISK_MAX;
use crate::http::HttpServer;
use crate::zookeeper;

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
    /// The hosts of the application's actors.
    hosts: ActorHosts,
    /// The parts that the node shares with its servers, such as its identity, client, gossip and files.
    inside: Arc<NodeInternals>,
    /// The node's own actors, which are its control plane.
    node_runtime: NodeRuntime,
    server: Option<HttpServer>,
    zookeeper: Option<zookeeper::Serving>,
    /// Raised if a part of the node outside its actors fails.
    fatal: Fatal,
    _service_thread: ServiceThread,
    _file_thread: ServiceThread,
}

impl Node {
    /// Returns true if the node's store has failed because its disk was full.
    #[doc(hidden)]
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.node_runtime.store().is_full()
    }

    /// Lets the HTTP server answer every read from the data of this node, and refuse every write.
    #[doc(hidden)]
    pub fn serve_only_reads(&self) {
        self.inside.read_only_since.get_or_init(std::time::Instant::now);
    }

    /// Returns a client that sends its calls through this node.
    #[must_use]
    pub fn client(&self) -> Client {
        self.inside.client.clone()
    }

    /// Returns the node's id. It is random, and stays the same as long as the data directory exists.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.inside.identity.node
    }

    /// Returns the node's incarnation, a number that grows with every restart.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.inside.identity.incarnation
    }

    /// Returns the node's name, for display.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.inside.identity.name
    }

    /// Returns the address at which other nodes and [`Client::connect`] reach this node.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.inside.identity.link
    }

    /// Returns the address of the node's HTTP server, if it has one.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.server.as_ref().map(HttpServer::address)
    }

    /// Returns the address at which the node serves ZooKeeper clients, if it has such an address.
    #[must_use]
    pub fn zookeeper_address(&self) -> Option<SocketAddr> {
        self.zookeeper.as_ref().map(|serving| serving.address)
    }

    /// Returns the members that this node sees, itself included, as a snapshot or as a stream that begins with a
    /// snapshot. The list is a hint and may be out of date. No lock or other coordination primitive depends on it.
    #[must_use]
    pub fn members(&self) -> Members {
        self.inside.sightings.members(&self.inside.membership)
    }

    /// Returns a consistent snapshot of the node's view of the cluster, or `None` if its control plane does not
    /// respond.
    pub async fn status(&self) -> Option<Status> {
        self.inside.status().await
    }

    /// Waits until this node is in a cluster that has a working master. From then on, the cluster answers requests
    /// through this node. Cancellation safe.
    ///
    /// The node then also hosts its actor types, so no new message reaches code with a lower version. If the cluster
    /// rejects an actor type, for example because the cluster is too old for actors, the node logs that and keeps
    /// trying. If a quota is the reason, [`Node::seated`] waits until the node hosts the type.
    ///
    /// The node may not be a voter yet, and may not hold the data yet. [`Node::seated`] waits for that, too.
    pub async fn ready(&self) {
        let began = std::time::Instant::now();
        loop {
            match self.status().await {
                Some(status) if status.cluster != ClusterId::NONE && status.leader.is_some() && status.master_fresh => {
                    return self.hosts.joined().await;
                }
                _ => polling::pause(began.elapsed(), MASTER_POLL).await,
            }
        }
    }

    /// Waits until this node has its final role and the data. It is then a voter that holds all committed data, or the
    /// cluster has no vacancy for another voter. When you replace machines one by one, wait for this before you replace
    /// the next machine. Cancellation safe.
    ///
    /// `/readyz` and `tenure status --exit-when-ready` check the same conditions. The wait may take minutes: a voter
    /// that does not respond keeps its voting membership for some time
    /// ([`Builder::replace_after`](crate::Builder::replace_after)), and a node that could replace it waits until then.
    pub async fn seated(&self) {
        let began = std::time::Instant::now();
        while readiness::checks(&*self.inside, DISK_MAX).await.iter().any(|check| check.failure.is_some()) {
            polling::pause(began.elapsed(), READINESS_POLL).await;
        }
    }

    /// Waits until this node cannot continue, and returns the reason: its disk failed, it does not belong to the
    /// cluster that it found, another process runs with its identity, or one of its threads has panicked. Then shut the
    /// node down. Cancellation safe.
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
        let (of_actors, of_services) = (self.node_runtime.fatal(), self.fatal.clone());
        async move {
            tokio::select! {
                why = of_actors => why,
                why = of_services.raised() => why,
            }
        }
    }

    /// Waits until an operator has removed this node from the cluster. Then shut the node down. Cancellation safe.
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
    /// [`Builder::certificates`](crate::Builder::certificates) again. New connections and datagrams use the new
    /// content, and links to other nodes stay open.
    ///
    /// # Errors
    ///
    /// If a file cannot be used, or if the node has no secret. Then nothing changes.
    pub fn reload_secret(&self) -> Result<(), Diagnostic> {
        let keyring = self.inside.keyring.as_ref();
        let keyring = keyring.ok_or_else(|| Diagnostic::new(Code::Config, "this node was started without a secret"))?;
        let before = keyring.keys().ids();
        keyring.reload().map_err(|error| secret_files::explain(&error))?;
        let secrets = keyring.keys().ids();
        if secrets != before {
            audit::record(&audit::AuditEvent::SecretsChanged { secrets });
        }
        Ok(())
    }

    /// Shuts the node down gracefully: it accepts no more work, waits at most `drain` for running attempts, stops the
    /// others, and leaves the cluster. Meanwhile it transfers its stored outputs to the voters.
    ///
    /// The attempts may need the node's durable actors and singletons, so these move to other nodes after that wait.
    /// They get the rest of `drain`, and at least its last two seconds, or half of a `drain` below four seconds. If
    /// several nodes shut down together, the voters that the quorum needs stay within `drain` until all of these nodes
    /// have done so, and the last hosts of an actor keep it while the others still work.
    ///
    /// A stopped attempt sees [`TaskCx::cancelled`](crate::TaskCx::cancelled), and its future is dropped shortly after.
    /// A command has up to 1.6 s to end. The task then runs again on another node; a graceful shutdown does not count
    /// as the death of a worker. An at-most-once task that has already started ends as lost.
    ///
    /// If nothing runs, the shutdown takes about a second, even on the last of several nodes that stop together. After
    /// `drain`, it takes at most seven election timeouts plus eight seconds. That is the time to find out that no other
    /// node can take over or receive the leave message.
    ///
    /// Not cancellation safe: if the future is dropped, the node stops without a leave message.
    pub async fn shutdown(self, drain: Duration) {
        self.boxed_shutdown(drain).await;
    }

    /// Returns the work of [`Node::shutdown`], boxed for the same reason as in [`Node::start`].
    fn boxed_shutdown(self, drain: Duration) -> BoxFuture<'static, ()> {
        self.run_shutdown(drain).boxed()
    }

    /// Shuts down in this order: the ZooKeeper port, the attempts and the application's actors (`drain_actors`), the
    /// node's own actors together with its files and its HTTP server, and finally gossip.
    async fn run_shutdown(self, drain: Duration) {
        let Self { hosts, inside, node_runtime, server, zookeeper, .. } = self;

        // Stop taking new work. ZooKeeper clients move their sessions to other nodes.
        drop(zookeeper);
        inside.is_leaving.store(true, Ordering::Relaxed);
        // A node tells the others through gossip how many outputs it alone stores. The shutdown hands these over, so
        // remember the published number, to find out later whether a new one must be spread.
        let sole_outputs_before = alarms::shown_sole_outputs(&inside.membership);
        inside.files.begin_shutdown();

        // Let the attempts and the application's actors finish. Gossip has its own clock, so the beginning is noted
        // twice.
        let began = std::time::Instant::now();
        let began_in_gossip = inside.membership.now();
        // This future ends if so many voters have left that no quorum is possible. It cuts the waits below short.
        let is_cluster_stopping = || inside.is_cluster_stopping(began_in_gossip);
        drain_actors(hosts, &inside.client, &node_runtime, drain, is_cluster_stopping).await;

        // Stop the node's own actors. They hand the files over after the attempts, while the links still work.
        let time_left = || drain.saturating_sub(began.elapsed());
        let hand_over_files = async {
            inside.files.finish_shutdown(time_left()).await;
            alarms::spread_sole_outputs(&inside.files, &inside.membership, sole_outputs_before).await;
        };
        let stop_http = async {
            if let Some(server) = server {
                server.stop().await;
            }
        };
        stop_runtime(node_runtime, &inside.client, time_left(), is_cluster_stopping(), hand_over_files, stop_http)
            .await;

        // Membership ends last, because the other nodes must keep their links to this node until the last result is
        // recorded.
        inside.membership.leave(LEAVE_TIMEOUT).await;
        inside.files.remove_temporary().await;
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("identity", &self.inside.identity).finish_non_exhaustive()
    }
}

/// Delivers the messages that a node has buffered for sharded actors, and hands the actors that it hosts over to other
/// nodes. Its attempts end first, because they may need these actors. This is the first step of a shutdown, so it also
/// announces the shutdown.
///
/// `is_cluster_stopping` returns a future that ends once no quorum is possible, so that further waiting is useless.
pub(crate) async fn drain_actors<F: Future<Output = ()>>(
    hosts: ActorHosts,
    #[cfg_attr(not(feature = "ractor-0-16"), expect(unused_variables, reason = "only sharded actors need it"))]
    client: &Client,
    node_runtime: &NodeRuntime,
    drain: Duration,
    is_cluster_stopping: impl Fn() -> F,
) {
    let began = std::time::Instant::now();
    let time_left = || drain.saturating_sub(began.elapsed());
    node_runtime.announce_shutdown();
    hosts.cordon();
    // `joining` is `None` if the node hosts no actors.
    if hosts.joining().is_some() {
        // The actors must stop within `drain`, because voters that shut down together with this node stay no longer.
        // Attempts that are still running then get the rest of `drain` afterwards.
        node_runtime.finish_attempts(drain - LAST_TURNS_TIME.min(drain / 2), is_cluster_stopping()).await;

        // Each of these two steps gives up after half of the remaining time, or when the cluster is stopping. The rest
        // is for the `post_stop` methods.
        #[cfg(feature = "ractor-0-16")]
        {
            let give_up = || tokio::time::timeout(time_left() / 2, is_cluster_stopping());
            tenure_sdk::actors::sharded::serve_leaving_nodes(client, &hosts, node_runtime, give_up()).await;
            tenure_sdk::actors::sharded::finish_work(client, &hosts, give_up()).await;
        }

        // Stop the actors, so that other nodes can host them. They get the rest of `drain`, but at least
        // `LAST_TURNS_TIME` unless `drain` itself is shorter.
        let actor_time = time_left().max(drain.min(LAST_TURNS_TIME));
        // After half of that time, `hurry` lets calls to sharded actors fail instead of waiting for a host. Otherwise a
        // `post_stop` that makes such a call could be killed before it has saved its state.
        #[cfg(feature = "ractor-0-16")]
        let hurry = tenure_sdk::actors::sharded::hurry_after(client, actor_time / 2, is_cluster_stopping());
        #[cfg(not(feature = "ractor-0-16"))]
        let hurry = std::future::pending::<!>();
        tokio::select! {
            () = hosts.drain(actor_time, is_cluster_stopping()) => {}
            never = hurry => match never {},
        }
    }
}

/// Stops the node's own actors, as `NodeRuntime::shutdown_after` describes. After the attempts, it delivers the
/// messages that are still buffered for sharded actors. Even a node without actors may have some.
pub(crate) async fn stop_runtime(
    node_runtime: NodeRuntime,
    #[cfg_attr(not(feature = "ractor-0-16"), expect(unused_variables, reason = "only sharded actors need it"))]
    client: &Client,
    drain: Duration,
    quorum_gone: impl Future<Output = ()>,
    last_work: impl Future<Output = ()>,
    last_calls: impl Future<Output = ()>,
) {
    let last_messages = async {
        #[cfg(feature = "ractor-0-16")]
        tenure_sdk::actors::sharded::flush_all(client).await;
    };
    let last_work = async {
        #[cfg(feature = "ractor-0-16")]
        tenure_sdk::actors::sharded::warn_of_rest(client);
        last_work.await;
    };
    node_runtime.shutdown_after(drain, quorum_gone, last_messages, last_work, last_calls).await;
}

/// The time that actors get to stop, however long the attempts take.
const LAST_TURNS_TIME: Duration = Duration::from_secs(2);

/// Interval between two checks while the node is not ready.
const MASTER_POLL: Duration = Duration::from_millis(10);

/// Interval between two checks while the node waits for its final role and the data. Each check may send a query to the
/// master.
const READINESS_POLL: Duration = Duration::from_millis(100);

/// Time limit for the leave message to the members.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
