//! The sizes of task records for each prefix with a quota, and the finished records of each prefix.
//!
//! A team's prefix, such as `photos/`, can have its own quota. A task counts against it if its task type begins with
//! the prefix. This file keeps the sum for each prefix up to date as records change. It also lists the finished records
//! by prefix, so that the state can choose which of them to archive or evict.
//!
//! Follow a task of the type `photos/resize`:
//!
//! 1. While it waits and runs, its record counts in the `sums` of `photos/`.
//! 2. When it is done, it still counts there. If it is worth moving to the archive, it is called a *result*, and is
//!    also listed in `results`.
//! 3. When a client *acknowledges* that it has the outcome, the record may be evicted. That happens only when the whole
//!    cluster is short of memory, and the record should not use up its team's quota until then. So it leaves `sums`. A
//!    result moves to `acknowledged_sums` instead, because it cannot be evicted while it waits for the archive.
//!
//! `sum_of` looks up where a record belongs, by the following table. `PrefixSum::resize` then updates these places with
//! the record's size in bytes, its *weight*.
//!
//! | record | counts in | is listed in |
//! |---|---|---|
//! | a result that is not acknowledged | `sums` | `results` |
//! | any other record of a prefix that cannot be evicted | `sums` | |
//! | an acknowledged result | `acknowledged_sums` | `results`, `evictable_done` |
//! | any other acknowledged record that is done or cancelled | | `evictable_done` |
//! | an acknowledged dead task, or a record that is retained for replay | | `evictable_dead` |

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::Records;
use super::record::Record;
use crate::TaskStage;
use crate::bounds::MIN_KEEP;
use crate::prefix_quotas::PrefixBytes;
use crate::types::{ClusterTime, TaskId};

/// The sums for the prefixes that have a quota.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrefixSizes {
    /// For each prefix, the size of the records that count against its quota.
    sums: PrefixBytes,
    /// The sums of the acknowledged records among `results`. They are not part of `sums`.
    acknowledged_sums: PrefixBytes,
    /// The tasks whose records can be evicted, because they are acknowledged.
    evictable: OrdSet<TaskId>,
    /// The records of these prefixes that could move to the archive.
    results: RecordsByPrefix,
    /// The done and cancelled tasks among `evictable`. Here and in `evictable_dead`, the records without a prefix have
    /// the index after the last prefix.
    evictable_done: RecordsByPrefix,
    /// The dead tasks among `evictable`, and all records that are retained for replay.
    evictable_dead: RecordsByPrefix,
}

/// Some finished records with their sizes (weights), by the index of their prefix in the list of quotas, and in the
/// order of their expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct RecordsByPrefix {
    weights: OrdMap<PrefixPosition, u64>,
    /// The sum of the weights for each index that has records.
    sums: OrdMap<usize, u64>,
}

/// The index of a record's prefix, the time at which it expires, and its task.
type PrefixPosition = (usize, ClusterTime, TaskId);

impl RecordsByPrefix {
    /// Returns the indexes that have records, each with the size of its records in bytes.
    pub(in crate::tasks) fn sums(&self) -> impl Iterator<Item = (usize, u64)> {
        self.sums.iter().map(|(index, bytes)| (*index, *bytes))
    }

    /// Returns the size of the records of one prefix, in bytes.
    pub(in crate::tasks) fn bytes_of(&self, index: usize) -> u64 {
        self.sums.get(&index).copied().unwrap_or(0)
    }

    pub(in crate::tasks) fn tasks_of(&self, index: usize) -> impl Iterator<Item = TaskId> {
        let first_of = |index| (index, ClusterTime(0), TaskId(0));
        self.weights.range(first_of(index)..first_of(index + 1)).map(|((.., task), _)| *task)
    }

    /// Sets the weight of a record. Zero removes it.
    fn set(&mut self, position: PrefixPosition, weight: u64) {
        let before = if weight == 0 { self.weights.remove(&position) } else { self.weights.insert(position, weight) };
        match self.bytes_of(position.0) - before.unwrap_or(0) + weight {
            0 => self.sums.remove(&position.0),
            bytes => self.sums.insert(position.0, bytes),
        };
    }
}

impl Record {
    /// Returns true if this record may move to the archive to free its prefix's quota. A record that expires soon is
    /// not worth archiving, and the member of a job stays as long as its job.
    pub(in crate::tasks) fn is_worth_archiving(&self) -> bool {
        !self.state().stage().is_dead()
            && !self.options.is_retained_for_replay()
            && self.spec().keep > MIN_KEEP
            && self.options.job().is_none()
    }
}

impl PrefixSizes {
    /// Returns the sum and the lists in which a record counts, according to the table at the top of this file.
    pub(super) fn sum_of(&mut self, record: &Record) -> PrefixSum<'_> {
        if self.sums.is_empty() {
            return PrefixSum::default();
        }

        // Find the record's prefix. The records without one are listed under the index after the last prefix. An
        // unfinished task has no expiry, and so is in no list.
        let (kind, no_prefix_index) = (&record.spec().kind, self.sums.len());
        let index = self.sums.index_of(kind);
        let position = record.expires_at().map(|end| (index.unwrap_or(no_prefix_index), end, record.id()));

