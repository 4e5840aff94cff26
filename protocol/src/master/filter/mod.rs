//! The filter: it decides if a worker gets a task, and otherwise gives the reason.
//!
//! A rule is one line in [`Candidates::admit`], one code in [`Unfit`], and the end of its reason in
//! [`Candidates::end_of`].
//!
//! # Invariants
//!
//! * Every grant has passed [`Candidates::admit`]. The indexes only choose which workers are asked first.
//! * During one placement, a worker's rank for an applicant never improves, and a refusal stays.

mod blame;
mod depths;
mod earmarks;
mod isolation;
mod keepers;

pub(super) use self::blame::{Blame, Suspicion};
pub(super) use self::depths::{DepthRoom, Depths};
pub(super) use self::earmarks::Spare;
pub(super) use self::isolation::{Isolation, Trial};
pub(super) use self::keepers::Keepers;
use super::candidates::Candidates;
use super::ledger::Holding;
use super::live_tasks::Wish;
use super::offer_index::Standing;
use crate::state::{GpuSet, Need};
use crate::types::{NodeId, TaskId};
use crate::waits::{Unfit, WaitEnd};

/// A task that asks for a worker, or all tasks of one demand.
#[derive(Clone, Copy)]
pub(super) struct Applicant<'a> {
    pub(super) wish: Wish<'a>,
    pub(super) blame: Blame<'a>,
    pub(super) purpose: Purpose,
}

/// The purpose of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Ordinary,
    /// The task takes the resources that its earmark has collected.
    Collect,
}

/// The position of a worker among those that would take a task. The least one is the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) blame: Suspicion,
    pub(super) standing: Standing,
}

impl<'a> Applicant<'a> {
    /// Returns `None` if no worker passes [`Candidates::check_offer`]. `known` does, and usually spares a search.
    pub(super) fn new(wish: Wish<'a>, known: Option<NodeId>, candidates: &Candidates<'a>) -> Option<Self> {
        Some(Self { wish, blame: Blame::new(wish, known, candidates)?, purpose: Purpose::Ordinary })
    }

    /// Returns a task whose earmark is complete.
    pub(super) fn collecting(id: TaskId, need: &'a Need, candidates: &Candidates<'a>) -> Self {
        let wish = candidates.ground().live_tasks.wish_of(id, need);
        let blame = Blame::collecting(wish, candidates);
        Self { wish: Wish::plain(need), blame, purpose: Purpose::Collect }
    }
}

impl Candidates<'_> {
    /// Returns the rank of a worker for a task, or the first rule that refuses it.
    pub(super) fn admit(&mut self, task: &Applicant<'_>, node: NodeId) -> Result<Rank, Unfit> {
        let (ground, need) = (self.ground(), task.wish.need);
        // Prefetched tasks would take every slot that becomes free.
        let may_prefetch = self.may_prefetch && !ground.workers.earmarks().has(node);

        self.check_offer(need, node)?;
        let worker = self.meet(node);
        let standing = worker.check_slot(&need.kind, may_prefetch)?;
        worker.isolation.check(task)?;
        standing.closed.check(need)?;
        if !need.resources.is_empty() {
            worker.check_resources(&need.resources)?;
            Unfit::DEPTH.unless(worker.free.covers(&worker.keepers.with_margin(need).resources))?;
            worker.spare.check(task, ground.now)?;
        }
        let (blame, _) = task.blame.check(worker)?;
        Ok(Rank { blame, standing })
    }

    /// Takes the GPUs on which a task was admitted, if its grant names any. It must precede [`Self::take`].
    pub(super) fn take_gpus(&mut self, node: NodeId, id: TaskId, need: &Need) -> GpuSet {
        if need.resources.gpus == 0 {
            return GpuSet::NONE;
        }
        let blame = Blame::new(self.ground().live_tasks.wish_of(id, need), Some(node), self);
        let worker = self.meet(node);
        let (_, gpus) = blame.and_then(|blame| blame.check(worker).ok()).unwrap_or_default();
        worker.new_gpus = worker.new_gpus | gpus;
        gpus
    }

    /// Applies the rules that do not depend on the load of a worker.
    pub(super) fn check_offer(&self, need: &Need, node: NodeId) -> Result<(), Unfit> {
        let workers = self.ground().workers;
        if let Some(offer) = workers.offers().offer(node) {
            need.check(offer)?;
            return Unfit::SLOTS_TAKEN.unless(!self.skips_shared || offer.shares.is_empty());
        }
        // The index has every reachable worker that offers slots and is not drained.
        if let Some(worker) = workers.get(&node)
            && let Some(session) = &worker.session
        {
            Unfit::check_offer(need, &session.offer, workers.is_drained(node, worker))?;
        }
        Err(Unfit::UNREACHABLE)
    }

    /// Returns the end of a reason that [`Self::admit`] has given.
    pub(super) fn end_of(&mut self, unfit: Unfit, id: TaskId, task: &Applicant<'_>, node: NodeId) -> WaitEnd {
        let (ground, need) = (self.ground(), task.wish.need);
        let worker = &ground.workers[&node];
        match unfit {
            Unfit::UNREACHABLE | Unfit::HANDED_BACK => WaitEnd::at(worker.session.as_ref().map(|it| it.deadline)),
            Unfit::SLOTS_TAKEN => worker.ledger.end_of(Holding::takes_slot),
            Unfit::ISOLATION => self.meet(node).isolation.end(ground.live_tasks),
            Unfit::DEPTH => depths::end(need, &worker.ledger),
            Unfit::IN_USE | Unfit::PARENTS => {
                let free = &self.meet(node).free;
                let lacking = || need.resources.iter().filter(|&(name, asked)| free.get(name) < asked);
                worker
                    .ledger
                    .end_of(|it| it.has_resources() && lacking().any(|(name, _)| it.need.resources.get(name) > 0))
            }
            Unfit::EARMARKED | Unfit::NO_TIME_LIMIT => self.meet(node).spare.end(id, task, ground),
            Unfit::AVOIDED | Unfit::FAILING => task.blame.end(id, self.meet(node)),
            _ => WaitEnd::new(),
        }
    }
}
