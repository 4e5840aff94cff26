//! `Builder`: the settings of a node before it starts.
//!
//! The methods in this file only record values. `Builder::start` applies the environment variables if the application
//! has asked for that, logs warnings, checks the settings, and starts the node.

mod checks;
mod environment;
mod rehearsal;
mod resources;
mod retention;
mod warnings;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tenure_actors::Storage;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_protocol::Profile;
use tenure_protocol::replica::{Compaction, REPLACE_AFTER};
use tenure_protocol::version::{Build, Version};
use tenure_sdk::actors::host::Hosted;
use tenure_sdk::actors::{DurableActor, durable};
#[cfg(feature = "ractor-0-16")]
use tenure_sdk::actors::{plain::ActorCx, plain::ractor, sharded, singleton};
use tenure_sdk::error::StartError;
use tenure_sdk::handler::task::{RawHandler, TaskHandler};
use tenure_sdk::handler::task_logs;
use tenure_security::TlsFiles;

use self::retention::Retention;
use crate::node::Node;
use crate::tasks::registry::Registry;
use crate::zookeeper::ZooKeeperPort;

/// Settings of a node that is about to start. Created by [`Node::builder`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let list = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"]; // the same on every node
/// let node = Node::builder("orders")
///     .data_dir("./data-1")       // acknowledged writes survive a crash
///     .listen("127.0.0.1:7001")   // for the other nodes
///     .http("127.0.0.1:8001")     // for users, scripts and `tenure`
///     .join(list)
///     .label("name", "n1")
///     .slots(8)                   // number of attempts that may run at once
///     .profile(Profile::LAN)      // selects all timers
///     .start()
///     .await?;
/// # drop(node);
/// # Ok(())
/// # }
/// ```
#[must_use = "a node starts with `start()`"]
pub struct Builder {
    cluster: String,
    storage: Storage,
    /// The argument of [`Builder::data_dir`], even if a later call has replaced it.
    named_directory: Option<PathBuf>,
    listen: String,
    advertise: Option<String>,
    http: Option<String>,
    advertise_http: Option<String>,
    join: Vec<String>,
    voters: Option<u8>,
    labels: BTreeMap<String, String>,
    slots: u32,
    /// The amounts of resources that were set explicitly. Each replaces the detected amount, even if it is zero.
    resources: BTreeMap<String, u64>,
    gpu_ids: Option<Vec<String>>,
    profile: Profile,
    handlers: Registry,
    /// The application's durable actors, sharded actors and singletons.
    hosted: Vec<Hosted>,
    /// `None` if the node runs no commands.
    exec: Option<Wrapping>,
    secret: Option<PathBuf>,
    certificates: Option<TlsFiles>,
    tls_names: Vec<String>,
    join_token: Option<PathBuf>,
    is_insecure: bool,
    replace_after: Duration,
    never_votes: bool,
    zone_label: Option<String>,
    compaction: Compaction,
    build: Build,
    is_https: bool,
    needs_token: bool,
    http_socket: Option<PathBuf>,
    zookeeper: Option<ZooKeeperPort>,
    task_logs: task_logs::LogLimits,
    retention: Retention,
    store: Option<String>,
    store_config: Option<PathBuf>,
    is_tracing: bool,
    reads_environment: bool,
}

/// The way in which commands are started. A wrapped command runs under a helper process, the wrapper, which ends the
/// command if this process ends.
enum Wrapping {
    /// Wrapped: this process is the binary `tenure`, which can also be the wrapper.
    Own,
    /// Not wrapped: this process is another program.
    None,
}

impl Node {
    /// Returns a builder for a node of the cluster with this name.
    pub fn builder(cluster: impl Into<String>) -> Builder {
        Builder::new(cluster.into())
    }
}

