//! The HTTP client of the command line and of the tests. It reaches a cluster through any node that responds.
//!
//! A `Cluster` has the addresses of several nodes. It sends each request to one node, and tries the next one if that
//! node fails. This file has the type and its settings. The submodules send the requests.
//!
//! # Invariants
//!
//! * A request that may have been executed is sent again only if it is safe to repeat: a read, or a write with an
//!   idempotency key.
//! * A node counts as not reached if a proxy responds in its place (see `proxies`). Redirects are not followed.
//! * A transfer that makes progress uses up no timeout (see `progress`), except the timeout of [`Cluster::within`].
//! * If every node refuses the connection, the request fails immediately (but see [`Cluster::patient`]). The error
//!   names every address that was tried, with the reason.
//! * A request that is safe to repeat leaves a frozen node after seconds, and continues at another one.
//! * One node's refusal of the token ends a request only after the other nodes were asked, because that node may belong
//!   to another cluster (see `failover`).
//! * A client with several addresses uses one cluster (see `choice`).
//! * A response has a maximum size.

mod calls;
mod choice;
mod connector;
mod credentials;
mod download;
mod exchange;
mod failover;
mod hedging;
mod host_names;
mod idempotency;
mod local;
mod meter;
mod progress;
mod proxies;
mod reply;
mod silence;
#[cfg(test)]
mod tests;
mod trust;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use axum::http::HeaderValue;
use bytes::Bytes;
pub use calls::Pages;
use choice::SharedChoice;
#[doc(hidden)]
pub use choice::{ANY_CLUSTER, ONLY_CLUSTER};
use connector::NodeConnector;
pub use credentials::Credentials;
pub use download::Download;
use exchange::Unreached;
use host_names::HostNames;
use http_body_util::Full;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use idempotency::RecentRevisions;
use local::LocalNodes;
pub use progress::RATE_MIN;
pub use reply::Reply;
use serde::Serialize;
use serde::de::DeserializeOwned;
use silence::Silence;

use crate::diagnostic::{Code, Diagnostic};
pub use crate::request::{RawResponse, Request, escape};
use crate::tasks::parent;
use crate::trace_context::Span;

/// A client for the nodes of a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Cluster {
    nodes: Arc<[String]>,
    /// The index of the node that is asked first: usually the one that responded last.
    preferred: Arc<AtomicUsize>,
    /// True if that node has responded to the last request.
    is_preferred_up: Arc<AtomicBool>,
    /// The revisions that are sent with random idempotency keys (see `idempotency`).
    revisions: Arc<RecentRevisions>,
    http: Client<NodeConnector, Full<Bytes>>,
    /// The addresses of the host names in `nodes`.
    names: HostNames,
    /// True once a request has failed because connections took too long. Later connections get more time.
    is_far: Arc<AtomicBool>,
    credentials: Credentials,
    /// Finds the Unix socket or the HTTPS address of a node on this machine. `None` if addresses are used as given.
    local: Option<Arc<LocalNodes>>,
    timeout: Duration,
    /// Maximum time that one node may search for the master before another node is asked.
    share_max: Duration,
    /// True if a write that is safe to repeat waits at its node for longer than `share_max`, as long as that node
    /// reaches the master.
    awaits_commit: bool,
    /// True if other nodes are asked concurrently, so that a try need not leave time for them (see `hedging`).
    is_hedged: bool,
    /// True if the timeout also ends a transfer that makes progress. `within` sets this.
    is_strict: bool,
    /// Returns true for a failure that is not worth a retry. A request ends before its timeout if every node fails in
    /// such a way during one pass over the addresses.
    gives_up_at: fn(&Unreached) -> bool,
    /// True if reads use the local data of one node, and writes are refused.
    is_stale: bool,
    /// Tells the user when no node has responded for a while.
    silence: Option<Silence>,
    /// The span of the distributed trace that requests join.
    span: Option<Span>,
    /// The attempt inside which this process runs. Submitted tasks become children of its task.
    parent: Option<HeaderValue>,
    /// The id of the only cluster that may serve the requests.
    id: Option<HeaderValue>,
    /// The cluster that this client uses, if it has several addresses.
    choice: Option<Arc<SharedChoice>>,
}

