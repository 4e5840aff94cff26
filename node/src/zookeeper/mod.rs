//! The port at which a node serves the ZooKeeper clients.
//!
//! The port has three stages: `ZooKeeperPort` holds the user's settings, `Bound` has checked them and owns the socket,
//! and `Serving` is the running server.
//!
//! The gateway in the crate `zookeeper` decides what a client is told. This module checks the settings, and gives the
//! gateway its sockets, its clock, the node's client and the node's view of the cluster, on a thread of its own.

mod door;
mod ensemble;
mod server;
mod users;

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_actors::{Fatal, NodeRuntime};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::local_users::LocalUsers;
use tenure_protocol::Profile;
use tenure_protocol::wire::MAX_TREE_VALUE;
use tenure_sdk::os::service_thread::ServiceThread;
use tenure_sdk::os::{open_files, ports};
use tenure_security::{HttpsServer, KeyFiles, Keyring, PortFiles, PortServer};
use tenure_state::Network;
use tenure_state::bounds::MAX_TTL;
use tenure_zookeeper::Config;
use tenure_zookeeper::acl::AuthIdentity;

use self::door::PortAdmission;
use self::server::ZooKeeperServer;
use self::users::UserFile;
use crate::cluster::node_access::NodeAccess;
use crate::http::access::admission::Exempt;
use crate::http::access::protection::{self, HostNames};

/// Settings of the port for ZooKeeper clients. An address converts into default settings for that address.
///
/// ```no_run
/// # use tenure::prelude::*;
/// use tenure::ZooKeeperPort;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let port = ZooKeeperPort::at("10.0.0.1:2181").allow("10.0.0.0/16");
/// let node = Node::builder("orders").zookeeper(port).start().await?;
/// # drop(node);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "the port opens when a node starts with it"]
pub struct ZooKeeperPort {
    address: String,
    allowed: Vec<String>,
    config: Config,
    tls: Option<PortFiles>,
    /// True if a port with TLS also accepts unencrypted connections.
    takes_plain: bool,
    /// The JAAS file with the users of SASL.
    users: Option<PathBuf>,
    /// The identities of the superusers, which bypass all ACLs.
    supers: Vec<String>,
}

/// A bound port whose settings were checked.
#[derive(Debug)]
pub(crate) struct Bound {
    listener: TcpListener,
    /// Decides which connections are accepted, and how they are encrypted.
    door: PortAdmission,
    users: Option<UserFile>,
    config: Config,
}

/// The running server. Dropping it closes the port and all connections.
pub(crate) struct Serving {
    pub(crate) address: SocketAddr,
    _thread: ServiceThread,
}

impl ZooKeeperPort {
    /// Returns the settings of a port at `HOST:PORT`, with ZooKeeper's defaults.
    pub fn at(address: impl Into<String>) -> Self {
        let (allowed, config, tls, takes_plain, users, supers) = Default::default();
        Self { address: address.into(), allowed, config, tls, takes_plain, users, supers }
    }

    /// Accepts clients from this address or network. Once this method has been called, clients from addresses that were
    /// not allowed are rejected.
    ///
    /// ZooKeeper's protocol has no tokens: a client may read and change every key that no ACL protects. This setting is
    /// therefore required for clients on other machines or of other users, or if the node requires tokens, unless the
    /// port requires a certificate or a login.
    ///
    /// ```
    /// let port = tenure::ZooKeeperPort::at("0.0.0.0:2181").allow("10.0.0.0/8").allow("127.0.0.1");
    /// ```
    pub fn allow(mut self, network: impl Into<String>) -> Self {
        self.allowed.push(network.into());
        self
    }

    /// Sets the shortest and the longest session timeout that a client gets. The defaults are 4 and 40 seconds.
    pub fn session_timeouts(mut self, min: Duration, max: Duration) -> Self {
        (self.config.min_timeout, self.config.max_timeout) = (min, max);
        self
    }

    /// Sets the maximum size of a request, and so of a znode, in bytes. The default is 1,048,575, like `jute.maxbuffer`
    /// of ZooKeeper's servers. The maximum is 8 MiB.
    pub fn max_request(mut self, bytes: usize) -> Self {
        self.config.max_request = bytes;
        self
    }

    /// Sets the maximum size of the reply to a read, in bytes. A larger reply is replaced by an error. The default is
    /// 256 MiB.
    pub fn max_reply(mut self, bytes: usize) -> Self {
        self.config.max_reply = bytes;
        self
    }

