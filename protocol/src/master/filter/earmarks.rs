//! The rule of earmarks: a task takes no resources that are kept for another one. `resources` makes the earmarks.

use super::{Applicant, Purpose};
use crate::master::candidates::Ground;
use crate::master::resources::spare_beside;
use crate::state::{Depth, Resources, WorkerOffer};
use crate::types::{NodeId, TaskId};
use crate::waits::{Blocker, Unfit, WaitEnd};

/// The free resources of a worker that are not earmarked, during one placement.
pub(in crate::master) struct Spare<'a> {
    pub(in crate::master) amounts: Resources,
    /// The amounts of the earmarks behind parents. They are still a part of `amounts`.
    behind_parents: Vec<&'a Resources>,
}

impl<'a> Spare<'a> {
    pub(in crate::master) fn of(node: NodeId, offer: &WorkerOffer, ground: Ground<'a>) -> Self {
        Self {
            amounts: ground.workers.offers().spare(node).cloned().unwrap_or_default(),
            behind_parents: ground.workers.earmarks().behind_parents(node, offer, ground.now),
        }
    }

    pub(super) fn check(&self, task: &Applicant<'_>) -> Result<(), Unfit> {
        let need = task.wish.need;
        let is_exempt = need.resources.is_empty() || task.purpose == Purpose::Collect;
        Unfit::EARMARKED.unless(is_exempt || self.at(need.depth).covers(&need.resources))
    }

    /// Returns the resources that a task of this depth may use.
    pub(in crate::master) fn at(&self, depth: Depth) -> Resources {
        let earmarks = self.behind_parents.iter().copied().filter(|_| depth == Depth::TOP);
        earmarks.fold(self.amounts.clone(), spare_beside)
    }

    /// Keeps resources for a task that has asked for these.
    pub(in crate::master) fn earmark(&mut self, asked: &'a Resources, offer: &WorkerOffer) {
        if offer.needs_parents_to_end(asked) {
            self.behind_parents.push(asked);
        } else {
            self.amounts = spare_beside(std::mem::take(&mut self.amounts), asked);
        }
    }
}

/// Names the other tasks for which a worker keeps resources.
pub(super) fn end(task: TaskId, node: NodeId, ground: Ground<'_>) -> WaitEnd {
    let others = ground.workers.earmarks().tasks_at(node).filter(|other| other.id != task);
    WaitEnd::after(others.map(|other| Blocker::new(other.id, other.need.kind.clone())))
}
