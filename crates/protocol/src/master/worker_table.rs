//! The master's table of workers, with indexes so that no step has to visit all of them.
//!
//! For example, when a task waits, the master looks up a worker with a free slot in `offers`, and it finds expired
//! sessions in `deadlines`. The table notes each worker that is borrowed mutably, and indexes it again at the next
//! `refresh`. So the code that changes a worker need not know which fields the indexes depend on.
//!
//! A task that needs eight GPUs would never start if smaller tasks took each GPU as soon as it became free. So the
//! master gives it an *earmark*, a reservation at one worker. The earmark *collects* the GPUs as attempts release them,
//! until it has all eight. A worker's *spare* resources are the free ones that the earmarks leave to other tasks. The
//! table holds the earmarks, because the index of offers must show only the spare resources.
//!
//! Many clusters use no resources, hooks or tenants. So the indexes for these are built only when the first task needs
//! them, by `index_resources`, `index_extra_slots` and `index_tenants`.
//!
//! The methods that change workers, pauses or earmarks come first. They add the affected workers to `changed`. Then
//! come `refresh` and the methods that read the indexes, and last the indexing itself.
//!
//! `index_changed` does the indexing. For each changed worker, `index_keys` updates the deadlines, routes and renewals,
//! `index_offer` updates `offers`, and `index_extra_slot` updates `extra_slots`.
//!
//! # Invariants
//!
//! * A worker's entries in the indexes depend only on its state, the time, the pauses and the earmarks. They are up to
//!   date unless the worker is in `changed`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use super::filter::{DepthRoom, Flapping, ResourceHolders};
use super::ledger::LedgerStage;
use super::offer_index::{LoadRank, OfferEntry, OfferIndex};
use super::order::TenantSums;
use super::resources::{Earmarks, ResourceForecast, WaitingTask};
use super::worker_state::WorkerState;
use crate::types::{ClusterTime, NodeId, TaskId};
use tenure_state::{Pauses, Resources};

/// All workers that the master knows. It can be read like a map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct WorkerTable {
    /// The master's node.
    own: NodeId,
    /// The time of the last refresh.
    now: ClusterTime,
    pauses: Pauses,
    workers: BTreeMap<NodeId, WorkerState>,
    /// The workers that must be indexed again.
    changed: BTreeSet<NodeId>,
    /// The values under which each worker is in the indexes, so that its old entries can be removed.
    indexed: BTreeMap<NodeId, IndexKeys>,
    /// The workers that may get tasks, with their load and their spare resources.
    offers: OfferIndex,
    /// The workers by the deadlines of their sessions.
    deadlines: BTreeSet<(ClusterTime, NodeId)>,
    /// The external workers, by the nodes that represent them.
    routes: BTreeSet<(NodeId, NodeId)>,
    /// The workers that have asked to renew their sessions.
    renewals: BTreeSet<(Renewal, NodeId)>,
    /// The nodes whose *extra slot* is free, with their spare resources. A node has this one slot beyond its regular
    /// slots, to run the command of a hook. `None` until there is a hook.
    extra_slots: Option<OfferIndex>,
    /// The number of grants that are proposed and not applied yet, over all workers.
    grants_in_flight: usize,
    /// True if `offers` has the spare resources.
    indexes_resources: bool,
    earmarks: Earmarks,
    /// The slots and resources that each tenant uses, over all workers. `None` until a task has a tenant.
    tenant_sums: Option<TenantSums>,
    /// The workers that have a free slot, and at which an earmark has collected all its resources.
    collected: BTreeSet<NodeId>,
    /// The record of workers that keep losing contact.
    pub(super) flapping: Flapping,
}

/// The values under which a worker is indexed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct IndexKeys {
    deadline: Option<ClusterTime>,
    /// The node that represents it, if it is an external worker.
    via: Option<NodeId>,
    renewal: Option<Renewal>,
    grants_in_flight: usize,
}

/// The stage of a renewal that is requested and not proposed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Renewal {
    Due,
    /// It waits until the previous one is confirmed, so that the requests to the replica are bounded.
    Deferred,
}

