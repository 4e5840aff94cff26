//! The rule of blame: a task avoids the places at which it or its work has failed. `faults` records the failures.
//!
//! A place is one GPU if the grant names GPUs, and otherwise a worker.
//!
//! * While a retry is choosy, it waits for the best place that exists, with or without room.
//! * A failing place gets only probes, while another place exists (M11).
//! * A retry returns only as a probe while its work runs at a better place. Where several tasks have failed, it is
//!   enough for one lapse that such a place exists (M12).

use std::collections::BTreeSet;

use crate::master::candidates::{Candidate, Candidates, Ground};
use crate::master::faults::{Fault, WorkFaults};
use crate::master::live_tasks::Wish;
use crate::mutants::{Bug, is_on};
use crate::state::{GpuSet, Site};
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};

/// The facts that judge the places for one demand.
#[derive(Clone, Copy)]
pub(in crate::master) struct Blame<'a> {
    wish: Wish<'a>,
    ground: Ground<'a>,
    faults: Option<&'a WorkFaults>,
    /// The least suspicion of any worker.
    pub(in crate::master) best: Suspicion,
    /// The least suspicion of a site at which the work runs, with the task there.
    running: Option<(Suspicion, Option<TaskId>)>,
}

/// The evidence against a place. The least is the best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::master) struct Suspicion {
    is_failing: bool,
    tried: Tried,
}

/// The setbacks of the task itself. A failure on one GPU may be that of the whole worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Tried {
    #[default]
    Never,
    /// Never, but other tasks have failed here, and this is its last try. It only lowers the rank.
    ByOthers,
    OtherGpu,
    /// Another GPU of this worker, and other tasks have failed on this one.
    OtherGpuInVain,
    Here,
}

