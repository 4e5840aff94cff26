//! Passes events and messages from the links to the state machines.
//!
//! Each process runs one such loop. It takes the events of all links from one inbox: a message has arrived, a link has
//! opened or closed, or a peer seems to be dead. `tenure_protocol::route` decides which state machines need an event,
//! and `Outbound::deliver` puts it into their mailboxes. The messages of sharded actors go to the router instead. The
//! *connector* is the actor that decides which nodes to dial.
//!
//! # Invariants
//!
//! * Messages of peers are decoded here, with a size limit. A message that cannot be decoded is dropped and counted.
//! * A message is delivered only if its sender may send it ([`permission`]).
//! * The events and messages of one link stay in order.
//! * A peer may send only a limited number of unhandled bytes, its *window*. A message keeps its part of the window,
//!   its `credit`, until a state machine has handled it. This limits the peer's messages in all mailboxes, even if a
//!   state machine is slow.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use ractor::ActorRef;
use tenure_protocol::client::{self, Request, Response};
use tenure_protocol::effects::LocalInput;
use tenure_protocol::message::Body;
use tenure_protocol::permission::{self, SenderKind};
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterId, NodeId, replica, route};
use tenure_state::{Answer, Refused};
use tokio::sync::{Notify, watch};

use crate::connector;
use crate::election::Views;
use crate::links::{Closed, Inbox, LinkEvent, LinkRole, MessageClass, Peer, Refusal};
use crate::outbound::Outbound;
use crate::router::Router;

/// The kind of this process: a node, or a remote client, which is a client in a process without a node. The kind
/// decides what a refused link means.
pub(crate) enum ProcessKind {
    /// A node.
    Node {
        views: Views,
        /// Notified when a node of an earlier release is linked.
        older_node: Arc<Notify>,
    },
    /// A remote client that no node has accepted yet. The last refusal is shown to callers that wait for a response.
    Outside(watch::Sender<Option<String>>),
    /// A remote client that a node has accepted. Refusals of other addresses do not matter any more.
    AcceptedClient,
}

/// Closes the router when the links end, or when the thread of the actors does.
struct CloseRouterOnDrop(Router);

impl Drop for CloseRouterOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Runs until the links are shut down.
pub(crate) async fn run(
    node: NodeId,
    mut inbox: Inbox,
    outbound: Outbound,
    connector: Option<ActorRef<connector::Message>>,
    mut kind: ProcessKind,
) {
    let router_guard = CloseRouterOnDrop(outbound.router().clone());
    let mut cluster = ClusterId::NONE;
    // The generations of the links whose peers run a release that cannot reach the floor.
    let mut unsupported = BTreeSet::new();
    while let Some((event, credit)) = inbox.take().await {
        // A node has no links to another cluster, but a remote client connects to whichever cluster runs at its
        // addresses. If that has become another cluster, the client's state machine must be told.
        if !matches!(kind, ProcessKind::Node { .. }) {
            let previous_cluster = std::mem::replace(&mut cluster, outbound.links().peers_cluster());
            let is_cluster_replaced = previous_cluster != cluster && previous_cluster != ClusterId::NONE;
            if is_cluster_replaced {
                outbound.deliver(LocalInput::Client(client::Input::ClusterReplaced));
            }
        }

        match event {
            LinkEvent::Message { peer, class: MessageClass::Application, body } => {
                router_guard.0.receive(peer, &body, credit)
            }
            LinkEvent::Message { peer, body, .. } => match Body::decode(&body) {
                Ok(body @ Body::Request(_)) if unsupported.contains(&peer.generation) => {
                    refuse(&outbound, peer, body, TOO_OLD)
                }
                Ok(body) if !permission::may_send(sender(peer.role), peer.node, &body) => {
                    refuse(&outbound, peer, body, NO_MEMBER)
                }
                Ok(body) => outbound.deliver_held(route::receive(peer.node, peer.incarnation, node, body), credit),
                Err(error) => {
                    metrics::counter!("tenure_messages_malformed_total").increment(1);
                    tracing::debug!(
                        from = %peer.node, %error,
                        "a message could not be read"
                    );
                }
            },
            LinkEvent::Older { peer, speaks } => {
                if speaks < Version::FLOOR {
                    tracing::warn!(peer = %peer.node, "the peer's release is too old");
                    unsupported.insert(peer.generation);
                }
                if let ProcessKind::Node { older_node, .. } = &kind
                    && peer.role.is_node()
                {
                    older_node.notify_one();
                    outbound.deliver(LocalInput::Replica(replica::Input::OlderPeer { node: peer.node, speaks }));
                }
            }
            LinkEvent::History { node, history } => {
                outbound.deliver(LocalInput::Replica(replica::Input::PeerHistory { node, history: *history }));
            }
            LinkEvent::Up(peer) => {
                tracing::info!(
                    peer = %peer.node, incarnation = %peer.incarnation, addr = %peer.addr,
                    "link up"
                );
                kind.on_up();
                if let Some(connector) = connector.as_ref().filter(|_| peer.role.is_node()) {
                    let _ = connector.cast(connector::Message::LinkUp(peer.node));
                }
                // This node is in no cluster yet, and the peer is in one.
                let is_node = matches!(kind, ProcessKind::Node { .. });
                if is_node && peer.role == LinkRole::Node && outbound.links().cluster_of(peer.node).is_some() {
                    outbound.deliver(LocalInput::Replica(replica::Input::ClusterExists));
                }
                let inputs = match peer.role {
                    LinkRole::Node => route::link_up(peer.node, peer.incarnation, true),
                    LinkRole::Worker => route::worker_up(peer.node, peer.incarnation),
                    LinkRole::Client => Vec::new(),
                };
                inputs.into_iter().for_each(|input| outbound.deliver(input));
            }
            LinkEvent::Down { peer, why } => {
                log_link_down(peer, why);
                unsupported.remove(&peer.generation);
                if let Some(connector) = connector.as_ref().filter(|_| peer.role.is_node()) {
                    let _ = connector.cast(connector::Message::LinkDown(peer.node));
                }
                router_guard.0.on_link_down(peer);
                route::link_down(peer.node, peer.incarnation, peer.role.is_node())
                    .into_iter()
                    .for_each(|input| outbound.deliver(input));
            }
            LinkEvent::Evidence { node, incarnation } => {
                tracing::info!(
                    peer = %node, %incarnation,
                    "evidence of death: the peer closed the link and refuses a new connection"
                );
                route::evidence(node, incarnation).into_iter().for_each(|input| outbound.deliver(input));
            }
            LinkEvent::Identified { addr, node } => {
                if let Some(connector) = &connector {
                    let _ = connector.cast(connector::Message::Identified { addr, node });
                }
            }
            LinkEvent::Claimed { cluster } => {
                outbound.deliver(LocalInput::Replica(replica::Input::Claimed { cluster }))
            }
            LinkEvent::Refused { addr, why } => kind.on_refused(node, addr, &why),
            LinkEvent::Writable { node, class: MessageClass::Application } => router_guard.0.on_writable(node),
            LinkEvent::Writable { node, .. } => {
                route::writable(node).into_iter().for_each(|input| outbound.deliver(input))
            }
        }
    }
}

