//! A client in a process without a node. It connects to all nodes that it was given, and looks their host names up
//! again if it cannot reach them.
//!
//! The client actor and the links run on a thread of their own, the `ActorThread`. It runs `begin` to create them, and
//! `end` to stop them. `Remote` stays on the application's side, and holds only the handles in `RemoteParts`.
//! `Outbound` sends messages over the links, and `inbound::run` delivers those that arrive.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ractor::ActorRef;
use tenure_protocol::sorting::OrderBy as _;
use tenure_protocol::{ClusterId, Incarnation, NodeId, Profile, client};
use tenure_security::Keyring;
use tokio::sync::watch;

use crate::actor_thread::{ActorThread, Built};
use crate::client::ClientHandle;
use crate::links::cluster::{StoredAnswer, StoredQuestion};
use crate::links::memory::Hub;
use crate::links::{self, DialTarget, Links, cluster};
use crate::machine_driver::MachineDriver;
use crate::node_runtime::{StartError, client_config};
use crate::outbound::{LocalActors, Outbound};
use crate::supervisor::{ShutdownFlag, Supervisor};
use crate::{Boxed, clock, inbound, join_names};

/// Settings of a remote client.
#[derive(Clone, Debug)]
pub struct RemoteSettings {
    /// The cluster's name.
    pub cluster: String,
    /// Each `host:port` at which a node listens for links, with the addresses that are known for it.
    pub nodes: BTreeMap<String, Vec<SocketAddr>>,
    /// The timers of the cluster.
    pub profile: Profile,
    /// The keys that encrypt all connections, if the nodes have a secret.
    pub keyring: Option<Arc<Keyring>>,
    /// True if unencrypted connections may leave the machine.
    pub insecure: bool,
    /// The network of a test cluster, which replaces TCP.
    pub hub: Option<Hub>,
}

/// A running client. If it is dropped, it closes its links, and its session expires.
pub struct Remote {
    parts: RemoteParts,
    actor_thread: ActorThread,
}

impl Remote {
    /// Starts the client and begins to connect. Calls wait for a link until their timeout.
    ///
    /// # Errors
    ///
    /// [`StartError`], and nothing is left running.
    pub fn connect(settings: RemoteSettings) -> Boxed<'static, Result<Self, StartError>> {
        Box::pin(async move {
            settings.profile.validate().map_err(StartError::Profile)?;
            let (actor_thread, parts) = ActorThread::start(async || begin(settings).await, end).await?;
            Ok(Self { parts, actor_thread })
        })
    }

    /// Returns a handle for calls to the cluster.
    #[must_use]
    pub fn client(&self) -> ClientHandle {
        self.parts.client.clone()
    }

    /// Returns the router for the frames of sharded actors.
    #[must_use]
    pub fn router(&self) -> crate::router::Router {
        self.parts.outbound.router().clone()
    }

    /// Returns the reason why a node refused this client, as long as no node has accepted it.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.parts.refusal.borrow().clone()
    }

    /// Returns the cluster from which this client has last received a frame. It changes if the nodes are restored or
    /// rebuilt.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        Some(self.parts.outbound.links().peers_cluster()).filter(|cluster| *cluster != ClusterId::NONE)
    }

    /// Returns the cluster of a linked node, once that node has named it.
    #[must_use]
    pub fn cluster_of(&self, node: NodeId) -> Option<ClusterId> {
        self.parts.outbound.links().cluster_of(node)
    }

    /// Returns the linked nodes and their addresses.
    #[must_use]
    pub fn peers(&self) -> Vec<(NodeId, SocketAddr)> {
        self.parts.outbound.links().peers().into_iter().map(|peer| (peer.node, peer.addr)).collect()
    }

    /// Asks about the outputs that the node `holder` stores. Tries that node first if it is linked, and then the other
    /// linked nodes, which pass the request on.
    pub async fn ask_stored(&self, holder: NodeId, question: StoredQuestion) -> StoredAnswer {
        let mut why = "this client has no link to a node".to_owned();
        let Some(output) = self.parts.outbound.links().output() else { return StoredAnswer::Unavailable(why) };
        let mut peers = self.peers();
        // `false` sorts first, so this moves the holder to the front.
        peers.order_by_key(|(node, _)| *node != holder);
        for peer in peers {
            match output.ask_stored(peer, holder, question).await {
                Ok(StoredAnswer::Unavailable(reason)) | Err(reason) => why = reason,
                Ok(answer) => return answer,
            }
        }
        StoredAnswer::Unavailable(why)
    }

    /// Ends the session and closes the links.
    pub async fn close(self) {
        self.parts.client.close();
        tokio::time::sleep(SESSION_END_GRACE).await;
        self.actor_thread.stop().await;
    }
}

/// The parts of the client that other threads may use.
#[derive(Clone)]
struct RemoteParts {
    outbound: Outbound,
    client: ClientHandle,
    refusal: watch::Sender<Option<String>>,
}

/// The objects that live on the thread of the client actor.
struct RemoteThreadParts {
    parts: RemoteParts,
    links: Arc<dyn Links>,
    supervisor: ActorRef<ShutdownFlag>,
}

impl Built for RemoteThreadParts {
    type Outside = RemoteParts;

