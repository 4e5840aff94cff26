//! The port at which a node answers the clients of ZooKeeper.
//!
//! The gateway in the crate `zookeeper` decides what a client is told. This module checks the settings, and gives the
//! gateway its sockets, its clock, the node's client and the node's view of the cluster, on a thread of its own.

mod ensemble;
mod server;

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actors::{Fatal, NodeRuntime};
use api::diagnostic::{Code, Diagnostic};
use protocol::Profile;
use protocol::state::Network;
use protocol::state::bounds::MAX_TTL;
use sdk::os::open_files;
use sdk::os::service_thread::ServiceThread;
use zookeeper::Config;

use self::server::Server;
use crate::cluster::node_access::NodeAccess;

/// Settings of the port for ZooKeeper's clients. An address alone converts to them.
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
}

/// A bound port whose settings were checked.
#[derive(Debug)]
pub(crate) struct Bound {
    listener: TcpListener,
    allowed: Vec<Network>,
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
        Self { address: address.into(), allowed: Vec::new(), config: Config::default() }
    }

    /// Accepts clients from this address or network. After the first call, all others are refused.
    ///
    /// ZooKeeper's protocol has no tokens and no encryption: a client may read and change every key that no access list
    /// protects. So a port that other machines can reach needs this, and so does a node that requires tokens.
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

    /// Sets the greatest size of the reply to a read, in bytes. A larger one becomes an error. The default is 1,048,575,
    /// like `jute.maxbuffer` of Java clients.
    pub fn max_reply(mut self, bytes: usize) -> Self {
        self.config.max_reply = bytes;
        self
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Checks the settings and binds the port. `is_guarded` is true if the node's HTTP server would ask a client at such
    /// an address for a token.
    pub(crate) fn bind(self, address: SocketAddr, is_guarded: bool) -> Result<Bound, Diagnostic> {
        let wrong = |message: String| Diagnostic::new(Code::Config, message);
        let allowed: Vec<Network> =
            self.allowed.iter().map(|text| text.parse()).collect::<Result<_, _>>().map_err(wrong)?;
        if is_guarded && allowed.is_empty() {
            return Err(wrong(format!("every client that reaches {address} could read and change all keys"))
                .cause("ZooKeeper's protocol has no tokens and no encryption")
                .hint("name the networks of the clients with --zookeeper-allow, for example 10.0.0.0/16"));
        }
        let Config { min_timeout: min, max_timeout: max, max_reply, .. } = self.config;
        if min < TIMEOUT_MIN || min > max || max > MAX_TTL {
            return Err(wrong(format!("session timeouts from {min:?} to {max:?} are not possible"))
                .hint("choose times from 100ms to 24h, the shorter one for --zookeeper-min-session"));
        }
        if !(REPLY_MIN..=REPLY_MAX).contains(&max_reply) {
            return Err(wrong(format!("a limit of {max_reply} bytes for replies is not possible"))
                .hint("choose a size from 1KiB to 256MiB with --zookeeper-max-reply"));
        }
        let listener = TcpListener::bind(address).and_then(|listener| {
            // All clients of a failed node arrive at once.
            rustix::net::listen(&listener, BACKLOG)?;
            listener.set_nonblocking(true)?;
            Ok((listener.local_addr()?, listener))
        });
        let (address, listener) = listener.map_err(|error| {
            let code = if error.kind() == std::io::ErrorKind::AddrInUse { Code::PortInUse } else { Code::Config };
            Diagnostic::new(code, format!("cannot serve ZooKeeper's clients at {address}: {error}"))
                .hint("check if ZooKeeper or another node runs there, or choose another address with --zookeeper")
        })?;
        let files = usize::try_from(open_files::for_zookeeper()).unwrap_or(usize::MAX);
        let config = Config { address, max_connections: self.config.max_connections.min(files), ..self.config };
        Ok(Bound { listener, allowed, config })
    }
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
    /// Begins to serve.
    pub(crate) fn serve(
        self,
        node: Arc<dyn NodeAccess>,
        runtime: &NodeRuntime,
        profile: Profile,
        fatal: Fatal,
    ) -> std::io::Result<Serving> {
        let Self { listener, allowed, config } = self;
        let (address, thread) = (config.address, ServiceThread::named("tenure-zookeeper", fatal)?);
        let _entered = thread.handle().enter();
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let is_allowed = move |peer: IpAddr| allowed.is_empty() || allowed.iter().any(|network| network.contains(peer));
        let server = Server::start(config, runtime.probe().follow_tree(), runtime.client());
        server::spawn(ensemble::report(node, profile, server.clone()));
        server::spawn(server.accept(listener, is_allowed));
        drop(_entered);
        Ok(Serving { address, _thread: thread })
    }
}

const TIMEOUT_MIN: Duration = Duration::from_millis(100);

const REPLY_MIN: usize = 1024;

/// Half of the memory that all connections may take.
const REPLY_MAX: usize = 256 * 1024 * 1024;

/// The number of connections that may wait to be accepted.
const BACKLOG: i32 = 4096;
