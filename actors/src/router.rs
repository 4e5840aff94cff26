//! The router carries the requests and responses of sharded actors, called *frames*, between processes. It sends them
//! over the links as `MessageClass::Application`, apart from the cluster's own messages.
//!
//! Suppose that a client sends messages to an actor whose host is on node W, which stores no log. W has links only to
//! the nodes that hold the log, and the client only to the nodes that it was given. So the client's router gives the
//! frame to one of its peers, which *relays* it. The response returns along the path of the request. If a router cannot
//! pass the request on, it *bounces* it: it responds in the host's name that the request was not delivered.
//!
//! The sender and the host are the two *endpoints*. An endpoint's address is a node id and a port number, which has
//! nothing to do with TCP ports. A *packet* is a frame together with these two addresses. A *batch* is a request that
//! carries messages for actors, as in the example.
//!
//! Each link has a *window*, a limit on the bytes that the receiver has not consumed yet. A `Credit` is the part of the
//! window that one frame uses. It travels with the frame to its endpoint, and dropping it lets the peer send more.
//!
//! `Port::send` and `Router::receive` both lead to `Tables::route`, which delivers, forwards or bounces a packet.
//! `forward` tries the direct link, then the known relay, and then the other peers. A process that is about to close
//! its links announces that it is *leaving*, and then gets no further batches (see `shutdown`).
//!
//! # Invariants
//!
//! * A frame is delivered once or not at all. A request that the router knows it has not delivered is bounced.
//! * The frames that wait for one link are bounded, and a frame crosses at most `HOPS_MAX` links.
//! * Workers that have joined with a token can neither send nor relay frames.

mod shutdown;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tenure_protocol::sharding::{Endpoint, ShardFrame};
use tenure_protocol::{NodeId, wire};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use self::shutdown::Shutdown;
use crate::links::{Credit, LinkRole, Links, MessageClass, Peer, SendError};

/// The router of one process. Clones share it.
#[derive(Clone)]
pub struct Router(Arc<Mutex<Tables>>);

/// An open endpoint. It closes when this is dropped.
pub struct Port {
    router: Router,
    address: Endpoint,
}

/// The frames and disconnections for one endpoint. The windows of the links and of the senders limit their number. It
/// ends when the links do.
pub type Deliveries = mpsc::UnboundedReceiver<RouterDelivery>;

/// An item of [`Deliveries`].
pub enum RouterDelivery {
    /// A frame from an endpoint, with the credit of the link over which it came.
    Frame(Endpoint, ShardFrame, Credit),
    /// The link to a node has ended.
    Disconnected(NodeId),
}

/// A message from one router to the next.
#[derive(Serialize, Deserialize)]
pub(crate) enum RouterMessage<P = Packet> {
    Packet(P),
    /// The links of this process are about to end.
    Leaving,
    /// The response to `Leaving`. No batch follows it on this link.
    LeavingConfirmed,
}

/// A frame on a link.
#[derive(Serialize, Deserialize)]
pub(crate) struct Packet {
    from: Endpoint,
    to: Endpoint,
    /// The number of links that it has crossed before this one.
    hops: u8,
    /// True if a router has sent it in the name of `from`, because it could not reach that endpoint.
    is_bounce: bool,
    frame: ShardFrame,
}

/// The state of the router, behind its lock.
struct Tables {
    node: NodeId,
    links: Weak<dyn Links>,
    runtime: Option<Handle>,
    /// `None` when the links have ended.
    ports: Option<HashMap<u64, mpsc::UnboundedSender<RouterDelivery>>>,
    /// The packets that wait for credit, by peer.
    queues: HashMap<NodeId, DeliveryQueue>,
    /// The peer that relays the frames for each node without a link.
    relays: HashMap<NodeId, NodeId>,
    shutdown: Shutdown,
}

#[derive(Default)]
struct DeliveryQueue {
    packets: VecDeque<Bytes>,
    bytes: usize,
}

/// The reason why a link has not taken a packet.
#[derive(PartialEq, Eq)]
enum SendFailure {
    NoLink,
    Full,
}

impl Router {
    pub(crate) fn new(node: NodeId, links: &Arc<dyn Links>) -> Self {
        let (queues, relays, shutdown) = Default::default();
        let (links, ports) = (Arc::downgrade(links), Some(HashMap::new()));
        let runtime = Handle::try_current().ok();
        Self(Arc::new(Mutex::new(Tables { node, links, runtime, ports, queues, relays, shutdown })))
    }

