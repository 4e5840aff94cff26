//! The links between processes over TCP. This file starts them, holds the state that their async tasks share, and
//! implements the trait `Links`, through which the rest of the node sends messages.
//!
//! Suppose that node A wants a link to node B:
//!
//! 1. A passes B's address, a *target*, to `set_targets`. That spawns a *dialler*, the async task that connects to it.
//!    B's accept loop sees A as a *caller*.
//! 2. With a secret, both sides do a TLS handshake. Then they exchange hellos, and decide if the stream becomes a link.
//! 3. On each side, `SharedLinkState::begin` enters the link into the `table`, which holds the current link to each
//!    peer, and spawns a monitor for it.
//! 4. A ractor_cluster session gets the stream. It connects the gateways of the two processes, the actors that receive
//!    the messages of peers. This session is an actor, and is unrelated to the sessions of clients.
//! 5. If the peer closes the link, the monitor searches for evidence of death.
//!
//! The socket stays wrapped in a *guard*, so that we notice its end and can close it while ractor_cluster owns the
//! stream.
//!
//! # Invariants
//!
//! * Unencrypted streams stay on loopback, between processes of the node's user and root (see `users.rs`), unless
//!   `insecure` is set. Then a warning is logged every minute.
//! * If two running processes have the same identity, the one with a link stays (see `copies`).
//! * If two nodes dial each other at the same time, both keep the link that the greater NodeId dialled. A half-open
//!   link, which only one side still has, is replaced by a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ractor::{ActorCell, ActorRef};
use sha2::{Digest, Sha256};
use tenure_platform::local_users::LocalUsers;
use tenure_protocol::client::ClusterChoice;
use tenure_protocol::history::History;
use tenure_protocol::{ClusterId, NodeId};
use tenure_security::{CertificateName, Keyring, Tls, Warnings, audit, unix_time};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::copies::find_original;
pub(crate) use self::copies::histories::HistorySource;
use self::copies::histories::OtherHistories;
pub use self::credentials::{CredentialsError, CredentialsRequest, ask_for_credentials};
use self::exchange::Exchanges;
pub use self::exchange::FileExchange;
pub use self::file_messages::{FileAnswer, FileQuestion, PUT_MAX};
pub use self::gate::JoinGate;
use self::gateway::{GatewayWire, LinkGateway, PeerGateway, gateway_name};
use self::hello::Hello;
use self::hello_stream::{HelloStream, LinkStream};
use self::link_monitor::LinkMonitor;
pub use self::output::{LogView, OutputPart, OutputQuestion};
pub use self::stored::{OutputStream, StoredAnswer, StoredQuestion};
use super::failures::{LinkFailures, LinkFault, Troubles};
use super::packet_loss::PacketLosses;
use super::table::{LinkTable, NewPeer, next_generation};
use super::{
    Closed, DialTarget, DropCounts, Inbox, LinkEvent, LinkIdentity, LinkRole, Links, MessageClass, OtherHistory, Peer,
    Refusal, SendError,
};
use crate::fatal::Fatal;
use crate::supervisor::{ShutdownFlag, Supervisor};

mod accept;
mod announcements;
mod copies;
mod credentials;
mod dial;
mod evidence;
mod exchange;
mod file_messages;
mod files;
#[cfg(test)]
mod forms;
mod gate;
mod gateway;
mod handshakes;
mod hello;
mod hello_stream;
mod link_monitor;
mod output;
mod pool;
mod session;
mod stalls;
mod stored;
mod stream;
#[cfg(test)]
mod tests;
mod users;

/// Settings of the links.
#[derive(Clone, Debug)]
pub struct Config {
    /// The identity of this process.
    pub identity: LinkIdentity,
    /// The address to listen at. Port 0 picks a free port. Ignored by a client.
    pub listen: SocketAddr,
    /// The address that other nodes dial, if it is not the one to listen at.
    pub advertise: Option<SocketAddr>,
    /// A string that all nodes share. It protects against wrong configuration. `tls` protects against attackers.
    pub secret: Option<String>,
    /// Encrypts all streams. See [`encryption`].
    pub tls: Option<Arc<Tls>>,
    /// Allows unencrypted streams to other machines and other users.
    pub insecure: bool,
}

