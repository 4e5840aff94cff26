//! The workers during one placement, and the choice among them.
//!
//! A placement reads the index of offers and does not change it. It keeps its own record of each worker that it meets.
//!
//! # Invariants
//!
//! * During a placement, loads only grow and no worker gains room. So a standing in the index or in a [`Choice`] is a
//!   lower bound, and the least one that is still true belongs to the best worker.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, btree_set};
use std::ops::Bound;

use super::depths::DepthRoom;
use super::faults::{Fault, Faults, Trust};
use super::jobs::JobRoom;
use super::live_tasks::{LiveTasks, SETTLED, Wish};
use super::offer_index::Standing;
use super::worker_table::WorkerTable;
use crate::mutants::{Bug, is_on};
use crate::state::{Need, WorkerOffer};
use crate::types::{ClusterTime, JobId, NodeId, SessionId};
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
    /// True if the worker may get any task: it has not said that it is full, and no suspect has just begun there.
    is_open: bool,
    /// True if the worker has got a probe in this placement.
    is_probed: bool,
}

/// The workers for the tasks of one demand.
///
/// Every worker with the handler and the labels has a rank. The best rank counts, with or without room: so a task waits
/// for a busy worker rather than go back to one where it has failed. See [`rank`].
pub(super) struct Choice<'a> {
    ranking: Ranking<'a>,
    /// The best rank of a worker, and the worst one that is accepted.
    best: u8,
    worst: u8,
    /// The workers with room in the index, and those of them that were not read yet.
    free: &'a BTreeSet<Standing>,
    unread: btree_set::Range<'a, Standing>,
    /// The workers that were read and may run these tasks, with their ranks.
    read: BinaryHeap<Reverse<(u8, Standing)>>,
    /// The workers that are not trusted and may get one task as a probe.
    probes: BTreeSet<NodeId>,
}

/// The facts that rank the nodes for one demand.
#[derive(Clone, Copy)]
struct Ranking<'a> {
    wish: Wish<'a>,
    faults: Option<&'a BTreeMap<NodeId, Fault>>,
    now: ClusterTime,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(ground: Ground<'a>) -> Self {
        let (free, jobs) = (ground.workers.offers().all().free.len(), ground.live_tasks.job_room());
        Self { ground, met: BTreeMap::new(), free, skips_shared: false, may_prefetch: false, jobs }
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
        let candidate = self.meet(node);
        let (had_room, session) = (candidate.has_room(), candidate.session);
        candidate.load += 1;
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

    /// Returns the standing of a worker, if it has room for this kind and depth.
    fn standing(&mut self, node: NodeId, need: &Need) -> Option<Standing> {
        let (own, may_prefetch) = (self.ground.own, self.may_prefetch);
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
            is_open: !worker.is_full,
            is_probed: false,
        }
    }

    fn has_room(&self) -> bool {
        self.is_open && self.load < self.offer.max_load()
    }
}

impl<'a> Choice<'a> {
    /// Returns `None` if no worker has the handler and the labels.
    pub(super) fn new(wish: Wish<'a>, candidates: &Candidates<'a>) -> Option<Self> {
        let ground = candidates.ground;
        let group = ground.workers.offers().narrowest(wish.need)?;
        let ranking = Ranking { wish, faults: ground.faults.of(&wish.need.kind), now: ground.now };
        let fitting = move |location: NodeId| group.at(location).filter(move |&node| candidates.fits(node, wish.need));
        let mut ranks = group.locations().filter(|&at| fitting(at).next().is_some()).map(|at| ranking.of(at));
        let mut best = ranks.next()?;
        while best > 0
            && let Some(next) = ranks.next()
        {
            best = best.min(next);
        }
        let worst = match best {
            0 | 1 if wish.is_choosy => 1,
            0 | 1 => 2,
            best => best,
        };
        let probed = ranking.faults.into_iter().flatten().filter(|&(&at, fault)| ranking.may_probe(at, fault));
        let probes = probed.flat_map(|(&at, _)| fitting(at)).collect();
        let (free, unread) = (&group.free, group.free.range::<Standing, _>(..));
        Some(Self { ranking, best, worst, free, unread, read: BinaryHeap::new(), probes })
    }

