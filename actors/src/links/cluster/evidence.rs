//! Evidence of death: the peer's side closed the link, and a new connection to its address is refused (F4 in
//! `docs/internals/rules.md`).
//!
//! Suppose that the leader's process is killed. Its kernel closes its links and refuses new connections to its port. A
//! follower that sees both can start the election early, without waiting for the whole timeout.
//!
//! When a peer closes its link, the link's monitor (`link_monitor`) makes the first connection attempt with `ask`, and
//! passes the result to `gather`. In this module, to *ask* an address means to try to connect to it, and a *suspect* is
//! a peer that has closed its link and may be dead.
//!
//! # Invariants
//!
//! * This node saw both signs, and did not close the link itself.
//! * Evidence names the incarnation whose link ended. It is not reported if the node has a link again.
//! * The search is limited: a fixed number of connections per suspect, and a limited number of suspects.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_platform::partition;
use tenure_protocol::NodeId;
use tokio::time::{sleep, timeout};

use super::SharedLinkState;
use crate::links::{LinkEvent, Peer};

/// The result of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DialEvidence {
    /// No process listens at the address.
    Refused,
    /// A process listens there, or there was no clear response.
    Otherwise,
}

/// Peers whose side closed the link and for which no evidence was reported yet. They are unrelated to the suspicions of
/// gossip.
#[derive(Default)]
pub(super) struct Suspects(BTreeMap<NodeId, Peer>);

impl Suspects {
    fn add(&mut self, peer: Peer) {
        if self.0.len() >= MAX_SUSPECTS {
            // The oldest link matters least.
            let oldest = self.0.values().min_by_key(|peer| peer.generation).map(|peer| peer.node);
            oldest.and_then(|node| self.0.remove(&node));
        }
        self.0.insert(peer.node, peer);
    }

    pub(super) fn get(&self, node: NodeId) -> Option<Peer> {
        self.0.get(&node).copied()
    }

    /// Removes a node that has a link again.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Removes a peer. Returns false if this incarnation and link are not in the list.
    fn remove(&mut self, peer: Peer) -> bool {
        let is_listed = self.0.get(&peer.node) == Some(&peer);
        if is_listed {
            self.0.remove(&peer.node);
        }
        is_listed
    }
}

/// Connects once and returns the result.
pub(super) async fn ask(addr: SocketAddr) -> DialEvidence {
    match timeout(CONNECT_TIMEOUT, partition::connect(addr)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => DialEvidence::Refused,
        _ => DialEvidence::Otherwise,
    }
}

/// Records `peer` as a suspect. If its address has already refused a connection (`is_refused`), reports the evidence.
/// Otherwise keeps connecting in the background for a while.
pub(super) fn gather(shared: &Arc<SharedLinkState>, peer: Peer, is_refused: bool) {
    shared.suspects.lock().add(peer);
    if is_refused {
        report_evidence(shared, peer);
    } else {
        ask_for_a_while(shared.clone(), peer);
    }
}

/// Connects to `peer` with growing pauses, until the address refuses or the peer has a link again.
pub(super) fn ask_for_a_while(shared: Arc<SharedLinkState>, peer: Peer) {
    if !shared.may_dial(peer.addr) {
        return;
    }
    shared.clone().spawn(async move {
        // The kernel closes the sockets of a killed process one by one, so the first attempt may come too early.
        for pause_ms in PAUSES_MS {
            if shared.table.link(peer.node).is_some() || shared.suspects.lock().get(peer.node) != Some(peer) {
                return;
            }
            if ask(peer.addr).await == DialEvidence::Refused {
                return report_evidence(&shared, peer);
            }
            sleep(Duration::from_millis(pause_ms)).await;
        }
    });
}

/// Reports the evidence, unless it was reported already or the peer has a link again.
fn report_evidence(shared: &SharedLinkState, peer: Peer) {
    if shared.suspects.lock().remove(peer) && shared.table.link(peer.node).is_none() {
        let Peer { node, incarnation, .. } = peer;
        shared.table.report(LinkEvent::Evidence { node, incarnation });
    }
}

/// The pauses between connections, in milliseconds.
const PAUSES_MS: [u64; 10] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000];

/// Limit for one connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

const MAX_SUSPECTS: usize = tenure_state::bounds::MAX_NODES;
