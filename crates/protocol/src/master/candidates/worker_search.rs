//! The search for the best worker for the tasks of one class.
//!
//! The master creates a search in each *placement*, its pass that assigns waiting tasks to workers. The search reads
//! workers from the index of their offers (`offer_index`), the most promising one first, and asks the filter about
//! each. It keeps its position, so the next task of the class continues where the previous one stopped.
//!
//! A *task class* is a set of ready tasks with equal requirements that avoid the same workers. The *filter* accepts or
//! refuses a worker, and ranks it: first by *blame*, the failures of such tasks there, and then by load. A smaller rank
//! is better.
//!
//! The search avoids asking the filter about every worker. The index knows only the load at the start of the placement,
//! so its ranks are lower bounds. Suppose that the index lists A with a load of 1 and B with 2, but this placement has
//! since raised A's load to 3. The search reads A, learns its true rank from the filter, and puts it back with that
//! rank. B then comes first. Its true rank equals its bound, so no other worker can be better, and B gets the task.
//!
//! `pick` is the entry point. It first offers the task to a failing worker as a *probe*, which tests whether that
//! worker has recovered. Otherwise `least_loaded` chooses: through `tightest` for a task that asks for resources, and
//! through `read_index` for any other task. `Candidates` is the placement's view of the workers, including the grants
//! that it has made so far, and `Candidates::admit` runs the filter.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, btree_set};
use std::iter::Peekable;
use std::ops::Bound;

use super::Candidates;
use crate::master::filter::{PlacementRequest, WorkerRank};
use crate::master::live_tasks::TaskClassRef;
use crate::master::offer_index::LoadRank;
use crate::types::{JobId, NodeId};
use tenure_state::Requirements;

/// The workers for the tasks of one task class, in the order in which the filter is asked about them.
pub(in crate::master) struct WorkerSearch<'a> {
    task: PlacementRequest<'a>,
    /// The workers with a free slot in the index. `unread` is the part of them that the search has not read yet.
    free: &'a BTreeSet<LoadRank>,
    unread: btree_set::Range<'a, LoadRank>,
    /// The unread workers that may have the spare resources, if the tasks ask for some. They replace `unread`.
    with_spare: Option<Peekable<Box<dyn Iterator<Item = NodeId> + 'a>>>,
    /// The workers that were read and not refused, with lower bounds of their ranks.
    read: BinaryHeap<Reverse<WorkerRank>>,
    /// The workers that are failing and may get one task as a probe.
    probes: BTreeSet<NodeId>,
}

impl<'a> WorkerSearch<'a> {
    /// Returns `None` if no worker has the handler, the labels and the spare resources that the class needs.
    pub(in crate::master) fn new(class: TaskClassRef<'a>, candidates: &Candidates<'a>) -> Option<Self> {
        if class.requirements.resources.is_empty() {
            return Self::ranked(class, None, candidates);
        }
        let mut with_spare = candidates.cluster.workers.offers().with_spare(class.requirements)?.peekable();
        // Skip the workers at the front that could not run such a task even when idle, for example because they lack a
        // label. `peek` then returns a worker that fits.
        while with_spare.next_if(|&node| !candidates.fits(node, class.requirements)).is_some() {}
        let ranked = Self::ranked(class, Some(*with_spare.peek()?), candidates)?;
        Some(Self { with_spare: Some(with_spare), ..ranked })
    }

    /// Returns a search that reads the workers in the order of their load. `known` is a worker that is known to fit.
    fn ranked(class: TaskClassRef<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        let task = PlacementRequest::new(class, known, candidates)?;
        // The index groups the workers by what they offer. Take the smallest group that contains all suitable workers.
        let group = candidates.cluster.workers.offers().narrowest(class.requirements)?;
        let probes = task.blame.probes();
        let (free, unread) = (&group.free, group.free.range::<LoadRank, _>(..));
        Some(Self { task, free, unread, with_spare: None, read: BinaryHeap::new(), probes })
    }