    /// Returns the runtime of the links, which outlives the runtimes of an application. It must not run user code.
    #[must_use]
    pub fn runtime(&self) -> Option<Handle> {
        self.0.lock().runtime.clone()
    }

    /// Opens the endpoint with this number.
    #[must_use]
    pub fn open(&self, port: u64) -> (Port, Deliveries) {
        let (mut tables, (sender, deliveries)) = (self.0.lock(), mpsc::unbounded_channel());
        tables.shutdown.on_port_opened();
        if let Some(ports) = &mut tables.ports {
            ports.insert(port, sender);
        }
        (Port { router: self.clone(), address: Endpoint { node: tables.node, port } }, deliveries)
    }

    /// Handles a message of the application class.
    pub(crate) fn receive(&self, peer: Peer, body: &[u8], credit: Credit) {
        // A message from a worker that has joined with a token is dropped like a malformed one.
        match wire::decode(body, wire::MAX_MESSAGE).ok().filter(|_| peer.role != LinkRole::Worker) {
            Some(RouterMessage::Packet(packet)) => self.0.lock().receive(peer.node, packet, credit),
            Some(RouterMessage::Leaving) => self.0.lock().on_leaving(peer),
            Some(RouterMessage::LeavingConfirmed) => self.0.lock().shutdown.on_confirmed(peer.node),
            None => metrics::counter!("tenure_messages_malformed_total").increment(1),
        }
    }

    /// Sends the packets that wait for a link whose window has opened.
    pub(crate) fn on_writable(&self, peer: NodeId) {
        let tables = &mut *self.0.lock();
        let (Some(links), Some(queue)) = (tables.links.upgrade(), tables.queues.get_mut(&peer)) else { return };
        while let Some(packet) = queue.packets.front() {
            if links.send(peer, MessageClass::Application, packet.clone()) == Err(SendError::Busy) {
                return;
            }
            queue.bytes -= packet.len();
            queue.packets.pop_front();
        }
        tables.queues.remove(&peer);
    }

    /// Drops the packets that wait for a link that has ended, and tells the endpoints.
    pub(crate) fn on_link_down(&self, peer: Peer) {
        let mut tables = self.0.lock();
        tables.queues.remove(&peer.node);
        tables.shutdown.on_link_down(peer.node);
        tables.relays.retain(|_, relay| *relay != peer.node);
        for port in tables.ports.iter().flat_map(HashMap::values).filter(|_| peer.role.is_node()) {
            let _ = port.send(RouterDelivery::Disconnected(peer.node));
        }
    }

    /// Ends the deliveries of all endpoints.
    pub(crate) fn close(&self) {
        self.0.lock().ports = None;
    }
}

impl Port {
    /// Returns the node of this endpoint.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.address.node
    }

    /// Sends a frame without waiting.
    pub fn send(&self, to: Endpoint, frame: ShardFrame) {
        let packet = Packet { from: self.address, to, hops: 0, is_bounce: false, frame };
        self.router.0.lock().route(packet, None, Credit::default());
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        if let Some(ports) = &mut self.router.0.lock().ports {
            ports.remove(&self.address.port);
        }
    }
}

impl Packet {
    fn is_batch(&self) -> bool {
        self.frame.requests().iter().any(|request| request.batch().is_some())
    }
}

impl Tables {
    fn receive(&mut self, peer: NodeId, mut packet: Packet, credit: Credit) {
        // The router learns its relays from the packets that a peer has relayed, which come from another node than that
        // peer.
        let origin = packet.from.node;
        if origin != peer && packet.is_bounce {
            // This relay cannot reach the node, so the next frame tries another relay.
            if let Some(next) = self.peers_after(Some(peer)).first() {
                self.set_relay(origin, *next);
            }
        } else if origin != peer && !packet.frame.requests().is_empty() {
            // The response must return along the path of this request.
            self.set_relay(origin, peer);
        }
        self.shutdown.on_packet(peer, &packet, self.node);
        packet.hops = packet.hops.saturating_add(1);
        self.route(packet, Some(peer), credit);
    }

    /// Delivers a packet to a local endpoint, or forwards it. Bounces a request if neither is possible.
    fn route(&mut self, packet: Packet, came_from: Option<NodeId>, credit: Credit) {
        if packet.to.node != self.node {
            if packet.hops < HOPS_MAX && self.forward(&packet, came_from) {
                return;
            }
        } else if let Some(port) =
            self.ports.as_ref().and_then(|ports| ports.get(&packet.to.port)).filter(|port| !port.is_closed())
        {
            // If the endpoint closes at this very moment, the sender will ask about the frame.
            let _ = port.send(RouterDelivery::Frame(packet.from, packet.frame, credit));
            return;
        }

        // The packet cannot be delivered. A request gets a bounce, and any other frame is dropped.
        if let Some(frame) = packet.frame.bounce() {
            let bounce = Packet { from: packet.to, to: packet.from, hops: 0, is_bounce: true, frame };
            self.route(bounce, None, Credit::default());
        }
    }

