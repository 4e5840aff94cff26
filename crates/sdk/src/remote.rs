//! Client connections from processes that are not nodes.
//!
//! `Client::connect` opens links to some nodes, and runs the client state machine in this process. The process neither
//! stores the log nor runs tasks. `RemoteBackend` passes the calls of the `Client` to that state machine.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_actors::{KeptSession, Remote, RemoteSettings};
use tenure_api::address::WRITE_ADDRESS;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::secret_files;
use tenure_protocol::client::{CallError, CallWork};
use tenure_protocol::{NodeId, Profile, SessionId};
use tenure_security::Keyring;
use tenure_state::{Answer, OpenSession};

use crate::client::{self, Backend, Client};
use crate::error::{Error, StartError};
use crate::handler::outputs::{StoredAnswer, StoredQuestion};
use crate::os::process_watch::{Look, WatchClient};
use crate::start;

/// Settings for a client in a process that is not a node. See [`Client::connect_with`].
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// # use tenure::ClientSettings;
/// let settings = ClientSettings {
///     cluster: "orders".into(),
///     nodes: vec!["10.0.0.7:7001".into(), "10.0.0.8:7001".into()],
///     profile: Profile::WAN,
///     insecure: true, // allows other machines; traffic is not encrypted
/// };
/// let client = Client::connect_with(settings).await?;
/// # drop(client);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct ClientSettings {
    /// The cluster's name.
    pub cluster: String,
    /// The `listen` addresses of some nodes. One reachable node is enough. With several addresses, the client survives
    /// the loss of a node.
    pub nodes: Vec<String>,
    /// The timing profile of the cluster.
    pub profile: Profile,
    /// Allows connections to other machines although the traffic is not encrypted.
    pub insecure: bool,
}

/// # Connecting to a cluster
impl Client {
    /// Connects a process that is not a node to a cluster. `nodes` are the `listen` addresses of nodes, not their HTTP
    /// addresses.
    ///
    /// The function returns before a connection exists. The first call waits for one, within its timeout. A host name
    /// is looked up again while the client has no connection to it, so a node may come back at another address.
    ///
    /// # Errors
    ///
    /// [`StartError`] if an address is invalid, if no host name resolves, or if the operating system refuses a
    /// resource.
    pub async fn connect<A: Into<String>>(
        cluster: impl Into<String>,
        nodes: impl IntoIterator<Item = A>,
    ) -> Result<Self, StartError> {
        let nodes = nodes.into_iter().map(Into::into).collect();
        Self::connect_with(ClientSettings { cluster: cluster.into(), nodes, profile: Profile::LAN, insecure: false })
            .await
    }

    /// Connects with explicit settings. Use this for another timing profile, or for nodes on other machines.
    ///
    /// # Errors
    ///
    /// See [`Client::connect`].
    pub async fn connect_with(settings: ClientSettings) -> Result<Self, StartError> {
        Self::open(settings, None).await
    }

    /// Connects to a cluster that is protected by a secret. `file` is a copy of the nodes' secret file
    /// ([`Builder::secret_file`]). The client reloads the file when it changes, so it keeps working when the secret is
    /// rotated.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// # use tenure::ClientSettings;
    /// let nodes = vec!["10.0.0.7:7001".into()];
    /// let settings = ClientSettings { cluster: "orders".into(), nodes, profile: Profile::LAN, insecure: false };
    /// let client = Client::connect_with_secret(settings, "orders.secret").await?;
    /// # drop(client);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Client::connect`]. The call also fails if the file cannot be used.
    ///
    /// [`Builder::secret_file`]: struct.Builder.html#method.secret_file
    pub async fn connect_with_secret(settings: ClientSettings, file: impl Into<PathBuf>) -> Result<Self, StartError> {
        let keyring = secret_files::of_client(&settings.cluster, &file.into()).map_err(StartError::new)?;
        Self::open(settings, Some(keyring)).await
    }

