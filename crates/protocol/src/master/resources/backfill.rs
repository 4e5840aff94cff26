//! Backfilling: a task may use earmarked resources if that cannot delay the task for which they are reserved.
//!
//! Suppose that a task needs 8 CPUs, and no worker has that many free. The master gives it an *earmark*, a reservation
//! at one worker, which *collects* the resources there as they become free. They would be idle until all 8 are free.
//! The amounts that an earmark has collected, or is collecting now, are *reserved*. The field `kept` holds them.
//!
//! The time limits of a worker's attempts determine the **latest start** of an earmark: the time by which its resources
//! are certainly free. Another task may start if its own time limit ends by then, or if it leaves enough resources at
//! that time. For example, if the latest start is in 10 minutes, a task with a limit of 5 minutes may use the reserved
//! CPUs.
//!
//! While an attempt without a time limit is in the way, the latest start is unknown, and any task with a time limit may
//! start. No further attempt without a limit takes the reserved resources, so the time becomes known when the current
//! ones have finished.
//!
//! Some tasks could not start even if they collected every free resource: they wait for the permits of a limit, or for
//! resources that stay with parents until the children of these parents have finished. The earmark of such a task is
//! *weak*. It holds back only top-level tasks, so that children can still run and their parents can end.
//!
//! The *devices* are the GPUs and the custom resources. The master uses this file in three stages:
//!
//! 1. `ResourceForecast::new` computes when the worker's resources become free, from the worker's ledger of attempts.
//! 2. `Earmark::update` decides how much to reserve, and derives the latest start from the forecast.
//! 3. For each other task, `lets_pass` decides whether it may start at this worker. If it does, `count` records that.
//!
//! # Invariants
//!
//! * An earmark keeps what it has reserved, even while another task borrows it. Suppose that an earmark has collected a
//!   GPU and some CPUs, and a short task borrows the GPU. If the earmark were computed from scratch, it would wait for
//!   a GPU again and give up its CPUs, because it collects devices first (`collected_from`).
//! * The reserved amounts shrink only when the task asks for less. That can happen because the master may add a margin
//!   of memory and devices to a request, for the children of waiting parents, and this margin changes.

use crate::master::ledger::{LedgerEntry, LedgerStage, WorkerLedger};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, TaskId};
use tenure_state::{Depth, Resources, WorkerOffer};

/// The earmark of one task at one worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct Earmark {
    pub(in crate::master) task: TaskId,
    /// The reserved amounts: those that the task has collected, or is collecting.
    pub(in crate::master) kept: Resources,
    /// The time by which they are free, if it is known.
    pub(in crate::master) latest_start: Option<ClusterTime>,
    /// The amounts that other tasks may hold beyond that time. For example, if 10 CPUs are free by then and 8 are
    /// reserved, the surplus is 2 CPUs.
    surplus: Resources,
    /// True while the task is next in line for the permits of a concurrency or rate limit. It cannot start yet, but
    /// keeps its earmark, so that the resources are free when it gets the permits.
    pub(super) lacks_permits: bool,
    /// True if the earmark blocks only tasks without a parent (`Depth::TOP`), because its task waits for permits or for
    /// parents to end. The children of these parents must be able to start.
    pub(super) is_weak: bool,
    /// True if all that the task asks for is free.
    pub(super) is_complete: bool,
}

/// The time at which an attempt's time limit ends, or `None` if it has no limit, and the attempt's resources.
pub(in crate::master) type Booking<'a> = (Option<ClusterTime>, &'a Resources);

/// The resources of a worker that are in use, and the times at which they become free.
pub(in crate::master) struct ResourceForecast<'a> {
    offer: &'a WorkerOffer,
    used: Resources,
    /// The times by which attempts certainly end, with the resources that they free. The earliest time comes first.
    ends: Vec<(ClusterTime, &'a Resources)>,
}

impl Earmark {
    /// Returns an earmark that reserves at least these amounts. It needs an [update](Self::update).
    pub(in crate::master) fn new(task: TaskId, kept: Resources) -> Self {
        Self { task, kept, ..Self::default() }
    }

    /// Recomputes the earmark after the worker's attempts or offer have changed. `asked` is what its task needs. The
    /// `earlier` earmarks of this worker get their resources first.
    pub(in crate::master) fn update(&mut self, asked: &Resources, earlier: &[Self], forecast: &ResourceForecast<'_>) {
        let reserved_earlier: Resources = earlier.iter().filter(|it| !it.is_weak).map(|it| &it.kept).sum();
        let free_now = forecast.free(&forecast.used, &reserved_earlier);

        // Decide how much to reserve. If the devices are free and time limits show when the rest will be, everything is
        // reserved immediately, and tasks that end in time can still use it. Otherwise the resources are reserved one
        // after the other.
        let is_foreseeable =
            free_now.covers_devices(asked) && forecast.earliest_with(asked, &reserved_earlier).is_some();
        let to_reserve = if is_foreseeable { asked.clone() } else { collected_from(&free_now, asked) };
        // The reservation grows to `to_reserve`, but never exceeds what the task asks for.
        for (name, asked_amount) in asked.iter() {
            self.kept.set(name, self.kept.get(name).max(to_reserve.get(name)).min(asked_amount));
        }

        // `needs_parents_to_end` is true if the request can be met only after waiting parents have freed what they
        // hold.
        self.is_weak = self.lacks_permits || forecast.offer.needs_parents_to_end(asked);
        self.is_complete = !self.is_weak && free_now.covers(asked);

        // Find out when the reserved amounts are free, and how much is left beside them.
        let (latest_start, free_at_start) = forecast.earliest_with(&self.kept, &reserved_earlier).unzip();
        self.latest_start = latest_start;
        // The surplus is normally based on what is free at the latest start. There is one exception. A parent that
        // waits for its children lends its CPUs to other tasks, so they count as free already, and the forecast would
        // count them again at the parent's end. In that case, as with an unknown latest start, the present free amounts
        // are used.
        let parents_lend_cpus = forecast.offer.held_by_parents.cpus != 0;
        self.surplus = free_at_start.filter(|_| !parents_lend_cpus).unwrap_or(free_now);
        self.surplus -= &self.kept;
    }

