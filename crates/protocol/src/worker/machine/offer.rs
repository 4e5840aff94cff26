//! The methods of `Worker` that compute its *offer*: what it tells the master that it can run.
//!
//! The offer lists the worker's task types, labels, slots and resources, and changes as the worker runs. The worker
//! announces each change with a `Hello`. `offer` assembles the offer from fields of the worker. `lend` and the
//! `review_…` methods recompute these fields, and call `announce_offer` if one has changed.
//!
//! # Waiting parents
//!
//! Most changes come from waiting handlers. Suppose that all four slots of a worker have a handler that waits for a
//! child task. The children could never run, so each such *parent* lends its slot and its CPUs, and the offer grows to
//! eight slots. `attempts.loans` tracks these loans. The offer protects the children in two ways:
//!
//! * The lent slots must not admit four more parents. So a loan is *bounded* at first: the slot goes only to tasks of
//!   another *depth*, that is, another level of nesting. `lend` announces this in the field `nesting`.
//! * A parent cannot lend its memory or its devices. A task that has any is a *resource holder*. If waiting holders
//!   took all the memory, their children could not start. So the master needs further facts to decide whether to admit
//!   another holder. `review_resource_holders` announces them in the field `keeper_room`.
//!
//! # Other terms
//!
//! An *allocation* is the resources and GPUs that one attempt holds.

use std::time::Duration;

use super::{RunState, Worker};
use crate::mutants::{Bug, is_on};
use crate::types::Nanos;
use crate::worker::{Allocation, PREFETCH_MAX};
use tenure_state::bounds::check_offer;
use tenure_state::{Delivery, Depth, GpuOffer, GpuSet, KeeperRoom, Nesting, PackedOptions, WorkerOffer};

impl Worker {
    /// Returns what this worker can run.
    pub(super) fn offer(&self) -> WorkerOffer {
        let mut offer = self.config.offer.clone();
        offer.kinds.retain(|kind| !self.withheld.contains(kind));

        // Add the lent slots. A worker that is ending offers no slots.
        if offer.slots > 0 {
            // Only a worker with slots of its own offers lent ones.
            offer.slots = offer.slots.saturating_add(self.lent);
        }
        if !self.is_open() {
            offer.slots = 0;
        }

        // The master does not count the handlers of earlier sessions that still run, so their resources are left out.
        offer.resources -= &self.held_by_old_sessions;
        offer.held_by_parents.clone_from(&self.held_by_parents);

        // The fields below are encoded as labels, and `check_offer` limits the number of labels. So each of them is
        // left out if the offer does not fit with it.
        offer.nesting = self.nesting;
        offer.prefetch = self.prefetch.size();
        if (offer.nesting.is_some() || offer.prefetch > 0) && check_offer(&offer).is_err() {
            (offer.nesting, offer.prefetch) = (None, 0);
        }
        offer.gpus = GpuOffer::new(&self.config.gpu_ids, self.taken_gpus);
        if offer.gpus.is_some() && check_offer(&offer).is_err() {
            offer.gpus = None;
        }
        offer.keeper_room = self.keeper_room;
        if offer.keeper_room.is_some() && check_offer(&offer).is_err() {
            offer.keeper_room = None;
        }
        offer
    }

    /// Schedules a `Hello` for this time at the latest, because the offer has changed.
    pub(super) fn announce_offer(&mut self, by: Nanos) {
        // The master's last welcome was for the previous offer. Without a welcome, the next request is a `Hello`.
        self.announcement.on_change();
        self.is_welcome = false;
        self.next_request_at = self.next_request_at.min(by);
    }

    pub(in crate::worker) fn set_slots(&mut self, now: Nanos, slots: u32) {
        if std::mem::replace(&mut self.config.offer.slots, slots) != slots {
            self.announce_offer(now);
        }
    }

    /// Prepares the worker for its end: from here on, it takes only the tasks that its waiting parents may need.
    pub(in crate::worker) fn close(&mut self, now: Nanos) {
        self.is_closed = true;
        self.announce_offer(now);
    }