    /// Connects a client. The future is boxed here, because each program would otherwise compile this code once more.
    fn open(settings: ClientSettings, keyring: Option<Arc<Keyring>>) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::begin(settings, keyring).boxed()
    }

    async fn begin(settings: ClientSettings, keyring: Option<Arc<Keyring>>) -> Result<Self, StartError> {
        let ClientSettings { cluster, nodes, profile, insecure } = settings;
        let nodes = tenure_api::parse::addresses(nodes);
        let nodes = tokio::task::spawn_blocking(move || resolve(&nodes))
            .await
            .unwrap_or_else(|_| Err(Diagnostic::new(Code::Internal, "cannot resolve the host names of the nodes")))
            .map_err(StartError::new)?;
        // Only test clusters have a `hub`, a network that replaces TCP.
        let settings = RemoteSettings { cluster, nodes, profile, keyring, insecure, hub: None };
        let remote = Arc::new(Remote::connect(settings).await.map_err(start::node_runtime)?);
        // The process watch tells the nodes on this machine which sessions this process owns, so that they can end them
        // as soon as it dies. The closure gives it the linked nodes of the current cluster.
        let weak_remote = Arc::downgrade(&remote);
        let watch_client = WatchClient::new(move || {
            let remote = weak_remote.upgrade()?;
            let (cluster, nodes) = (remote.cluster(), remote.peers().into_iter().map(|(node, _)| node));
            let peers = nodes.filter(|node| cluster.is_some() && remote.cluster_of(*node) == cluster).collect();
            // `own` would be the session of a node in this process.
            Some(Look { cluster, peers, own: None })
        });
        Ok(Self::new(Arc::new(RemoteBackend { remote, watch_client }), profile))
    }
}

/// Backend that passes calls to the client state machine of this process. It lives as long as the last clone of the
/// client.
struct RemoteBackend {
    remote: Arc<Remote>,
    watch_client: WatchClient,
}

impl Backend for RemoteBackend {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        async move { self.convert_error(self.remote.client().call(work, timeout).await) }.boxed()
    }

    /// Opens a session, which the state machine then keeps renewing.
    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        async move {
            // The call itself can fail, and so can the opening: `client::kept` turns a refusal into an error.
            let kept = client::kept(self.convert_error(self.remote.client().keep(opening, timeout).await)?)?;
            // Ask the nodes on this machine to end the session as soon as this process dies.
            self.watch_client.name(kept.id, kept.validity.clone());
            Ok(kept)
        }
        .boxed()
    }

    fn end(&self, session: SessionId) {
        self.remote.client().end(session);
    }

    /// Returns `None`, because this client does not run in the process of a node.
    fn host(&self) -> Option<tenure_state::Host> {
        None
    }

    /// Asks the node `holder` about the outputs of commands that it stores as files.
    fn ask_stored(&self, holder: NodeId, question: StoredQuestion) -> BoxFuture<'_, StoredAnswer> {
        self.remote.ask_stored(holder, question).boxed()
    }

    /// Returns the router for messages to sharded actors.
    fn router(&self) -> Option<tenure_actors::router::Router> {
        Some(self.remote.router())
    }

    /// Returns the number of calls in progress.
    fn calls(&self) -> usize {
        self.remote.client().calls()
    }

    fn cluster(&self) -> Option<tenure_protocol::ClusterId> {
        self.remote.cluster()
    }
}

impl RemoteBackend {
    /// Converts the error of a call. If the nodes have refused this client's links, the call has found no quorum, but
    /// the reason for the refusal is the more useful error.
    fn convert_error<T>(&self, result: Result<T, CallError>) -> Result<T, Error> {
        match (result.map_err(Error::from), self.remote.refusal()) {
            // No node has ever accepted this client, so the client could wait forever. The refusal is the better error.
            (Err(Error::NoQuorum { maybe_applied: false, .. }), Some(why)) => Err(Error::NotLetIn(why)),
            (result, _) => result,
        }
    }
}

/// Returns the addresses of each node. One name that resolves is enough, because a stopped container may have no name.
fn resolve(nodes: &[String]) -> Result<BTreeMap<String, Vec<SocketAddr>>, Diagnostic> {
    let mut found = BTreeMap::new();
    let mut failure = Diagnostic::new(Code::Config, "a client needs the address of at least one node");
    for node in nodes {
        let unusable = |why: String| {
            Diagnostic::new(Code::Config, format!("the address `{node}` cannot be used: {why}")).hint(WRITE_ADDRESS)
        };
        tenure_api::address::check(node).map_err(unusable)?;
        let addresses: &mut Vec<SocketAddr> = found.entry(node.clone()).or_default();
        match node.to_socket_addrs() {
            Ok(resolved) => addresses.extend(resolved),
            Err(error) => {
                tracing::warn!(%node, %error, "the name of a node cannot be looked up");
                failure = unusable(error.to_string());
            }
        }
    }
    if found.values().all(Vec::is_empty) { Err(failure) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_name_must_resolve_and_all_must_be_valid() {
        // The lookup of a name with a zero byte fails without a name server.
        let (known, unknown) = ("127.0.0.1:7400", "a\0b:7400");
        let found = resolve(&[unknown.into(), known.into()]).unwrap();
        assert_eq!((found[unknown].len(), found[known].len()), (0, 1));
        assert!(resolve(&[unknown.into()]).unwrap_err().message.contains("cannot be used"));
        assert!(resolve(&[known.into(), "no-port".into()]).is_err());
        assert!(resolve(&[]).is_err());
    }
}
