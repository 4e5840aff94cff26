//! The filter rule for blame: a task avoids the places at which it or similar tasks (its *work*) have failed. `faults`
//! records the failures.
//!
//! A place is a single GPU if the grant names GPUs, and otherwise a worker. A **probe** is a single task that is sent
//! to a place to find out whether it works again. For example, if a task fails on a worker whose disk is full, its
//! retry goes to another worker, even though the broken one is idle.
//!
//! A `Site` is a worker with a set of its GPUs, and is also the type of a single place. The task's own failures are in
//! `class.avoids`, and the failures of its whole work are in `faults`. Together they give each place a `Suspicion`. A
//! place is *better* than another if its suspicion is less. The rules that keep a task from a place (`Bar`) are:
//!
//! * For a limited time after its failure (`must_avoid`), a retry waits for the best place that exists, even if that
//!   place is busy.
//! * A failing place gets only probes, as long as another place exists (M11 in `docs/internals/rules.md`).
//! * While its work is running at a better place, a retry returns to the place of its failure only as a probe. If
//!   several tasks have failed there, then for a limited time it is enough that a better place exists (M12).
//!
//! A `Blame` is built for one *class*, a set of waiting tasks that the scheduler treats alike. `check` is the filter
//! itself: it asks `bar` about each free place of a worker, and lets `choose` pick the best allowed ones. `end` and
//! `barred_gpus` explain a rejection, and `probes` lists the workers that should get a probe.
//!
//! A `FaultRecord` has the failures of the work at one place, and decides if that place counts as *failing*. To
//! *collect* means to set a worker's resources aside for a waiting task as they become free, which is an earmark. A
//! parameter `gpus` is `None` if the grant would name no GPUs, and `Some(GpuSet::NONE)` if it would, but none is
//! available.

use std::collections::BTreeSet;

use crate::master::candidates::{Candidate, Candidates, ClusterView};
use crate::master::faults::{FaultRecord, WorkFaults};
use crate::master::live_tasks::TaskClassRef;
use crate::mutants::{Bug, is_on};
use crate::state::{GpuSet, Site};
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};

/// The failure records by which the places are ranked for one task class.
#[derive(Clone, Copy)]
pub(in crate::master) struct Blame<'a> {
    class: TaskClassRef<'a>,
    cluster: ClusterView<'a>,
    faults: Option<&'a WorkFaults>,
    /// The least suspicion of any worker.
    pub(in crate::master) best: Suspicion,
    /// The least suspicion of a site at which the work runs, with the task there.
    running: Option<(Suspicion, Option<TaskId>)>,
}

/// The evidence against a place. A smaller value is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::master) struct Suspicion {
    is_failing: bool,
    tried: Tried,
}

/// The relation of a place to the task's own failures. A failure on one GPU may be a fault of the whole worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Tried {
    #[default]
    Never,
    /// The task has not failed here, but other tasks have, and this is its last attempt. This only lowers the rank.
    ByOthers,
    /// The task has failed on another GPU of this worker.
    OtherGpu,
    /// The task has failed on another GPU of this worker, and other tasks have failed on this GPU.
    OtherGpuAndByOthers,
    Here,
}