    /// Sets the task types that the offer leaves out although the worker has handlers for them.
    pub(super) fn withhold(&mut self, now: Nanos, kinds: Vec<String>) {
        if self.withheld != kinds {
            self.withheld = kinds;
            self.announce_offer(now);
        }
    }

    /// Offers one more slot for each handler that waits for another task.
    pub(super) fn lend(&mut self, now: Nanos) {
        let lent = self.attempts.loans.lent();
        if lent > 0 {
            // A loan affects how many attempts the worker accepts beyond its slots.
            self.prefetch.on_loan(now);
        }

        // If a slot stays free for long, a parent may be waiting for a task of its own depth. `on_time` then lifts the
        // bound from the oldest loan.
        let slots = self.slots_with(lent);
        let has_free_slot = self.running() < slots as usize;
        self.attempts.loans.on_time(now, has_free_slot);

        // `Nesting` tells the master the limits for depths, and is left out if they restrict nothing. For example, four
        // slots and three bounded loans allow seven attempts, but at most four of any one depth.
        let per_depth = slots - self.attempts.loans.bounded();
        let nesting = self.min_depth().map(|min_depth| Nesting { slots, per_depth, min_depth });
        let restricts_depths = |it: &Nesting| per_depth < slots || it.min_depth > Depth::TOP;
        let nesting = nesting.filter(|it| self.config.offer.slots > 0 && restricts_depths(it));

        if (self.lent, self.nesting) != (lent, nesting) {
            (self.lent, self.nesting) = (lent, nesting);
            self.most_lent = self.most_lent.max(lent);
            // A `Hello` lists all attempts, so it is expensive for a worker with many of them. Such a worker delays it
            // for longer, and one `Hello` covers several changes.
            self.announce_offer(now + HELLO_PAUSE * lent);
        }
    }

    /// Announces a change of the resources that are held by waiting parents or by handlers of earlier sessions.
    pub(super) fn review_resources(&mut self, now: Nanos) {
        if self.allocations.is_empty()
            && self.held_by_parents.is_empty()
            && self.held_by_old_sessions.is_empty()
            && self.taken_gpus.is_empty()
        {
            return;
        }

        // `sum` adds up the allocations that it selects by the fence and the session of their attempts.
        let of_parents =
            self.allocations.sum(|fence, _| self.attempts.loans.is_lent(fence) && !is_on(Bug::LendsNoProcessors));
        let of_old_sessions = self.allocations.sum(|_, session| self.session().is_some_and(|own| own != session));
        if (&of_parents, &of_old_sessions) != (&self.held_by_parents, &self.held_by_old_sessions) {
            (self.held_by_parents, self.held_by_old_sessions) = (of_parents, of_old_sessions);
            self.announce_offer(now + HELLO_PAUSE * self.lent);
        }
        // Offer the taken GPUs again that have become free.
        if !self.taken_gpus.is_empty() {
            self.review_gpus(now, GpuSet::NONE);
        }
    }

    /// Corrects the master's idea of which GPUs are free. `granted` are the GPUs of a new grant. If one of them is
    /// still in use here, the master's idea is wrong, so the offer lists all GPUs in use as taken (`taken_gpus`). Each
    /// leaves that list when it becomes free.
    pub(super) fn review_gpus(&mut self, now: Nanos, granted: GpuSet) {
        let in_use = self.allocations.held(&self.config.gpu_ids);
        let taken = if in_use.overlaps(granted) { in_use } else { in_use & self.taken_gpus };
        if std::mem::replace(&mut self.taken_gpus, taken) != taken {
            self.announce_offer(now);
        }
    }