    /// Requires TLS. The port presents the certificate of the node, which needs
    /// [`Builder::secret_file`](crate::Builder::secret_file).
    pub fn tls(mut self) -> Self {
        self.tls.get_or_insert_default();
        self
    }

    /// Requires TLS, with this certificate and its key in PEM files. The files are reloaded when they change.
    pub fn certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.tls.get_or_insert_default().own = Some(KeyFiles { certificate: certificate.into(), key: key.into() });
        self
    }

    /// Requires TLS, and requires each client to present a certificate from a CA in this PEM file. ACLs can name the
    /// certificate's subject, as in `x509:CN=kafka,O=Example`.
    ///
    /// ```
    /// let port = tenure::ZooKeeperPort::at("0.0.0.0:2281").certificate("zk.pem", "zk.key").client_authority("ca.pem");
    /// ```
    pub fn client_authority(mut self, file: impl Into<PathBuf>) -> Self {
        self.tls.get_or_insert_default().clients = Some(file.into());
        self
    }

    /// Requires TLS, and admits clients without a certificate in spite of [`ZooKeeperPort::client_authority`].
    pub fn optional_client_certificates(mut self) -> Self {
        self.tls.get_or_insert_default().is_client_optional = true;
        self
    }

    /// Lets a port with TLS also accept unencrypted connections. Use this while you migrate clients to TLS.
    pub fn optional_tls(mut self) -> Self {
        self.takes_plain = true;
        self.tls()
    }

    /// Lets clients log in by SASL with DIGEST-MD5. The section `Server` of this JAAS file has the users, as
    /// for ZooKeeper. The file is reloaded when it changes.
    pub fn jaas_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.users = Some(file.into());
        self
    }

    /// Closes the connections of clients that do not log in. This needs [`ZooKeeperPort::jaas_file`].
    pub fn require_sasl(mut self) -> Self {
        self.config.needs_sasl = true;
        self
    }

    /// Lets a user bypass all ACLs: `sasl:NAME`, `x509:SUBJECT` or `digest:USER:HASH`.
    pub fn super_user(mut self, identity: impl Into<String>) -> Self {
        self.supers.push(identity.into());
        self
    }

    /// Returns the files of the settings.
    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let tls = self.tls.iter_mut().flat_map(|PortFiles { own, clients, .. }| {
            own.iter_mut().flat_map(|KeyFiles { certificate, key }| [certificate, key]).chain(clients)
        });
        tls.chain(&mut self.users)
    }

    /// Returns true if the port shows the certificate of the node.
    pub(crate) fn needs_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.own.is_none())
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Checks the settings and binds the port. `exempt` are the clients that the node's HTTP server would admit at such
    /// an address without a token. They are the only clients, unless the port has its own way to admit them.
    pub(crate) fn bind(self, address: SocketAddr, exempt: Exempt) -> Result<Bound, Diagnostic> {
        let config = self.checked_config()?;
        let allowed: Vec<Network> =
            self.allowed.iter().map(|text| text.parse()).collect::<Result<_, _>>().map_err(config_error)?;
        let has_own_rule = !allowed.is_empty() || self.authenticates_every_client();
        let local_users = (exempt == Exempt::OwnUsers && !has_own_rule).then(LocalUsers::open);
        if exempt == Exempt::Nobody && !has_own_rule {
            return Err(config_error(format!("every client that reaches {address} could read and change all keys"))
                .cause("ZooKeeper's protocol has no tokens")
                .hint(
                    "name the networks of the clients with --zookeeper-allow, for example 10.0.0.0/16; or admit only \
                     known ones, with --zookeeper-tls-ca or --zookeeper-require-sasl",
                ));
        }
        let tls = self.tls.map(PortServer::open).transpose().map_err(|error| config_error(error.to_string()))?;
        let users = self.users.as_deref().map(UserFile::open).transpose()?;
        let listener = ports::listen(address).and_then(|listener| {
            // All clients of a failed node arrive at the same time.
            rustix::net::listen(&listener, BACKLOG)?;
            listener.set_nonblocking(true)?;
            Ok((listener.local_addr()?, listener))
        });
        let (address, listener) = listener.map_err(|error| {
            let code = if error.kind() == std::io::ErrorKind::AddrInUse { Code::PortInUse } else { Code::Config };
            Diagnostic::new(code, format!("cannot serve ZooKeeper's clients at {address}: {error}"))
                .hint("check if ZooKeeper or another node runs there, or choose another address with --zookeeper")
        })?;
        // Each connection takes a file descriptor, so the port's share of them limits the connections.
        let files = usize::try_from(open_files::for_zookeeper()).unwrap_or(usize::MAX);
        let config = Config { address, max_connections: config.max_connections.min(files), ..config };
        Ok(Bound {
            listener,
            door: PortAdmission { allowed, local_users, tls, node: None, takes_plain: self.takes_plain },
            users,
            config,
        })
    }

    /// Returns true if every client has to show a certificate or to log in.
    fn authenticates_every_client(&self) -> bool {
        let needs_certificate = self.tls.as_ref().is_some_and(|tls| tls.clients.is_some() && !tls.is_client_optional);
        self.config.needs_sasl || (needs_certificate && !self.takes_plain)
    }

    fn checked_config(&self) -> Result<Config, Diagnostic> {
        let Config { min_timeout: min, max_timeout: max, max_request, max_reply, needs_sasl, .. } = self.config;
        if min < SESSION_TIMEOUT_MIN || min > max || max > MAX_TTL {
            return Err(config_error(format!("session timeouts from {min:?} to {max:?} are invalid"))
                .hint("choose times from 100ms to 24h, the shorter one for --zookeeper-min-session"));
        }
        if !(SIZE_MIN..=MAX_TREE_VALUE).contains(&max_request) {
            return Err(config_error(format!("a limit of {max_request} bytes for requests is out of range"))
                .hint("choose a size from 1KiB to 8MiB with --zookeeper-max-request"));
        }
        if !(SIZE_MIN..=REPLY_MAX).contains(&max_reply) {
            return Err(config_error(format!("a limit of {max_reply} bytes for replies is out of range"))
                .hint("choose a size from 1KiB to 256MiB with --zookeeper-max-reply"));
        }
        if needs_sasl && self.users.is_none() {
            return Err(config_error("SASL is required, but no users are configured".into())
                .hint("name the users with --zookeeper-jaas"));
        }
        let stored = |text: &String| {
            AuthIdentity::parse(text).map(AuthIdentity::stored).ok_or_else(|| {
                config_error(format!("`{}` is not an identity", text.escape_debug()))
                    .hint("give --zookeeper-super as sasl:NAME, x509:SUBJECT or digest:USER:HASH")
            })
        };
        Ok(Config { supers: self.supers.iter().map(stored).collect::<Result<_, _>>()?, ..self.config.clone() })
    }
}