        // The last row of the table.
        let (is_dead, is_acknowledged) = (record.state().stage().is_dead(), self.evictable.contains(&record.id()));
        if record.options.is_retained_for_replay() || (is_dead && is_acknowledged) {
            return PrefixSum { sum: None, lists: [Some(&mut self.evictable_dead), None], position };
        }

        // The other rows.
        let is_result = index.is_some() && record.is_worth_archiving();
        // An acknowledged record counts only if it could move to the archive, and then in the separate sum.
        let sum = match (is_acknowledged, is_result) {
            (false, _) if index.is_some() => self.sums.get_mut(kind),
            (true, true) => self.acknowledged_sums.get_mut(kind),
            _ => None,
        };
        let lists = [is_result.then_some(&mut self.results), is_acknowledged.then_some(&mut self.evictable_done)];
        PrefixSum { sum, lists, position }
    }

    /// Notes that the record of a task was removed.
    pub(super) fn forget(&mut self, id: TaskId) {
        self.evictable.remove(&id);
    }

    /// Adds a record that does not count yet.
    fn add(&mut self, record: &Record, weight: u64, is_evictable: bool) {
        if is_evictable {
            self.evictable.insert(record.id());
        }
        self.sum_of(record).resize(0, weight);
    }
}

/// The sum and the lists in which one record counts. They are looked up before the record is packed (encoded to save
/// memory), while its fields are readable, and updated afterwards, when its packed size is known.
#[derive(Default)]
pub(super) struct PrefixSum<'a> {
    sum: Option<&'a mut u64>,
    lists: [Option<&'a mut RecordsByPrefix>; 2],
    /// `None` if the task has not finished.
    position: Option<PrefixPosition>,
}

impl PrefixSum<'_> {
    /// Records that the size of the record has changed from `before` to `after` bytes. Zero stands for no record.
    pub(super) fn resize(self, before: u64, after: u64) {
        if let Some(sum) = self.sum {
            *sum = *sum - before + after;
        }
        if let Some(position) = self.position {
            self.lists.into_iter().flatten().for_each(|list| list.set(position, after));
        }
    }
}

impl Records {
    /// Returns, for each prefix, the size of the records that count against its quota.
    pub(in crate::tasks) fn by_prefix(&self) -> &PrefixBytes {
        &self.prefixes.sums
    }

    /// Returns the done and cancelled tasks of the prefixes with a quota that may be worth archiving.
    pub(in crate::tasks) fn results_by_prefix(&self) -> &RecordsByPrefix {
        &self.prefixes.results
    }

    /// Returns the sizes of the acknowledged records among [`Self::results_by_prefix`].
    pub(in crate::tasks) fn acknowledged_results_by_prefix(&self) -> &PrefixBytes {
        &self.prefixes.acknowledged_sums
    }

    /// Returns the acknowledged tasks that are done or cancelled, if any prefix has a quota.
    pub(in crate::tasks) fn evictable_results_by_prefix(&self) -> &RecordsByPrefix {
        &self.prefixes.evictable_done
    }

    /// Returns the acknowledged dead tasks and the records that are retained for replay, if any prefix has a quota.
    pub(in crate::tasks) fn evictable_dead_by_prefix(&self) -> &RecordsByPrefix {
        &self.prefixes.evictable_dead
    }

    /// Returns the kind of a task, if its record counts for a prefix.
    pub(in crate::tasks) fn charged_kind(&self, id: TaskId) -> Option<Arc<str>> {
        let record = self.all.get(&id)?.record();
        let kind = record.spec().kind.as_str();
        let can_be_evicted = record.options.is_retained_for_replay() || self.prefixes.evictable.contains(&id);
        (!can_be_evicted && self.prefixes.sums.get(kind).is_some()).then(|| kind.into())
    }

    /// Recomputes all sums and lists, for this list of prefixes with a quota.
    pub(in crate::tasks) fn count_prefixes(
        &mut self,
        prefixes: &PrefixBytes,
        is_evictable: impl Fn(TaskId, TaskStage) -> bool,
    ) {
        self.prefixes =
            PrefixSizes { sums: prefixes.zeroed(), acknowledged_sums: prefixes.zeroed(), ..PrefixSizes::default() };
        for (id, stored) in self.all.iter().take_while(|_| !prefixes.is_empty()) {
            self.prefixes.add(&stored.record(), stored.weight(self.sizes.weights), is_evictable(*id, stored.stage()));
        }
    }

    /// Records whether the record of an acknowledged task can be evicted.
    pub(in crate::tasks) fn set_evictable(&mut self, id: TaskId, is_evictable: bool) {
        if self.prefixes.sums.is_empty() {
            return;
        }
        let stored = &self.all[&id];
        let (record, weight) = (stored.record(), stored.weight(self.sizes.weights));
        // Take the record out of its present sum and lists, and add it again with the new flag.
        self.prefixes.sum_of(&record).resize(weight, 0);
        self.prefixes.forget(id);
        self.prefixes.add(&record, weight, is_evictable);
    }
}