/// The reason why the links could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is not on loopback, and unencrypted streams may not leave the machine.
    #[error("{0} is not a loopback address, and links are not encrypted without a secret")]
    NotLoopback(SocketAddr),
    /// The cluster name is empty or too long.
    #[error("a cluster name has 1 to {MAX_NAME} bytes, not {0}", MAX_NAME = hello::MAX_NAME)]
    Name(usize),
    /// The address is in use or does not belong to this machine.
    #[error("cannot listen at {addr}: {source}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// The gateway actor could not be started.
    #[error("cannot start the gateway: {0}")]
    LinkGateway(String),
}

/// Links to other processes.
pub struct ClusterLinks {
    shared: Arc<SharedLinkState>,
    /// The parent of the gateway. Without the gateway, the links would stay up and deliver nothing.
    supervisor: ActorRef<ShutdownFlag>,
    /// Time for which a shutdown waits until the peers have received everything.
    leave_timeout: Duration,
}

/// The data that the tasks of the links share.
struct SharedLinkState {
    table: Arc<LinkTable>,
    address: SocketAddr,
    /// The random number in the name of this process's gateway actor. Peers learn it from the hello.
    gateway: u64,
    gateway_actor: ActorCell,
    /// A hash of the cluster name and the secret. Both sides of a link prove that they have the same one.
    cookie: String,
    tls: Option<Arc<Tls>>,
    insecure: bool,
    /// Set if this process is a node that admits its peers by their users.
    local_users: Option<LocalUsers>,
    /// The workers that have joined with a join token, and so may have links. Unset if this process has no such list.
    gate: OnceLock<JoinGate>,
    /// The history of this process. Unset if it has no replica.
    history: OnceLock<HistorySource>,
    /// The processes that were refused because of their history, which `troubles` reports.
    other_histories: Mutex<OtherHistories>,
    /// The requests for task logs, outputs and files, which use separate connections.
    exchanges: Exchanges,
    /// The callers that were logged because they got no link, with the reason.
    logged_refusals: Mutex<Warnings>,
    /// The addresses to which this process wants links. Each has a dialler, an async task that connects to it.
    targets: Mutex<BTreeMap<SocketAddr, TargetState>>,
    /// The targets that are the addresses of voters.
    voter_addresses: Mutex<BTreeSet<SocketAddr>>,
    /// The cluster that this process uses, if it is a client.
    choice: Mutex<ClusterChoice<SocketAddr, ClusterId>>,
    /// Held while a link is admitted. A dialler takes it before it looks for an existing link.
    admission: tokio::sync::Mutex<()>,
    /// The peers that have closed their links, and for which no evidence of death was reported yet.
    suspects: Mutex<evidence::Suspects>,
    /// The failures of links, which `troubles` reports.
    failures: Mutex<LinkFailures>,
    /// The packet loss of links, which `troubles` reports.
    losses: Mutex<PacketLosses>,
    /// Counts the changes that may give the diallers something to do.
    changes: watch::Sender<u64>,
    /// Stops accepting, dialling and the search for evidence.
    stop: CancellationToken,
    /// Raised if a task of the links panics.
    fatal: Fatal,
}

/// The state of a target address.
#[derive(Default)]
struct TargetState {
    /// The random id of the async task that dials this address. If the address is removed and added again, the earlier
    /// task finds another id here, and stops.
    dialler: u64,
    /// The node that should be at this address, if it is known.
    expected: Option<NodeId>,
    /// The node that answered there last.
    found: Option<NodeId>,
    /// The node that was last reported for this address.
    reported: Option<NodeId>,
    /// True if a link to this node was up since the last dial.
    was_up: bool,
    /// The refusals that were reported for this address, so that none is reported twice.
    refused: Vec<Refusal>,
    /// The cause of the failure of the last dial, until there is a link.
    fault: Option<LinkFault>,
}

/// Returns the encryption for the links of a process. Its certificate names the process.
#[must_use]
pub fn encryption(keyring: Arc<Keyring>, identity: &LinkIdentity) -> Arc<Tls> {
    let name = hello::name(&identity.cluster_name, identity.node, identity.role);
    Arc::new(Tls::new(keyring, name, unix_time))
}

