//! Links between nodes of one process, over a [`Hub`] that can simulate partitions, delays and killed nodes.
//!
//! `TestCluster` and the tests of the actors use it. The framing of messages, their flow control and their order are
//! the same code as for real links, in the `LinkTable` that holds the links of each node. Only the dialling is
//! different: the hub connects each node to its *targets*, the addresses to which it wants a link.
//!
//! A link consists of one channel in each direction. A node writes to its channel through a `MemoryWire`. A *courier*,
//! an async task, reads the channel, applies the delay and any partition (a *cut*), and passes the frames to the other
//! node's table. Whenever a new link may have become possible, `reconcile` calls `dial` for every target of every node,
//! and `dial` calls `connect` if that link is allowed and missing.
//!
//! A node receives `LinkEvent`s in its `Inbox`. `Down` says that a link has closed, and why. `Evidence` is evidence
//! that the peer has died.
//!
//! # Invariants
//!
//! * A partition alone loses no frames. They wait until it heals, as in a socket, or until the links are closed after
//!   ten seconds without data.
//! * The links of a killed node end as if the kernel had closed them: its peers get `Down` with `ByPeer`, then
//!   `Evidence`. Peers behind a partition get both when it heals, or only `Down` with `Idle` if that takes too long.
//! * Lock order: the hub, then a table. Connections and couriers never take the hub's lock while they hold another one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterId, NodeId};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::inbox::Inbox;
use super::link::{Link, Wire};
use super::table::{LinkTable, NewPeer, are_compatible, next_generation};
use super::{
    Closed, DialTarget, DropCounts, LinkEvent, LinkIdentity, LinkRole, Links, MessageClass, Peer, Refusal, SendError,
};

/// The network between the nodes of one process.
#[derive(Clone)]
pub struct Hub {
    network: Arc<Mutex<NetworkState>>,
    /// Counts the changes of the network and wakes the couriers.
    changes: watch::Sender<u64>,
    /// Time after which a link without any data is closed.
    idle: Duration,
}

/// The links of one node of a [`Hub`].
pub struct MemoryLinks {
    hub: Hub,
    table: Arc<LinkTable>,
    addr: SocketAddr,
}

#[derive(Default)]
struct NetworkState {
    members: BTreeMap<NodeId, NetworkMember>,
    /// The pairs of nodes between which there is a partition, the smaller id first.
    cuts: BTreeSet<(NodeId, NodeId)>,
    /// The delay between each pair of nodes.
    lags: BTreeMap<(NodeId, NodeId), Duration>,
    next_port: u16,
}

struct NetworkMember {
    table: Arc<LinkTable>,
    addr: SocketAddr,
    targets: Vec<DialTarget>,
    /// The last event reported for each address, so that it is not repeated.
    reported: BTreeMap<SocketAddr, LinkEvent>,
}

/// An item that travels between the two ends of a link.
enum Parcel {
    Frame(Vec<u8>),
    /// The other side closed.
    Close,
}

impl Hub {
    /// Creates a network without nodes.
    #[must_use]
    pub fn new() -> Self {
        Self::with_idle(IDLE)
    }

    /// Creates a network without nodes that closes links after `idle` without data.
    #[must_use]
    pub fn with_idle(idle: Duration) -> Self {
        Self { network: Arc::default(), changes: watch::channel(0).0, idle }
    }

    /// Adds a node, at `addr` or at a new address. An earlier process of the same node is killed first. Must be called
    /// on a tokio runtime.
    pub fn join(&self, identity: LinkIdentity, addr: Option<SocketAddr>) -> (MemoryLinks, Inbox) {
        self.kill(identity.node);
        let node = identity.node;
        let (table, inbox) = LinkTable::new(identity);
        let mut network = self.network.lock();
        network.next_port += 1;
        let addr = addr.unwrap_or_else(|| SocketAddr::from((Ipv4Addr::LOCALHOST, network.next_port)));
        let member = NetworkMember { table: table.clone(), addr, targets: Vec::new(), reported: BTreeMap::new() };
        network.members.insert(node, member);
        drop(network);
        self.reconcile();
        (MemoryLinks { hub: self.clone(), table, addr }, inbox)
    }

