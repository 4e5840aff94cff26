//! Node sessions: the node processes and the external workers that can hold attempts.
//!
//! A worker opens such a session through the master, and announces its *offer* in it: its task types, labels, slots and
//! resources. In the identifiers, *outside* stands for an external worker.
//!
//! # Invariants
//!
//! * A node has at most one session, which belongs to its newest known process.
//! * A newer process over the same data directory is proof that the older one is dead (F12 in
//!   `docs/internals/rules.md`). An older process never gets a session again.

pub(super) mod defaults;

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;

use self::defaults::KindDefaults;
use super::bounds::{MAX_NODES, MAX_OFFERED_OUTSIDE, MAX_OUTSIDE, check_offer, check_ttl};
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use super::roster::reserve::MAX_NODE_SESSIONS;
use super::sessions::{Session, Sessions};
use super::table::Table;
use crate::types::{ClusterTime, Incarnation, NodeId, Revision, SessionId};
use crate::{Capacity, NodeSession, Outside, Refused, Resource, WorkerOffer, WorkerView};

/// The live node sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Nodes {
    sessions: Sessions<WorkerProcess>,
    by_node: OrdMap<NodeId, SessionId>,
    defaults: Table<KindDefaults>,
    /// The totals for the sessions of nodes.
    of_nodes: SessionTotals,
    /// The totals for the sessions of external workers.
    of_outside: SessionTotals,
    digest: Sum,
}

/// The number of sessions in a group, and the total size of their offers in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SessionTotals {
    count: usize,
    offered: usize,
}

/// One process of a node or an external worker, as it described itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WorkerProcess {
    /// The node.
    pub(super) node: NodeId,
    /// The node's incarnation. For an external worker, the number of times that it has moved to another node.
    pub(super) incarnation: Incarnation,
    /// The slots, task kinds and labels that the node offers.
    pub(super) offer: WorkerOffer,
    /// The facts about an external worker, or `None` for a node.
    pub(super) outside: Option<Outside>,
}

impl Nodes {
    /// Refuses a process with an invalid offer or time to live, or one for which the cluster has no space. The offers
    /// of all nodes together may take `most_offered` bytes.
    pub(super) fn check(&self, process: &WorkerProcess, ttl: Duration, most_offered: usize) -> Result<(), Refused> {
        self.check_within(process, ttl, MAX_NODES, most_offered)
    }

    /// Checks like [`Self::check`], with space for `most_nodes` nodes.
    pub(super) fn check_within(
        &self,
        process: &WorkerProcess,
        ttl: Duration,
        most_nodes: usize,
        most_offered: usize,
    ) -> Result<(), Refused> {
        check_offer(&process.offer)?;
        check_ttl(ttl)?;
        let known = self.by_node.get(&process.node).and_then(|id| self.sessions.get(*id)).map(|known| &known.holder);
        if known.is_some_and(|known| known.outside.is_some() != process.outside.is_some()) {
            return Err(Refused::Invalid(format!("the id {} is in use", process.node)));
        }
        let (totals, count_max, most_offered, what) = match &process.outside {
            None => (self.of_nodes, most_nodes, most_offered, "nodes"),
            Some(outside) => {
                outside.program.check()?;
                (self.of_outside, MAX_OUTSIDE, MAX_OFFERED_OUTSIDE, "outside workers")
            }
        };
        if totals.count >= count_max && known.is_none() {
            return Err(Refused::Quota(format!("the cluster is full: it has {count_max} {what}")));
        }
        if totals.offered - known.map_or(0, |known| known.offer.size()) + process.offer.size() > most_offered {
            let words = format!("kinds and labels of all {what} may take");
            return Err(Refused::Quota(format!("the cluster is full: {words} {} KiB together", most_offered >> 10)));
        }
        Ok(())
    }

    /// Returns the total size of the offers of all nodes, in bytes.
    pub(super) fn offered(&self) -> usize {
        self.of_nodes.offered
    }

    /// Returns the bounds of [`Self::check`].
    pub(super) fn capacities(&self, most_offered: usize) -> [Capacity; 4] {
        [
            (Resource::Nodes, self.of_nodes.count, MAX_NODES),
            (Resource::NodeOffers, self.of_nodes.offered, most_offered),
            (Resource::Workers, self.of_outside.count, MAX_OUTSIDE),
            (Resource::WorkerOffers, self.of_outside.offered, MAX_OFFERED_OUTSIDE),
        ]
        .map(|(resource, taken, limit)| resource.at(taken as u64, limit as u64))
    }

    /// Opens a session for a process that has none. The revision becomes the session's id.
    pub(super) fn open(
        &mut self,
        revision: Revision,
        now: ClusterTime,
        process: WorkerProcess,
        ttl: Duration,
    ) -> SessionId {
        let (id, node) = (SessionId::from(revision), process.node);
        self.add_to_totals(id, &process);
        self.sessions.open(id, ttl, now, process);
        let earlier = self.by_node.insert(node, id);
        assert!(earlier.is_none(), "node {node} has two sessions");
        id
    }