/// Returns the name that the certificate of a worker must have.
#[must_use]
pub fn worker_name(cluster: &str, node: NodeId) -> CertificateName {
    hello::name(cluster, node, LinkRole::Worker)
}

/// Starts the links of this process on the current runtime.
///
/// # Errors
///
/// [`StartError`], and nothing is left running.
pub async fn start(config: Config) -> Result<(Arc<ClusterLinks>, Inbox), StartError> {
    // Check the settings, and bind the port.
    let Config { identity, listen, advertise, secret, tls, insecure } = config;
    let name_length = identity.cluster_name.len();
    if name_length == 0 || name_length > hello::MAX_NAME {
        return Err(StartError::Name(name_length));
    }
    let listener = listener(identity.role, listen, insecure || tls.is_some())?;
    let bound = match &listener {
        Some(listener) => listener.local_addr().map_err(|source| StartError::Listen { addr: listen, source })?,
        None => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
    };

    // Start the gateway actor under its supervisor, and assemble the shared state.
    let cookie = cookie(&identity.cluster_name, secret.as_deref());
    let node = identity.node;
    let local_users = (listener.is_some() && tls.is_none() && !insecure).then(LocalUsers::open);
    let (table, inbox) = LinkTable::new(identity);
    let fatal = Fatal::default();
    let supervisor = Supervisor::start("links", node, fatal.clone()).await;
    let gateway_actor = LinkGateway::spawn(table.clone(), supervisor.get_cell()).await;
    let shared = Arc::new(SharedLinkState {
        gateway: hello::new_gateway(),
        gateway_actor: gateway_actor.map_err(|error| StartError::LinkGateway(error.to_string()))?,
        table,
        address: advertise.unwrap_or(bound),
        cookie,
        tls,
        insecure,
        local_users,
        gate: OnceLock::new(),
        history: OnceLock::new(),
        other_histories: Mutex::default(),
        exchanges: Exchanges::default(),
        logged_refusals: Mutex::default(),
        targets: Mutex::default(),
        voter_addresses: Mutex::default(),
        choice: Mutex::default(),
        admission: tokio::sync::Mutex::new(()),
        suspects: Mutex::default(),
        failures: Mutex::default(),
        losses: Mutex::default(),
        changes: watch::channel(0).0,
        stop: CancellationToken::new(),
        fatal,
    });
    if let Some(listener) = listener {
        shared.spawn(accept::run(shared.clone(), listener));
    }
    if insecure && shared.tls.is_none() {
        shared.spawn(warn_for_ever());
    }
    Ok((Arc::new(ClusterLinks { shared, supervisor, leave_timeout: TIMEOUT }), inbox))
}

impl ClusterLinks {
    /// Starts the detection of stalled links, which are then replaced by new ones. The profile's timeouts determine how
    /// long a link may stall. Call it once.
    pub(crate) fn replace_stalled_links(&self, profile: &tenure_protocol::Profile) {
        self.shared.spawn(stalls::run(self.shared.clone(), tenure_protocol::link_plan::stall_limit(profile)));
    }

    /// Returns the handle that is raised if a task of the links panics, or the gateway ends.
    pub(crate) fn fatal(&self) -> Fatal {
        self.shared.fatal.clone()
    }
}

impl Links for ClusterLinks {
    fn send(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        self.shared.table.send(to, class, body)
    }

    fn gather(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        self.shared.table.gather(to, class, body)
    }

    fn flush(&self) {
        self.shared.table.flush();
    }

    fn set_targets(&self, targets: Vec<DialTarget>) {
        let mut states = self.shared.targets.lock();
        let wanted: BTreeMap<SocketAddr, Option<NodeId>> =
            targets.iter().map(|target| (target.addr, target.node)).collect();
        states.retain(|addr, _| wanted.contains_key(addr));
        for (addr, expected) in wanted {
            if let Some(state) = states.get_mut(&addr) {
                // If another node is expected at the address, forget the results of earlier dials, but keep the
                // dialler.
                if state.expected != expected {
                    let TargetState { dialler, reported, .. } = *state;
                    *state = TargetState { dialler, expected, reported, ..TargetState::default() };
                }
            } else {
                let dialler = rand::random();
                states.insert(addr, TargetState { dialler, expected, ..TargetState::default() });
                self.shared.spawn(dial::run(self.shared.clone(), addr, dialler));
            }
        }
        drop(states);
        self.shared.changed();
    }