    /// Gives a packet to the link to its node, or else to a relay. Returns false if none takes it.
    fn forward(&mut self, packet: &Packet, came_from: Option<NodeId>) -> bool {
        let is_foreign_batch = came_from.is_some() && packet.is_batch();
        let node = packet.to.node;
        // A process that is shutting down relays no batches, and no batch is sent to a node that is leaving.
        if (is_foreign_batch && self.shutdown.is_draining()) || (packet.is_batch() && self.is_leaving(node)) {
            return false;
        }
        let message = RouterMessage::Packet(packet);
        let Ok(bytes) = wire::encode(&message, wire::MAX_MESSAGE).map(Bytes::from) else { return false };
        // A link's queue has two limits. A batch of another process gets the lower one, because its sender sends a
        // bounced batch again. Other frames are not sent again, so they get the higher limit. So do the batches of this
        // process, which the buffers of its senders already limit.
        let limit = if is_foreign_batch { RELAYED_BYTES } else { QUEUE_BYTES };

        // Try the direct link, and then the known relay. If one of them is up but its queue is full, no detour is
        // tried.
        let may_relay =
            |tables: &Self, peer| Some(peer) != came_from && !(packet.is_batch() && tables.is_leaving(peer));
        let known_relay = self.relays.get(&node).copied().filter(|relay| may_relay(self, *relay));
        for peer in [node].into_iter().chain(known_relay) {
            match self.put(peer, &bytes, limit) {
                Err(SendFailure::NoLink) => {}
                put => return put.is_ok(),
            }
        }

        // Neither has a link, so the first other peer that takes the packet becomes the relay.
        let mut others = self.peers_after(known_relay).into_iter();
        let takes_it = |peer: &NodeId| may_relay(self, *peer) && self.put(*peer, &bytes, limit).is_ok();
        let Some(relay) = others.find(takes_it) else { return false };
        self.set_relay(node, relay);
        true
    }

    /// Sends a packet to a peer, or queues it if the link is busy. Fails if the queue has reached `limit` bytes.
    fn put(&mut self, peer: NodeId, packet: &Bytes, limit: usize) -> Result<(), SendFailure> {
        if !self.queues.contains_key(&peer) {
            match self.links.upgrade().ok_or(SendFailure::NoLink)?.send(peer, MessageClass::Application, packet.clone())
            {
                Err(SendError::Busy) => {}
                sent => return sent.map_err(|_| SendFailure::NoLink),
            }
        }
        let queue = self.queues.entry(peer).or_default();
        if queue.bytes >= limit {
            return Err(SendFailure::Full);
        }
        queue.bytes += packet.len();
        queue.packets.push_back(packet.clone());
        Ok(())
    }

    fn peers(&self) -> impl Iterator<Item = Peer> + use<> {
        self.links.upgrade().map(|links| links.peers()).unwrap_or_default().into_iter()
    }

    /// Returns the peers that may relay, in round-robin order. The order begins after `last`, or else at a position
    /// that depends on this node.
    fn peers_after(&self, last: Option<NodeId>) -> Vec<NodeId> {
        let mut peers = Vec::from_iter(self.peers().filter(|peer| peer.role == LinkRole::Node).map(|peer| peer.node));
        peers.sort_unstable();
        let first = peers.partition_point(|peer| *peer <= last.unwrap_or(self.node));
        peers.rotate_left(first);
        peers
    }

    fn set_relay(&mut self, node: NodeId, relay: NodeId) {
        if self.relays.len() >= RELAYS_MAX {
            self.relays.clear();
        }
        self.relays.insert(node, relay);
    }
}

/// The maximum number of links that a frame crosses: from a client to its node, to a voter, and to a host without the
/// log.
const HOPS_MAX: u8 = 3;

/// The size at which a link's queue stops accepting the batches of other processes, in bytes.
const RELAYED_BYTES: usize = 8 << 20;

/// The size at which a link's queue stops accepting any frames, in bytes.
const QUEUE_BYTES: usize = 128 << 20;

/// The maximum number of nodes and clients whose relays are remembered. Clients come and go without notice.
const RELAYS_MAX: usize = 65_536;

#[cfg(test)]
mod tests;
