//! The rule of earmarks: a task delays none for which resources are kept. `resources` makes the earmarks.

use super::{Applicant, Purpose};
use crate::master::candidates::Ground;
use crate::master::resources::{Booking, Earmark, Outlook, collected_from};
use crate::state::{Need, Resources, WorkerOffer};
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};

/// The spare resources and the earmarks of a worker, during one placement.
pub(in crate::master) struct Spare<'a> {
    pub(in crate::master) amounts: Resources,
    earmarks: Vec<Earmark>,
    /// The grants with resources of this placement.
    placed: Vec<Booking<'a>>,
}

impl<'a> Spare<'a> {
    pub(in crate::master) fn of(node: NodeId, ground: Ground<'a>) -> Self {
        Self {
            amounts: ground.workers.offers().spare(node).cloned().unwrap_or_default(),
            earmarks: ground.workers.earmarks().in_force(node, ground.now).cloned().collect(),
            placed: Vec::new(),
        }
    }

    pub(super) fn check(&self, task: &Applicant<'_>, now: ClusterTime) -> Result<(), Unfit> {
        let passes = |end| self.in_the_way(task.wish.need, end).next().is_none();
        match task.wish.time_limit.map(|limit| now + limit) {
            end if task.purpose == Purpose::Collect || passes(end) => Ok(()),
            None if passes(Some(now)) => Err(Unfit::NO_TIME_LIMIT),
            _ => Err(Unfit::EARMARKED),
        }
    }

    /// Names the other tasks for which the worker keeps resources, and the time by which a task would have to end.
    pub(super) fn end(&self, id: TaskId, task: &Applicant<'_>, ground: Ground<'_>) -> WaitEnd {
        let end = task.wish.time_limit.map(|limit| ground.now + limit);
        let starts = self.in_the_way(task.wish.need, end).filter_map(|earmark| earmark.latest_start);
        let time = starts.min().filter(|&time| time > ground.now);
        let tasks = self.binding(task.wish.need).map(|earmark| ground.workers.earmarks().task_of(earmark));
        let tasks = tasks.filter(|other| other.id != id).map(|other| Blocker::new(other.id, other.need.kind.clone()));
        WaitEnd { time, ..WaitEnd::after(tasks) }
    }

    /// Counts a grant.
    pub(in crate::master) fn book(&mut self, booking: Booking<'a>) {
        self.earmarks.iter_mut().for_each(|earmark| earmark.count(booking));
        self.placed.push(booking);
    }

    /// Returns true if `next` would take a resource that a task collects, and no older task has earmarked it (M9).
    pub(in crate::master) fn is_contested(&self, free: &Resources, (id, need): (TaskId, &Need), next: &Need) -> bool {
        let mut left = free.clone();
        self.binding(next).for_each(|earmark| left -= &earmark.kept);
        collected_from(&left, &need.resources).iter().any(|(name, amount)| {
            left.get(name).saturating_sub(amount) < next.resources.get(name)
                && self.binding(next).all(|earmark| id < earmark.task || earmark.kept.get(name) == 0)
        })
    }

    /// Keeps resources of a worker for a task, and returns them.
    pub(in crate::master) fn earmark(
        &mut self,
        (id, need): (TaskId, &Need),
        node: NodeId,
        offer: &WorkerOffer,
        ground: Ground<'_>,
    ) -> Resources {
        let (mut earmark, outlook) =
            (Earmark::new(id, Resources::default()), Outlook::new(offer, &ground.workers[&node].ledger, &self.placed));
        earmark.update(&need.resources, &self.earmarks, &outlook);
        if !ground.workers.earmarks().are_spare {
            earmark.withhold(&mut self.amounts);
        }
        let kept = earmark.kept.clone();
        self.earmarks.push(earmark);
        kept
    }

    fn binding(&self, need: &Need) -> impl Iterator<Item = &Earmark> {
        self.earmarks.iter().filter(move |earmark| earmark.binds(need.depth))
    }

    fn in_the_way(&self, need: &Need, end: Option<ClusterTime>) -> impl Iterator<Item = &Earmark> {
        self.binding(need).filter(move |earmark| !earmark.lets_pass((end, &need.resources)))
    }
}