impl WorkerTable {
    /// Creates the empty table of the master on this node.
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, ..Self::default() }
    }

    pub(super) fn get_mut(&mut self, node: &NodeId) -> Option<&mut WorkerState> {
        self.changed.insert(*node);
        self.workers.get_mut(node)
    }

    pub(super) fn entry(&mut self, node: NodeId) -> Entry<'_, NodeId, WorkerState> {
        self.changed.insert(node);
        self.workers.entry(node)
    }

    pub(super) fn remove(&mut self, node: &NodeId) {
        self.changed.insert(*node);
        if let (Some(worker), Some(sums)) = (self.workers.remove(node), &mut self.tenant_sums) {
            // The `ledger` lists the worker's attempts, which must not count for their tenants any more.
            sums.forget(worker.ledger);
        }
    }

    /// Removes the workers that are not to be kept. It visits all workers.
    pub(super) fn retain(&mut self, keeps: impl Fn(&NodeId, &WorkerState) -> bool) {
        let removed = self.workers.iter().filter(|(node, worker)| !keeps(node, worker));
        let removed: Vec<NodeId> = removed.map(|(&node, _)| node).collect();
        removed.iter().for_each(|node| self.remove(node));
    }

    /// Records the operators' pauses and drains. It visits all workers.
    pub(super) fn set_pauses(&mut self, pauses: &Pauses) {
        let differs = |node: NodeId| self.pauses.is_drained(node) != pauses.is_drained(node);
        let affected = self.workers.iter().filter(|&(&node, worker)| differs(node) || differs(worker.location(node)));
        self.changed.extend(affected.map(|(&node, _)| node));
        self.pauses = pauses.clone();
    }

    /// Returns true if a worker gets no new attempts, because an operator has drained it or a node that it cannot
    /// leave. A worker's `location` is its own node, or for an external worker the node that represents it.
    pub(super) fn is_drained(&self, node: NodeId, worker: &WorkerState) -> bool {
        // Only an external worker has a `program`, and only some of these can move to another node.
        let can_leave_node = || worker.program.as_ref().is_some_and(|program| program.can_move);
        self.pauses.is_drained(node) || (self.pauses.is_drained(worker.location(node)) && !can_leave_node())
    }

    /// Indexes the spare resources from here on. The first call visits all workers.
    pub(super) fn index_resources(&mut self) {
        if !std::mem::replace(&mut self.indexes_resources, true) {
            self.changed.extend(self.workers.keys());
        }
    }

    /// Counts earmarked resources as spare from here on, so that a search also finds the workers that have them. The
    /// master calls this once a task has a time limit. For example, while an earmark has six of its eight GPUs and
    /// waits for the other two, a task that is certain to end soon may borrow the six.
    pub(super) fn index_earmarked(&mut self) {
        if !std::mem::replace(&mut self.earmarks.are_spare, true) {
            self.changed.extend(self.workers.keys());
        }
    }

    /// Indexes the free extra slots from here on. The first call visits all workers.
    pub(super) fn index_extra_slots(&mut self) {
        if self.extra_slots.is_none() {
            self.extra_slots = Some(OfferIndex::default());
            self.changed.extend(self.workers.keys());
        }
    }

    /// Sums up the slots and resources of each tenant from here on. The first call visits all workers.
    pub(super) fn index_tenants(&mut self) {
        if self.tenant_sums.is_none() {
            self.tenant_sums = Some(TenantSums::default());
            self.changed.extend(self.workers.keys());
        }
    }

    pub(super) fn tenant_sums(&self) -> Option<&TenantSums> {
        self.tenant_sums.as_ref()
    }

    pub(super) fn earmarks(&self) -> &Earmarks {
        &self.earmarks
    }

    /// Adds an earmark for a waiting task at this worker. `kept` are the resources that it sets aside from the start.
    pub(super) fn earmark(&mut self, node: NodeId, task: WaitingTask, kept: Resources) {
        self.changed.insert(node);
        self.earmarks.insert(node, task, kept, self.now);
    }

    /// Records whether a task is next in line for the permits of a limit, but does not have them yet. Its earmarks then
    /// stay although it cannot start, so that the resources are still free when it gets the permits.
    pub(super) fn set_lacks_permits(&mut self, task: TaskId, lacks_permits: bool) {
        self.changed.extend(self.earmarks.workers_of(task));
        self.earmarks.set_lacks_permits(task, lacks_permits);
    }

    /// Ends the earmark of a task at one worker.
    pub(super) fn end_earmark(&mut self, node: NodeId, task: TaskId) {
        self.changed.insert(node);
        self.earmarks.remove_at(node, task);
    }

    /// Ends the earmarks of a task. Returns true if it had any.
    pub(super) fn end_earmarks(&mut self, task: TaskId) -> bool {
        let nodes = self.earmarks.remove(task);
        self.changed.extend(&nodes);
        !nodes.is_empty()
    }

    /// Returns the tasks that had collected their earmarked resources at the last refresh, with their workers.
    pub(super) fn collected(&self) -> impl Iterator<Item = (NodeId, &WaitingTask)> {
        self.collected.iter().filter_map(|&node| Some((node, self.earmarks.complete(node)?)))
    }

    /// Brings the indexes up to this time. It may be earlier or later than the time of the last refresh. Workers with a
    /// deadline between the two are indexed again.
    pub(super) fn refresh(&mut self, now: ClusterTime) {
        let before = std::mem::replace(&mut self.now, now);
        if before != now {
            let passed = self.deadlines.range((before.min(now), NodeId(0))..=(before.max(now), NodeId(u64::MAX)));
            self.changed.extend(passed.map(|&(_, node)| node));
        }
        self.index_changed();
    }

    /// Returns the workers that may get tasks. The table must be [refreshed](Self::refresh).
    pub(super) fn offers(&self) -> &OfferIndex {
        assert!(self.changed.is_empty(), "the index of offers is read before a refresh");
        &self.offers
    }

    /// Returns the workers whose sessions had ended at the last refresh.
    pub(super) fn expired(&self) -> impl Iterator<Item = NodeId> {
        self.deadlines.range(..(self.now, NodeId(0))).map(|&(_, node)| node)
    }

    /// Returns the workers whose sessions an `Expire` command would end, so that the master can renew some of them
    /// first. Unlike [`Self::expired`], it includes deadlines at exactly the time of the last refresh.
    pub(super) fn expiring(&self) -> impl Iterator<Item = &WorkerState> {
        self.deadlines.range(..=(self.now, NodeId(u64::MAX))).filter_map(|(_, node)| self.workers.get(node))
    }

    /// Returns the number of tasks for which a grant was in flight at the last refresh. The master limits it.
    pub(super) fn grants_in_flight(&self) -> usize {
        self.grants_in_flight
    }

    /// Returns the number of nodes that had a link or a session at the last refresh. These are all workers in the table
    /// except the external ones, each of which has an entry in `routes`.
    pub(super) fn nodes(&self) -> usize {
        self.indexed.len() - self.routes.len()
    }

    /// Returns the nodes whose extra slot was free at the last refresh.
    pub(super) fn with_extra_slot(&self) -> Option<&OfferIndex> {
        self.extra_slots.as_ref()
    }

    /// Returns the external workers that work through a node.
    pub(super) fn outside_at(&mut self, node: NodeId) -> Vec<NodeId> {
        self.index_changed();
        self.routes.range((node, NodeId(0))..=(node, NodeId(u64::MAX))).map(|&(_, worker)| worker).collect()
    }

    /// Returns the workers whose renewals can be proposed, and true if others wait for a renewal in flight.
    pub(super) fn due_renewals(&mut self) -> (Vec<NodeId>, bool) {
        self.index_changed();
        let due: Vec<NodeId> = self.renewals.range(..(Renewal::Deferred, NodeId(0))).map(|&(_, node)| node).collect();
        let has_deferred = due.len() < self.renewals.len();
        (due, has_deferred)
    }

    fn index_changed(&mut self) {
        while let Some(node) = self.changed.pop_first() {
            self.index_keys(node);
            self.index_offer(node);
            self.index_extra_slot(node);
            if let Some(sums) = &mut self.tenant_sums
                && let Some(worker) = self.workers.get_mut(&node)
            {
                // Bring the tenants' sums up to date with the worker's attempts.
                sums.follow(&mut worker.ledger);
            }
        }
    }

    fn index_keys(&mut self, node: NodeId) {
        let new = self.workers.get(&node).map(IndexKeys::of);
        let old = match new {
            Some(keys) => self.indexed.insert(node, keys),
            None => self.indexed.remove(&node),
        };
        let (old, new) = (old.unwrap_or_default(), new.unwrap_or_default());
        rekey(&mut self.deadlines, node, old.deadline, new.deadline);
        rekey(&mut self.routes, node, old.via, new.via);
        rekey(&mut self.renewals, node, old.renewal, new.renewal);
        self.grants_in_flight = self.grants_in_flight - old.grants_in_flight + new.grants_in_flight;
    }

    /// Updates a worker's earmarks, its entry in `offers`, and its membership in `collected`. A worker is listed only
    /// if it is *present* (reachable, with a live session), has capacity and is not drained.
    fn index_offer(&mut self, node: NodeId) {
        // First let the worker's earmarks collect the resources that have become free. The two arguments are views of
        // what the worker offers and of what its attempts, which the `ledger` lists, still hold.
        if self.earmarks.has(node)
            && let Some(WorkerState { session: Some(session), ledger, .. }) = self.workers.get(&node)
        {
            self.earmarks.update(
                node,
                &ResourceForecast::new(&session.offer, ledger, &[]),
                &ResourceHolders::new(&session.offer, ledger),
            );
        }

        // Then compute the worker's entry in `offers`. `None` removes the worker from that index.
        let mut has_collected = false;
        let listed = self.workers.get(&node).and_then(|worker| {
            let (offer, location) = (&worker.present(self.now)?.offer, worker.location(node));
            if offer.capacity() == 0 || self.is_drained(node, worker) {
                return None;
            }
            // A worker limits its attempts at each nesting depth of child tasks.
            let full_depths = DepthRoom::of(worker).map(|room| room.closed()).unwrap_or_default();
            // The *load rank* orders the workers that can take a task. A full worker is listed without one.
            let is_at_master = location == self.own;
            let load_rank = LoadRank::new(node, worker.ledger.busy_slots(), offer, full_depths, is_at_master);
            let mut listing = OfferEntry { load_rank: load_rank.filter(|_| !worker.is_full), spare: None };

            // Spare and collected resources matter only at a worker that can take a task.
            if self.indexes_resources && listing.load_rank.is_some() {
                let free = offer.free_beside(worker.ledger.resources());
                let spare = self.earmarks.spare_resources(node, free);
                listing.spare = Some(spare).filter(|spare| !spare.is_empty());
                has_collected = self.earmarks.complete(node).is_some();
            }
            Some((offer, listing))
        });
        self.offers.set(node, listed);
        set_member(&mut self.collected, node, has_collected);
    }

    /// Updates a worker's entry in `extra_slots`. Only a worker that is listed in `offers` can have one.
    fn index_extra_slot(&mut self, node: NodeId) {
        let Some(index) = &mut self.extra_slots else { return };
        let listed = self.workers.get(&node).filter(|worker| worker.has_extra_slot()).and_then(|worker| {
            let offer = self.offers.offer(node)?;
            let spare = self.earmarks.spare_resources(node, offer.free_beside(worker.ledger.resources()));
            Some((offer, OfferEntry { load_rank: None, spare: Some(spare) }))
        });
        index.set(node, listed);
    }
}