impl Builder {
    pub(crate) fn new(cluster: String) -> Self {
        let slots = std::thread::available_parallelism().map_or(1, |count| u32::try_from(count.get()).unwrap_or(1));
        Self {
            cluster,
            storage: Storage::Folder("tenure-data".into()),
            named_directory: None,
            listen: "127.0.0.1:0".into(),
            advertise: None,
            http: None,
            advertise_http: None,
            join: Vec::new(),
            voters: None,
            labels: BTreeMap::new(),
            slots,
            resources: BTreeMap::new(),
            gpu_ids: None,
            profile: Profile::LAN,
            handlers: Registry::with_builtin(),
            hosted: Vec::new(),
            exec: None,
            secret: None,
            certificates: None,
            tls_names: Vec::new(),
            join_token: None,
            is_insecure: false,
            replace_after: REPLACE_AFTER,
            never_votes: false,
            zone_label: None,
            compaction: Compaction::default(),
            build: build(),
            is_https: false,
            needs_token: false,
            http_socket: None,
            zookeeper: None,
            task_logs: task_logs::LogLimits::default(),
            retention: Retention::default(),
            store: None,
            store_config: None,
            is_tracing: false,
            reads_environment: false,
        }
    }

    /// Lets the node announce a different newest cluster version than this build supports. Only for tests of upgrades.
    #[doc(hidden)]
    pub fn speaks(mut self, version: Version) -> Self {
        self.build.speaks = version;
        self
    }

