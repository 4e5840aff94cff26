//! The master's view of the workers during one *placement*, which is one pass that assigns ready tasks to workers.
//!
//! Suppose that three tasks are ready, and a worker has two free slots. After the placement has given it two tasks, it
//! must count the worker as full, although the master's lasting tables do not show these grants yet. `Candidates` keeps
//! this count.
//!
//! The lasting tables are in `ClusterView`, and a placement only reads them. For each worker they have its offer, and
//! its `ledger`, the list of its attempts. They also have the *index of offers*, which groups the workers by what they
//! offer (`OfferGroup`) and orders them by load (`LoadRank`).
//!
//! When the placement first looks at a worker, `examine` builds a `Candidate` from these tables. For each task, a
//! `WorkerSearch` finds the best worker, and `take` then counts the grant in that worker's `Candidate`.
//!
//! A worker's resources are *free* if no attempt holds them. They are *spare* if they are also not reserved for a
//! waiting task by an earmark. A *gap* is the spare resources of one worker, and a task fits only into a gap that
//! covers its request. Independently of resources, a worker has *room* if it can take another task into its slots. The
//! set `free` of an `OfferGroup` has the workers with room.
//!
//! # Invariants
//!
//! * During a placement, loads only grow and no worker gains capacity. So a [`LoadRank`] in the index or in a
//!   [`WorkerSearch`] may be too low, but never too high. If the lowest rank is still accurate, it belongs to the best
//!   worker.

mod worker_search;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use self::worker_search::WorkerSearch;
use super::faults::Faults;
use super::filter::{DepthRoom, Isolation, ResourceHolders, Spare, Trial};
use super::jobs::JobRoom;
use super::live_tasks::{LiveTasks, SETTLED};
use super::offer_index::{LoadRank, OfferGroup};
use super::resources::LargestGaps;
use super::worker_table::WorkerTable;
use crate::types::{ClusterTime, NodeId, SessionId, TaskId};
use crate::waits::Unfit;
use tenure_state::{GpuOffer, GpuSet, Requirements, Resources, WorkerOffer};

/// The facts on which a placement is based.
#[derive(Clone, Copy)]
pub(super) struct ClusterView<'a> {
    pub(super) live_tasks: &'a LiveTasks,
    pub(super) workers: &'a WorkerTable,
    pub(super) faults: &'a Faults,
    /// The master's node.
    pub(super) own: NodeId,
    pub(super) now: ClusterTime,
}

impl ClusterView<'_> {
    /// Returns the GPUs of a known worker, if these requirements ask for any. The list comes from the worker's last
    /// `Hello`. The offer in the replicated state shows too late which GPUs are taken.
    pub(super) fn gpus_for(&self, node: NodeId, requirements: &Requirements) -> Option<&GpuOffer> {
        self.workers[&node].offer.gpus.as_deref().filter(|_| requirements.resources.gpus > 0)
    }

    /// Returns the number of attempts on a worker that began less than [`SETTLED`] ago, or are about to begin. If
    /// the worker dies, these attempts are the likely cause.
    pub(super) fn count_new(&self, node: NodeId) -> usize {
        let Some(worker) = self.workers.get(&node) else { return 0 };
        let settled = worker.ledger.iter().filter(|it| it.is_granted() && it.since + SETTLED <= self.now);
        worker.ledger.load() - settled.count()
    }
}

/// The workers that may get tasks, including the changes that this placement has made.
pub(super) struct Candidates<'a> {
    cluster: ClusterView<'a>,
    /// The workers that this placement has looked at. For all other workers, the index of offers is still accurate.
    examined: BTreeMap<NodeId, Box<Candidate<'a>>>,
    /// The number of workers that can take another task.
    workers_with_room: usize,
    /// A cache of the largest spare amounts of each group. Every grant or earmark clears it.
    gaps: Vec<(&'a OfferGroup, LargestGaps)>,
    /// True if workers get tasks beyond their slots. It must not become true while a [`WorkerSearch`] exists, because
    /// the workers would gain capacity (see the invariant).
    pub(super) may_prefetch: bool,
    /// The capacity of the jobs to start further tasks.
    pub(super) jobs: JobRoom<'a>,
}

