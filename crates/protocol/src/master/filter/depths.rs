//! The filter rule for depths: while parents wait at a worker, it accepts a limited number of tasks of each depth.
//!
//! Suppose that a worker has four slots, and that four attempts there wait for their child tasks. These *waiting
//! parents* lend their slots, so that the children can run. If further parents took the lent slots and waited, too, the
//! number of open attempts on the worker would grow without a bound.
//!
//! The *depth* of a task is its nesting level. A task without a parent has `Depth::TOP`, and a child is one level
//! deeper than its parent. A waiting parent still counts against the limit of its own depth. Its slot can therefore go
//! to a child but not to the next parent, and the number of open attempts on a worker is at most its slots times the
//! number of depths. A depth is *closed* if the worker accepts no further task of that depth.
//!
//! No child starves: it competes only with attempts of its own depth, and these either run or wait for deeper tasks.
//! [`Depth::MAX`] has no limit, because deeper tasks have that depth, too, so its tasks wait for each other.

use crate::master::ledger::{SlotsByDepth, WorkerLedger};
use crate::master::worker_state::WorkerState;
use crate::mutants::{Bug, is_on};
use crate::waits::{Unfit, WaitEnd};
use tenure_state::{Depth, Nesting, Requirements};

/// The number of one worker's attempts at each depth, and the worker's limits for them.
pub(in crate::master) struct DepthRoom {
    /// The limits from the worker's offer: the most attempts of one depth, and the shallowest depth that it accepts.
    nesting: Nesting,
    /// The number of attempts at each depth.
    loads: SlotsByDepth,
}

/// A set of depths, with one bit for each. In the derived order, a set is less than its supersets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::master) struct Depths(u64);

impl DepthRoom {
    /// Counts the attempts of a worker. Returns `None` if no parent waits there, because its offer then has no limits
    /// for depths.
    pub(in crate::master) fn of(worker: &WorkerState) -> Option<Box<Self>> {
        Some(Box::new(Self {
            nesting: worker.session.as_ref()?.offer.nesting?,
            loads: *worker.ledger.slots_by_depth(),
        }))
    }

    /// Counts one more attempt.
    pub(in crate::master) fn take(&mut self, depth: Depth) {
        self.loads.0[depth.index()] += 1;
    }

    /// Returns the depths at which the worker accepts no further task.
    pub(in crate::master) fn closed(&self) -> Depths {
        let Nesting { per_depth, min_depth, .. } = self.nesting;
        let per_depth = if is_on(Bug::IgnoresDepths) { u32::MAX } else { per_depth };
        let min_depth = if min_depth > Depth::TOP && is_on(Bug::EndsWithoutChildren) { Depth::MAX } else { min_depth };

        // A depth is closed if it is at its limit, or shallower than `min_depth`. A worker that is shutting down sets
        // `min_depth` so that it gets only children. Failure hooks have a special depth of their own, which `as_parent`
        // maps to `TOP`, so such a worker refuses them like other tasks without a parent.
        let is_closed = |it: &Depth| it.as_parent() < min_depth || self.loads.0[it.index()] >= per_depth as usize;
        // `bounded` yields all depths except `MAX`.
        Depths(Depth::bounded().filter(is_closed).map(|depth| 1_u64 << depth.index()).sum())
    }
}

impl WorkerState {
    /// Returns true if the worker accepts another task of this depth. If it does not, the task must not earmark the
    /// worker's resources either, because that would block the children of the waiting parents.
    pub(in crate::master) fn has_room_at_depth(&self, requirements: &Requirements) -> bool {
        DepthRoom::of(self).is_none_or(|room| !room.closed().contains(requirements.depth))
    }
}

impl Depths {
    /// Returns the error `Unfit::DEPTH` if the task has one of these depths.
    pub(super) fn check(self, requirements: &Requirements) -> Result<(), Unfit> {
        Unfit::DEPTH.unless(!self.contains(requirements.depth))
    }

    pub(in crate::master) fn contains(self, depth: Depth) -> bool {
        self.0 & (1 << depth.index()) != 0
    }
}

/// Returns the attempts that must end before the worker accepts a task whose depth is closed, to explain why the task
/// waits. They are the attempts of the same depth, and the deeper ones for which these may be waiting.
pub(super) fn end(requirements: &Requirements, ledger: &WorkerLedger) -> WaitEnd {
    ledger.end_of(|holding| holding.takes_slot() && holding.requirements.depth >= requirements.depth)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_is_ending_gets_children_and_no_hooks() {
        let child = Depth::TOP.below();
        for (min_depth, closed) in [(Depth::TOP, [false; 3]), (child, [true, true, false])] {
            let nesting = Nesting { slots: 2, per_depth: 1, min_depth };
            let room = DepthRoom { nesting, loads: SlotsByDepth::default() };
            assert_eq!([Depth::TOP, Depth::HOOK, child].map(|depth| room.closed().contains(depth)), closed);
        }
    }
}
