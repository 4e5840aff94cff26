//! The scheduler's rule that keeps a task away from workers and GPUs at which it, or tasks like it, have failed.
//!
//! Suppose that a task fails on worker A, whose disk is full. A is then idle, so it would get the retry, too. This rule
//! sends the retry to worker B instead. If several similar tasks fail on A but succeed on B, A counts as *failing*, and
//! gets only an occasional *probe*: a single task that shows whether A works again.
//!
//! A fault may also concern a single GPU. So the rule judges *places*. For a task without GPUs, each worker is one
//! place. For a task that is granted specific GPUs, each GPU is a place. The type `Site` is a worker with a set of its
//! GPUs, and stands both for one place and for all places that an attempt has used.
//!
//! The scheduler builds a `Blame` for each *class*, a set of waiting tasks that it treats alike. A `Blame` has two
//! sources: `class.avoids` lists the sites at which the task itself has failed, and `faults` has the failures of all
//! similar tasks, which together are called its *work*. Read in this order:
//!
//! 1. `suspicion` rates one place from these sources. In the example, A has the rating `Tried::Here`, and B has the
//!    lower, and thus *better*, rating `Tried::Never`.
//! 2. `new` finds the rating of the best place that exists, whether that place is free or busy. Here, that is B's.
//! 3. `bar` compares a place with the best one, and returns the reason why the task must stay away, if there is one.
//!    If A were the only worker, it would be the best place itself, and would get the retry.
//! 4. `check` is the entry point. It asks `bar` about each free place of a worker, and picks the best allowed ones.
//!
//! `end` and `barred_gpus` explain a rejection to the user.
//!
//! A retry waits for the best place only for a limited time, and not at all if the task has failed twice at one place.
//! A last try is never used as a probe.

use std::collections::BTreeSet;

use crate::master::candidates::{Candidate, Candidates, ClusterView};
use crate::master::faults::{FaultRecord, WorkFaults};
use crate::master::live_tasks::TaskClassRef;
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};
use tenure_state::{GpuSet, Site};

/// The failure records by which the places are ranked for one task class.
#[derive(Clone, Copy)]
pub(in crate::master) struct Blame<'a> {
    class: TaskClassRef<'a>,
    cluster: ClusterView<'a>,
    /// The failures of the class's work, with one `FaultRecord` for each place. `None` if the work has none.
    faults: Option<&'a WorkFaults>,
    /// The least suspicion of any worker that could run the task, even if that worker is busy.
    pub(in crate::master) best: Suspicion,
    /// The suspicion of the best site at which a similar task is running now, with that task.
    best_running: Option<(Suspicion, Option<TaskId>)>,
}

/// The evidence against a place. A smaller value is better: `is_failing` is compared first, and then `tried`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::master) struct Suspicion {
    is_failing: bool,
    tried: Tried,
}

