//! The filter rule for earmarks: a task must not delay another task for which the worker's resources are reserved.
//!
//! Suppose that a large task has reserved a worker's CPUs with an *earmark*, and waits until running attempts have
//! freed them. A small task may still start there if it leaves enough for the large one, or if its time limit ends
//! before the large task could start anyway. This is known as backfilling. The module `resources` defines the earmarks.
//!
//! For example, a worker has 8 CPUs, and an attempt uses 4 of them until 10:00 at the latest. A task that needs all 8
//! earmarks the free 4. A task that needs 2 CPUs may then start only if its time limit ends by 10:00.
//!
//! In each *placement*, a pass that assigns waiting tasks to workers, the master describes a worker with a `Spare`.
//! `check` decides whether a task may start at that worker, and `end` explains what a refused task waits for. `book`
//! and `earmark` record the grants and the new earmarks of the pass, so that the following tasks respect them.

use super::{GrantPurpose, PlacementRequest};
use crate::master::candidates::ClusterView;
use crate::master::resources::{Booking, Earmark, ResourceForecast, collected_from};
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};
use tenure_state::{Requirements, Resources, WorkerOffer};

/// The earmarks of a worker and its *spare* resources, which other tasks may be able to use, during one placement.
pub(in crate::master) struct Spare<'a> {
    /// The free resources. They include earmarked ones once the master has seen a task with a time limit, because such
    /// a task may borrow them. `check` then decides whether a particular task may.
    pub(in crate::master) amounts: Resources,
    earmarks: Vec<Earmark>,
    /// The grants of this placement that hold resources, each as the end of its time limit and its amounts.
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
        let delays_nothing = |runs_until| self.in_the_way(task.class.requirements, runs_until).next().is_none();
        match task.class.time_limit.map(|limit| now + limit) {
            // With the purpose `Collect`, the task takes the resources of its own earmark, which are all free.
            runs_until if task.purpose == GrantPurpose::Collect || delays_nothing(runs_until) => Ok(()),
            // The task has no time limit, but would pass with a short one. The reason tells its user this remedy.
            None if delays_nothing(Some(now)) => Err(Unfit::NO_TIME_LIMIT),
            _ => Err(Unfit::EARMARKED),
        }
    }

    /// Returns what a rejected task waits for: the other tasks that have earmarks at this worker, or the earliest time
    /// by which one of them starts.
    pub(super) fn end(&self, id: TaskId, task: &PlacementRequest<'_>, cluster: ClusterView<'_>) -> WaitEnd {
        let runs_until = task.class.time_limit.map(|limit| cluster.now + limit);
        let starts = self.in_the_way(task.class.requirements, runs_until).filter_map(|earmark| earmark.latest_start);
        let next_start = starts.min().filter(|&time| time > cluster.now);

        let owners = self
            .earmarks_to_respect(task.class.requirements)
            .map(|earmark| cluster.workers.earmarks().task_of(earmark));
        let blockers =
            owners.filter(|other| other.id != id).map(|other| Blocker::new(other.id, other.requirements.kind.clone()));
        WaitEnd::after(blockers).or_at(next_start)
    }

    /// Counts a grant of this placement against the earmarks.
    pub(in crate::master) fn book(&mut self, booking: Booking<'a>) {
        self.earmarks.iter_mut().for_each(|earmark| earmark.count(booking));
        self.placed.push(booking);
    }

    /// Returns true if a waiting task competes for a resource with another task, whose requirements are `passing`:
    /// the worker's `free` amount is not enough for both. The master asks this before it lets that other task pass the
    /// waiting one, to decide whether the waiting task needs an earmark.
    ///
    /// A resource that an older task has earmarked does not count, because the waiting task could not earmark it
    /// anyway.
    pub(in crate::master) fn is_contested(
        &self,
        free: &Resources,
        (waiting_id, waiting): (TaskId, &Requirements),
        passing: &Requirements,
    ) -> bool {
        // Only the earmarks that the passing task must respect matter here, since it may use the resources of the rest.
        // Subtract the amounts that they have reserved (`kept`).
        let mut unreserved = free.clone();
        self.earmarks_to_respect(passing).for_each(|earmark| unreserved -= &earmark.kept);

        // An earmark reserves devices first, then memory, then CPUs, each only when the earlier ones are free.
        let waiting_would_reserve = collected_from(&unreserved, &waiting.resources);
        waiting_would_reserve.iter().any(|(name, amount)| {
            let is_too_little_for_both = unreserved.get(name).saturating_sub(amount) < passing.resources.get(name);
            // An older task has a lower id.
            let reserves_for_older = |earmark: &Earmark| earmark.task <= waiting_id && earmark.kept.get(name) != 0;
            is_too_little_for_both && !self.earmarks_to_respect(passing).any(reserves_for_older)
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
        // Work out the amounts to reserve, from the other earmarks and from the forecast of when resources become free.
        earmark.update(&requirements.resources, &self.earmarks, &forecast);
        // `are_spare` says whether `amounts` includes earmarked resources. It is false until the master sees a task
        // with a time limit, since no other task could borrow them.
        if !cluster.workers.earmarks().are_spare {
            earmark.withhold(&mut self.amounts);
        }
        let kept = earmark.kept.clone();
        self.earmarks.push(earmark);
        kept
    }

    /// Returns the earmarks that a task with these requirements must respect. A child task ignores an earmark whose
    /// owner waits for permits or for parents to end, because those parents can end only if their children start.
    fn earmarks_to_respect(&self, requirements: &Requirements) -> impl Iterator<Item = &Earmark> {
        self.earmarks.iter().filter(move |earmark| earmark.binds(requirements.depth))
    }

    /// Returns the earmarks whose owners a task with these requirements could delay, if it runs until `end`.
    fn in_the_way(&self, requirements: &Requirements, end: Option<ClusterTime>) -> impl Iterator<Item = &Earmark> {
        self.earmarks_to_respect(requirements).filter(move |earmark| !earmark.lets_pass((end, &requirements.resources)))
    }
}