    fn outside(&self) -> RemoteParts {
        self.parts.clone()
    }
}

/// Opens the links under a random identity, starts the client actor, and begins to dial the nodes.
async fn begin(settings: RemoteSettings) -> Result<RemoteThreadParts, StartError> {
    let node = NodeId(rand::random_range(1..=u64::MAX));
    let incarnation = Incarnation(clock::unix_ms());
    let identity = links::LinkIdentity {
        cluster_name: settings.cluster,
        cluster: ClusterId::NONE,
        node,
        incarnation,
        role: links::LinkRole::Client,
    };
    let tls = settings.keyring.map(|keyring| cluster::encryption(keyring, &identity));
    let config = cluster::Config {
        identity,
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        advertise: None,
        secret: None,
        tls,
        insecure: settings.insecure,
    };

    // Open the links: in memory for a test cluster, and otherwise over TCP. `inbox` receives their messages, and
    // `fatal` is raised if a Tokio task that the client depends on panics.
    let (links, inbox, fatal): (Arc<dyn Links>, _, _) = match settings.hub {
        Some(hub) => {
            let (links, inbox) = hub.join(config.identity, None);
            (Arc::new(links), inbox, crate::Fatal::default())
        }
        None => {
            let (links, inbox) = cluster::start(config).await?;
            links.replace_stalled_links(&settings.profile);
            let fatal = links.fatal();
            (links, inbox, fatal)
        }
    };

    // Start the client actor under its supervisor. This process has no replica of its own to read from.
    let outbound = Outbound::new(node, incarnation, clock::Clock::default(), Arc::clone(&links), None);
    let supervisor = Supervisor::start("remote", node, fatal.clone()).await;
    let machine =
        client::Client::new(client_config(node, /* local_replica */ false, settings.profile, clock::now()));
    let client = ClientHandle::spawn(MachineDriver::new(machine, outbound.clone())?, supervisor.get_cell()).await;

    // Deliver incoming messages to the client, which is the only local actor. If a node refuses the link,
    // `inbound::run` puts the reason into `refusal`.
    let refusal = watch::Sender::new(None);
    outbound.connect(LocalActors { election: None, master: None, worker: None, client: client.mailbox.clone() });
    let inbound = inbound::run(node, inbox, outbound.clone(), None, inbound::ProcessKind::Outside(refusal.clone()));
    tokio::spawn(fatal.guard("the task that receives messages", inbound));
    NamedAddresses::start(Arc::clone(&links), settings.nodes);

    // After a fatal error only the client actor stops, because the process belongs to the application. The client's
    // calls then fail instead of waiting. It also stops renewing sessions, because it could not receive the responses.
    let parent = supervisor.clone();
    tokio::spawn(async move { parent.stop(Some(fatal.raised().await)) });
    Ok(RemoteThreadParts { parts: RemoteParts { outbound, client, refusal }, links, supervisor })
}

async fn end(inside: RemoteThreadParts) {
    // Tell the supervisor first that this is a shutdown, so that it does not report the end of its child as a failure.
    let _ = inside.supervisor.cast(ShutdownFlag);
    inside.links.shutdown().await;
    let _ = inside.supervisor.stop_and_wait(None, Some(Duration::from_secs(2))).await;
}

/// The addresses that the client dials, by name.
struct NamedAddresses {
    links: Arc<dyn Links>,
    names: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
}

impl NamedAddresses {
    /// Dials the known addresses, and keeps their names resolved until the runtime ends. A slow lookup delays no other
    /// name.
    fn start(links: Arc<dyn Links>, names: BTreeMap<String, Vec<SocketAddr>>) {
        let targets = Arc::new(Self { links, names: Mutex::new(names) });
        targets.dial();
        for name in targets.names.lock().keys() {
            tokio::spawn(Arc::clone(&targets).follow(name.clone()));
        }
    }

    /// Looks a name up again while none of its addresses has a link. A failed lookup keeps the addresses.
    async fn follow(self: Arc<Self>, name: String) {
        loop {
            tokio::time::sleep(LOOKUP_INTERVAL).await;
            let is_linked = self.links.peers().iter().any(|peer| self.names.lock()[&name].contains(&peer.addr));
            if !is_linked && let Ok(found) = join_names::look_up(name.clone(), || {}).await {
                self.names.lock().insert(name.clone(), found);
                self.dial();
            }
        }
    }

    fn dial(&self) {
        self.links
            .set_targets(self.names.lock().values().flatten().map(|&addr| DialTarget { addr, node: None }).collect());
    }
}

/// Pause between two lookups of a name without a link.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// Time to send the end of the session. If that is too short, the session expires instead.
const SESSION_END_GRACE: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::tests::{identity, up};

    #[tokio::test]
    async fn a_name_with_an_old_address_or_none_is_looked_up_again() {
        let hub = Hub::new();
        let [(client, _inbox), mut moved, mut new] = [1, 2, 3].map(|node| hub.join(identity(node), None));
        let old = SocketAddr::from((Ipv4Addr::LOCALHOST, 9));
        let names = [(moved.0.address().to_string(), vec![old]), (new.0.address().to_string(), Vec::new())];
        NamedAddresses::start(Arc::new(client), names.into());
        up(&mut moved.1).await;
        up(&mut new.1).await;
    }
}
