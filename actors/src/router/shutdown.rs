//! The handshake with which a process that shuts down makes sure that no batch is in flight when its links end.
//!
//! A batch that is in flight at that moment has an unknown outcome, and is dropped. Silence does not rule that out,
//! because a sender may be stalled, or about to send its first batch.
//!
//! 1. The process stops relaying batches, and sends `Leaving` to its peers.
//! 2. Each peer responds with `LeavingConfirmed`. From then on it bounces the batches for that process, so that their
//!    senders send them again.
//! 3. The process ends its links when all peers that may have batches for it have confirmed and the traffic has
//!    stopped, or else after [`DRAIN_MAX`].
//!
//! A *batch* is a frame with messages for sharded actors. To *bounce* it is to tell its sender that it was not
//! delivered.

use std::collections::HashSet;
use std::time::Duration;

use tenure_protocol::{NodeId, wire};

use super::{Packet, QUEUE_BYTES, Router, RouterMessage, SendFailure, Tables};
use crate::links::{LinkRole, Peer};

/// The state of the handshake, both when this process shuts down and when its peers do.
#[derive(Default)]
pub(super) struct Shutdown {
    /// True if the links are about to end, so that batches must take another relay.
    is_draining: bool,
    /// True if an endpoint was ever open. Any peer may then have a batch for it.
    has_had_ports: bool,
    /// The number of frames from peers that this process has relayed or has received as requests. A drain ends only
    /// when it has stopped growing.
    served: u64,
    /// The peers that may send batches. A peer is removed when it confirms `Leaving`.
    batch_sources: HashSet<NodeId>,
    /// The peers that are leaving, until their links end.
    leaving: HashSet<NodeId>,
}

impl Shutdown {
    pub(super) fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// Returns true if no peer may still send a batch.
    pub(super) fn is_confirmed(&self) -> bool {
        self.batch_sources.is_empty()
    }

    pub(super) fn on_port_opened(&mut self) {
        self.has_had_ports = true;
    }

    pub(super) fn on_packet(&mut self, peer: NodeId, packet: &Packet, own: NodeId) {
        // Events and renewals never stop, and their subscribers cope with a loss.
        let is_served = packet.to.node != own || !packet.frame.requests().is_empty();
        self.served += u64::from(is_served && !packet.frame.is_of_feeds());
        if packet.is_batch() {
            self.batch_sources.insert(peer);
        }
    }

    pub(super) fn on_confirmed(&mut self, peer: NodeId) {
        self.batch_sources.remove(&peer);
    }

    pub(super) fn on_link_down(&mut self, peer: NodeId) {
        self.batch_sources.remove(&peer);
        self.leaving.remove(&peer);
    }
}

impl Router {
    /// Stops relaying batches, and waits until other processes no longer send to this node or through it, for at most
    /// [`DRAIN_MAX`].
    pub(crate) async fn drain(&self) {
        self.0.lock().begin_drain();
        let silence = async {
            let mut served_before = 0;
            loop {
                {
                    let mut tables = self.0.lock();
                    let served = tables.shutdown.served;
                    // The drain ends if no frame was served since the last check, and no peer may still send a batch.
                    if std::mem::replace(&mut served_before, served) == served && tables.shutdown.is_confirmed() {
                        return;
                    }
                    tables.announce_leaving();
                }
                tokio::time::sleep(SILENCE).await;
            }
        };
        let _ = tokio::time::timeout(DRAIN_MAX, silence).await;
    }
}

impl Tables {
    pub(super) fn on_leaving(&mut self, peer: Peer) {
        // An announcement that outlasts its link must not count for the next process of that node.
        if self.peers().any(|linked| linked == peer) {
            self.shutdown.leaving.insert(peer.node);
            // If the confirmation is lost, the peer repeats its announcement.
            let _ = self.tell(peer.node, &RouterMessage::LeavingConfirmed);
        }
    }

    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        self.shutdown.leaving.contains(&node)
    }

    fn begin_drain(&mut self) {
        self.shutdown.is_draining = true;
        if self.shutdown.has_had_ports {
            let routers = self.routers();
            self.shutdown.batch_sources.extend(routers);
        }
    }

    /// Sends `Leaving` to all peers, not only to those with batches, because a sender that avoids this node's link may
    /// still reach it through a relay.
    fn announce_leaving(&mut self) {
        for peer in self.routers() {
            if self.tell(peer, &RouterMessage::Leaving) == Err(SendFailure::NoLink) {
                self.shutdown.batch_sources.remove(&peer);
            }
        }
    }

    /// Returns the peers that have a router. Workers that have joined with a token have none.
    fn routers(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.peers().filter(|peer| peer.role != LinkRole::Worker).map(|peer| peer.node)
    }

    /// Sends a message behind the packets that wait for a peer.
    fn tell(&mut self, peer: NodeId, message: &RouterMessage) -> Result<(), SendFailure> {
        let bytes = wire::encode(message, wire::MAX_MESSAGE).expect("a message without a packet is small");
        self.put(peer, &bytes.into(), QUEUE_BYTES)
    }
}

/// The time without frames after which a drain ends. A sender repeats a bounced batch ten times as often.
const SILENCE: Duration = Duration::from_millis(250);

/// The longest drain. A frozen peer never confirms.
const DRAIN_MAX: Duration = Duration::from_secs(5);