/// The relation of a place to the task's own failures, from the best case to the worst. A failure on another GPU
/// counts, too, because it may be a fault of the whole worker.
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
    /// The task has failed at this worker only recently. For a limited time (`class.must_avoid`), it waits for the best
    /// place that exists, even if that place is busy.
    RecentFailure,
    /// The place is failing, and another one is not. So it gets only probes.
    Failing(&'a FaultRecord),
    /// The task has failed at this worker, and its work is running at a better place. It returns only as a probe.
    RunsElsewhere(&'a FaultRecord),
    /// The task has failed at this worker, several tasks have failed at this place, and a better place exists. For a
    /// limited time, the task returns only as a probe, even if its work is running nowhere else.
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
            best_running: None,
        }
    }

    /// Returns the records for a task that has a reservation (an earmark) at one worker. That worker is known to be
    /// suitable, so the others are compared only if there are failures.
    pub(super) fn collecting(class: TaskClassRef<'a>, candidates: &Candidates<'a>) -> Self {
        let blame = Self::unserved(class, candidates.cluster_view());
        if blame.has_no_failures() { blame } else { Self::new(class, None, candidates).unwrap_or(blame) }
    }

    /// Compares the suitable workers, up to the first one without suspicion. Returns `None` if no worker can run the
    /// task. `known` is a worker that is known to be suitable.
    pub(super) fn new(class: TaskClassRef<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        let blame = Self::unserved(class, candidates.cluster_view());
        // The workers are indexed by what they offer. Take the smallest group that contains all suitable ones.
        let group = blame.cluster.workers.offers().narrowest(class.requirements)?;
        let mut suitable =
            known.into_iter().chain(group.workers().filter(|&node| candidates.fits(node, class.requirements)));
        if blame.has_no_failures() {
            return suitable.next().map(|_| blame);
        }
        let (best, ()) = least(suitable.map(|node| (blame.when_idle(node), ())))?;
        Some(Self { best, best_running: blame.best_running_site(candidates), ..blame })
    }

    /// Returns the suspicion of the best site at which a similar task is running, and that task. It matters only for a
    /// task that has failed before, so the result is `None` for any other task.
    fn best_running_site(&self, candidates: &Candidates<'a>) -> Option<(Suspicion, Option<TaskId>)> {
        let faults = self.faults.filter(|_| !self.class.avoids.is_empty())?;

        // Only the workers that could take this task count. A worker that is unreachable, because it has not sent its
        // hello to a new master yet, counts too. A worker at which waiting parents hold resources does not, because a
        // parent may be waiting for this very task.
        let may_serve = |node| {
            let session = self.cluster.workers.get(&node).and_then(|worker| worker.session.as_ref());
            session.is_some_and(|it| it.offer.held_by_parents.is_empty())
                && matches!(candidates.check_offer(self.class.requirements, node), Ok(()) | Err(Unfit::UNREACHABLE))
        };
        least(faults.running.iter().filter(|(site, _)| may_serve(site.worker)).map(|(site, &task)| {
            // A site is as suspect as its worst place, and at least as suspect as its worker would be when idle.
            (site.places().map(|place| self.suspicion(place)).fold(self.when_idle(site.worker), Ord::max), task)
        }))
    }

    /// Returns the best free places of a worker that the task may use: their suspicion, and their GPUs. If there are
    /// too few, the error says whether the rest is barred or merely in use.
    pub(super) fn check(&self, worker: &Candidate<'_>) -> Result<(Suspicion, GpuSet), Unfit> {
        if self.has_no_failures() && self.class.requirements.resources.gpus == 0 {
            return Ok(Default::default());
        }
        let free = self.free_gpus(worker);
        self.choose(worker.node, free, |place| self.bar(place, worker).is_none()).ok_or_else(|| {
            match self.first_bar(worker) {
                Some(Bar::Failing(_)) => Unfit::FAILING,
                Some(Bar::RecentFailure | Bar::RunsElsewhere(_) | Bar::Shared(_)) => Unfit::AVOIDED,
                None => Unfit::IN_USE,
            }
        })
    }

    /// Returns true if it makes sense for the task to earmark this worker. The task must be allowed to use the worker
    /// once the attempts there have ended. And if GPUs are free, it must be allowed to use at least one of them.
    pub(in crate::master) fn may_collect(&self, worker: &Candidate<'_>) -> bool {
        let (free, allows) = (self.free_gpus(worker), |place| self.bar(place, worker).is_none());
        let are_all_gpus_busy = free == Some(GpuSet::NONE);
        (are_all_gpus_busy || places(worker.node, free).any(allows))
            && self.choose(worker.node, self.all_gpus(worker.node), allows).is_some()
    }

    /// Returns the time or event at which this rule stops rejecting the worker: when the reason for the rejection ends,
    /// or when the task may go there as a probe.
    pub(super) fn end(&self, task: TaskId, worker: &Candidate<'_>) -> WaitEnd {
        match self.first_bar(worker) {
            Some(Bar::RecentFailure) => WaitEnd::at(self.cluster.live_tasks.avoidance_end(task, self.cluster.now)),
            Some(Bar::Failing(fault)) => {
                WaitEnd::at(self.next_probe(fault).into_iter().chain([fault.lapses_at()]).min())
            }
            Some(Bar::RunsElsewhere(fault)) => {
                // The task waits until the attempt at the better place has ended.
                let other = self
                    .best_running
                    .and_then(|(_, task)| Some(Blocker::new(task?, self.class.requirements.kind.clone())));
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

    /// Returns the failing workers that are due for a probe. They get it even if others have room. The result is empty
    /// for a task that has failed before.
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
            return Some(Bar::RecentFailure);
        }

        // The remaining rules apply only to a place with recorded failures, and let a probe pass. The time of the next
        // probe is updated only after the current round of grants. So only the first grant of a round at a worker may
        // be a probe, or else the worker could get many of them.
        let fault = self.fault(place)?;
        let may_go_as_probe = !worker.has_new_grant && self.is_probe_due(fault);
        if may_go_as_probe {
            return None;
        }
        if suspicion.is_failing && !self.best.is_failing {
            return Some(Bar::Failing(fault));
        }
        if has_failed_at_worker && self.best_running.is_some_and(|(there, _)| there < suspicion) {
            return Some(Bar::RunsElsewhere(fault));
        }
        // `avoided_until` is `None` unless several tasks have failed at this place.
        (has_failed_at_worker && self.best < suspicion && self.cluster.now < fault.avoided_until()?)
            .then_some(Bar::Shared(fault))
    }

    /// Returns the rule that keeps the task from the first barred one of a worker's free places.
    fn first_bar(&self, worker: &Candidate<'_>) -> Option<Bar<'a>> {
        places(worker.node, self.free_gpus(worker)).find_map(|place| self.bar(place, worker))
    }

    /// Rates a place by the failures of the task and of its work.
    fn suspicion(&self, place: Site) -> Suspicion {
        let (fault, avoids) = (self.fault(place), self.class.avoids);
        let never_failed_at_worker = avoids.iter().all(|site| site.worker != place.worker);
        // The `^` changes nothing in the product. It inverts the condition only for a deliberate bug.
        let tried = if never_failed_at_worker ^ is_on(Bug::RetriesWhereItFailed) {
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
        // Without named GPUs, the task needs a single place: the worker.
        let needed = gpus.map_or(1, |_| self.class.requirements.resources.gpus as usize);
        let chosen = ranked.get(..needed)?;
        let &(worst, ..) = chosen.last()?;
        Some((worst, chosen.iter().fold(GpuSet::NONE, |all, &(_, _, gpu)| all | gpu)))
    }

    /// Returns the suspicion of the best places of a worker, as if all its GPUs were free.
    fn when_idle(&self, node: NodeId) -> Suspicion {
        self.choose(node, self.all_gpus(node), |_| true).unwrap_or_default().0
    }

    /// Returns the GPUs of a worker, or `None` if the task needs none.
    fn all_gpus(&self, node: NodeId) -> Option<GpuSet> {
        self.cluster.gpus_for(node, self.class.requirements).map(|offer| offer.all)
    }

    /// Returns the GPUs of a worker that are neither in use nor granted earlier in this round. The result is `None` if
    /// the grant would name no GPUs, and `Some(GpuSet::NONE)` if it would, but none is free.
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

/// Returns each of these GPUs as a place, so an empty set yields nothing. `None` means that the grant names no GPUs,
/// and yields the whole worker.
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