    fn set_voter_addresses(&self, addresses: BTreeSet<SocketAddr>) {
        *self.shared.voter_addresses.lock() = addresses;
    }

    fn peers_cluster(&self) -> ClusterId {
        self.shared.table.peers_cluster()
    }

    fn cluster_of(&self, node: NodeId) -> Option<ClusterId> {
        self.shared.table.cluster_of(node)
    }

    fn set_cluster(&self, cluster: ClusterId) {
        self.shared.table.set_cluster(cluster);
    }

    fn close(&self, node: NodeId) {
        self.shared.table.close_node(node, Closed::BySelf);
    }

    fn refuse_history(&self, node: NodeId) {
        if let Some(link) = self.shared.table.link(node) {
            let Peer { incarnation, addr, .. } = link.peer;
            self.shared.note_other_history(OtherHistory { node, incarnation, addr });
            self.shared.table.close(&link, Closed::OtherCluster);
        }
    }

    fn check_history(&self, addr: SocketAddr) {
        self.shared.check_history(addr);
    }

    fn close_if_silent(&self, node: NodeId, silence: Duration) {
        self.shared.table.close_if_silent(node, silence);
    }

    fn probe(&self, node: NodeId) {
        // If the node has closed its link, connect to it repeatedly. A refused connection is evidence of its death.
        let suspect = self.shared.suspects.lock().get(node);
        if let Some(peer) = suspect {
            evidence::ask_for_a_while(self.shared.clone(), peer);
        }
    }

    fn peers(&self) -> Vec<Peer> {
        self.shared.table.peers()
    }

    fn address(&self) -> SocketAddr {
        self.shared.address
    }

    fn counts(&self) -> DropCounts {
        self.shared.table.common.counters.read()
    }

    fn troubles(&self) -> Troubles {
        let now = std::time::Instant::now();
        let dials =
            self.shared.targets.lock().iter().filter_map(|(addr, target)| Some((*addr, target.fault?))).collect();
        let failing = self.shared.failures.lock().failing(now);
        let other_histories = self.shared.other_histories.lock().recent();
        Troubles { failing, dials, other_histories, loss: self.shared.losses.lock().heaviest(now) }
    }

    fn output(&self) -> Option<FileExchange> {
        Some(FileExchange(self.shared.clone()))
    }

    fn shutdown(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            self.shared.stop.cancel();
            self.shared.table.leave(self.leave_timeout).await;
            self.supervisor.stop(None);
        })
    }
}

impl Drop for ClusterLinks {
    fn drop(&mut self) {
        self.shared.stop.cancel();
        self.shared.table.end();
        self.supervisor.stop(None);
    }
}