    /// Replaces the description of a process that has a session already, and renews the session.
    pub(super) fn update(&mut self, id: SessionId, now: ClusterTime, process: WorkerProcess, ttl: Duration) {
        self.sessions.revive(id, ttl, now);
        self.add_to_totals(id, &process);
        let known = self.sessions.holder_mut(id).expect("the caller has found it");
        let old = std::mem::replace(known, process);
        self.subtract_from_totals(id, &old);
    }

    /// Ends a session and returns its process.
    pub(super) fn close(&mut self, id: SessionId) -> Option<WorkerProcess> {
        let process = self.sessions.close(id)?.holder;
        self.by_node.remove(&process.node);
        self.defaults.remove(&id);
        self.subtract_from_totals(id, &process);
        Some(process)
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

    /// Returns the sessions of the nodes and external workers with greater ids than this, in the order of these ids.
    pub(super) fn after(&self, node: NodeId) -> impl Iterator<Item = (SessionId, &Session<WorkerProcess>)> {
        let ids = self.by_node.range((Bound::Excluded(node), Bound::Unbounded));
        ids.filter_map(|(_, &id)| Some((id, self.sessions.get(id)?)))
    }

    /// Adds a session from a snapshot image. Returns false if it is invalid, or contradicts the sessions that exist.
    pub(super) fn restore(
        &mut self,
        id: SessionId,
        ttl: Duration,
        deadline: ClusterTime,
        process: WorkerProcess,
    ) -> bool {
        let is_sound =
            check_offer(&process.offer).is_ok() && process.outside.iter().all(|it| it.program.check().is_ok());
        self.add_to_totals(id, &process);
        let is_first = self.by_node.insert(process.node, id).is_none();
        let has_room = self.of_nodes.count <= MAX_NODE_SESSIONS
            && self.of_outside.count <= MAX_OUTSIDE
            && self.of_outside.offered <= MAX_OFFERED_OUTSIDE;
        self.sessions.restore(id, Session { ttl, deadline, holder: process }) && is_sound && is_first && has_room
    }

    /// Returns all sessions as records of a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let sessions = self.sessions.into_iter().map(|(id, session)| {
            let Session { ttl, deadline, holder } = Arc::unwrap_or_clone(session);
            let WorkerProcess { node, incarnation, offer, outside } = holder;
            let offer = Box::new(offer);
            match outside {
                None => Item::Node { id, ttl, deadline, node, incarnation, offer },
                Some(outside) => Item::Outside { id, ttl, deadline, worker: node, moves: incarnation, offer, outside },
            }
        });
        sessions.chain(self.defaults.into_rows().map(|(id, defaults)| Item::Defaults(id, defaults)))
    }

    /// Returns the sessions with their deadlines.
    pub(super) fn sessions(&self) -> &Sessions<WorkerProcess> {
        &self.sessions
    }

    /// Returns the hash of all node sessions.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value().wrapping_add(self.sessions.digest().value()).wrapping_add(self.defaults.digest())
    }

    fn add_to_totals(&mut self, id: SessionId, process: &WorkerProcess) {
        self.digest.add(process.digest(id));
        let totals = self.totals_of(process);
        (totals.count, totals.offered) = (totals.count + 1, totals.offered + process.offer.size());
    }

    fn subtract_from_totals(&mut self, id: SessionId, process: &WorkerProcess) {
        self.digest.remove(process.digest(id));
        let totals = self.totals_of(process);
        (totals.count, totals.offered) = (totals.count - 1, totals.offered - process.offer.size());
    }

    fn totals_of(&mut self, process: &WorkerProcess) -> &mut SessionTotals {
        if process.outside.is_some() { &mut self.of_outside } else { &mut self.of_nodes }
    }
}

impl WorkerProcess {
    /// Returns the node at which its attempts run.
    pub(super) fn location(&self) -> NodeId {
        self.outside.as_ref().map_or(self.node, |outside| outside.via)
    }

    fn digest(&self, id: SessionId) -> u64 {
        let outside = self.outside.as_ref().map_or(0, |outside| fingerprint(Tag::Outside, &(id, outside)));
        fingerprint(Tag::Run, &(id, self.node, self.incarnation, &self.offer)).wrapping_add(outside)
    }
}

impl Session<WorkerProcess> {
    /// Returns the session as the master sees it.
    pub(super) fn for_master(&self, id: SessionId) -> NodeSession {
        let WorkerProcess { node, incarnation, offer, outside } = self.holder.clone();
        NodeSession { node, incarnation, session: id, offer, ttl: self.ttl, deadline: self.deadline, outside }
    }

    /// Returns the session as users see it.
    pub(super) fn view(&self, id: SessionId, assigned: u32) -> WorkerView {
        let WorkerProcess { node, incarnation, ref offer, .. } = self.holder;
        WorkerView { node, incarnation, session: id, offer: offer.clone(), ttl: self.ttl, assigned }
    }
}

impl Nodes {
    /// Computes hashes, sizes and indexes again from the sessions, and compares them.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        self.sessions.assert_coherent();
        let mut fresh = Self::default();
        for (id, Session { ttl, deadline, holder }) in self.sessions.iter() {
            assert!(fresh.restore(id, *ttl, *deadline, holder.clone()));
        }
        assert!(self.defaults.iter().all(|(id, defaults)| fresh.restore_defaults(*id, defaults.clone())));
        assert_eq!(&fresh, self, "the hash, the totals or the index of the nodes drifted");
    }
}