    /// Returns the requirements of these tasks. Tasks that share the search may differ in their tenant.
    pub(in crate::master) fn requirements(&self) -> &'a Requirements {
        self.task.class.requirements
    }

    pub(in crate::master) fn class(&self) -> TaskClassRef<'a> {
        self.task.class
    }

    /// Returns the job of these tasks.
    pub(in crate::master) fn job(&self) -> Option<JobId> {
        self.task.class.requirements.job
    }

    /// Returns true if one of the workers has a free slot.
    pub(in crate::master) fn has_room(&mut self, candidates: &mut Candidates<'_>) -> bool {
        self.least_loaded(candidates).is_some()
    }

    /// Returns the worker for the next task of this class, if a worker has a free slot and the job's limit allows
    /// another task. A failing worker that is due for a probe comes first.
    pub(in crate::master) fn pick(&mut self, candidates: &mut Candidates<'_>) -> Option<NodeId> {
        if !candidates.jobs.has(self.job()) {
            return None;
        }
        while let Some(node) = self.probes.pop_first() {
            // A worker that has already got a task in this placement gets no probe.
            if candidates.admit(&self.task, node).is_ok() && !candidates.examine(node).has_new_grant {
                return Some(node);
            }
        }
        self.least_loaded(candidates)
    }

    /// Returns the least loaded of the best workers with a free slot. For a task with resources, it returns the
    /// tightest fit.
    pub(in crate::master) fn least_loaded(&mut self, candidates: &mut Candidates<'_>) -> Option<NodeId> {
        if let Some(node) = self.tightest(candidates) {
            return Some(node);
        }
        // `accepted_rank` is the true rank of the worker that the filter has accepted last. If that worker is put back
        // and still comes first, it needs no second check.
        let mut accepted_rank = None;
        loop {
            self.read_index(candidates);
            let &Reverse(lower_bound) = self.read.peek()?;
            if accepted_rank != Some(lower_bound) {
                accepted_rank = candidates.admit(&self.task, lower_bound.load_rank.node).ok();
            }
            if accepted_rank == Some(lower_bound) {
                return Some(lower_bound.load_rank.node);
            }
            // The worker was refused, or its true rank is worse than its bound. In the second case, it is put back.
            self.read.pop();
            if let Some(true_rank) = accepted_rank {
                self.read.push(Reverse(true_rank));
            }
        }
    }

    /// Returns the first worker of `with_spare` that has a free slot and the least possible blame. That list begins
    /// with the workers whose spare resources fit the request most tightly. The other accepted workers go into
    /// `read`, from which `least_loaded` chooses if this finds none.
    fn tightest(&mut self, candidates: &mut Candidates<'_>) -> Option<NodeId> {
        let unread = self.with_spare.as_mut()?;
        loop {
            let node = *unread.peek()?;
            match candidates.admit(&self.task, node) {
                Ok(rank) if rank.blame == self.task.blame.best && !rank.load_rank.is_busy => return Some(node),
                Ok(rank) => self.read.push(Reverse(rank)),
                Err(_) => {}
            }
            unread.next();
        }
    }

    /// Moves workers from the index into `read`, until no unread worker can have a better rank than the best one there.
    fn read_index(&mut self, candidates: &Candidates<'_>) {
        // A *busy* worker has no free slot, and could only prefetch the task. Busy workers come last in the index.
        while self.with_spare.is_none()
            && let Some(&next) = self.unread.clone().next()
            && (candidates.may_prefetch || !next.is_busy)
            && let best_possible = (WorkerRank { blame: self.task.blame.best, load_rank: next })
            && self.read.peek().is_none_or(|first| best_possible < first.0)
        {
            // A worker accepts no task of a nesting depth at which parent tasks wait there. Such a depth is *closed*.
            // Workers with the same closed depths are adjacent in the index, so they are skipped together.
            if next.closed.contains(self.requirements().depth) {
                self.unread = self.free.range((Bound::Excluded(next.last_with_same_depths()), Bound::Unbounded));
                continue;
            }
            self.unread.next();
            self.read.push(Reverse(best_possible));
        }
    }
}