    /// Cuts the connection between two nodes in both directions. Neither node is told.
    pub fn cut(&self, a: NodeId, b: NodeId) {
        if self.network.lock().cuts.insert(pair(a, b)) {
            self.close_after_idle(a, b);
        }
        self.wake_couriers();
    }

    /// Returns true if the connection between two nodes is cut.
    #[must_use]
    pub fn is_cut(&self, a: NodeId, b: NodeId) -> bool {
        self.network.lock().cuts.contains(&pair(a, b))
    }

    /// Connects two nodes again.
    pub fn heal(&self, a: NodeId, b: NodeId) {
        self.network.lock().cuts.remove(&pair(a, b));
        self.wake_couriers();
        self.reconcile();
    }

    /// Cuts one node off from all others.
    pub fn isolate(&self, node: NodeId) {
        for other in self.others(node) {
            self.cut(node, other);
        }
    }

    /// Connects all nodes again.
    pub fn heal_all(&self) {
        self.network.lock().cuts.clear();
        self.wake_couriers();
        self.reconcile();
    }

    /// Delays everything between two nodes, in both directions.
    pub fn lag(&self, a: NodeId, b: NodeId, lag: Duration) {
        self.network.lock().lags.insert(pair(a, b), lag);
    }

    /// Ends a node as SIGKILL would. Its inbox ends. The other nodes notice it if they can reach it.
    pub fn kill(&self, node: NodeId) {
        let Some(member) = self.network.lock().members.remove(&node) else { return };
        member.table.end();
        self.wake_couriers();
    }

    /// Removes a node, unless a newer process of it has joined meanwhile.
    fn forget(&self, node: NodeId, table: &Arc<LinkTable>) {
        let mut network = self.network.lock();
        if network.members.get(&node).is_some_and(|member| Arc::ptr_eq(&member.table, table)) {
            network.members.remove(&node);
        }
    }

    fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.network.lock().members.keys().copied().filter(|other| *other != node).collect()
    }

    /// Makes every link that a node wants and that is possible.
    fn reconcile(&self) {
        let mut network = self.network.lock();
        let wanted_links: Vec<(NodeId, DialTarget)> = network
            .members
            .iter()
            .flat_map(|(node, member)| member.targets.iter().map(|target| (*node, *target)))
            .collect();
        for (node, target) in wanted_links {
            self.dial(&mut network, node, target);
        }
    }

    /// Simulates one attempt of `node` to connect to a target. Nothing happens if no node is at that address, or if
    /// there is a partition. Otherwise `node` learns which node it has `found` there, or why it was refused.
    fn dial(&self, network: &mut NetworkState, node: NodeId, target: DialTarget) {
        let Some(found) = network.members.iter().find(|(_, member)| member.addr == target.addr).map(|(node, _)| *node)
        else {
            return;
        };
        if network.cuts.contains(&pair(node, found)) {
            return;
        }
        if let Err(why) = may_link(network, node, found, target) {
            network.report_once(node, target.addr, LinkEvent::Refused { addr: target.addr, why });
            return;
        }
        network.report_once(node, target.addr, LinkEvent::Identified { addr: target.addr, node: found });
        let (ours, theirs) = (&network.members[&node], &network.members[&found]);
        let incarnation = theirs.table.identity.incarnation;
        let is_linked =
            ours.table.link(found).is_some_and(|link| !link.is_closed() && link.peer.incarnation == incarnation);
        // Only a node accepts links; a client process does not.
        if node != found && theirs.table.identity.role == LinkRole::Node && !is_linked {
            self.connect(ours, theirs);
        }
    }

    /// Creates a link between two members, and starts its two couriers.
    fn connect(&self, a: &NetworkMember, b: &NetworkMember) {
        let (to_b, from_a) = mpsc::unbounded_channel();
        let (to_a, from_b) = mpsc::unbounded_channel();
        // Each end identifies the link by a random number of its own, called its name.
        let (name_a, name_b) = (rand::random(), rand::random());
        // When a table has two links to one peer, its choice between them depends on which side has dialled. With the
        // greater node as the dialler, the older link is always replaced.
        let dialler = a.id().max(b.id());
        let wire_a = MemoryWire { hub: self.clone(), ends: (a.id(), b.id()), parcels: to_b };
        let wire_b = MemoryWire { hub: self.clone(), ends: (b.id(), a.id()), parcels: to_a };
        let link_a = a.table.admit(b.newcomer(name_a, name_b), next_generation(), Box::new(wire_a), dialler);
        let link_b = b.table.admit(a.newcomer(name_b, name_a), next_generation(), Box::new(wire_b), dialler);
        // `admit` returns `None` if the table keeps its existing link.
        let (Some(link_a), Some(link_b)) = (link_a, link_b) else { return };
        // Report the link as up at both ends.
        link_a.raise();
        link_b.raise();
        tokio::spawn(self.clone().courier(from_a, a.id(), b.table.clone(), link_b));
        tokio::spawn(self.clone().courier(from_b, b.id(), a.table.clone(), link_a));
    }

    /// Carries frames from the node `from` to the node of `table`, with the delay and the cuts of the network.
    async fn courier(
        self,
        mut parcels: mpsc::UnboundedReceiver<(Instant, Parcel)>,
        from: NodeId,
        table: Arc<LinkTable>,
        link: Arc<Link>,
    ) {
        let ends = pair(from, table.identity.node);
        while let Some((sent, parcel)) = parcels.recv().await {
            let lag = self.network.lock().lags.get(&ends).copied();
            if let Some(lag) = lag {
                tokio::time::sleep_until(sent + lag).await;
            }
            self.wait_until_healed(ends).await;
            match parcel {
                Parcel::Frame(frame) => table.receive(&frame),
                Parcel::Close => {
                    table.close(&link, Closed::ByPeer);
                    if link.ended_by() == Some(Closed::ByPeer) {
                        self.report_if_dead(&table, link.peer);
                    }
                    return;
                }
            }
        }
    }

    /// Waits until there is no partition between the two nodes.
    async fn wait_until_healed(&self, ends: (NodeId, NodeId)) {
        let mut changes = self.changes.subscribe();
        while self.network.lock().cuts.contains(&ends) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Reports evidence of death to the owner of `table` if no node is at the peer's address any more.
    fn report_if_dead(&self, table: &LinkTable, peer: Peer) {
        let is_there = self.network.lock().members.values().any(|member| member.addr == peer.addr);
        if !is_there && peer.role == LinkRole::Node {
            table.report(LinkEvent::Evidence { node: peer.node, incarnation: peer.incarnation });
        }
    }

    /// Closes the links between two nodes if their partition lasts for too long.
    fn close_after_idle(&self, a: NodeId, b: NodeId) {
        let hub = self.clone();
        tokio::spawn(async move {
            let healed = hub.wait_until_healed(pair(a, b));
            if tokio::time::timeout(hub.idle, healed).await.is_err() {
                let tables: Vec<Arc<LinkTable>> = [a, b]
                    .iter()
                    .filter_map(|node| Some(hub.network.lock().members.get(node)?.table.clone()))
                    .collect();
                for table in tables {
                    let other = if table.identity.node == a { b } else { a };
                    table.close_node(other, Closed::Idle);
                }
            }
        });
    }

    fn reconcile_later(&self) {
        let hub = self.clone();
        // A link may end while the runtime is shutting down.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(REDIAL).await;
                hub.reconcile();
            });
        }
    }

    fn wake_couriers(&self) {
        self.changes.send_modify(|change| *change += 1);
    }
}

impl std::fmt::Debug for Hub {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hub").finish_non_exhaustive()
    }
}

impl Default for Hub {
    fn default() -> Self {
        Self::new()
    }
}

impl NetworkState {
    /// Reports an event for an address, unless it was also the last one reported.
    fn report_once(&mut self, node: NodeId, addr: SocketAddr, event: LinkEvent) {
        let member = self.members.get_mut(&node).expect("only members dial");
        if member.reported.insert(addr, event.clone()).as_ref() != Some(&event) {
            member.table.report(event);
        }
    }
}

impl NetworkMember {
    fn id(&self) -> NodeId {
        self.table.identity.node
    }

