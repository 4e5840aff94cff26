//! The resources and the GPUs that the attempts of one worker hold.
//!
//! The master counts them, too, but its count can be wrong: a handler may outlast its session, and an offer may shrink
//! while a grant is in flight. So the worker checks each grant. For example, if a grant names a GPU that an old handler
//! still uses, the worker hands the grant back. Its offer, which tells the master what it can run, then lists the GPUs
//! that are in use at that moment as taken, until their handlers return.
//!
//! # Invariants
//!
//! * An attempt holds its allocation until its handler has returned.
//! * An attempt starts only if its amounts are free, and no GPU is in two allocations.

use std::collections::BTreeMap;

use crate::mutants::{Bug, is_on};
use crate::types::{Fence, SessionId};
use tenure_state::{GpuSet, Resources};

/// The part of a worker that one attempt may use. It is empty if the task names no resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Allocation {
    /// The amounts.
    pub resources: Resources,
    /// The ids of its GPUs. `None` if the worker offers none.
    pub gpu_ids: Option<Vec<String>>,
}

/// The allocations that are not empty, each with the session of its attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Allocations(BTreeMap<Fence, (SessionId, Allocation)>);

impl Allocations {
    /// Returns an allocation of these amounts, if they are free at a worker with this capacity and these GPUs. It has
    /// the `named` GPUs, or else the first free ones.
    pub(super) fn find(
        &self,
        resources: Resources,
        named: GpuSet,
        mut capacity: Resources,
        gpu_ids: &[String],
    ) -> Option<Allocation> {
        capacity -= &self.sum(|_, _| true);
        let wanted: Vec<&String> = match named {
            GpuSet::NONE => gpu_ids.iter().collect(),
            _ => named.positions().filter_map(|position| gpu_ids.get(position)).collect(),
        };
        let free: Vec<_> =
            wanted.into_iter().filter(|id| !self.holds(id)).take(resources.gpus as usize).cloned().collect();
        let fits = capacity.covers(&resources) && free.len() as u64 == resources.gpus;
        let gpu_ids = (!gpu_ids.is_empty()).then_some(free);
        (fits || is_on(Bug::TrustsTheGrant)).then_some(Allocation { resources, gpu_ids })
    }

    /// Returns the GPUs among `gpu_ids` that are in use.
    pub(super) fn held(&self, gpu_ids: &[String]) -> GpuSet {
        (0..gpu_ids.len()).filter(|&position| self.holds(&gpu_ids[position])).collect()
    }

    fn holds(&self, gpu_id: &str) -> bool {
        self.0.values().flat_map(|(_, held)| held.gpu_ids.iter().flatten()).any(|held| held == gpu_id)
    }

    pub(super) fn insert(&mut self, fence: Fence, session: SessionId, allocation: &Allocation) {
        if !allocation.resources.is_empty() {
            self.0.insert(fence, (session, allocation.clone()));
        }
    }

    pub(super) fn remove(&mut self, fence: Fence) {
        self.0.remove(&fence);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the attempts that have memory or devices, which they keep even while they wait for other tasks. The
    /// oldest comes first, and each comes with its CPUs.
    pub(super) fn resource_holders(&self) -> impl Iterator<Item = (Fence, u64)> {
        let resource_holders = self.0.iter().filter(|(_, (_, held))| held.resources.has_kept());
        resource_holders.map(|(&fence, (_, held))| (fence, held.resources.cpus))
    }

    /// Returns the amounts of some attempts together.
    pub(super) fn sum(&self, counts: impl Fn(Fence, SessionId) -> bool) -> Resources {
        let counted = self.0.iter().filter(|&(&fence, &(session, _))| counts(fence, session));
        counted.map(|(_, (_, held))| &held.resources).sum()
    }
}