    /// Returns true if tasks of this nesting depth must respect the earmark. Children ignore a weak one.
    pub(in crate::master) fn binds(&self, depth: Depth) -> bool {
        !self.is_weak || depth == Depth::TOP
    }

    /// Returns true if an attempt with this end and these resources may start without delaying the earmark's task.
    pub(in crate::master) fn lets_pass(&self, (end, asked): Booking<'_>) -> bool {
        self.is_in_time(end) || self.kept.iter().all(|(name, _)| asked.get(name) <= self.surplus.get(name))
    }

    /// Counts an attempt that [`Self::lets_pass`] has allowed to start. It uses up surplus, unless it certainly ends by
    /// the latest start. While the latest start is unknown, no attempt is certain to do so.
    pub(in crate::master) fn count(&mut self, (end, asked): Booking<'_>) {
        if self.latest_start.is_none() || !self.is_in_time(end) {
            self.surplus -= asked;
        }
    }

    /// Reduces `free` to the amounts that this earmark leaves to a task without a time limit. A weak earmark reduces
    /// nothing, because child tasks may ignore it.
    pub(in crate::master) fn withhold(&self, free: &mut Resources) {
        for (name, _) in self.kept.iter().filter(|_| !self.is_weak) {
            free.set(name, free.get(name).min(self.surplus.get(name)));
        }
    }

    /// Returns true if an attempt with this end has a time limit that ends by the latest start. If the latest start is
    /// unknown, any time limit is enough.
    fn is_in_time(&self, end: Option<ClusterTime>) -> bool {
        end.is_some_and(|end| self.latest_start.is_none_or(|start| end <= start) || is_on(Bug::BackfillsTooLong))
    }
}

impl<'a> ResourceForecast<'a> {
    /// Creates the forecast from a ledger, and from the attempts in `placed`, which the master has only just chosen for
    /// this worker and has not entered in the ledger yet.
    pub(in crate::master) fn new(offer: &'a WorkerOffer, ledger: &'a WorkerLedger, placed: &[Booking<'a>]) -> Self {
        // An attempt that is being stopped frees its resources shortly, whatever its time limit is.
        let end = |it: &LedgerEntry| if it.stage == LedgerStage::Stopping { Some(IMMEDIATELY) } else { it.ends_by() };
        let held = ledger.iter().filter(|it| it.has_resources()).map(|it| (end(it), &it.requirements.resources));
        // Attempts without a time limit have no end, so the forecast never frees their resources.
        let mut ends: Vec<_> = held.chain(placed.iter().copied()).filter_map(|(end, it)| Some((end?, it))).collect();
        ends.sort_by_key(|&(end, _)| end);
        Self { offer, used: placed.iter().map(|it| it.1).chain([ledger.resources()]).sum(), ends }
    }

    /// Returns the first time at which these amounts are certainly free, and all that is free then.
    fn earliest_with(&self, asked: &Resources, reserved_earlier: &Resources) -> Option<(ClusterTime, Resources)> {
        // The attempts are ended in the order of their time limits, until enough is free. Attempts with the same limit
        // end together.
        let (mut time, mut used, mut ends) = (IMMEDIATELY, self.used.clone(), self.ends.chunk_by(|a, b| a.0 == b.0));
        while !self.free(&used, reserved_earlier).covers(asked) {
            for &(end, freed) in ends.next()? {
                time = end;
                used -= freed;
            }
        }
        Some((time, self.free(&used, reserved_earlier)))
    }

    /// Returns what the worker has left beside the `used` amounts and the reservations of earlier earmarks.
    fn free(&self, used: &Resources, reserved_earlier: &Resources) -> Resources {
        let mut free = self.offer.free_beside(used);
        free -= reserved_earlier;
        free
    }
}

/// Returns the amounts that an earmark collects for now. It collects devices first, then memory, then CPUs, and begins
/// a resource only when the earlier ones are free. So a task that still waits for a GPU keeps no CPUs idle.
pub(in crate::master) fn collected_from(free: &Resources, asked: &Resources) -> Resources {
    let mut kept = asked.clone();
    if !free.covers_devices(asked) && !is_on(Bug::EarmarksEverything) {
        (kept.memory, kept.cpus) = (0, 0);
    } else if free.memory < asked.memory {
        kept.cpus = 0;
    }
    kept
}

/// Stands for "immediately". It is earlier than the end of any new attempt.
const IMMEDIATELY: ClusterTime = ClusterTime(0);