impl Deref for WorkerTable {
    type Target = BTreeMap<NodeId, WorkerState>;

    fn deref(&self) -> &Self::Target {
        &self.workers
    }
}

impl IndexKeys {
    fn of(worker: &WorkerState) -> Self {
        let deadline = worker.session.as_ref().map(|session| session.deadline);
        // `asked` is set if the worker has asked for a renewal, and `proposed` while a renewal is in flight.
        let stage = if worker.proposed.is_some() { Renewal::Deferred } else { Renewal::Due };
        let renewal = (deadline.is_some() && worker.asked.is_some()).then_some(stage);
        Self {
            deadline,
            via: worker.route.map(|route| route.via),
            renewal,
            // A slot is in the stage `Reserved` while its grant is proposed and not applied yet.
            grants_in_flight: worker.ledger.count(LedgerStage::Reserved),
        }
    }
}

/// Adds a worker to a set, or removes it.
fn set_member(set: &mut BTreeSet<NodeId>, node: NodeId, is_member: bool) {
    if is_member {
        set.insert(node);
    } else {
        set.remove(&node);
    }
}

/// Moves a worker to another key of an index.
fn rekey<K: Ord>(index: &mut BTreeSet<(K, NodeId)>, node: NodeId, old: Option<K>, new: Option<K>) {
    if old == new {
        return;
    }
    if let Some(old) = old {
        index.remove(&(old, node));
    }
    index.extend(new.map(|new| (new, node)));
}
