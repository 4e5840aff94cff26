//! Node sessions: the node processes that can hold attempts.
//!
//! # Invariants
//!
//! * A node has at most one session, which belongs to its newest known process.
//! * A newer process over the same data folder is proof that the older one is dead (F12). An older process never gets a session again.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;

use super::bounds::{MAX_NODES, MAX_OFFERED, check_offer, check_ttl};
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use super::sessions::{Session, Sessions};
use crate::state::{NodeSession, NodeView, Offer, Refused};
use crate::types::{ClusterTime, Incarnation, NodeId, Revision, SessionId};

/// The live node sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Nodes {
    sessions: Sessions<Run>,
    by_node: OrdMap<NodeId, SessionId>,
    /// The total size of all offers, in bytes.
    offered: usize,
    digest: Sum,
}

/// One process of a node, as it described itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    /// The node.
    pub(super) node: NodeId,
    /// The node's incarnation.
    pub(super) incarnation: Incarnation,
    /// The slots, task kinds and labels that the node offers.
    pub(super) offer: Offer,
    digest: u64,
}

impl Nodes {
    /// Refuses an offer or time to live that is invalid, or for which there is no room.
    pub(super) fn check(&self, node: NodeId, offer: &Offer, ttl: Duration) -> Result<(), Refused> {
        check_offer(offer)?;
        check_ttl(ttl)?;
        if self.sessions.len() >= MAX_NODES && !self.by_node.contains_key(&node) {
            return Err(Refused::Quota(format!("the cluster is full: it has {MAX_NODES} nodes")));
        }
        let known = self.by_node.get(&node).and_then(|id| self.sessions.get(*id));
        let others = self.offered - known.map_or(0, |known| known.holder.offer.size());
        if others + offer.size() > MAX_OFFERED {
            let words = "kinds and labels of all nodes may take";
            return Err(Refused::Quota(format!("the cluster is full: {words} {} KiB together", MAX_OFFERED >> 10)));
        }
        Ok(())
    }

    /// Opens a session for a node that has none. The revision becomes the session's id.
    pub(super) fn open(
        &mut self,
        revision: Revision,
        now: ClusterTime,
        (node, incarnation): (NodeId, Incarnation),
        offer: &Offer,
        ttl: Duration,
    ) -> SessionId {
        let id = SessionId::from(revision);
        let run = Run::new(id, node, incarnation, offer);
        self.digest.add(run.digest);
        self.offered += offer.size();
        self.sessions.open(id, ttl, now, run);
        let earlier = self.by_node.insert(node, id);
        assert!(earlier.is_none(), "node {node} has two sessions");
        id
    }

    /// Replaces the offer of a process that has a session already, and renews the session.
    pub(super) fn update(&mut self, id: SessionId, now: ClusterTime, offer: &Offer, ttl: Duration) {
        self.sessions.revive(id, ttl, now);
        let Some(run) = self.sessions.holder_mut(id) else { return };
        self.digest.remove(run.digest);
        self.offered = self.offered - run.offer.size() + offer.size();
        *run = Run::new(id, run.node, run.incarnation, offer);
        self.digest.add(run.digest);
    }

    /// Ends a session and returns its node.
    pub(super) fn close(&mut self, id: SessionId) -> Option<NodeId> {
        let run = self.sessions.close(id)?.holder;
        self.by_node.remove(&run.node);
        self.digest.remove(run.digest);
        self.offered -= run.offer.size();
        Some(run.node)
    }

    /// See [`Sessions::renew`].
    pub(super) fn renew(&mut self, id: SessionId, now: ClusterTime) -> Option<ClusterTime> {
        self.sessions.renew(id, now)
    }

    /// Returns the session of a node and the incarnation that it belongs to.
    pub(super) fn of_node(&self, node: NodeId) -> Option<(SessionId, Incarnation)> {
        let &id = self.by_node.get(&node)?;
        self.sessions.get(id).map(|session| (id, session.holder.incarnation))
    }

