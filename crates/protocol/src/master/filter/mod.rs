//! The filter: it decides whether a worker may get a task, and gives the reason if not.
//!
//! Suppose that a task asks for the label `linux` and 8 CPUs. The master calls `admit` for some workers. One lacks the
//! label, and another has only 4 free CPUs, so each is refused with a reason (an `Unfit`). The remaining workers get a
//! rank, and the best one gets the task. If a user asks why the task waits, `end_of` says what would end each reason,
//! such as the end of the attempts that hold the CPUs.
//!
//! So each rule consists of one line in [`Candidates::admit`], one code in [`Unfit`], and one case in
//! [`Candidates::end_of`]. Read `admit` first. The child modules explain the individual rules.
//!
//! The master assigns ready tasks in passes, called *placements*. `Candidates` is its view of the workers during one
//! placement, and `examine` returns one worker from that view, including the grants that the placement has made so far.
//!
//! # Invariants
//!
//! * Every grant has passed [`Candidates::admit`]. The master's indexes of workers only determine which workers are
//!   checked first.
//! * During one placement, a worker's rank for a request never improves, and a rejected worker stays rejected.

mod blame;
mod declines;
mod depths;
mod earmarks;
mod flapping;
mod isolation;
mod resource_holders;

pub(super) use self::blame::{Blame, Suspicion};
pub(super) use self::depths::{DepthRoom, Depths};
pub(super) use self::earmarks::Spare;
pub(super) use self::flapping::Flapping;
pub(super) use self::isolation::{Isolation, Trial};
pub(super) use self::resource_holders::ResourceHolders;
use super::candidates::Candidates;
use super::ledger::LedgerEntry;
use super::live_tasks::TaskClassRef;
use super::offer_index::LoadRank;
use crate::types::{NodeId, TaskId};
use crate::waits::{Unfit, WaitEnd};
use tenure_state::{GpuSet, Requirements};

/// A request for a worker, on behalf of one task or of a *task class*, a set of tasks that a placement treats alike.
#[derive(Clone, Copy)]
pub(super) struct PlacementRequest<'a> {
    pub(super) class: TaskClassRef<'a>,
    /// The workers and GPUs at which this task and similar tasks have failed.
    pub(super) blame: Blame<'a>,
    pub(super) purpose: GrantPurpose,
}

/// The purpose of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrantPurpose {
    Ordinary,
    /// The task takes the resources of its own earmark. An earmark reserves resources of a worker for a large waiting
    /// task, and *collects* them as other attempts end, until the task fits.
    Collect,
}

/// The position of a worker among those that would take a task. A smaller rank is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WorkerRank {
    /// The evidence that the task would fail at this worker. It is compared before the load.
    pub(super) blame: Suspicion,
    pub(super) load_rank: LoadRank,
}

impl<'a> PlacementRequest<'a> {
    /// Creates an ordinary request. `Blame::new` compares the workers that suit the task, so this returns `None` if no
    /// worker passes [`Candidates::check_offer`]. `known` is a worker that is known to pass, which usually saves a
    /// search.
    pub(super) fn new(class: TaskClassRef<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        Some(Self { class, blame: Blame::new(class, known, candidates)?, purpose: GrantPurpose::Ordinary })
    }

    /// Returns the request of a task whose earmark has collected all its resources.
    pub(super) fn collecting(id: TaskId, requirements: &'a Requirements, candidates: &Candidates<'a>) -> Self {
        let class = candidates.cluster_view().live_tasks.class_ref_of(id, requirements);
        let blame = Blame::collecting(class, candidates);
        // `plain` is the class without the task's failure history, which only `blame` takes into account here.
        Self { class: TaskClassRef::plain(requirements), blame, purpose: GrantPurpose::Collect }
    }
}