impl SharedLinkState {
    /// Turns a stream on which both sides agreed into a link, unless the table keeps its existing link to that peer.
    fn begin(
        self: &Arc<Self>,
        stream: HelloStream,
        from: SocketAddr,
        ours: &Hello,
        theirs: Hello,
        history: Option<History>,
        is_dialled_by_us: bool,
    ) {
        // Describe the peer, and split the stream: `guard` can close the socket, `ended` reports its end, and `halves`
        // are for reading and writing.
        let addr = theirs.address(from);
        let Hello { node, incarnation, role, gateway, link: peers_name, cluster, .. } = theirs;
        let peers_gateway = Arc::new(PeerGateway::new(gateway_name(node, incarnation, gateway)));
        let LinkStream { guard, ended, halves } = stream.into_link(peers_gateway.clone());

        // Offer the link to the table. The generation numbers the links of this process, and the wire is what the table
        // sends through.
        let generation = next_generation();
        let wire = GatewayWire { peer: peers_gateway.clone(), guard: guard.clone() };
        // The two names are the random numbers for this link that each side has sent in its hello.
        let newcomer = NewPeer { node, incarnation, role, addr, name: ours.link, peers_name };
        let dialler = if is_dialled_by_us { ours.node } else { node };
        // `admit` returns `None` if it keeps an existing link instead, for example after both sides have dialled.
        let Some(link) = self.table.admit(newcomer, generation, Box::new(wire), dialler) else { return };
        if ours.cluster == ClusterId::NONE && cluster != ClusterId::NONE {
            link.peers_cluster.get_or_init(|| cluster);
        }

        if let Some(history) = history.filter(|_| self.history.get().is_some()) {
            self.table.report(LinkEvent::History { node, history: Box::new(history) });
        }

        // The peer is alive, so stop looking for evidence of its death. Then start the monitor, which runs the link.
        // `Fatal::guard` is unrelated to the socket's guard, and stops the node if the task panics.
        self.suspects.lock().forget(node);
        let monitor =
            LinkMonitor { shared: self.clone(), link: link.clone(), guard, ended, is_dialled_by_us, peers_gateway };
        tokio::spawn(self.fatal.guard("the monitor of a link", monitor.run(halves)));
        self.changed();
        // Close the link again if an operator has removed this worker since its hello was checked.
        self.end_removed(&[link]);
    }

    /// Returns the hello of this process, with a new number for the link.
    fn hello(&self) -> Hello {
        let hello = Hello::new(&self.table.identity, self.address, self.gateway, &self.cookie);
        Hello { cluster: self.table.cluster(), ..hello }
    }

    fn gateway_name(&self) -> String {
        gateway_name(self.table.identity.node, self.table.identity.incarnation, self.gateway)
    }

    fn may_dial(&self, addr: SocketAddr) -> bool {
        self.insecure || self.tls.is_some() || addr.ip().is_loopback()
    }

    /// Logs the reason why a caller got no link, once for each address and reason.
    fn log_refusal(&self, from: SocketAddr, why: String) {
        audit::record(&audit::AuditEvent::CallerRefused { address: from.to_string(), reason: why.clone() });
        let mut warnings = self.logged_refusals.lock();
        if warnings.is_new(std::time::Instant::now(), from.ip(), &why) {
            tracing::warn!(%from, %why, "no link with a caller");
        }
    }

    /// Starts an async task that ends when the links stop. If it panics, the node stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(self.fatal.guard("a task of the links", task)));
    }

    /// Wakes the diallers, so that they check their targets again.
    fn changed(&self) {
        self.changes.send_modify(|change| *change += 1);
    }
}

/// Binds the socket that accepts links. A client accepts none, and gets `None`.
fn listener(role: LinkRole, listen: SocketAddr, may_leave_machine: bool) -> Result<Option<TcpListener>, StartError> {
    if role == LinkRole::Client {
        return Ok(None);
    }
    if !may_leave_machine && !listen.ip().is_loopback() {
        return Err(StartError::NotLoopback(listen));
    }
    let listener = super::rebind::retry_while_in_use(|| std::net::TcpListener::bind(listen))
        .and_then(|listener| listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener)))
        .map_err(|source| StartError::Listen { addr: listen, source })?;
    // If the kernel refuses, the default backlog stays, and callers try again.
    let _ = socket2::SockRef::from(&listener).listen(BACKLOG);
    Ok(Some(listener))
}

/// Returns the hash by which two processes check that they have the same cluster name and secret.
fn cookie(cluster_name: &str, secret: Option<&str>) -> String {
    let mut hash = Sha256::new();
    hash.update(b"tenure\0");
    hash.update(cluster_name.as_bytes());
    hash.update(b"\0");
    hash.update(secret.unwrap_or_default().as_bytes());
    tenure_protocol::text::hex(&hash.finalize())
}

async fn warn_for_ever() {
    loop {
        tracing::warn!("links are not encrypted and may leave this machine (insecure)");
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
}

/// Limit for waiting until the peers have closed their links.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The listen backlog: one connection for each node of the largest cluster. A full backlog would drop the connections
/// of voters, too.
const BACKLOG: i32 = 4096;