/// A reachable worker, which may be full.
pub(super) struct Candidate<'a> {
    pub(super) node: NodeId,
    /// True if the worker is the master's own node, or an external worker that is connected to it.
    is_at_master: bool,
    session: SessionId,
    /// The number of its slots that are taken, including the grants of this placement.
    load: usize,
    offer: &'a WorkerOffer,
    /// The limits for each nesting depth of tasks. `None` unless parent tasks wait at this worker.
    depths: Option<Box<DepthRoom>>,
    pub(super) resource_holders: ResourceHolders<'a>,
    /// The resources that no attempt holds.
    pub(super) free: Resources,
    /// The part of `free` that is not reserved for a waiting task.
    pub(super) spare: Spare<'a>,
    /// The tasks that are kept away from this worker while it tests a suspect, a task that may have killed its earlier
    /// workers.
    pub(super) isolation: Isolation,
    /// True if the worker has returned an attempt without starting it. It gets no task until its next report.
    is_full: bool,
    /// True if the worker has got a task in this placement.
    pub(super) has_new_grant: bool,
    /// The GPUs that this placement has granted.
    pub(super) new_gpus: GpuSet,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(cluster: ClusterView<'a>) -> Self {
        let (workers_with_room, jobs) = (cluster.workers.offers().all().free.len(), cluster.live_tasks.job_room());
        Self { cluster, examined: BTreeMap::new(), workers_with_room, gaps: Vec::new(), may_prefetch: false, jobs }
    }

    pub(super) fn cluster_view(&self) -> ClusterView<'a> {
        self.cluster
    }

    /// Returns false if it is certain that no suitable worker has enough spare resources for these requirements.
    pub(super) fn may_cover(&mut self, requirements: &Requirements) -> bool {
        let (offers, asked) = (self.cluster.workers.offers(), &requirements.resources);
        // The gaps of all workers are checked first, because that rules out most requests. Only then does `narrowest`
        // search for the smallest group that has all suitable workers.
        asked.is_empty()
            || (self.gaps(offers.all()).may_cover(asked)
                && offers.narrowest(requirements).is_some_and(|group| self.gaps(group).may_cover(asked)))
    }

    /// Returns the largest gaps in a group of workers, and computes them if they are not in the cache.
    fn gaps(&mut self, group: &'a OfferGroup) -> &LargestGaps {
        let position = self.gaps.iter().position(|(other, _)| std::ptr::eq(*other, group)).unwrap_or_else(|| {
            // The closure supplies the amounts of the workers that this placement may have changed.
            let gaps =
                group.spare.largest_gaps(|node| self.examined.get(&node).map(|candidate| &candidate.spare.amounts));
            self.gaps.push((group, gaps));
            self.gaps.len() - 1
        });
        &self.gaps[position].1
    }

    /// Reserves resources of a worker for a task, and returns the reserved amounts.
    pub(super) fn earmark(&mut self, node: NodeId, task: (TaskId, &Requirements)) -> Resources {
        self.gaps.clear();
        let (cluster, candidate) = (self.cluster, self.examine(node));
        candidate.spare.earmark(task, node, candidate.offer, cluster)
    }

    /// Returns true if any worker can take another task.
    pub(super) fn has_room(&self) -> bool {
        self.workers_with_room > 0
    }

    /// Returns the offers of some workers that can take a task.
    ///
    /// The caller looks up the ready tasks that match these offers. The lookup uses only a task's type and its *first
    /// label*, the required label whose name sorts first. So one worker for each such pair finds the same tasks as all
    /// workers would.
    pub(super) fn sample_offers(&self) -> Vec<&'a WorkerOffer> {
        let index = self.cluster.workers.offers();
        let has_room = |node: &NodeId| self.examined.get(node).is_none_or(|candidate| candidate.has_room());
        // `needs` has one entry for each pair of task type and first label that ready tasks ask for. More pairs than
        // there are workers with room are not needed for the comparison below.
        let needs: Vec<&Requirements> =
            self.cluster.live_tasks.searched_requirements().take(self.workers_with_room).collect();
        // If there are fewer pairs than free workers, take one free worker for each pair (`free_with_beginning` lists
        // the workers that offer it). Otherwise it is cheaper to take all free workers.
        let sample: BTreeSet<NodeId> = if needs.len() < self.workers_with_room {
            needs
                .into_iter()
                .filter_map(|requirements| index.free_with_beginning(requirements)?.find(has_room))
                .collect()
        } else {
            index.all().free.iter().map(|load_rank| load_rank.node).filter(has_room).collect()
        };
        sample.into_iter().filter_map(|node| index.offer(node)).collect()
    }

    /// Takes a slot of a worker that a [`WorkerSearch`] has returned, and returns its session.
    pub(super) fn take(&mut self, node: NodeId, requirements: &Requirements) -> SessionId {
        self.gaps.clear();
        let candidate = self.examine(node);
        let (had_room, session) = (candidate.has_room(), candidate.session);
        candidate.load += 1;
        candidate.has_new_grant = true;
        if !requirements.resources.is_empty() {
            candidate.free -= &requirements.resources;
            candidate.spare.amounts -= &requirements.resources;
            candidate.resource_holders.take(requirements);
        }
        if let Some(depths) = &mut candidate.depths {
            depths.take(requirements.depth);
        }
        if had_room && !candidate.has_room() {
            self.workers_with_room -= 1;
        }
        session
    }

    /// Returns true if a worker that a [`WorkerSearch`] has returned would only prefetch the task.
    pub(super) fn is_busy(&mut self, node: NodeId) -> bool {
        let candidate = self.examine(node);
        candidate.offer.is_busy_at(candidate.load)
    }

    /// Gives a worker no further tasks, so that a suspect can run there in isolation. `trial` describes that run.
    pub(super) fn close(&mut self, node: NodeId, trial: Trial) {
        if self.cluster.workers.offers().offer(node).is_some() {
            self.workers_with_room -= usize::from(self.examine(node).has_room());
            self.examine(node).isolation.bars_all.get_or_insert(trial);
        }
    }

    /// Lets a worker in the index take one more task, whatever its load. No [`WorkerSearch`] may exist, because its
    /// ranks would be outdated.
    pub(super) fn open_extra_slot(&mut self, node: NodeId) {
        let candidate = self.examine(node);
        let had_room = candidate.has_room();
        // Lower the counted load until one slot appears to be free.
        candidate.load = candidate.load.min(candidate.offer.capacity() as usize - 1);
        self.workers_with_room += usize::from(!had_room && candidate.has_room());
    }

    /// Gives a worker no further suspects.
    pub(super) fn close_to_suspects(&mut self, node: NodeId, trial: Trial) {
        if self.cluster.workers.offers().offer(node).is_some() {
            self.examine(node).isolation.bars_suspects = Some(trial);
        }
    }

    /// Returns the number of workers whose loads were compared.
    #[cfg(test)]
    pub(super) fn compared(&self) -> usize {
        self.examined.len()
    }

    /// Returns true if a worker could take such a task when it is idle.
    pub(super) fn fits(&self, node: NodeId, requirements: &Requirements) -> bool {
        self.check_offer(requirements, node).is_ok()
    }

    /// Returns this placement's record of a worker that is in the index, and creates the record on first use.
    pub(super) fn examine(&mut self, node: NodeId) -> &mut Candidate<'a> {
        let cluster = self.cluster;
        self.examined.entry(node).or_insert_with(|| Box::new(Candidate::new(cluster, node)))
    }
}