impl Candidates<'_> {
    /// Returns the rank of a worker for a task, or the first rule that refuses it.
    pub(super) fn admit(&mut self, task: &PlacementRequest<'_>, node: NodeId) -> Result<WorkerRank, Unfit> {
        let (cluster, requirements) = (self.cluster_view(), task.class.requirements);
        // A worker with an earmark prefetches nothing, so it gets no task beyond its free slots. Such tasks would take
        // every slot that becomes free, and leave none for the earmark's task.
        let may_prefetch = self.may_prefetch && !cluster.workers.earmarks().has(node);

        self.check_offer(requirements, node)?;
        let worker = self.examine(node);
        let load_rank = worker.check_slot(may_prefetch)?;
        // A worker may be running a suspect, a task that may have killed other workers, in isolation.
        worker.isolation.check(task)?;
        // While parents wait at a worker, it keeps capacity for their children. `closed` has the nesting depths at
        // which it therefore accepts no task.
        load_rank.closed.check(requirements)?;
        if !requirements.resources.is_empty() {
            worker.check_resources(&requirements.resources)?;
            // Likewise, the task must leave a margin of resources for these children. `unless` returns its reason as an
            // error if the condition is false.
            Unfit::DEPTH.unless(worker.free.covers(&worker.resource_holders.with_margin(requirements).resources))?;
            // The task must not delay another task that has an earmark at this worker.
            worker.spare.check(task, cluster.now)?;
        }
        // Earlier failures may rule out the worker, or its free GPUs.
        let (blame, _) = task.blame.check(worker)?;
        Ok(WorkerRank { blame, load_rank })
    }

    /// Takes the GPUs on which a task was admitted, if its grant names any. It must precede [`Self::take`], which
    /// counts the grant in the worker's slots and resources.
    pub(super) fn take_gpus(&mut self, node: NodeId, id: TaskId, requirements: &Requirements) -> GpuSet {
        if requirements.resources.gpus == 0 {
            return GpuSet::NONE;
        }
        // The last check of `admit`, `blame.check`, also chooses GPUs, avoiding the ones at which such tasks have
        // failed. `admit` has discarded that choice, so the check is repeated here.
        let blame = Blame::new(self.cluster_view().live_tasks.class_ref_of(id, requirements), Some(node), self);
        let worker = self.examine(node);
        let (_, gpus) = blame.and_then(|blame| blame.check(worker).ok()).unwrap_or_default();
        // Later tasks of this placement must not get the same GPUs.
        worker.new_gpus = worker.new_gpus | gpus;
        gpus
    }

    /// Applies the rules that do not depend on the load of a worker. The main one is that its *offer*, the list of its
    /// task types, labels and resources, must suit the task.
    pub(super) fn check_offer(&self, requirements: &Requirements, node: NodeId) -> Result<(), Unfit> {
        let workers = self.cluster_view().workers;
        if let Some(offer) = workers.offers().offer(node) {
            requirements.check(offer)?;
            // A worker that has declined such a task, or that keeps losing contact, is refused only if another worker
            // can run the task.
            Unfit::DECLINED.unless(!self.cluster_view().is_ruled_out(node, requirements))?;
            Unfit::FLAPPING.unless(!self.cluster_view().is_paused_for(node, requirements))?;
            return Ok(());
        }
        // `offers()` has every reachable worker that offers slots and is not drained, so this worker is refused. The
        // rest only finds the most specific reason.
        if let Some(worker) = workers.get(&node)
            && let Some(session) = &worker.session
        {
            Unfit::check_offer(requirements, &session.offer, workers.is_drained(node, worker))?;
        }
        Err(Unfit::UNREACHABLE)
    }

    /// Returns the time or event at which a reason from [`Self::admit`] stops applying.
    pub(super) fn end_of(&mut self, unfit: Unfit, id: TaskId, task: &PlacementRequest<'_>, node: NodeId) -> WaitEnd {
        let (cluster, requirements) = (self.cluster_view(), task.class.requirements);
        let worker = &cluster.workers[&node];
        // A worker's `ledger` lists its attempts, and `ledger.end_of` describes a wait for those that meet a condition.
        match unfit {
            // The worker reports again, or its session expires.
            Unfit::UNREACHABLE | Unfit::HANDED_BACK => WaitEnd::at(worker.session.as_ref().map(|it| it.deadline)),
            Unfit::FLAPPING => WaitEnd::at(cluster.workers.flapping.paused_until(node)),
            Unfit::SLOTS_TAKEN => worker.ledger.end_of(LedgerEntry::takes_slot),
            Unfit::ISOLATION => self.examine(node).isolation.end(cluster.live_tasks),
            Unfit::DEPTH => depths::end(requirements, &worker.ledger),
            // The task waits for the attempts that hold a resource of which too little is free.
            Unfit::IN_USE | Unfit::PARENTS => {
                let free = &self.examine(node).free;
                let lacking = || requirements.resources.iter().filter(|&(name, asked)| free.get(name) < asked);
                worker.ledger.end_of(|it| {
                    it.has_resources() && lacking().any(|(name, _)| it.requirements.resources.get(name) > 0)
                })
            }
            // The task would delay the owner of an earmark.
            Unfit::EARMARKED | Unfit::NO_TIME_LIMIT => self.examine(node).spare.end(id, task, cluster),
            // The task, or similar tasks, have failed at this worker.
            Unfit::AVOIDED | Unfit::FAILING => task.blame.end(id, self.examine(node)),
            // No end is known, for example because an operator must act.
            _ => WaitEnd::new(),
        }
    }
}
