//! The workers during one placement.
//!
//! A placement reads the index of offers and does not change it. It keeps its own record of each worker that it meets.
//!
//! # Invariants
//!
//! * During a placement, loads only grow and no worker gains room. So a standing in the index or in a [`Choice`] is a
//!   lower bound, and the least one that is still true belongs to the best worker.

mod choice;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use self::choice::Choice;
#[cfg(test)]
pub(super) use self::choice::rank;
use super::depths::DepthRoom;
use super::faults::Faults;
use super::jobs::JobRoom;
use super::live_tasks::{LiveTasks, SETTLED};
use super::offer_index::{Group, Standing};
use super::resources::{LargestGaps, spare_beside};
use super::worker_table::WorkerTable;
use crate::state::{Depth, Need, Resources, WorkerOffer};
use crate::types::{ClusterTime, NodeId, SessionId};
use crate::worker::Room;

/// The facts on which a placement is based.
#[derive(Clone, Copy)]
pub(super) struct Ground<'a> {
    pub(super) live_tasks: &'a LiveTasks,
    pub(super) workers: &'a WorkerTable,
    pub(super) faults: &'a Faults,
    /// The master's node.
    pub(super) own: NodeId,
    pub(super) now: ClusterTime,
}

impl Ground<'_> {
    /// Returns the node at which the attempts of a known worker run.
    fn location(&self, node: NodeId) -> NodeId {
        self.workers[&node].location(node)
    }

    /// Returns the number of attempts on a worker that began less than [`SETTLED`] ago, or are about to begin.
    pub(super) fn count_new(&self, node: NodeId) -> usize {
        let Some(worker) = self.workers.get(&node) else { return 0 };
        let granted = worker.grants.values().filter_map(|&task| self.live_tasks.granted(task));
        worker.load() - granted.filter(|(_, grant, _)| grant.since + SETTLED <= self.now).count()
    }
}

/// The workers that may get tasks, with the changes by this placement.
pub(super) struct Candidates<'a> {
    ground: Ground<'a>,
    met: BTreeMap<NodeId, Candidate<'a>>,
    /// The number of workers with room.
    free: usize,
    /// The largest gaps in the groups for which they were needed since the last grant or earmark.
    gaps: Vec<(&'a Group, LargestGaps)>,
    /// True if workers with shares get nothing.
    pub(super) skips_shared: bool,
    /// True if workers get tasks beyond their slots. It must not become true while a [`Choice`] exists.
    pub(super) may_prefetch: bool,
    pub(super) jobs: JobRoom<'a>,
}