    /// Adds a session from a snapshot image. Returns false if it contradicts the sessions that exist.
    pub(super) fn restore(
        &mut self,
        id: SessionId,
        ttl: Duration,
        deadline: ClusterTime,
        (node, incarnation): (NodeId, Incarnation),
        offer: &Offer,
    ) -> bool {
        let run = Run::new(id, node, incarnation, offer);
        self.digest.add(run.digest);
        self.offered += offer.size();
        let is_first = self.by_node.insert(node, id).is_none();
        self.sessions.restore(id, Session { ttl, deadline, holder: run }) && is_first
    }

    /// Returns all sessions as records of a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        self.sessions.into_iter().map(|(id, session)| {
            let Session { ttl, deadline, holder } = Arc::unwrap_or_clone(session);
            let Run { node, incarnation, offer, .. } = holder;
            Item::Node { id, ttl, deadline, node, incarnation, offer }
        })
    }

    /// Returns the sessions with their deadlines.
    pub(super) fn sessions(&self) -> &Sessions<Run> {
        &self.sessions
    }

    /// Returns the hash of all node sessions.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value().wrapping_add(self.sessions.digest().value())
    }
}

impl Run {
    fn new(id: SessionId, node: NodeId, incarnation: Incarnation, offer: &Offer) -> Self {
        let digest = digest(id, node, incarnation, offer);
        Self { node, incarnation, offer: offer.clone(), digest }
    }
}

impl Offer {
    /// Returns the approximate size of the offer in a message or in the log, in bytes.
    pub(crate) fn size(&self) -> usize {
        let kinds = self.kinds.iter().map(|kind| kind.len() + WORD_BYTES);
        let labels = self.labels.iter().map(|(name, value)| name.len() + value.len() + 2 * WORD_BYTES);
        self.label.len() + kinds.chain(labels).sum::<usize>()
    }
}

impl NodeView {
    /// Returns a 64-bit hash of the sessions and offers in a list. It does not depend on their order, on the times to
    /// live or on the numbers of assigned attempts.
    #[must_use]
    pub fn sum(nodes: &[Self]) -> u64 {
        let digests = nodes.iter().map(|view| digest(view.session, view.node, view.incarnation, &view.offer));
        digests.fold(0, u64::wrapping_add)
    }
}

impl Session<Run> {
    /// Returns the session as the master sees it.
    pub(super) fn for_master(&self, id: SessionId) -> NodeSession {
        let Run { node, incarnation, ref offer, .. } = self.holder;
        NodeSession { node, incarnation, session: id, offer: offer.clone(), ttl: self.ttl, deadline: self.deadline }
    }

    /// Returns the session as users see it.
    pub(super) fn view(&self, id: SessionId, assigned: u32) -> NodeView {
        let Run { node, incarnation, ref offer, .. } = self.holder;
        NodeView { node, incarnation, session: id, offer: offer.clone(), ttl: self.ttl, assigned }
    }
}

/// Size of a text in a message in addition to its characters, in bytes.
const WORD_BYTES: usize = 8;

fn digest(id: SessionId, node: NodeId, incarnation: Incarnation, offer: &Offer) -> u64 {
    fingerprint(Tag::Run, &(id, node, incarnation, offer))
}

#[cfg(test)]
impl Nodes {
    /// Computes hashes, sizes and indexes again from the sessions, and compares them.
    pub(super) fn assert_coherent(&self) {
        self.sessions.assert_coherent();
        let mut digest = Sum::default();
        let mut by_node = OrdMap::new();
        let mut offered = 0;
        for (id, session) in self.sessions.iter() {
            let run = &session.holder;
            digest.add(Run::new(id, run.node, run.incarnation, &run.offer).digest);
            by_node.insert(run.node, id);
            offered += run.offer.size();
        }
        assert_eq!(offered, self.offered, "what is offered was counted wrongly");
        assert_eq!(digest, self.digest, "the digest of the nodes drifted");
        assert_eq!(by_node, self.by_node, "the index of nodes drifted");
    }
}
