//! The rule of blame: a task avoids the nodes at which it or its kind has failed. `faults` records the failures.
//!
//! Every worker with a suitable offer has a [`rank`]. The best rank counts, with or without room: so a task waits for a
//! busy worker rather than go back to one where it has failed.

use std::collections::{BTreeMap, BTreeSet};

use super::Purpose;
use crate::master::candidates::{Candidate, Candidates, Ground};
use crate::master::faults::{Fault, Trust};
use crate::master::live_tasks::Wish;
use crate::master::offer_index::Group;
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::waits::{Unfit, WaitEnd};

/// The facts that rank the nodes for one demand.
#[derive(Clone, Copy)]
pub(in crate::master) struct Blame<'a> {
    avoids: &'a [NodeId],
    faults: Option<&'a BTreeMap<NodeId, Fault>>,
    /// True if these tasks may serve as probes.
    can_probe: bool,
    now: ClusterTime,
    /// The best rank of any worker.
    pub(in crate::master) best: u8,
    /// The worst rank that is accepted.
    worst: u8,
}

impl<'a> Blame<'a> {
    /// Accepts every worker.
    pub(in crate::master) const NONE: Self =
        Self { avoids: &[], faults: None, can_probe: false, now: ClusterTime(0), best: 0, worst: u8::MAX };

    /// Finds the best rank. Returns `None` if no offer suits.
    pub(super) fn new(wish: Wish<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        let (ground, Wish { need, avoids, .. }) = (candidates.ground(), wish);
        let can_probe = !need.is_last_try && !wish.is_isolated;
        let blame = Self { avoids, faults: ground.faults.of(&need.kind), can_probe, now: ground.now, ..Self::NONE };
        let group = ground.workers.offers().narrowest(need)?;
        let others = group.locations().filter(|&at| group.at(at).any(|node| candidates.fits(node, need)));
        let mut ranks = known.map(|node| ground.location(node)).into_iter().chain(others).map(|at| blame.rank_of(at));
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
        Some(Self { best, worst, ..blame })
    }

    /// Returns the rank of a worker, if it is accepted.
    pub(in crate::master) fn check(&self, purpose: Purpose, worker: &Candidate<'_>) -> Result<u8, Unfit> {
        let rank = self.rank_of(worker.location);
        let is_accepted = match purpose {
            Purpose::Probe => !worker.is_probed && self.may_probe(worker.location),
            Purpose::Ordinary | Purpose::Collect => rank <= self.worst,
        };
        if is_accepted {
            return Ok(rank);
        }
        Err(if self.distrust(worker.location).is_some() { Unfit::FAILING } else { Unfit::AVOIDED })
    }

    /// Returns the time at which a refused worker is tried or trusted again.
    pub(super) fn end(&self, task: TaskId, node: NodeId, ground: Ground<'_>) -> WaitEnd {
        let location = ground.location(node);
        match self.distrust(location) {
            Some(fault) => WaitEnd::at(fault.next_chance(self.can_probe && !self.avoids.contains(&location), self.now)),
            None => WaitEnd::at(ground.live_tasks.patient_until(task, self.now)),
        }
    }

    /// Returns the workers of a group that are due for a probe.
    pub(in crate::master) fn probes(&self, group: &Group) -> BTreeSet<NodeId> {
        let due = self.faults.into_iter().flat_map(BTreeMap::keys).filter(|&&at| self.may_probe(at));
        due.flat_map(|&at| group.at(at)).collect()
    }

    fn may_probe(&self, location: NodeId) -> bool {
        let is_due = self.distrust(location).is_some_and(|fault| fault.may_probe(self.now));
        is_due && self.can_probe && !self.avoids.contains(&location)
    }

    fn rank_of(&self, location: NodeId) -> u8 {
        rank(
            self.distrust(location).map_or(Trust::Full, |fault| fault.trust(self.now)),
            self.avoids.contains(&location),
        )
    }

    /// Returns the failures at a node, unless it is fully trusted.
    fn distrust(&self, location: NodeId) -> Option<&'a Fault> {
        self.faults?.get(&location).filter(|fault| fault.trust(self.now) != Trust::Full)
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
