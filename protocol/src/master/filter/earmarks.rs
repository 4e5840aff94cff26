//! The filter rule for earmarks: a task must not delay another task for which the worker's resources are reserved.
//!
//! Suppose that a large task has reserved a worker's CPUs with an *earmark*. A small task may still start there if it
//! leaves enough for the large one, or if its time limit ends before the large task could start anyway. The module
//! `resources` creates the earmarks.
//!
//! The large task *collects* its resources as running attempts free them, and its earmark is *complete* when all of
//! them are free. A *placement* is one pass in which the master assigns waiting tasks to workers, and the *filter*
//! decides whether a task may go to a given worker.

use super::{GrantPurpose, PlacementRequest};
use crate::master::candidates::ClusterView;
use crate::master::resources::{Booking, Earmark, ResourceForecast, collected_from};
use crate::state::{Requirements, Resources, WorkerOffer};
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};

/// The earmarks of a worker and its *spare* resources, which are neither in use nor reserved, during one placement.
pub(in crate::master) struct Spare<'a> {
    pub(in crate::master) amounts: Resources,
    earmarks: Vec<Earmark>,
    /// The grants of this placement that hold resources.
    placed: Vec<Booking<'a>>,
}

impl<'a> Spare<'a> {
    pub(in crate::master) fn of(node: NodeId, cluster: ClusterView<'a>) -> Self {
        Self {
            amounts: cluster.workers.offers().spare_resources(node).cloned().unwrap_or_default(),
            earmarks: cluster.workers.earmarks().in_force(node, cluster.now).cloned().collect(),
            placed: Vec::new(),
        }
    }

    /// Refuses a task that could delay the owner of an earmark at this worker.
    pub(super) fn check(&self, task: &PlacementRequest<'_>, now: ClusterTime) -> Result<(), Unfit> {
        // `end` is the time at which the task's time limit would expire. If a task has no limit, but would pass with a
        // short one, the refusal is `NO_TIME_LIMIT`, so that its user learns the remedy. The owner of a complete
        // earmark (`Collect`) always passes.
        let passes = |end| self.in_the_way(task.class.requirements, end).next().is_none();
        match task.class.time_limit.map(|limit| now + limit) {
            end if task.purpose == GrantPurpose::Collect || passes(end) => Ok(()),
            None if passes(Some(now)) => Err(Unfit::NO_TIME_LIMIT),
            _ => Err(Unfit::EARMARKED),
        }
    }

    /// Returns what a rejected task waits for: the other tasks that have earmarks at this worker, or the earliest time
    /// by which one of them starts.
    pub(super) fn end(&self, id: TaskId, task: &PlacementRequest<'_>, cluster: ClusterView<'_>) -> WaitEnd {
        let end = task.class.time_limit.map(|limit| cluster.now + limit);
        let starts = self.in_the_way(task.class.requirements, end).filter_map(|earmark| earmark.latest_start);
        let time = starts.min().filter(|&time| time > cluster.now);
        let tasks = self.binding(task.class.requirements).map(|earmark| cluster.workers.earmarks().task_of(earmark));
        let tasks =
            tasks.filter(|other| other.id != id).map(|other| Blocker::new(other.id, other.requirements.kind.clone()));
        WaitEnd::after(tasks).or_at(time)
    }

    /// Counts a grant of this placement against the earmarks.
    pub(in crate::master) fn book(&mut self, booking: Booking<'a>) {
        self.earmarks.iter_mut().for_each(|earmark| earmark.count(booking));
        self.placed.push(booking);
    }

    /// Returns true if a task with the requirements `next` would take a resource that the waiting task `id` needs to
    /// collect. A resource that an older task has earmarked does not count, because `id` could not earmark it anyway
    /// (M9 in `docs/internals/rules.md`).
    pub(in crate::master) fn is_contested(
        &self,
        free: &Resources,
        (id, requirements): (TaskId, &Requirements),
        next: &Requirements,
    ) -> bool {
        // The free resources without the amounts that earmarks have reserved (`kept`).
        let mut unreserved = free.clone();
        self.binding(next).for_each(|earmark| unreserved -= &earmark.kept);
        collected_from(&unreserved, &requirements.resources).iter().any(|(name, amount)| {
            unreserved.get(name).saturating_sub(amount) < next.resources.get(name)
                && self.binding(next).all(|earmark| id < earmark.task || earmark.kept.get(name) == 0)
        })
    }

    /// Reserves resources of a worker for a task, and returns the reserved amounts.
    pub(in crate::master) fn earmark(
        &mut self,
        (id, requirements): (TaskId, &Requirements),
        node: NodeId,
        offer: &WorkerOffer,
        cluster: ClusterView<'_>,
    ) -> Resources {
        let (mut earmark, forecast) = (
            Earmark::new(id, Resources::default()),
            ResourceForecast::new(offer, &cluster.workers[&node].ledger, &self.placed),
        );
        earmark.update(&requirements.resources, &self.earmarks, &forecast);
        // Only tasks with a time limit may borrow earmarked resources. Until such a task appears, they do not count as
        // spare.
        if !cluster.workers.earmarks().are_spare {
            earmark.withhold(&mut self.amounts);
        }
        let kept = earmark.kept.clone();
        self.earmarks.push(earmark);
        kept
    }

    /// Returns the earmarks that such a task must respect. Some earmarks do not apply to child tasks.
    fn binding(&self, requirements: &Requirements) -> impl Iterator<Item = &Earmark> {
        self.earmarks.iter().filter(move |earmark| earmark.binds(requirements.depth))
    }

    /// Returns the earmarks that such a task could delay, if it runs until `end`.
    fn in_the_way(&self, requirements: &Requirements, end: Option<ClusterTime>) -> impl Iterator<Item = &Earmark> {
        self.binding(requirements).filter(move |earmark| !earmark.lets_pass((end, &requirements.resources)))
    }
}