/// Handles a message that its sender may not send. The sender of a request is told, so that it does not wait.
fn refuse(outbound: &Outbound, peer: Peer, body: Body, why: &str) {
    tracing::debug!(from = %peer.node, role = ?peer.role, "a message is not allowed");
    if let Body::Request(Request { origin, .. }) = body {
        let result = Ok(Answer::Refused(Refused::Invalid(why.into())));
        outbound.send(peer.node, Response { origin, leader: None, result }.into());
    }
}

fn sender(role: LinkRole) -> SenderKind {
    match role {
        LinkRole::Node => SenderKind::Member,
        LinkRole::Worker => SenderKind::Worker,
        LinkRole::Client => SenderKind::Client,
    }
}

impl ProcessKind {
    fn on_up(&mut self) {
        if let Self::Outside(refusal) = self {
            refusal.send_replace(None);
            *self = Self::AcceptedClient;
        }
    }

    fn on_refused(&self, own_node: NodeId, addr: SocketAddr, why: &Refusal) {
        match self {
            // A node that is in no cluster yet and has reached another cluster was started wrongly. It would wait
            // forever.
            Self::Node { views, .. } => {
                let is_wrong_cluster = matches!(why, Refusal::OtherName { .. } | Refusal::OtherSecret);
                if is_wrong_cluster && views.mastership.borrow().cluster == ClusterId::NONE {
                    views.fatal.raise(format!("cannot join through {addr}: {why}"));
                }
                if *why == Refusal::Removed {
                    views.mastership.send_modify(|view| view.is_removed = true);
                }
                // This node runs on a copy of a data directory, and the original is running. If the copy did not stop,
                // it would wait until the original fails, and then continue with an older log.
                // A node with a link stays, because another node has accepted it.
                let is_linked = || views.links.peers().iter().any(|peer| peer.role == LinkRole::Node);
                if matches!(why, Refusal::RunsElsewhere { node, .. } if *node == own_node) && !is_linked() {
                    views
                        .fatal
                        .raise(format!("{why}; to add a node, start it with another directory and --join {addr}"));
                }
            }
            Self::Outside(refusal) => drop(refusal.send_replace(Some(format!("{addr}: {why}")))),
            Self::AcceptedClient => {}
        }
    }
}

/// Logs the end of a link. It is a warning if the link to a node has broken, and neither side has closed it.
fn log_link_down(peer: Peer, why: Closed) {
    let (incarnation, addr) = (peer.incarnation, peer.addr);
    if peer.role.is_node() && matches!(why, Closed::Idle | Closed::Stalled | Closed::Violation) {
        tracing::warn!(peer = %peer.node, %incarnation, %addr, ?why, "link down");
    } else {
        tracing::info!(peer = %peer.node, %incarnation, %addr, ?why, "link down");
    }
}

/// The refusal of a request that only a member may send.
const NO_MEMBER: &str =
    "this needs a node with the secret of the cluster, and not a worker that has joined with a token";

/// The refusal of every request of an unsupported release.
const TOO_OLD: &str = "this client is too old for the cluster: upgrade it";