    /// Stores the node's data in this directory. The default is `tenure-data`.
    ///
    /// In all paths of the builder, a leading `~` stands for the home directory.
    pub fn data_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        let directory = directory.into();
        self.named_directory = Some(directory.clone());
        self.storage = Storage::Folder(directory);
        self
    }

    /// Stores nothing on disk. After a restart, the node has a new identity. Data that only such nodes held is lost
    /// when they stop. If this call follows [`Builder::data_dir`], the node refuses to start.
    ///
    /// If all voters store their data on disk, an ephemeral node becomes a voter only if an operator promotes it by
    /// name.
    pub fn ephemeral(mut self) -> Self {
        self.storage = Storage::Memory;
        self
    }

    /// Sets the address at which other nodes reach this node, over TCP and UDP. Port 0, the default, picks a free port.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.listen = address.into();
        self
    }

    /// Sets the address that other nodes use to reach this node, over TCP and UDP, if it differs from the address given
    /// to [`Builder::listen`]. A node in a container or behind NAT needs this. Port 0 stands for the port of `listen`.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::builder("orders").listen("0.0.0.0:7001").advertise("10.0.0.7:7001").insecure().start().await?;
    /// # drop(node);
    /// # Ok(()) }
    /// ```
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise = Some(address.into());
        self
    }

    /// Serves HTTP at this address. Port 0 picks a free port. By default, the node does not serve HTTP.
    ///
    /// Clients need a token ([`Client::create_token`](crate::Client::create_token)), except for the node's user and root
    /// on a loopback address. At other addresses, the node serves HTTPS, which needs [`Builder::secret_file`].
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.http = Some(address.into());
        self
    }

    /// Tells the other nodes that this node serves HTTP at this address. The default is the address of
    /// [`Builder::http`], or the host of [`Builder::advertise`] if the server listens at all addresses of the machine.
    pub fn advertise_http(mut self, address: impl Into<String>) -> Self {
        self.advertise_http = Some(address.into());
        self
    }

    /// Sets the join list: the addresses of the first nodes, including this one. Every node gets the same list in the
    /// same order. Without a list, the node forms a cluster of its own.
    ///
    /// One string may hold several addresses, separated by commas or spaces, as in an environment variable.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let list = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"];
    /// let node = Node::builder("orders").listen(list[0]).join(list).start().await?;
    /// # drop(node);
    /// # Ok(()) }
    /// ```
    pub fn join<A: Into<String>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.join = parse::addresses(addresses.into_iter().map(Into::into));
        self
    }

    /// Sets the number of listed nodes that are voters. The default is all, up to seven. The value is used only when
    /// the cluster is created.
    pub fn voters(mut self, voters: u8) -> Self {
        self.voters = Some(voters);
        self
    }

    /// Adds a label to this node. Tasks can require a label. The label `name` is the node's name, for display.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Sets the number of task attempts that may run concurrently on this node. The default is one per CPU.
    pub fn slots(mut self, slots: u32) -> Self {
        self.slots = slots;
        self
    }

    /// Selects the timing profile, which sets all timeouts and intervals: `Profile::DEV`, `Profile::LAN` (the default)
    /// or `Profile::WAN`.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Registers a task type, so that this node runs its tasks. `H` is the name of a function with
    /// [`#[task]`](macro@crate::task).
    ///
    /// [`Self::start`] fails if two different functions have the same name, such as `mail::send` and `sms::send`.
    pub fn task<H: TaskHandler + Default>(mut self) -> Self {
        self.handlers.task::<H>();
        self
    }

    /// Registers a handler, so that this node runs the tasks of its type. An earlier handler for the same task type is
    /// replaced, with a warning.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// struct Shout(&'static str);
    ///
    /// impl TaskHandler for Shout {
    ///     const NAME: &'static str = "shout";
    ///     type Input = String;
    ///     type Output = String;
    ///
    ///     async fn run(&self, _cx: &TaskCx, word: String) -> Result<String, TaskError> {
    ///         Ok(word + self.0)
    ///     }
    /// }
    ///
    /// let node = Node::builder("orders").register(Shout("!")).start().await?;
    /// # drop(node);
    /// # Ok(()) }
    /// ```
    pub fn register<H: TaskHandler>(mut self, handler: H) -> Self {
        self.handlers.register(handler);
        self
    }

    /// Registers a handler for the task type `kind`, whose input and output are raw bytes.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// # use bytes::Bytes;
    /// # use futures_util::future::BoxFuture;
    /// struct Count;
    ///
    /// impl RawHandler for Count {
    ///     fn run<'a>(&'a self, _cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
    ///         Box::pin(async move { Ok(payload.len().to_string().into()) })
    ///     }
    /// }
    ///
    /// let node = Node::builder("orders").register_raw("count", Count).start().await?;
    /// # drop(node);
    /// # Ok(()) }
    /// ```
    pub fn register_raw(mut self, kind: impl Into<String>, handler: impl RawHandler) -> Self {
        self.handlers.register_raw(kind.into(), handler);
        self
    }

    /// Allows tasks of the type `exec`, which run commands on this machine. Every client that can submit a task can
    /// then run any command here.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = Node::builder("orders").allow_exec().start().await?;
    /// # drop(node);
    /// let client = Client::connect("orders", ["127.0.0.1:7001"]).await?;
    /// client.submit_raw("exec", r#"{"command":["date"]}"#).await?;
    /// # Ok(()) }
    /// ```
    pub fn allow_exec(mut self) -> Self {
        self.exec = Some(Wrapping::None);
        self
    }

    /// Allows commands in the binary `tenure`. They end with the node, even if it crashes.
    #[doc(hidden)]
    pub fn allow_exec_wrapped(mut self) -> Self {
        self.exec = Some(Wrapping::Own);
        self
    }

    /// Encrypts all traffic between nodes, with the secret in this file. Only processes with the same secret can join.
    /// `tenure secret new > orders.secret` creates the file. Copy it to every machine.
    ///
    /// [`Node::reload_secret`] reads the file again. Clients in other processes use [`Client::connect_with_secret`].
    ///
    /// [`Client::connect_with_secret`]: crate::Client::connect_with_secret
    pub fn secret_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.secret = Some(file.into());
        self
    }

    /// Uses certificates of your organisation for the connections between nodes, instead of the certificates that are
    /// derived from the secret. The files are in PEM format. Gossip still needs [`Builder::secret_file`].
    ///
    /// Every certificate that the certificate authority (CA) has issued is accepted, so use that CA only for this
    /// cluster. A certificate with the URI `tenure://CLUSTER/NODE?role=member` is accepted only from that node.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let builder = Node::builder("orders").listen("10.0.0.7:7001").secret_file("orders.secret");
    /// let node = builder.certificates("node.pem", "node.key", "authority.pem").start().await?;
    /// # drop(node);
    /// # Ok(()) }
    /// ```
    pub fn certificates(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authority: impl Into<PathBuf>,
    ) -> Self {
        let (certificate, key, authority) = (certificate.into(), key.into(), authority.into());
        self.certificates = Some(TlsFiles { certificate, key, authority });
        self
    }

    /// Adds a host name or an IP address to the certificate that the node issues itself. The certificate always
    /// includes the addresses of the machine, and the hosts in the other settings.
    pub fn tls_name(mut self, name: impl Into<String>) -> Self {
        self.tls_names.push(name.into());
        self
    }

    /// Joins a cluster as a worker, without its secret. The file has the line that `tenure join-token new` prints on a
    /// member. The worker stores its credentials in the data directory, so a restart needs no token.
    ///
    /// A worker runs tasks and can use the cluster, but it holds no log and never votes. `tenure node remove` revokes
    /// its access immediately.
    pub fn join_token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.join_token = Some(file.into());
        self
    }

    /// Gives everyone who reaches the node full access, without encryption. With a secret, the links between nodes stay
    /// protected.
    pub fn insecure(mut self) -> Self {
        self.is_insecure = true;
        self
    }

    /// Keeps this node from becoming a voter, which is useful on a machine that may disappear at any time. If it is a
    /// voter already, it gives up its voting membership as soon as another member can take over. If the node would have
    /// to be a voter of a new cluster, it stops.
    pub fn never_vote(mut self) -> Self {
        self.never_votes = true;
        self
    }

    /// Names the [label](Builder::label) that holds the zone of this node. The default is `zone`. The cluster spreads
    /// its voters over the zones. A node without that label has no zone.
    pub fn zone_label(mut self, key: impl Into<String>) -> Self {
        self.zone_label = Some(key.into());
        self
    }

    /// Sets the time after which another member replaces a voter that does not respond. The default is five minutes.
    pub fn replace_after(mut self, silence: Duration) -> Self {
        self.replace_after = silence;
        self
    }

    /// Sets the number of log entries after which the node writes a snapshot. The default is 10,000, the minimum is 10.
    /// A snapshot also follows after 4 MiB of entries. Both limits are higher if the state is large.
    ///
    /// The node then deletes most of the log before the snapshot. A node that was away for longer receives the snapshot
    /// instead of the entries. A small number causes more writes. A large number needs more disk space, and more time
    /// at the next start.
    pub fn snapshot_every(mut self, entries: u64) -> Self {
        self.compaction = Compaction::every(entries);
        self
    }

    /// Sets how much task output this node retains, in bytes: `attempt` for one attempt, and `all` for all attempts
    /// together. The defaults are 64 MiB and 1 GiB. The oldest output is removed first. With 0, the node retains no
    /// output.
    ///
    /// The output is stored in the data directory. An ephemeral node retains at most 4 MiB and 64 MiB, in memory. See
    /// [`TaskCx::log`](crate::TaskCx::log).
    pub fn task_logs(mut self, attempt: u64, all: u64) -> Self {
        self.task_logs = task_logs::LogLimits { attempt, node: all };
        self
    }

    /// Sets the retention period and the maximum size, in bytes, of this node's history of finished tasks. The defaults
    /// are 30 days and 1 GiB. If either value is zero, the node keeps no history, like an ephemeral node.
    pub fn task_history(self, keep: Duration, bytes: u64) -> Self {
        self.task_history_if_set(Some(keep), Some(bytes))
    }

    /// Does the same as [`Self::task_history`], for the command line, on which each value may be missing.
    #[doc(hidden)]
    pub fn task_history_if_set(mut self, keep: Option<Duration>, bytes: Option<u64>) -> Self {
        (self.retention.history, self.retention.history_bytes) = (keep, bytes);
        self
    }

    /// Sets the time after the end of a task for which its result and its steps stay readable, unless its submitter has
    /// chosen a `keep` time. Zero means that they are deleted at the end of the default `keep` time. The time must not
    /// exceed that of [`Self::task_history`], whose size limit also applies. The default is seven days, or the cluster's
    /// present setting if that is longer.
    ///
    /// The setting takes effect when a majority of the voters has it. It needs their data directories.
    pub fn result_retention(mut self, retention: Duration) -> Self {
        self.retention.results = Some(retention);
        self
    }

    /// Stores the outputs of commands in a directory that the machines share, or in the bucket `s3://BUCKET/PREFIX`.
    /// Then outputs of any size outlive their node. All voters need the same store, which is optional for other nodes.
    ///
    /// The node does not create the directory. A bucket needs the feature `s3` and [`Builder::store_config`].
    pub fn store(mut self, place: impl Into<String>) -> Self {
        self.store = Some(place.into());
        self
    }

    /// Names the file with the settings of the bucket of [`Builder::store`]. It has lines of the form `name = value`,
    /// for `access_key_id`, `secret_access_key`, `region` and `endpoint`. The node reloads the file if the credentials
    /// are rejected.
    pub fn store_config(mut self, file: impl Into<PathBuf>) -> Self {
        self.store_config = Some(file.into());
        self
    }

    /// Adds the attempts on this node to the OpenTelemetry traces of their tasks. This costs one read per attempt.
    ///
    /// The spans go to the global tracer provider, which the application installs. A submission joins the current span
    /// of its caller, with or without this setting. In a handler, the current span is the attempt's span.
    #[cfg(feature = "otel")]
    pub fn traces(mut self) -> Self {
        self.is_tracing = true;
        self
    }

    /// Makes the node's user and root send a token to [`Builder::http`], too. Use this behind a proxy that runs as one
    /// of them.
    pub fn require_token(mut self) -> Self {
        self.needs_token = true;
        self
    }

    /// Serves HTTPS instead of HTTP at a loopback address, too. This needs [`Builder::secret_file`].
    pub fn https(mut self) -> Self {
        self.is_https = true;
        self
    }

    /// Serves HTTP at a Unix socket, too. Only root and the user of this process can use it. They need no token, and
    /// may do everything. This needs [`Builder::http`]. A node with HTTPS or tokens has such a socket by default:
    /// `http.sock` in its data directory.
    pub fn http_socket(mut self, path: impl Into<PathBuf>) -> Self {
        self.http_socket = Some(path.into());
        self
    }

    /// Serves ZooKeeper clients at this address. They see the keys of the cluster as their tree. The node then holds
    /// the log, even if it is not a voter. [`ZooKeeperPort`] has further settings.
    pub fn zookeeper(mut self, port: impl Into<ZooKeeperPort>) -> Self {
        self.zookeeper = Some(port.into());
        self
    }

    /// Hosts durable actors of this type. The actors are distributed among all nodes that host the type.
    pub fn actor<A: DurableActor>(mut self, actor: A) -> Self {
        self.hosted.push(durable(actor));
        self
    }

    /// Makes this node a candidate to run a singleton: a ractor actor that runs on one node of the cluster at a time.
    /// `make` is called whenever the singleton starts on this node, with a greater fencing token than all earlier
    /// instances had. [`Client::singleton`](crate::Client::singleton) reaches it.
    #[cfg(feature = "ractor-0-16")]
    pub fn singleton<A: ractor::Actor>(
        mut self,
        name: &str,
        make: impl Fn(tenure_protocol::Fence) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        self.hosted.push(singleton::hosted(name.into(), move |cx| make(cx.fence())));
        self
    }

    /// Does the same as [`singleton`](Self::singleton), but `make` gets an [`ActorCx`], which also has a client, and
    /// the singleton may have a [version](singleton::Singleton::version).
    #[cfg(feature = "ractor-0-16")]
    pub fn singleton_with<A: ractor::Actor>(
        mut self,
        singleton: impl Into<singleton::Singleton>,
        make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        self.hosted.push(singleton::hosted(singleton.into(), make));
        self
    }

    /// Hosts sharded actors of this kind: one ordinary ractor actor for each key, spread over all nodes that do so.
    /// `make` is called when a message arrives for a key whose actor is not running.
    /// [`Client::sharded`](crate::Client::sharded) reaches them.
    #[cfg(feature = "ractor-0-16")]
    pub fn sharded<A: ractor::Actor>(
        mut self,
        kind: impl Into<sharded::Sharded>,
        make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        self.hosted.push(sharded::hosted(kind.into(), make));
        self
    }

    /// Starts the node. The node is running when this returns, but may not be in a cluster yet. [`Node::ready`] waits
    /// for that.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the node did not start. Nothing is left running.
    pub async fn start(mut self) -> Result<Node, StartError> {
        if self.reads_environment {
            self = self.overridden_by(|name| std::env::var_os(name)).map_err(StartError::new)?;
        }
        for Diagnostic { message, hint, .. } in self.warnings() {
            tracing::warn!(remedy = hint, "{message}");
        }
        let plan = self.plan().map_err(StartError::new)?;
        Node::start(plan).await
    }
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder")
            .field("cluster", &self.cluster)
            .field("listen", &self.listen)
            .field("kinds", &self.handlers.by_kind().keys())
            .finish_non_exhaustive()
    }
}

/// Returns the build of this crate.
pub(crate) fn build() -> Build {
    Build { speaks: Version::NEWEST, release: env!("CARGO_PKG_VERSION").to_owned() }
}

/// Minimum for [`Builder::snapshot_every`]. A snapshot writes the whole state, so with fewer entries a node would do
/// little else.
#[doc(hidden)]
pub const SNAPSHOT_EVERY_MIN: u64 = 10;
