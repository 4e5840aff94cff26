//! The ledger of one worker: an entry for each attempt that it has or is about to get.
//!
//! The master computes a worker's load from its ledger. An entry is added as soon as a grant is proposed, so the next
//! placement does not use the same slot again while that grant is still in flight through the log.
//!
//! | stage | meaning | takes a slot | holds resources |
//! |---|---|---|---|
//! | expected | an early grant is in flight | yes | yes |
//! | reserved | an ordinary grant is in flight | yes | yes |
//! | running | the grant is applied | yes | yes |
//! | finishing | the result is in flight | no | no |
//! | stopping | the attempt has lost its grant, and may still run | no | yes |
//!
//! An *early grant* is in the same log entry that records the task. Until that log entry is applied, the task has no
//! id, and a *ticket* identifies it. The stage `reserved` has nothing to do with the reservation of resources for a
//! waiting task (an earmark).
//!
//! In this file, an *entry* is an entry of the ledger, unless it is called a log entry.
//!
//! # Invariants
//!
//! * The sums follow from the entries. Only [`Sums::add`] and [`Sums::subtract`] change them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::order::ShareChange;
use crate::types::{ClusterTime, Fence, JobId, TaskId};
use crate::waits::{Blocker, WaitEnd};
use tenure_state::{Depth, GpuSet, LiveTask, Requirements, Resources, Ticket};

/// The entries of one worker, and their sums.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct WorkerLedger {
    entries: BTreeMap<LedgerKey, Box<LedgerEntry>>,
    sums: Sums,
}

/// The sums over the entries of a ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Sums {
    /// The number of entries in each stage.
    stages: [usize; LedgerStage::Stopping as usize + 1],
    slots: SlotsByDepth,
    /// The changes that have not been added to the tenants' shares yet. `None` until the first call of `report`.
    unreported: Option<Vec<ShareChange>>,
    resources: Resources,
}

/// The number of taken slots for each nesting depth of tasks. Failure hooks have their own depth, the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SlotsByDepth(pub(super) [usize; Depth::HOOK.index() + 1]);

impl Default for SlotsByDepth {
    fn default() -> Self {
        Self([0; _])
    }
}

/// The key of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum LedgerKey {
    /// An attempt whose grant was applied, by its fencing token.
    Attempt(Fence),
    /// A grant in flight.
    Reserved(TaskId),
    /// An early grant in flight.
    Ticket(Ticket),
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LedgerEntry {
    pub(super) stage: LedgerStage,
    /// `None` for an early grant, whose task has only a ticket and no id yet.
    pub(super) task: Option<TaskId>,
    /// The kind, tenant, job, depth and resources. If the attempt began to stop under an earlier master, only its
    /// resources are known.
    pub(super) requirements: Requirements,
    /// The GPUs that its grant names.
    pub(super) gpus: GpuSet,
    /// The time of the grant, or of its proposal.
    pub(super) since: ClusterTime,
    /// The time limit. For a task without resources, it is known only after the grant is applied.
    pub(super) limit: Option<Duration>,
}

/// The stage of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum LedgerStage {
    /// An early grant is in flight through the log, and the task has no id yet.
    Expected,
    /// A grant is in flight through the log.
    Reserved,
    Running,
    /// The attempt still has its grant, but its result is proposed.
    Finishing,
    /// The attempt has lost its grant, and may still run.
    Stopping,
}

impl WorkerLedger {
    /// Adds an entry, or replaces it.
    pub(super) fn insert(&mut self, key: LedgerKey, entry: impl Into<Box<LedgerEntry>>) {
        let entry = entry.into();
        self.sums.add(&entry);
        if let Some(replaced) = self.entries.insert(key, entry) {
            self.sums.subtract(&replaced);
        }
    }

    pub(super) fn remove(&mut self, key: LedgerKey) -> Option<Box<LedgerEntry>> {
        self.entries.remove(&key).inspect(|entry| self.sums.subtract(entry))
    }