fn config_error(message: String) -> Diagnostic {
    Diagnostic::new(Code::Config, message)
}

impl From<&str> for ZooKeeperPort {
    fn from(address: &str) -> Self {
        Self::at(address)
    }
}

impl From<String> for ZooKeeperPort {
    fn from(address: String) -> Self {
        Self::at(address)
    }
}

impl Bound {
    /// Begins to serve. `certificate` has the keys and the names for the certificate of the node.
    pub(crate) fn serve(
        self,
        node: Arc<dyn NodeAccess>,
        certificate: Option<(Arc<Keyring>, &HostNames)>,
        runtime: &NodeRuntime,
        profile: Profile,
        fatal: Fatal,
    ) -> std::io::Result<Serving> {
        let Self { listener, mut door, users, config } = self;
        door.node = certificate.filter(|_| door.tls.is_some()).map(|(keyring, hosts)| {
            HttpsServer::new(keyring, protection::names(node.identity(), config.address.ip(), hosts))
        });
        let (address, thread) = (config.address, ServiceThread::named("tenure-zookeeper", fatal)?);
        let _entered = thread.handle().enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let server = ZooKeeperServer::start(config, runtime.probe().follow_tree(), runtime.client());
        // Three async tasks run on the thread. They tell the server about the cluster (ZooKeeper's *ensemble*), reload
        // the file of users, and accept connections.
        server::spawn(ensemble::report(node, profile, server.clone()));
        users.into_iter().for_each(|users| server::spawn(users.follow(server.clone())));
        server::spawn(server.accept(listener, Arc::new(door)));
        drop(_entered);
        Ok(Serving { address, _thread: thread })
    }
}

const SESSION_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// The lower bound on `max_request` and `max_reply`, in bytes.
const SIZE_MIN: usize = 1024;

/// The upper bound on `max_reply`, in bytes. It is half of the memory that all connections together may take.
const REPLY_MAX: usize = 256 * 1024 * 1024;

/// The number of connections that may wait to be accepted.
const BACKLOG: i32 = 4096;
