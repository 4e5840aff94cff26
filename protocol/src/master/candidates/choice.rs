//! The choice among the workers for the tasks of one demand.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, btree_set};
use std::iter::Peekable;
use std::ops::Bound;

use super::Candidates;
use crate::master::faults::{Fault, Trust};
use crate::master::live_tasks::Wish;
use crate::master::offer_index::Standing;
use crate::mutants::{Bug, is_on};
use crate::state::Need;
use crate::types::{ClusterTime, JobId, NodeId};

/// The workers for the tasks of one demand.
///
/// Every worker with the handler and the labels has a rank. The best rank counts, with or without room: so a task waits
/// for a busy worker rather than go back to one where it has failed. See [`rank`].
pub(in crate::master) struct Choice<'a> {
    ranking: Ranking<'a>,
    /// The best rank of a worker, and the worst one that is accepted.
    best: u8,
    worst: u8,
    /// The workers with room in the index, and those of them that were not read yet.
    free: &'a BTreeSet<Standing>,
    unread: btree_set::Range<'a, Standing>,
    /// The unread workers that may have the spare resources, if the tasks ask for some. They replace `unread`.
    with_spare: Option<Peekable<Box<dyn Iterator<Item = NodeId> + 'a>>>,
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

impl<'a> Choice<'a> {
    /// Returns `None` if no worker has the handler, the labels and the spare resources.
    pub(in crate::master) fn new(wish: Wish<'a>, candidates: &Candidates<'a>) -> Option<Self> {
        if wish.need.resources.is_empty() {
            return Self::ranked(wish, None, candidates);
        }
        let mut with_spare = candidates.ground.workers.offers().with_spare(wish.need)?.peekable();
        while with_spare.next_if(|&node| !candidates.fits(node, wish.need)).is_some() {}
        let ranked = Self::ranked(wish, Some(*with_spare.peek()?), candidates)?;
        Some(Self { with_spare: Some(with_spare), ..ranked })
    }

    /// Returns true if such tasks would go to a worker that meets their need, if it had room.
    pub(in crate::master) fn accepts(wish: Wish<'a>, node: NodeId, candidates: &Candidates<'a>) -> bool {
        Self::ranked(wish, Some(node), candidates)
            .is_some_and(|choice| choice.ranking.of(candidates.ground.location(node)) <= choice.worst)
    }

    /// Finds the best rank. `known` meets the need, and usually spares the search for a worker that is large enough.
    fn ranked(wish: Wish<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        let ground = candidates.ground;
        let group = ground.workers.offers().narrowest(wish.need)?;
        let ranking = Ranking { wish, faults: ground.faults.of(&wish.need.kind), now: ground.now };
        let fitting = move |location: NodeId| group.at(location).filter(move |&node| candidates.fits(node, wish.need));
        let others = group.locations().filter(|&at| fitting(at).next().is_some());
        let mut ranks = known.map(|node| ground.location(node)).into_iter().chain(others).map(|at| ranking.of(at));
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
        Some(Self { ranking, best, worst, free, unread, with_spare: None, read: BinaryHeap::new(), probes })
    }

    /// Returns the need of these tasks. They may have other tenants.
    pub(in crate::master) fn need(&self) -> &'a Need {
        self.ranking.wish.need
    }

    /// Returns the job of these tasks.
    pub(in crate::master) fn job(&self) -> Option<JobId> {
        self.ranking.wish.need.job
    }

    /// Returns true if one of the workers has a free slot.
    pub(in crate::master) fn has_room(&mut self, candidates: &mut Candidates<'_>) -> bool {
        self.probes.iter().any(|&node| candidates.meet(node).has_room())
            || self.least_loaded(candidates, &BTreeSet::new()).is_some()
    }

    /// Returns the worker for the next task of this demand, if one has room and their job has, too.
    pub(in crate::master) fn pick(&mut self, candidates: &mut Candidates<'_>) -> Option<NodeId> {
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

    /// Returns the least loaded of the best workers with room, or the tightest fit for resources.
    /// `excluded` must be the same in each call.
    pub(in crate::master) fn least_loaded(
        &mut self,
        candidates: &mut Candidates<'_>,
        excluded: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        if let Some(node) = self.tightest(candidates, excluded) {
            return Some(node);
        }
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

    /// Reads the workers with spare resources until one has the best rank and a free slot.
    fn tightest(&mut self, candidates: &mut Candidates<'_>, excluded: &BTreeSet<NodeId>) -> Option<NodeId> {
        let (need, unread) = (self.need(), self.with_spare.as_mut()?);
        loop {
            let node = *unread.peek()?;
            if !excluded.contains(&node)
                && let Some(standing) = candidates.standing(node, need)
                && candidates.fits(node, need)
            {
                match self.ranking.of(candidates.ground.location(node)) {
                    rank if rank == self.best && !standing.is_busy => return Some(node),
                    rank if rank <= self.worst => self.read.push(Reverse((rank, standing))),
                    _ => {}
                }
            }
            unread.next();
        }
    }

    /// Reads the index until no unread worker can come before the first one that was read.
    fn read_index(&mut self, candidates: &Candidates<'_>) {
        while self.with_spare.is_none()
            && let Some(&next) = self.unread.clone().next()
            && (candidates.may_prefetch || !next.is_busy)
            && self.read.peek().is_none_or(|first| (self.best, next) < first.0)
        {
            if next.closed.contains(self.need().depth) {
                self.unread = self.free.range((Bound::Excluded(next.last_alike()), Bound::Unbounded));
                continue;
            }
            self.unread.next();
            let rank = self.ranking.of(candidates.ground.location(next.node));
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
pub(in crate::master) fn rank(trust: Trust, is_avoided: bool) -> u8 {
    match (trust, is_avoided ^ is_on(Bug::RetriesWhereItFailed)) {
        (Trust::Full, false) => 0,
        (Trust::Doubted, false) => 1,
        (Trust::Full, true) => 2,
        (Trust::Doubted, true) => 3,
        (Trust::Failing, false) => 4,
        (Trust::Failing, true) => 5,
    }
}