    /// Returns the need of these tasks. They may have other tenants.
    pub(super) fn need(&self) -> &'a Need {
        self.ranking.wish.need
    }

    /// Returns the job of these tasks.
    pub(super) fn job(&self) -> Option<JobId> {
        self.ranking.wish.need.job
    }

    /// Returns true if one of the workers has a free slot.
    pub(super) fn has_room(&mut self, candidates: &mut Candidates<'_>) -> bool {
        self.probes.iter().any(|&node| candidates.meet(node).has_room())
            || self.least_loaded(candidates, &BTreeSet::new()).is_some()
    }

    /// Returns the worker for the next task of this demand, if one has room and their job has, too.
    pub(super) fn pick(&mut self, candidates: &mut Candidates<'_>) -> Option<NodeId> {
        if !candidates.jobs.has(self.job()) {
            return None;
        }
        while let Some(node) = self.probes.pop_first() {
            if candidates.standing(node, self.need()).is_some() && !candidates.meet(node).is_probed {
                candidates.meet(node).is_probed = true;
                return Some(node);
            }
        }
        self.least_loaded(candidates, &BTreeSet::new())
    }

    /// Returns the least loaded of the best workers with room. `excluded` must be the same in each call.
    pub(super) fn least_loaded(
        &mut self,
        candidates: &mut Candidates<'_>,
        excluded: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        loop {
            self.read_index(candidates);
            let &Reverse((rank, known)) = self.read.peek()?;
            let present = candidates.standing(known.node, self.need()).filter(|_| !excluded.contains(&known.node));
            if present == Some(known) {
                return Some(known.node);
            }
            self.read.pop();
            if let Some(present) = present {
                self.read.push(Reverse((rank, present)));
            }
        }
    }

    /// Reads the index until no unread worker can come before the first one that was read.
    fn read_index(&mut self, candidates: &Candidates<'_>) {
        while let Some(&next) = self.unread.clone().next()
            && (candidates.may_prefetch || !next.is_busy)
            && self.read.peek().is_none_or(|first| (self.best, next) < first.0)
        {
            if next.closed.contains(self.need().depth) {
                self.unread = self.free.range((Bound::Excluded(next.last_alike()), Bound::Unbounded));
                continue;
            }
            self.unread.next();
            let rank = self.ranking.of(candidates.ground.workers[&next.node].location(next.node));
            if rank <= self.worst && candidates.fits(next.node, self.ranking.wish.need) {
                self.read.push(Reverse((rank, next)));
            }
        }
    }
}

impl Ranking<'_> {
    /// Returns the rank of the workers at a node.
    fn of(&self, location: NodeId) -> u8 {
        let fault = self.faults.and_then(|nodes| nodes.get(&location));
        rank(fault.map_or(Trust::Full, |fault| fault.trust(self.now)), self.wish.avoids.contains(&location))
    }

    /// Returns true if one of these tasks may go to a node that is not trusted.
    fn may_probe(&self, location: NodeId, fault: &Fault) -> bool {
        let Wish { need, avoids, is_isolated, .. } = self.wish;
        let is_due = fault.trust(self.now) != Trust::Full && fault.may_probe(self.now);
        is_due && !avoids.contains(&location) && !need.is_last_try && !is_isolated
    }
}

/// Returns the rank of a worker for a task that it could run; lower is better.
pub(super) fn rank(trust: Trust, is_avoided: bool) -> u8 {
    match (trust, is_avoided ^ is_on(Bug::RetriesWhereItFailed)) {
        (Trust::Full, false) => 0,
        (Trust::Doubted, false) => 1,
        (Trust::Full, true) => 2,
        (Trust::Doubted, true) => 3,
        (Trust::Failing, false) => 4,
        (Trust::Failing, true) => 5,
    }
}
