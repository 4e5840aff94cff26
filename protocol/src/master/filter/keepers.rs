//! The rule of keepers: loans open no further parent that would take the memory of the children (M14).
//!
//! A **keeper** is a task with resources that it would keep while it waits. A waiting keeper lends its slot and its
//! processors, but both still count against the other keepers of its depth.

use std::collections::BTreeMap;

use crate::master::worker_state::WorkerState;
use crate::mutants::{Bug, is_on};
use crate::state::{Depth, KeeperRoom, Need};

/// The keepers of one worker, and their bounds.
pub(in crate::master) struct Keepers {
    room: KeeperRoom,
    /// The processors of each keeper.
    by_depth: BTreeMap<Depth, Vec<u64>>,
}

impl Keepers {
    /// Counts the keepers of a worker. Returns `None` at once if none waits there.
    pub(in crate::master) fn of(worker: &WorkerState) -> Option<Box<Self>> {
        let room = worker.session.as_ref()?.offer.keeper_room.filter(|_| !is_on(Bug::LendsToKeepers))?;
        let mut keepers = Box::new(Self { room, by_depth: BTreeMap::new() });
        worker.ledger.iter().filter(|it| it.takes_slot()).for_each(|it| keepers.take(&it.need));
        Some(keepers)
    }

    /// Counts one more attempt.
    pub(in crate::master) fn take(&mut self, need: &Need) {
        if need.resources.has_kept() && need.depth != Depth::MAX {
            self.by_depth.entry(need.depth).or_default().push(need.resources.cpus);
        }
    }

    /// Returns true unless the task is a keeper that would borrow from those of its depth.
    pub(super) fn has_room(&self, need: &Need) -> bool {
        let Some(peers) = self.by_depth.get(&need.depth).filter(|_| need.resources.has_kept()) else { return true };
        // A refused task makes no earmark. So it counts like the smallest peer, or else a stream of these would starve it.
        let cpus = peers.iter().copied().filter(|&cpus| cpus > 0).fold(need.resources.cpus, u64::min);
        let left = peers.iter().copied().fold(self.room.cpus, u64::saturating_sub);
        peers.len() < self.room.slots as usize && cpus <= left
    }
}