    /// Moves an attempt to another stage.
    pub(super) fn advance(&mut self, fence: Fence, stage: LedgerStage) {
        if let Some(entry) = self.entries.get_mut(&LedgerKey::Attempt(fence)) {
            self.sums.subtract(entry);
            entry.stage = stage;
            self.sums.add(entry);
        }
    }

    /// Removes the grants in flight, and returns the ids of their tasks. Early grants have no id.
    pub(super) fn drop_in_flight(&mut self) -> Vec<TaskId> {
        let in_flight_keys: Vec<_> =
            self.entries.keys().copied().filter(|it| !matches!(it, LedgerKey::Attempt(_))).collect();
        in_flight_keys.into_iter().filter_map(|key| self.remove(key)?.task).collect()
    }

    /// Returns all entries, the oldest attempt first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &LedgerEntry> {
        self.entries.values().map(Box::as_ref)
    }

    pub(super) fn stage(&self, fence: Fence) -> Option<LedgerStage> {
        self.entries.get(&LedgerKey::Attempt(fence)).map(|entry| entry.stage)
    }

    /// Returns the task that is granted with this fence.
    pub(super) fn granted(&self, fence: Fence) -> Option<TaskId> {
        self.entries.get(&LedgerKey::Attempt(fence)).filter(|entry| entry.is_granted())?.task
    }

    /// Returns the grants, in the order of their fences.
    pub(super) fn grants(&self) -> impl Iterator<Item = (Fence, TaskId)> {
        self.entries.iter().filter_map(|(key, entry)| match *key {
            LedgerKey::Attempt(fence) if entry.is_granted() => Some((fence, entry.task?)),
            _ => None,
        })
    }

    pub(super) fn count(&self, stage: LedgerStage) -> usize {
        self.sums.stages[stage as usize]
    }

    /// Returns the number of grants in flight.
    pub(super) fn in_flight(&self) -> usize {
        self.count(LedgerStage::Expected) + self.count(LedgerStage::Reserved)
    }

    /// Returns the number of grants that the worker has or will have.
    pub(super) fn load(&self) -> usize {
        self.busy_slots() + self.count(LedgerStage::Finishing)
    }

    /// Returns the number of taken slots. Unlike `load`, it omits the finishing attempts.
    pub(super) fn busy_slots(&self) -> usize {
        self.in_flight() + self.count(LedgerStage::Running)
    }

    pub(super) fn slots_by_depth(&self) -> &SlotsByDepth {
        &self.sums.slots
    }

    pub(super) fn resources(&self) -> &Resources {
        &self.sums.resources
    }

    /// Returns the GPUs that are known to be held.
    pub(super) fn gpus(&self) -> GpuSet {
        self.iter().filter(|entry| entry.has_resources()).fold(GpuSet::NONE, |all, entry| all | entry.gpus)
    }

    /// Describes the attempts that match `is_in_the_way`, for the explanation that a task is waiting until they end.
    pub(super) fn end_of(&self, is_in_the_way: impl Fn(&LedgerEntry) -> bool) -> WaitEnd {
        WaitEnd::after(self.iter().filter(|entry| is_in_the_way(entry)).filter_map(LedgerEntry::blocker))
    }

    /// Returns the slots that were taken or freed since the last call, for the sums of each tenant's share of the
    /// cluster. The first call returns all entries.
    pub(super) fn report(&mut self) -> impl Iterator<Item = ShareChange> {
        let all = || self.entries.values().filter_map(|entry| ShareChange::of(entry, true)).collect();
        self.sums.unreported.get_or_insert_with(all).drain(..)
    }
}

impl Sums {
    /// Records a change for the next call of `report`.
    fn note(&mut self, entry: &LedgerEntry, is_added: bool) {
        if let Some(unreported) = &mut self.unreported {
            unreported.extend(ShareChange::of(entry, is_added));
        }
    }