impl<'a> Candidate<'a> {
    fn new(cluster: ClusterView<'a>, node: NodeId) -> Self {
        let worker = cluster.workers.get(&node).expect("the index has only known workers");
        let session = worker.session.as_ref().expect("the index has only workers with a session");
        Self {
            node,
            is_at_master: worker.location(node) == cluster.own,
            session: session.session,
            load: worker.ledger.busy_slots(),
            offer: &session.offer,
            depths: DepthRoom::of(worker),
            resource_holders: ResourceHolders::new(&session.offer, &worker.ledger),
            free: session.offer.free_beside(worker.ledger.resources()),
            spare: Spare::of(node, cluster),
            isolation: Isolation::default(),
            is_full: worker.is_full,
            has_new_grant: false,
            new_gpus: GpuSet::NONE,
        }
    }

    /// Returns the load rank of the worker, if it has a free slot.
    pub(super) fn check_slot(&self, may_prefetch: bool) -> Result<LoadRank, Unfit> {
        // `unless` returns this reason as an error if its argument is false.
        Unfit::HANDED_BACK.unless(!self.is_full)?;
        // These are the nesting depths at which the worker accepts no further task.
        let closed_depths = self.depths.as_deref().map(DepthRoom::closed).unwrap_or_default();
        let load_rank = LoadRank::new(self.node, self.load, self.offer, closed_depths, self.is_at_master);
        load_rank.filter(|it| may_prefetch || !it.is_busy).ok_or(Unfit::SLOTS_TAKEN)
    }

    /// Returns an error if the worker does not have the requested resources free.
    pub(super) fn check_resources(&self, asked: &Resources) -> Result<(), Unfit> {
        if self.free.covers(asked) {
            return Ok(());
        }
        // The reason tells whether waiting parents must end before these resources can become free.
        Err(if self.offer.needs_parents_to_end(asked) { Unfit::PARENTS } else { Unfit::IN_USE })
    }

    /// Returns true if the worker can take another task, either in a free slot or as a prefetched one.
    fn has_room(&self) -> bool {
        !self.is_full && self.isolation.bars_all.is_none() && self.load < self.offer.max_load()
    }
}

#[cfg(test)]
mod tests;