/// A worker that is present, with or without room.
struct Candidate<'a> {
    /// The node at which its attempts run. Failures count against that node, also those of an outside worker.
    location: NodeId,
    session: SessionId,
    load: usize,
    offer: &'a WorkerOffer,
    /// The free slots of each kind. Attempts of which only the number is known are missing here.
    room: Room<'a>,
    depths: Option<Box<DepthRoom>>,
    spare: Resources,
    /// The amounts of its earmarks behind parents. They are still a part of `spare`.
    behind_parents: Vec<&'a Resources>,
    /// True if the worker may get any task: it has not said that it is full, and no suspect has just begun there.
    is_open: bool,
    /// True if the worker has got a probe in this placement.
    is_probed: bool,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(ground: Ground<'a>) -> Self {
        let (free, jobs) = (ground.workers.offers().all().free.len(), ground.live_tasks.job_room());
        Self { ground, met: BTreeMap::new(), free, gaps: Vec::new(), skips_shared: false, may_prefetch: false, jobs }
    }

    pub(super) fn ground(&self) -> Ground<'a> {
        self.ground
    }

    /// Returns the resources of a worker that a task of this depth may still use.
    pub(super) fn spare(&mut self, node: NodeId, depth: Depth) -> Resources {
        let candidate = self.meet(node);
        let earmarks = candidate.behind_parents.iter().copied().filter(|_| depth == Depth::TOP);
        earmarks.fold(candidate.spare.clone(), spare_beside)
    }

    /// Returns false if no worker that may meet a need has its amounts left.
    pub(super) fn may_cover(&mut self, need: &Need) -> bool {
        let (offers, asked) = (self.ground.workers.offers(), &need.resources);
        // The gaps of all workers rule out most sizes without a search for their group.
        asked.is_empty()
            || (self.gaps(offers.all()).may_cover(asked)
                && offers.narrowest(need).is_some_and(|group| self.gaps(group).may_cover(asked)))
    }

    fn gaps(&mut self, group: &'a Group) -> &LargestGaps {
        let known = self.gaps.iter().position(|(other, _)| std::ptr::eq(*other, group)).unwrap_or_else(|| {
            let gaps = group.spare.largest_gaps(|node| self.met.get(&node).map(|candidate| &candidate.spare));
            self.gaps.push((group, gaps));
            self.gaps.len() - 1
        });
        &self.gaps[known].1
    }

    /// Keeps resources of a worker for a task that has asked for these.
    pub(super) fn earmark(&mut self, node: NodeId, asked: &'a Resources) {
        self.gaps.clear();
        let candidate = self.meet(node);
        if candidate.offer.needs_parents_to_end(asked) {
            candidate.behind_parents.push(asked);
        } else {
            candidate.spare = spare_beside(std::mem::take(&mut candidate.spare), asked);
        }
    }

    /// Returns true if any worker has room.
    pub(super) fn has_room(&self) -> bool {
        self.free > 0
    }

    /// Returns offers of workers with room that lead to the same ready tasks as those of all such workers.
    pub(super) fn sample_offers(&self) -> Vec<&'a WorkerOffer> {
        let index = self.ground.workers.offers();
        let has_room = |node: &NodeId| self.met.get(node).is_none_or(Candidate::has_room);
        let needs: Vec<&Need> = self.ground.live_tasks.searched_needs().take(self.free).collect();
        let sample: BTreeSet<NodeId> = if needs.len() < self.free {
            needs.into_iter().filter_map(|need| index.free_with_beginning(need)?.find(has_room)).collect()
        } else {
            index.all().free.iter().map(|standing| standing.node).filter(has_room).collect()
        };
        sample.into_iter().filter_map(|node| index.offer(node)).collect()
    }

    /// Takes a slot of a worker that a [`Choice`] has returned, and returns its session.
    pub(super) fn take(&mut self, node: NodeId, need: &Need) -> SessionId {
        self.gaps.clear();
        let candidate = self.meet(node);
        let (had_room, session) = (candidate.has_room(), candidate.session);
        candidate.load += 1;
        candidate.spare -= &need.resources;
        candidate.room.take(&need.kind);
        if let Some(depths) = &mut candidate.depths {
            depths.take(need.depth);
        }
        if had_room && !candidate.has_room() {
            self.free -= 1;
        }
        session
    }

    /// Returns true if a worker that a [`Choice`] has returned would only prefetch the task.
    pub(super) fn is_busy(&mut self, node: NodeId) -> bool {
        let candidate = self.meet(node);
        candidate.offer.is_busy_at(candidate.load)
    }

    /// Gives a worker no further tasks.
    pub(super) fn close(&mut self, node: NodeId) {
        if self.ground.workers.offers().offer(node).is_some() && self.meet(node).has_room() {
            self.meet(node).is_open = false;
            self.free -= 1;
        }
    }

    /// Returns the number of workers whose loads were compared.
    #[cfg(test)]
    pub(super) fn compared(&self) -> usize {
        self.met.len()
    }

    fn fits(&self, node: NodeId, need: &Need) -> bool {
        let offer = self.ground.workers.offers().offer(node);
        offer.is_some_and(|offer| need.is_met_by(offer) && (!self.skips_shared || offer.shares.is_empty()))
    }

    /// Returns the standing of a worker, if it has the slot and the resources for such a task.
    fn standing(&mut self, node: NodeId, need: &Need) -> Option<Standing> {
        self.slot(node, need)
            .filter(|_| need.resources.is_empty() || self.spare(node, need.depth).covers(&need.resources))
    }

    /// Returns the standing of a worker, if it has room for this kind and depth.
    pub(super) fn slot(&mut self, node: NodeId, need: &Need) -> Option<Standing> {
        // Prefetched tasks would take every slot that becomes free.
        let (own, may_prefetch) = (self.ground.own, self.may_prefetch && !self.ground.workers.earmarks().has(node));
        let candidate = self.meet(node);
        let closed = candidate.depths.as_deref().map(DepthRoom::closed).unwrap_or_default();
        let standing = Standing::new(node, candidate.load, candidate.offer, closed, candidate.location == own);
        let standing = standing.filter(|standing| may_prefetch || !standing.is_busy);
        standing.filter(|_| candidate.is_open && candidate.room.has(&need.kind) && !closed.contains(need.depth))
    }

    /// Returns the record of a worker that is in the index.
    fn meet(&mut self, node: NodeId) -> &mut Candidate<'a> {
        let ground = self.ground;
        self.met.entry(node).or_insert_with(|| Candidate::new(ground, node))
    }
}

impl<'a> Candidate<'a> {
    fn new(ground: Ground<'a>, node: NodeId) -> Self {
        let worker = ground.workers.get(&node).expect("the index has only known workers");
        let session = worker.session.as_ref().expect("the index has only workers with a session");
        let mut room = Room::of(&session.offer);
        if room.is_shared() {
            let running = worker.grants.iter().filter(|&(fence, _)| !worker.finishing.contains(fence));
            let granted = running.filter_map(|(_, &task)| ground.live_tasks.item(task));
            granted.for_each(|item| room.take(&item.task.spec.kind));
            worker.reserved.values().for_each(|kind| room.take(kind));
        }
        Self {
            location: worker.location(node),
            session: session.session,
            load: worker.busy_slots(),
            offer: &session.offer,
            room,
            depths: DepthRoom::of(worker),
            spare: ground.workers.offers().spare(node).cloned().unwrap_or_default(),
            behind_parents: ground.workers.earmarks().behind_parents(node, &session.offer, ground.now),
            is_open: !worker.is_full,
            is_probed: false,
        }
    }

    fn has_room(&self) -> bool {
        self.is_open && self.load < self.offer.max_load()
    }
}