impl Cluster {
    /// Creates a client for addresses that a user has written at `place`, for example a flag. An address without a port
    /// is refused, because HTTP would use port 80.
    ///
    /// # Errors
    ///
    /// If an address is invalid.
    pub fn checked(nodes: Vec<String>, place: &str) -> Result<Self, Diagnostic> {
        for node in &nodes {
            connector::check(bare(node)).map_err(|why| {
                let what = format!("the address `{}` of {place} cannot be used: {why}", node.escape_debug());
                Diagnostic::new(Code::Usage, what).hint(format!("write HOST:PORT, for example {DEFAULT_NODE}"))
            })?;
        }
        Ok(Self::new(nodes))
    }

    /// Creates a client for exactly these addresses: `host:port`, `https://host:port`, or `unix:PATH` for a socket.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = String>) -> Self {
        let (is_far, names) = (Arc::default(), HostNames::of_system());
        let nodes: Arc<[String]> = nodes.into_iter().map(|node| bare(&node).to_owned()).collect();
        Self {
            choice: (nodes.len() > 1).then(|| SharedChoice::new(Arc::clone(&nodes))),
            nodes,
            preferred: Arc::default(),
            is_preferred_up: Arc::default(),
            revisions: Arc::default(),
            http: http_client(&Credentials::default(), &is_far, &names),
            names,
            is_far,
            credentials: Credentials::default(),
            local: None,
            timeout: Duration::from_secs(10),
            share_max: exchange::SHARE_MAX,
            awaits_commit: false,
            is_hedged: false,
            is_strict: false,
            gives_up_at: Unreached::is_lasting,
            is_stale: false,
            silence: None,
            span: None,
            parent: None,
            id: None,
        }
    }

    /// Creates a client for the node of this machine: the one at [`DEFAULT_NODE`], or else a node with that port at
    /// another address. Root and the user of the node need no credentials, because they reach its Unix socket.
    #[must_use]
    pub fn of_this_machine() -> Self {
        Self { local: Some(Arc::new(LocalNodes::new(true))), ..Self::new([DEFAULT_NODE.to_owned()]) }
    }

    /// Lets a loopback address also stand for a node that speaks HTTPS. Root and the user of the node reach it at its
    /// Unix socket, unless they have a token or the node requires one. Other clients need its CA certificate.
    #[must_use]
    pub fn or_local(self) -> Self {
        Self { local: Some(Arc::new(LocalNodes::new(false))), ..self }
    }

    /// Lets submissions join the trace that the environment of this process names, if it names one.
    #[must_use]
    pub fn in_trace(mut self) -> Self {
        self.span = Span::of_environment();
        self
    }

    /// Makes submitted tasks children of the attempt that the environment of this process names, if it names one.
    #[must_use]
    pub fn in_task(self) -> Self {
        Self { parent: parent::of_environment(), ..self }
    }

    /// Sets the credentials. If they include a CA certificate, nodes on other machines are contacted over HTTPS.
    #[must_use]
    pub fn with(mut self, credentials: Credentials) -> Self {
        self.http = http_client(&credentials, &self.is_far, &self.names);
        self.credentials = credentials;
        self
    }

    /// Sets the time after which a request gives up. The time of a transfer that makes progress does not count.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, is_strict: false, ..self }
    }

    /// Sets the time after which a request gives up, even in the middle of a transfer.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout, is_strict: true, ..self }
    }

    /// Lets requests read the data of a single node, even without a quorum. Requests that change anything are then
    /// refused.
    #[must_use]
    pub fn stale(mut self, is_stale: bool) -> Self {
        self.is_stale = is_stale;
        self
    }

    /// Returns the time after which a request gives up.
    #[must_use]
    pub fn call_timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a client with a timeout that is longer by `wait`, for a request whose good response may take that long:
    /// see [`Request::waits`].
    #[must_use]
    pub fn waiting(&self, wait: Duration) -> Self {
        Self { timeout: self.timeout.saturating_add(wait), ..self.clone() }
    }

    /// Lets only the cluster that has sent this reply serve the requests. `opened` is the reply that opened a session.
    /// Any other cluster responds that the session has ended, even if it has given the same session id to another
    /// client.
    #[must_use]
    pub fn bound_to<A>(mut self, opened: &Reply<A>) -> Self {
        self.id = opened.header(crate::keys::kv::CLUSTER_ID).and_then(|id| id.parse().ok());
        self
    }

    /// Keeps trying until the timeout, even if every address refuses. For clusters that are expected to come back.
    #[must_use]
    pub fn patient(mut self) -> Self {
        self.gives_up_at = |_| false;
        self
    }

    /// Keeps trying until the timeout, like [`Cluster::patient`], for nodes that may be starting. A wrong setting, such
    /// as a refused certificate, fails immediately.
    #[must_use]
    pub fn awaiting_start(mut self) -> Self {
        self.gives_up_at = |why| why.remedy.is_some();
        self
    }

    /// Calls `note` with a message when no node has responded for 3 s, once until a node responds again.
    #[must_use]
    pub fn noting(mut self, note: impl Fn(String) + Send + Sync + 'static) -> Self {
        self.silence = Some(Silence::new(note));
        self
    }

    /// Also asks these addresses, if its own ones do not respond.
    #[must_use]
    pub fn also(mut self, others: impl IntoIterator<Item = String>) -> Self {
        let mut nodes = self.nodes.to_vec();
        for other in others {
            if !nodes.iter().any(|node| node == bare(&other)) {
                nodes.push(bare(&other).to_owned());
            }
        }
        if nodes.len() > 1 && self.choice.is_none() {
            self.choice = Some(SharedChoice::new(Arc::clone(&self.nodes)));
        }
        self.nodes = nodes.into();
        self
    }

    /// Contacts the address with this index first. The index wraps around at the end of the list.
    #[must_use]
    pub fn beginning_at(self, index: usize) -> Self {
        Self { preferred: Arc::new(AtomicUsize::new(index % self.nodes.len().max(1))), ..self }
    }

    /// Returns a client that asks only the node at this address, so that several responses describe the same node.
    #[doc(hidden)]
    #[must_use]
    pub fn only(&self, node: &str) -> Self {
        let nodes = Arc::from([bare(node).to_owned()]);
        Self { nodes, preferred: Arc::default(), is_preferred_up: Arc::default(), ..self.clone() }
    }

    /// Returns the addresses.
    #[must_use]
    pub fn nodes(&self) -> &[String] {
        &self.nodes
    }

    /// Reads JSON.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn get<T: DeserializeOwned>(&self, path: impl Into<String>) -> Result<T, Diagnostic> {
        self.send(Request::get(path)).await?.json()
    }

    /// Posts JSON that carries idempotency keys, so that the request can be sent again.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: impl Into<String>,
        body: &impl Serialize,
    ) -> Result<T, Diagnostic> {
        self.send(Request::post(path).json(body).repeatable()).await?.json()
    }
}

/// Creates the client for the connections with these credentials.
fn http_client(
    credentials: &Credentials,
    is_far: &Arc<AtomicBool>,
    names: &HostNames,
) -> Client<NodeConnector, Full<Bytes>> {
    let connector = NodeConnector::new(credentials.trust().cloned(), is_far.clone(), names.clone());
    Client::builder(TokioExecutor::new()).pool_idle_timeout(Duration::from_secs(30)).build(connector)
}

/// Returns an address without `http://` and a final slash.
fn bare(node: &str) -> &str {
    node.trim_start_matches("http://").trim_end_matches('/')
}

/// The time that one request of a long poll waits at a node. A frozen node hides a change for this time and 1.5 s more,
/// after which the client asks another node.
pub const LONG_POLL: Duration = Duration::from_secs(2);

/// The address at which `tenure node` serves HTTP by default.
pub const DEFAULT_NODE: &str = "127.0.0.1:7480";