    fn add(&mut self, entry: &LedgerEntry) {
        self.note(entry, true);
        self.stages[entry.stage as usize] += 1;
        self.slots.0[entry.requirements.depth.index()] += usize::from(entry.takes_slot());
        if entry.has_resources() {
            self.resources += &entry.requirements.resources;
        }
    }

    fn subtract(&mut self, entry: &LedgerEntry) {
        self.note(entry, false);
        self.stages[entry.stage as usize] -= 1;
        self.slots.0[entry.requirements.depth.index()] -= usize::from(entry.takes_slot());
        if entry.has_resources() {
            self.resources -= &entry.requirements.resources;
        }
    }
}

impl LedgerEntry {
    /// Returns an entry whose time limit is not known.
    pub(super) fn new(
        stage: LedgerStage,
        task: Option<TaskId>,
        requirements: Requirements,
        since: ClusterTime,
    ) -> Self {
        Self { stage, task, requirements, gpus: GpuSet::NONE, since, limit: None }
    }

    /// Returns the entry for a grant that has been applied. `reserved` is the entry that the grant had while it was in
    /// flight. For a first attempt, that entry is reused, because it has the same requirements.
    pub(super) fn running(task: &LiveTask, since: ClusterTime, reserved: Option<Box<Self>>) -> Box<Self> {
        let mut entry = reserved.filter(|_| task.attempts == 1).unwrap_or_else(|| {
            let requirements = Requirements::of(&task.spec).with_options(&task.options);
            Box::new(Self::new(LedgerStage::Running, Some(task.id), requirements, since))
        });
        (entry.stage, entry.since) = (LedgerStage::Running, since);
        entry.gpus = task.options.gpus_of(task.attempts);
        entry.limit = Some(task.spec.timeout).filter(|limit| !limit.is_zero());
        // Only the depth can change while a grant is in flight.
        entry.requirements.depth = task.options.depth();
        entry
    }

    pub(super) fn is_granted(&self) -> bool {
        matches!(self.stage, LedgerStage::Running | LedgerStage::Finishing)
    }

    pub(super) fn takes_slot(&self) -> bool {
        matches!(self.stage, LedgerStage::Expected | LedgerStage::Reserved | LedgerStage::Running)
    }

    pub(super) fn has_resources(&self) -> bool {
        self.stage != LedgerStage::Finishing && !self.requirements.resources.is_empty()
    }

    pub(super) fn is_member_of(&self, job: JobId) -> bool {
        self.requirements.job == Some(job)
    }

    /// Returns the end of the time limit, counted from the grant.
    pub(super) fn ends_by(&self) -> Option<ClusterTime> {
        self.limit.map(|limit| self.since + limit)
    }

    /// Describes this attempt for a task that waits for its end. Returns `None` for an early grant.
    pub(super) fn blocker(&self) -> Option<Blocker> {
        let mut blocker = Blocker::new(self.task?, self.requirements.kind.clone());
        blocker.ends_by = self.ends_by();
        Some(blocker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sums_follow_the_stage_of_an_attempt() {
        let requirements = Requirements { resources: Resources::from_iter([("gpus", 2)]), ..Requirements::default() };
        let (mut ledger, fence) = (WorkerLedger::default(), Fence(1));
        ledger.insert(
            LedgerKey::Attempt(fence),
            LedgerEntry::new(LedgerStage::Running, Some(TaskId(1)), requirements, ClusterTime(0)),
        );
        for (stage, sums) in
            [(LedgerStage::Running, (1, 1, 2)), (LedgerStage::Finishing, (1, 0, 0)), (LedgerStage::Stopping, (0, 0, 2))]
        {
            ledger.advance(fence, stage);
            assert_eq!((ledger.load(), ledger.busy_slots(), ledger.resources().gpus), sums, "{stage:?}");
            assert_eq!((ledger.grants().count(), ledger.slots_by_depth().0[0]), (sums.0, sums.1), "{stage:?}");
        }
        ledger.remove(LedgerKey::Attempt(fence));
        assert_eq!(ledger, WorkerLedger::default());
    }
}