    /// Returns this node as the other end of a new link sees it. `name` is the other end's number for the link, and
    /// `peers_name` is this node's number.
    fn newcomer(&self, name: u64, peers_name: u64) -> NewPeer {
        let LinkIdentity { node, incarnation, role, .. } = self.table.identity;
        NewPeer { node, incarnation, role, addr: self.addr, name, peers_name }
    }
}

impl Links for MemoryLinks {
    fn send(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        self.table.send(to, class, body)
    }

    fn gather(&self, to: NodeId, class: MessageClass, body: Bytes) -> Result<(), SendError> {
        self.table.gather(to, class, body)
    }

    fn flush(&self) {
        self.table.flush();
    }

    fn set_targets(&self, targets: Vec<DialTarget>) {
        if let Some(member) = self.hub.network.lock().members.get_mut(&self.table.identity.node) {
            member.targets = targets;
        }
        self.hub.reconcile();
    }

    fn peers_cluster(&self) -> ClusterId {
        self.table.peers_cluster()
    }

    fn cluster_of(&self, node: NodeId) -> Option<ClusterId> {
        self.table.cluster_of(node)
    }

    fn set_cluster(&self, cluster: ClusterId) {
        self.table.set_cluster(cluster);
        self.hub.reconcile();
    }

    fn close(&self, node: NodeId) {
        self.table.close_node(node, Closed::BySelf);
    }

    fn close_if_silent(&self, node: NodeId, silence: Duration) {
        self.table.close_if_silent(node, silence);
    }

    fn probe(&self, _: NodeId) {}

    fn peers(&self) -> Vec<Peer> {
        self.table.peers()
    }

    fn address(&self) -> SocketAddr {
        self.addr
    }

    fn counts(&self) -> DropCounts {
        self.table.common.counters.read()
    }

    fn shutdown(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            let node = self.table.identity.node;
            // No node can dial this one any more, while its links send their leave messages.
            self.hub.forget(node, &self.table);
            self.table.leave(TIMEOUT).await;
        })
    }
}

/// One end of a link in memory.
struct MemoryWire {
    hub: Hub,
    /// The node of this end and the node of the other end.
    ends: (NodeId, NodeId),
    parcels: mpsc::UnboundedSender<(Instant, Parcel)>,
}

impl Wire for MemoryWire {
    fn is_ready(&self) -> bool {
        true
    }

    fn peer_speaks(&self) -> Version {
        Version::NEWEST
    }

    fn put(&self, frame: Vec<u8>) {
        let _ = self.parcels.send((Instant::now(), Parcel::Frame(frame)));
    }

    fn cut(&self) {
        let _ = self.parcels.send((Instant::now(), Parcel::Close));
        self.hub.reconcile_later();
    }

    fn silent_for(&self) -> Duration {
        // A healthy real link always carries keepalives. So only a link across a partition counts as silent.
        if self.hub.network.lock().cuts.contains(&pair(self.ends.0, self.ends.1)) {
            self.hub.idle
        } else {
            Duration::ZERO
        }
    }
}

/// Refuses a link if the nodes belong to different clusters, or if `target` expects another node than `found`.
fn may_link(network: &NetworkState, node: NodeId, found: NodeId, target: DialTarget) -> Result<(), Refusal> {
    let (ours, theirs) = (&network.members[&node].table, &network.members[&found].table);
    if ours.identity.cluster_name != theirs.identity.cluster_name {
        return Err(Refusal::OtherName { theirs: theirs.identity.cluster_name.clone() });
    }
    if !are_compatible(ours.cluster(), theirs.cluster()) {
        return Err(Refusal::OtherCluster { theirs: theirs.cluster() });
    }
    match target.node {
        Some(expected) if expected != found => Err(Refusal::OtherNode { expected, found }),
        _ => Ok(()),
    }
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

/// Time after which a link without data is closed, unless the hub has another value.
const IDLE: Duration = Duration::from_secs(10);

/// Pause before a broken link is made again.
const REDIAL: Duration = Duration::from_millis(20);

/// Limit for waiting until the peers have closed their links.
const TIMEOUT: Duration = Duration::from_secs(1);