    /// Recomputes `keeper_room`, the worker's capacity for resource holders, and announces a change. The offer has this
    /// field only while a resource holder waits for a task. The master then admits another holder only if resources
    /// remain for their children.
    pub(super) fn review_resource_holders(&mut self, now: Nanos) {
        if self.held_by_parents.is_empty() && self.keeper_room.is_none() {
            return;
        }

        // List the running resource holders by their fencing tokens.
        let (loans, running) = (&self.attempts.loans, self.attempts.running());
        let resource_holders = Vec::from_iter(
            self.allocations.resource_holders().map(|(fence, _)| fence).filter(|it| running.contains_key(it)),
        );

        // Among the holders that lend their slots, separate the parents from those that wait for something other than a
        // task. The latter need no children to run, so their slots and CPUs may go to any task. Each item is the
        // fencing token of an attempt with its CPUs.
        let lenders = self.allocations.resource_holders().filter(|&(fence, _)| loans.is_lent(fence));
        let (parents, non_parents): (Vec<_>, Vec<_>) = lenders.partition(|&(fence, _)| loans.is_parent(fence));
        let deepest = parents.iter().map(|(fence, _)| running[fence].depth).max();

        // A parent may be waiting for the very task that the master holds back. So the timer `stall` measures how long
        // the resource holders have waited since one of them last started or ended. After a long wait, `stalled` and
        // `is_overdue` let the master use the resources that it keeps free for their children.
        self.attempts.loans.stall.follow(now, resource_holders, deepest.is_some());

        // Without a waiting parent among the holders, `deepest` is `None`, and the offer has no `keeper_room`.
        let room = deepest.map(|deepest| KeeperRoom {
            deepest,
            slots: self.slots_with(non_parents.len() as u32),
            cpus: non_parents.iter().map(|&(_, cpus)| cpus).fold(self.config.offer.resources.cpus, u64::saturating_add),
            stalled: self.attempts.loans.stall.count(),
            is_overdue: self.attempts.loans.stall.is_overdue(),
        });
        if std::mem::replace(&mut self.keeper_room, room) != room {
            self.announce_offer(now + HELLO_PAUSE * self.lent);
        }
    }

    /// Returns the allocation for a task with these options, if its resources are free.
    pub(super) fn find_allocation(&self, options: &PackedOptions, gpus: GpuSet) -> Option<Allocation> {
        let Some(asked) = options.resources() else { return Some(Allocation::default()) };
        // Waiting parents lend their CPUs, so these count once more.
        let mut capacity = self.config.offer.resources.clone();
        capacity.cpus = capacity.cpus.saturating_add(self.held_by_parents.cpus);
        self.allocations.find(asked, gpus, capacity, &self.config.gpu_ids)
    }

    /// Returns true if the worker can hold one more attempt. The bound is generous, because the master may have granted
    /// the attempt as a prefetched one, for a slot that was lent until a moment ago, or for the extra slot that failure
    /// hooks have.
    pub(super) fn has_room(&self, delivery: Delivery, depth: Depth) -> bool {
        let may_be_prefetched = delivery == Delivery::AtLeastOnce
            || tenure_state::mutants::is_on(tenure_state::mutants::Bug::PrefetchesAtMostOnce);
        let prefetched = if may_be_prefetched && self.prefetch.is_expected() { PREFETCH_MAX } else { 0 };
        // An external worker (`is_outside`) has no slot for hooks.
        let extra = prefetched + u32::from(depth == Depth::HOOK && !self.is_outside);
        // `most_lent` is the highest number of lent slots so far, and `ended` has the results that wait for the log.
        self.running() < self.slots_with(self.most_lent + extra) as usize && self.attempts.ended().len() < ENDED_MAX
    }

    /// Returns the slots of this worker, including `lent` lent slots.
    pub(super) fn slots_with(&self, lent: u32) -> u32 {
        self.config.offer.slots.saturating_add(lent)
    }

    /// Returns the least depth of the tasks that this worker takes, if it takes any. A worker that is shutting down
    /// takes only tasks that are deeper than its waiting parents, because these could not end otherwise.
    pub(super) fn min_depth(&self) -> Option<Depth> {
        if self.is_open() {
            return Some(Depth::TOP);
        }
        self.attempts.loans.top_parent().filter(|_| !self.is_stopping()).map(Depth::below)
    }

    /// Returns true unless the node or the program is ending.
    fn is_open(&self) -> bool {
        self.run_state == RunState::Working && !self.is_closed
    }
}

/// The delay of a `Hello` for each lent slot.
const HELLO_PAUSE: Duration = Duration::from_micros(2);

/// The maximum number of results that wait for the log. A worker that has this many takes no more attempts.
const ENDED_MAX: usize = 1024;