/// The rule that keeps a task from a place.
enum Bar<'a> {
    Choosy,
    Failing(&'a Fault),
    RunsElsewhere(&'a Fault),
    Shared(&'a Fault),
}

impl<'a> Blame<'a> {
    /// Returns the facts for a task that no offer suits.
    pub(in crate::master) fn unserved(wish: Wish<'a>, ground: Ground<'a>) -> Self {
        Self { wish, ground, faults: ground.faults.of(wish.need), best: Suspicion::default(), running: None }
    }

    /// Returns the facts for a task that has its worker. Only failures cause a search.
    pub(super) fn collecting(wish: Wish<'a>, candidates: &Candidates<'a>) -> Self {
        let blame = Self::unserved(wish, candidates.ground());
        if blame.is_blank() { blame } else { Self::new(wish, None, candidates).unwrap_or(blame) }
    }

    /// Returns `None` if no offer suits. Its searches end at the first suitable worker without suspicion.
    pub(super) fn new(wish: Wish<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        let blame = Self::unserved(wish, candidates.ground());
        let group = blame.ground.workers.offers().narrowest(wish.need)?;
        let mut suitable = known.into_iter().chain(group.workers().filter(|&node| candidates.fits(node, wish.need)));
        if blame.is_blank() {
            return suitable.next().map(|_| blame);
        }
        let (best, ()) = least(suitable.map(|node| (blame.when_idle(node), ())))?;
        // A worker that has not greeted a new master yet counts, too. A parent may be waiting for this very task.
        let may_serve = |node| {
            let session = blame.ground.workers.get(&node).and_then(|worker| worker.session.as_ref());
            session.is_some_and(|it| it.offer.held_by_parents.is_empty())
                && matches!(candidates.check_offer(wish.need, node), Ok(()) | Err(Unfit::UNREACHABLE))
        };
        let running = blame.faults.filter(|_| !wish.avoids.is_empty()).into_iter().flat_map(|it| &it.running);
        let running = running.filter(|(site, _)| may_serve(site.worker)).map(|(site, &task)| {
            (site.places().map(|place| blame.suspicion(place)).fold(blame.when_idle(site.worker), Ord::max), task)
        });
        Some(Self { best, running: least(running), ..blame })
    }

    /// Returns the best free places of a worker that the task may use: their suspicion, and their GPUs.
    pub(super) fn check(&self, worker: &Candidate<'_>) -> Result<(Suspicion, GpuSet), Unfit> {
        if self.is_blank() && self.wish.need.resources.gpus == 0 {
            return Ok(Default::default());
        }
        let free = self.free_gpus(worker);
        self.choose(worker.node, free, |place| self.bar(place, worker).is_none()).ok_or_else(|| {
            match self.first_bar(worker) {
                Some(Bar::Failing(_)) => Unfit::FAILING,
                Some(Bar::Choosy | Bar::RunsElsewhere(_) | Bar::Shared(_)) => Unfit::AVOIDED,
                None => Unfit::IN_USE,
            }
        })
    }

    /// Returns true if the task could use a worker after the attempts there have ended, and an earmark would not just
    /// keep GPUs that it avoids.
    pub(in crate::master) fn may_collect(&self, worker: &Candidate<'_>) -> bool {
        let (free, allows) = (self.free_gpus(worker), |place| self.bar(place, worker).is_none());
        (free == Some(GpuSet::NONE) || places(worker.node, free).any(allows))
            && self.choose(worker.node, self.all_gpus(worker.node), allows).is_some()
    }

    /// Returns the end of a refusal.
    pub(super) fn end(&self, task: TaskId, worker: &Candidate<'_>) -> WaitEnd {
        match self.first_bar(worker) {
            Some(Bar::Choosy) => WaitEnd::at(self.ground.live_tasks.patient_until(task, self.ground.now)),
            Some(Bar::Failing(fault)) => {
                WaitEnd::at(self.next_probe(fault).into_iter().chain([fault.lapses_at()]).min())
            }
            Some(Bar::RunsElsewhere(fault)) => {
                let other = self.running.and_then(|(_, task)| Some(Blocker::new(task?, self.wish.need.kind.clone())));
                WaitEnd { time: self.next_probe(fault), ..WaitEnd::after(other) }
            }
            Some(Bar::Shared(fault)) => {
                WaitEnd::at(self.next_probe(fault).into_iter().chain(fault.avoided_until()).min())
            }
            None => WaitEnd::new(),
        }
    }

    /// Returns the names of the free GPUs of a worker that the task may not use.
    pub(in crate::master) fn barred_gpus(&self, worker: &Candidate<'_>) -> Vec<String> {
        let Some(offer) = self.ground.gpus_for(worker.node, self.wish.need) else { return Vec::new() };
        let barred = places(worker.node, self.free_gpus(worker)).filter(|&place| self.bar(place, worker).is_some());
        barred.flat_map(|place| place.gpus.positions()).map(|position| offer.name(position)).collect()
    }

    /// Returns the failing workers that are due for a probe. They get it even if others have room.
    pub(in crate::master) fn probes(&self) -> BTreeSet<NodeId> {
        let Some(faults) = self.faults.filter(|_| self.wish.avoids.is_empty()) else { return BTreeSet::new() };
        let is_due = |fault: &Fault| fault.is_failing(self.ground.now) && self.is_probe_due(fault);
        faults.to_probe.iter().copied().filter(|&worker| self.fault(worker.into()).is_some_and(is_due)).collect()
    }

    fn bar(&self, place: Site, worker: &Candidate<'_>) -> Option<Bar<'a>> {
        let suspicion = self.suspicion(place);
        let is_return = suspicion.tried > Tried::ByOthers;
        if is_return && self.wish.is_choosy && suspicion > self.best {
            return Some(Bar::Choosy);
        }
        // The next pause begins after the placement, so only its first grant at a worker may be a probe.
        let fault = self.fault(place).filter(|fault| worker.has_new_grant || !self.is_probe_due(fault))?;
        if suspicion.is_failing && !self.best.is_failing {
            return Some(Bar::Failing(fault));
        }
        if is_return && self.running.is_some_and(|(there, _)| there < suspicion) {
            return Some(Bar::RunsElsewhere(fault));
        }
        (is_return && self.best < suspicion && self.ground.now < fault.avoided_until()?).then_some(Bar::Shared(fault))
    }

    fn first_bar(&self, worker: &Candidate<'_>) -> Option<Bar<'a>> {
        places(worker.node, self.free_gpus(worker)).find_map(|place| self.bar(place, worker))
    }

    fn suspicion(&self, place: Site) -> Suspicion {
        let (fault, avoids) = (self.fault(place), self.wish.avoids);
        let tried = if avoids.iter().all(|site| site.worker != place.worker) ^ is_on(Bug::RetriesWhereItFailed) {
            if fault.is_some() && self.wish.need.is_last_try { Tried::ByOthers } else { Tried::Never }
        } else if place.gpus.is_empty() || avoids.iter().any(|site| site.overlaps(place)) {
            Tried::Here
        } else if fault.is_some() {
            Tried::OtherGpuInVain
        } else {
            Tried::OtherGpu
        };
        Suspicion { is_failing: fault.is_some_and(|fault| fault.is_failing(self.ground.now)), tried }
    }

    /// Chooses as many allowed places as the task needs, the least suspect ones first.
    fn choose(&self, node: NodeId, gpus: Option<GpuSet>, allows: impl Fn(Site) -> bool) -> Option<(Suspicion, GpuSet)> {
        let allowed = places(node, gpus).filter(|&place| allows(place));
        let mut ranked: Vec<_> = allowed.map(|it| (self.suspicion(it), self.fault(it).is_some(), it.gpus)).collect();
        ranked.sort_unstable();
        let chosen = ranked.get(..gpus.map_or(1, |_| self.wish.need.resources.gpus as usize))?;
        Some((chosen.last()?.0, chosen.iter().fold(GpuSet::NONE, |all, it| all | it.2)))
    }

    fn when_idle(&self, node: NodeId) -> Suspicion {
        self.choose(node, self.all_gpus(node), |_| true).unwrap_or_default().0
    }

    /// Returns the GPUs of a worker, if the grant would name some.
    fn all_gpus(&self, node: NodeId) -> Option<GpuSet> {
        self.ground.gpus_for(node, self.wish.need).map(|offer| offer.all)
    }

    fn free_gpus(&self, worker: &Candidate<'_>) -> Option<GpuSet> {
        let offer = self.ground.gpus_for(worker.node, self.wish.need)?;
        Some(offer.all - offer.taken - self.ground.workers[&worker.node].ledger.gpus() - worker.new_gpus)
    }

    fn next_probe(&self, fault: &Fault) -> Option<ClusterTime> {
        let may_fail = !self.wish.need.is_last_try || is_on(Bug::ProbesWithLastTry);
        fault.next_probe().filter(|_| may_fail && !self.wish.is_isolated)
    }

    fn is_probe_due(&self, fault: &Fault) -> bool {
        self.next_probe(fault).is_some_and(|time| time <= self.ground.now)
    }

    fn fault(&self, place: Site) -> Option<&'a Fault> {
        self.faults?.places.get(&place)
    }

    fn is_blank(&self) -> bool {
        self.faults.is_none() && self.wish.avoids.is_empty()
    }
}

/// Returns each of these GPUs, or the whole worker if the grant names none.
fn places(worker: NodeId, gpus: Option<GpuSet>) -> impl Iterator<Item = Site> {
    Site { worker, gpus: gpus.unwrap_or_default() }.places().filter(move |_| gpus != Some(GpuSet::NONE))
}

/// Returns the item with the least suspicion. It reads no further than the first one without any.
fn least<T>(mut items: impl Iterator<Item = (Suspicion, T)>) -> Option<(Suspicion, T)> {
    let mut least = items.next()?;
    while least.0 > Suspicion::default()
        && let Some(next) = items.next()
    {
        least = std::cmp::min_by_key(least, next, |it| it.0);
    }
    Some(least)
}