/// The rule that keeps a task from a place.
enum Bar<'a> {
    /// The task has failed here, and must still wait for a better place.
    Required,
    /// The place is failing, and another one is not.
    Failing(&'a FaultRecord),
    /// The task has failed here, and its work is running at a better place.
    RunsElsewhere(&'a FaultRecord),
    /// The task and other tasks have failed here, and a better place exists.
    Shared(&'a FaultRecord),
}

impl<'a> Blame<'a> {
    /// Returns the records without comparing any workers, as for a task that no worker can run.
    pub(in crate::master) fn unserved(class: TaskClassRef<'a>, cluster: ClusterView<'a>) -> Self {
        Self {
            class,
            cluster,
            faults: cluster.faults.for_work(class.requirements),
            best: Suspicion::default(),
            running: None,
        }
    }

    /// Returns the records for a task that has an earmark, so that its worker is already chosen. Other workers are
    /// compared only if there were failures.
    pub(super) fn collecting(class: TaskClassRef<'a>, candidates: &Candidates<'a>) -> Self {
        let blame = Self::unserved(class, candidates.cluster_view());
        if blame.has_no_failures() { blame } else { Self::new(class, None, candidates).unwrap_or(blame) }
    }

    /// Compares the suitable workers, up to the first one without suspicion. Returns `None` if no worker can run the
    /// task. `known` is a worker that is known to be suitable.
    pub(super) fn new(class: TaskClassRef<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        let blame = Self::unserved(class, candidates.cluster_view());
        let group = blame.cluster.workers.offers().narrowest(class.requirements)?;
        let mut suitable =
            known.into_iter().chain(group.workers().filter(|&node| candidates.fits(node, class.requirements)));
        if blame.has_no_failures() {
            return suitable.next().map(|_| blame);
        }
        let (best, ()) = least(suitable.map(|node| (blame.when_idle(node), ())))?;
        // Find the best site at which the work is running, among the workers that could take this task. A worker that
        // has not sent its hello to a new master yet counts, too. A worker with waiting parents does not, because a
        // parent may be waiting for this very task.
        let may_serve = |node| {
            let session = blame.cluster.workers.get(&node).and_then(|worker| worker.session.as_ref());
            session.is_some_and(|it| it.offer.held_by_parents.is_empty())
                && matches!(candidates.check_offer(class.requirements, node), Ok(()) | Err(Unfit::UNREACHABLE))
        };
        let running = blame.faults.filter(|_| !class.avoids.is_empty()).into_iter().flat_map(|it| &it.running);
        let running = running.filter(|(site, _)| may_serve(site.worker)).map(|(site, &task)| {
            // A site is as suspect as its worst place, and at least as suspect as its worker would be when idle.
            (site.places().map(|place| blame.suspicion(place)).fold(blame.when_idle(site.worker), Ord::max), task)
        });
        Some(Self { best, running: least(running), ..blame })
    }

    /// Returns the best free places of a worker that the task may use: their suspicion, and their GPUs.
    pub(super) fn check(&self, worker: &Candidate<'_>) -> Result<(Suspicion, GpuSet), Unfit> {
        if self.has_no_failures() && self.class.requirements.resources.gpus == 0 {
            return Ok(Default::default());
        }
        let free = self.free_gpus(worker);
        self.choose(worker.node, free, |place| self.bar(place, worker).is_none()).ok_or_else(|| {
            match self.first_bar(worker) {
                Some(Bar::Failing(_)) => Unfit::FAILING,
                Some(Bar::Required | Bar::RunsElsewhere(_) | Bar::Shared(_)) => Unfit::AVOIDED,
                None => Unfit::IN_USE,
            }
        })
    }

    /// Returns true if it makes sense for the task to earmark this worker. The task must be allowed to use the worker
    /// once the attempts there have ended. And if GPUs are free, it must be allowed to use at least one of them.
    pub(in crate::master) fn may_collect(&self, worker: &Candidate<'_>) -> bool {
        let (free, allows) = (self.free_gpus(worker), |place| self.bar(place, worker).is_none());
        (free == Some(GpuSet::NONE) || places(worker.node, free).any(allows))
            && self.choose(worker.node, self.all_gpus(worker.node), allows).is_some()
    }

    /// Returns the time or event at which this rule stops rejecting the worker.
    pub(super) fn end(&self, task: TaskId, worker: &Candidate<'_>) -> WaitEnd {
        match self.first_bar(worker) {
            Some(Bar::Required) => WaitEnd::at(self.cluster.live_tasks.avoidance_end(task, self.cluster.now)),
            Some(Bar::Failing(fault)) => {
                WaitEnd::at(self.next_probe(fault).into_iter().chain([fault.lapses_at()]).min())
            }
            Some(Bar::RunsElsewhere(fault)) => {
                let other =
                    self.running.and_then(|(_, task)| Some(Blocker::new(task?, self.class.requirements.kind.clone())));
                WaitEnd::after(other).or_at(self.next_probe(fault))
            }
            Some(Bar::Shared(fault)) => {
                WaitEnd::at(self.next_probe(fault).into_iter().chain(fault.avoided_until()).min())
            }
            None => WaitEnd::new(),
        }
    }

    /// Returns the names of the free GPUs of a worker that the task may not use.
    pub(in crate::master) fn barred_gpus(&self, worker: &Candidate<'_>) -> Vec<String> {
        let Some(offer) = self.cluster.gpus_for(worker.node, self.class.requirements) else { return Vec::new() };
        let barred = places(worker.node, self.free_gpus(worker)).filter(|&place| self.bar(place, worker).is_some());
        barred.flat_map(|place| place.gpus.positions()).map(|position| offer.name(position)).collect()
    }

    /// Returns the failing workers that are due for a probe. They get it even if others have room.
    pub(in crate::master) fn probes(&self) -> BTreeSet<NodeId> {
        let Some(faults) = self.faults.filter(|_| self.class.avoids.is_empty()) else { return BTreeSet::new() };
        let is_due = |fault: &FaultRecord| fault.is_failing(self.cluster.now) && self.is_probe_due(fault);
        faults.to_probe.iter().copied().filter(|&worker| self.fault(worker.into()).is_some_and(is_due)).collect()
    }

    /// Returns the rule that keeps the task from this place, if there is one.
    fn bar(&self, place: Site, worker: &Candidate<'_>) -> Option<Bar<'a>> {
        let suspicion = self.suspicion(place);
        let has_failed_at_worker = suspicion.tried > Tried::ByOthers;
        if has_failed_at_worker && self.class.must_avoid && suspicion > self.best {
            return Some(Bar::Required);
        }
        // The remaining rules apply only to a place with recorded failures, and not if the task may go there as a
        // probe. The time of the next probe is updated only after the placement, so only the placement's first grant at
        // a worker may be a probe.
        let fault = self.fault(place).filter(|fault| worker.has_new_grant || !self.is_probe_due(fault))?;
        if suspicion.is_failing && !self.best.is_failing {
            return Some(Bar::Failing(fault));
        }
        if has_failed_at_worker && self.running.is_some_and(|(there, _)| there < suspicion) {
            return Some(Bar::RunsElsewhere(fault));
        }
        (has_failed_at_worker && self.best < suspicion && self.cluster.now < fault.avoided_until()?)
            .then_some(Bar::Shared(fault))
    }

    fn first_bar(&self, worker: &Candidate<'_>) -> Option<Bar<'a>> {
        places(worker.node, self.free_gpus(worker)).find_map(|place| self.bar(place, worker))
    }

    fn suspicion(&self, place: Site) -> Suspicion {
        let (fault, avoids) = (self.fault(place), self.class.avoids);
        // The first case is a worker at which the task has never failed. (`is_on` is false except in mutation tests.)
        let tried = if avoids.iter().all(|site| site.worker != place.worker) ^ is_on(Bug::RetriesWhereItFailed) {
            if fault.is_some() && self.class.requirements.is_last_try { Tried::ByOthers } else { Tried::Never }
        } else if place.gpus.is_empty() || avoids.iter().any(|site| site.overlaps(place)) {
            Tried::Here
        } else if fault.is_some() {
            Tried::OtherGpuAndByOthers
        } else {
            Tried::OtherGpu
        };
        Suspicion { is_failing: fault.is_some_and(|fault| fault.is_failing(self.cluster.now)), tried }
    }

    /// Chooses as many allowed places as the task needs, the least suspect ones first. Returns the suspicion of the
    /// worst chosen place and the chosen GPUs, or `None` if too few places are allowed.
    fn choose(&self, node: NodeId, gpus: Option<GpuSet>, allows: impl Fn(Site) -> bool) -> Option<(Suspicion, GpuSet)> {
        let allowed = places(node, gpus).filter(|&place| allows(place));
        // Among equally suspect places, one without any recorded failure comes first.
        let mut ranked: Vec<_> = allowed.map(|it| (self.suspicion(it), self.fault(it).is_some(), it.gpus)).collect();
        ranked.sort_unstable();
        let chosen = ranked.get(..gpus.map_or(1, |_| self.class.requirements.resources.gpus as usize))?;
        let &(worst, ..) = chosen.last()?;
        Some((worst, chosen.iter().fold(GpuSet::NONE, |all, &(_, _, gpu)| all | gpu)))
    }

    /// Returns the suspicion of the best places of a worker, as if all its GPUs were free.
    fn when_idle(&self, node: NodeId) -> Suspicion {
        self.choose(node, self.all_gpus(node), |_| true).unwrap_or_default().0
    }

    /// Returns the GPUs of a worker, if the grant would name some.
    fn all_gpus(&self, node: NodeId) -> Option<GpuSet> {
        self.cluster.gpus_for(node, self.class.requirements).map(|offer| offer.all)
    }

    /// Returns the GPUs of a worker that are neither in use nor granted earlier in this placement, if the grant would
    /// name some.
    fn free_gpus(&self, worker: &Candidate<'_>) -> Option<GpuSet> {
        let offer = self.cluster.gpus_for(worker.node, self.class.requirements)?;
        Some(offer.all - offer.taken - self.cluster.workers[&worker.node].ledger.gpus() - worker.new_gpus)
    }

    /// Returns the time from which this task may be a probe. A task on its last try never is, because the probe could
    /// end it, and neither is a task that must run in isolation.
    fn next_probe(&self, fault: &FaultRecord) -> Option<ClusterTime> {
        let may_fail = !self.class.requirements.is_last_try || is_on(Bug::ProbesWithLastTry);
        fault.next_probe().filter(|_| may_fail && !self.class.is_isolated)
    }

    fn is_probe_due(&self, fault: &FaultRecord) -> bool {
        self.next_probe(fault).is_some_and(|time| time <= self.cluster.now)
    }

    fn fault(&self, place: Site) -> Option<&'a FaultRecord> {
        self.faults?.places.get(&place)
    }

    fn has_no_failures(&self) -> bool {
        self.faults.is_none() && self.class.avoids.is_empty()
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
