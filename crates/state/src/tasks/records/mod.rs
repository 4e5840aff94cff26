//! The records of all tasks, with their idempotency keys, counts, sizes and hash.
//!
//! A *record* is the stored form of one task: its definition, its state and its history. To save memory, it is usually
//! *packed*, which means stored in encoded form (`StoredTask::Packed`, as opposed to `StoredTask::Whole`).
//!
//! Beside the records, `Records` keeps sums over them: the number of tasks in each state, their total size, and the sum
//! of their hashes (`digest`). Most of this file keeps these sums correct. For example, assigning a task takes two
//! calls: `open` unpacks the record, and `set_state` changes it, updates all sums, and packs it again if possible.
//!
//! The *weight* of a record is the number of bytes that it counts for, which changes when it is packed or unpacked. To
//! *seal* a record is to update its hash, and the sum of all hashes.
//!
//! The **backlog** consists of the tasks that have not ended, and of finished tasks that are stored only for the
//! minimum time. It grows and shrinks with the load, and has its own limit, separate from the limit of the data that
//! clients want to keep. All records together have a share of the quota (`QuotaShares` in `bounds`).
//!
//! # Invariants
//!
//! * A record changes only through [`Records`], so all sums agree with the records.
//! * An idempotency key is taken at least until the retention period of its task has ended, unless an operator removes
//!   the task.

pub(super) mod counts;
pub(super) mod failure_history;
pub(super) mod prefixes;
mod recent;
pub(super) mod record;
pub(super) mod stored_task;

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use imbl::OrdMap;

use self::counts::{Counts, KindCounts, LiveCounts, Totals};
use self::prefixes::PrefixSizes;
use self::recent::RecentRecords;
use self::record::Record;
use self::stored_task::{StoredTask, Weights};
use crate::digest::Sum;
use crate::migration::Rules;
use crate::types::TaskId;
use crate::{PackedOptions, Refused, TaskState};

/// All records. It is read like a map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Records {
    all: OrdMap<TaskId, StoredTask>,
    /// A cache of the newest pending records in their unpacked form.
    recent: RecentRecords,
    last_id: TaskId,
    /// The idempotency keys that are taken.
    keys: OrdMap<Arc<str>, TaskId>,
    counts: Counts,
    kinds: KindCounts,
    sizes: RecordSizes,
    /// The sizes of the records for each prefix that has a quota.
    prefixes: PrefixSizes,
    digest: Sum,
}

/// Sums of the sizes of records, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordSizes {
    /// The rules for the size of a record, which depend on the cluster version.
    pub(super) weights: Weights,
    /// The records that count for the quota.
    pub(super) charged: u64,
    /// The part of `charged` that is in the backlog.
    pub(super) backlog: u64,
    /// The records that are retained for replay. They are evicted in favour of all other data, so they count for no
    /// quota.
    pub(super) retained: u64,
}

impl Records {
    pub(super) fn last_id(&self) -> TaskId {
        self.last_id
    }

    /// Returns a record, and unpacks it if necessary.
    pub(super) fn read(&self, id: TaskId) -> Option<Cow<'_, Record>> {
        self.recent.get(id).map(Cow::Borrowed).or_else(|| self.all.get(&id).map(StoredTask::record))
    }

    /// Returns the idempotency keys that are taken. A key can outlast the record of its task.
    pub(super) fn once_keys(&self) -> &OrdMap<Arc<str>, TaskId> {
        &self.keys
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns the numbers of the tasks that have not ended, by kind.
    pub(super) fn kinds(&self) -> &OrdMap<Arc<str>, LiveCounts> {
        &self.kinds.0
    }

    pub(super) fn sizes(&self) -> &RecordSizes {
        &self.sizes
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the numbers that cannot be computed from the records.
    pub(super) fn totals(&self) -> Totals {
        let Counts { results_recorded, results_refused, attempts, .. } = self.counts;
        Totals { last_id: self.last_id, results_recorded, results_refused, attempts }
    }

    pub(super) fn restore_totals(&mut self, Totals { last_id, results_recorded, results_refused, attempts }: Totals) {
        self.last_id = last_id;
        self.counts = Counts { results_recorded, results_refused, attempts, ..self.counts };
    }

    /// Marks all ids up to this one as used.
    pub(super) fn advance_to(&mut self, id: TaskId) {
        assert!(id > self.last_id, "a number names one task");
        self.last_id = id;
    }

    /// Adds a record that has no hash yet. Returns false if its idempotency key was taken.
    pub(super) fn add(&mut self, mut record: Record) -> bool {
        record.seal(&mut self.digest);
        self.counts.change(record.state(), |count| *count += 1);
        self.kinds.change(&record.spec().kind, None, record.state().stage());
        let earlier = record.taken_key().and_then(|key| self.keys.insert(key.into(), record.id()));
        self.put(record);
        earlier.is_none()
    }

    /// Returns the record of an unfinished task, unpacked for a change. The change must end with [`Self::set_state`].
    /// `unpacked` is a copy that the caller has already unpacked for reading, if it has one.
    pub(super) fn open(&mut self, id: TaskId, unpacked: Option<Record>) -> Result<&mut Record, Refused> {
        let stored = self.all.get_mut(&id).ok_or(Refused::NotFound)?;
        // Take the unpacked form from the cache or from the caller, and decode the record only if neither has it.
        if stored.is_packed_and_pending() {
            let record = self.recent.remove(id).unwrap_or_else(|| {
                let mut record = unpacked.unwrap_or_else(|| stored.record().into_owned());
                // A decoded record lacks the hashes of its parts, which `seal` needs. `reopen` computes them.
                record.reopen();
                Arc::new(record)
            });
            let (before, after) = (stored.weight(self.sizes.weights), record.weight());
            self.sizes.resize_live(before, after);
            self.prefixes.sum_of(&record).resize(before, after);
            *stored = StoredTask::Whole(record);
        }
        stored.live_mut().ok_or(Refused::Ended)
    }

    /// Replaces the options of an [open](Self::open) record.
    pub(super) fn set_options(&mut self, id: TaskId, options: PackedOptions) {
        let record = self.all.get_mut(&id).and_then(StoredTask::live_mut).expect("the record is open");
        let (before, after) = (record.options.size() as u64, options.size() as u64);
        self.sizes.resize_live(before, after);
        self.prefixes.sum_of(record).resize(before, after);
        record.options = options;
    }

    /// Gives an [open](Self::open) record another state. `on_changed` lets the caller see the changed record and its
    /// old state before the record is packed, and its result is returned.
    pub(super) fn set_state<T>(
        &mut self,
        id: TaskId,
        state: TaskState,
        rules: Rules,
        on_changed: impl FnOnce(&Record, &TaskState) -> T,
    ) -> T {
        // Take the record's old weight out of the sums.
        let stored = self.all.get_mut(&id).expect("only a recorded task moves");
        let before = stored.weight(self.sizes.weights);
        self.sizes.resize_live(before, 0);

        // Change the state, and update the hash and the counts.
        self.counts.attempts += u64::from(matches!(state, TaskState::Assigned { .. }));
        self.counts.results_recorded += u64::from(matches!(state, TaskState::Done { .. }));
        let record = stored.live_mut().expect("a task that has ended stays as it is");
        let old = record.set_state(state, rules);
        record.seal(&mut self.digest);
        self.counts.change(&old, |count| *count -= 1);
        self.counts.change(record.state(), |count| *count += 1);
        self.kinds.change(&record.spec().kind, Some(old.stage()), record.state().stage());
        let result = on_changed(record, &old);

        // Add the new weight, to the totals and to the sum for the prefix of the task's type. The weight is known only
        // after `settle`, which packs the record unless a worker has the task or its content is too large.
        let (account, prefix_sum) = (SizeAccount::of(record), self.prefixes.sum_of(record));
        stored.settle();
        let after = stored.weight(self.sizes.weights);
        self.sizes.add(account, after);
        prefix_sum.resize(before, after);
        result
    }

    /// Changes a record in any way but its state.
    pub(super) fn edit(&mut self, id: TaskId, change: impl FnOnce(&mut Record)) {
        let is_packed = matches!(self.all[&id], StoredTask::Packed(_));
        let mut record = self.take(id);
        if is_packed {
            record.reopen();
        }
        change(&mut record);
        record.seal(&mut self.digest);
        self.put(record);
    }

    /// Removes the record of a finished task, and frees its idempotency key.
    pub(super) fn erase(&mut self, id: TaskId) -> Record {
        let record = self.take(id);
        self.prefixes.forget(id);
        if let Some(key) = record.taken_key() {
            self.free_key(key);
        }
        self.counts.change(record.state(), |count| *count -= 1);
        self.digest.remove(record.digest());
        record
    }

    /// Takes an idempotency key for a task that has no record.
    pub(super) fn take_key(&mut self, key: Arc<str>, id: TaskId) {
        self.keys.insert(key, id);
    }

    pub(super) fn free_key(&mut self, key: &str) {
        self.keys.remove(key);
    }

    pub(super) fn count_refused_result(&mut self) {
        self.counts.results_refused += 1;
    }

    /// Recomputes the sizes of all records by the rules of another cluster version. Does nothing if the rules are the
    /// same.
    pub(super) fn weigh(&mut self, weights: Weights) {
        let old = std::mem::replace(&mut self.sizes.weights, weights);
        // The records of finished tasks have the same size by all rules.
        for stored in self.all.values().take_while(|_| old != weights).filter(|it| !it.stage().is_final()) {
            self.sizes.resize_live(stored.weight(old), stored.weight(weights));
        }
    }

    /// Returns all records in the order of their ids.
    pub(super) fn into_stored(self) -> impl Iterator<Item = StoredTask> {
        self.all.into_iter().map(|(_, stored)| stored)
    }

    /// Stores a record and adds its size. The caller updates the counts and the hash.
    fn put(&mut self, record: Record) {
        let (id, account, prefix_sum) = (record.id(), SizeAccount::of(&record), self.prefixes.sum_of(&record));
        let record = Arc::new(record);
        let stored = StoredTask::from(record.clone());
        if stored.is_packed_and_pending() {
            self.recent.insert(record);
        }
        let weight = stored.weight(self.sizes.weights);
        self.sizes.add(account, weight);
        prefix_sum.resize(0, weight);
        self.all.insert(id, stored);
    }

    /// Removes a record and subtracts its size. The caller updates the counts and the hash.
    fn take(&mut self, id: TaskId) -> Record {
        self.recent.remove(id);
        let stored = self.all.remove(&id).expect("the caller has found it");
        let weight = stored.weight(self.sizes.weights);
        let record = Arc::unwrap_or_clone(stored.into_record());
        self.sizes.change(SizeAccount::of(&record), |sum| *sum -= weight);
        self.prefixes.sum_of(&record).resize(weight, 0);
        record
    }
}

impl Deref for Records {
    type Target = OrdMap<TaskId, StoredTask>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

/// The sums in which a record counts.
#[derive(Clone, Copy)]
enum SizeAccount {
    /// The task is unfinished, or is stored only for the minimum time.
    Backlog,
    /// The task has finished, and is stored for a longer retention period.
    Kept,
    /// The record is retained for replay, beyond its retention period.
    Retained,
}

impl SizeAccount {
    fn of(record: &Record) -> Self {
        if record.is_backlog() {
            Self::Backlog
        } else if record.options.is_retained_for_replay() {
            Self::Retained
        } else {
            Self::Kept
        }
    }
}

impl RecordSizes {
    fn add(&mut self, account: SizeAccount, weight: u64) {
        self.change(account, |sum| *sum += weight);
    }

    /// Changes the size of an unfinished task, which always counts in the backlog.
    fn resize_live(&mut self, before: u64, after: u64) {
        self.change(SizeAccount::Backlog, |sum| *sum = *sum - before + after);
    }

    fn change(&mut self, account: SizeAccount, change: impl Fn(&mut u64)) {
        match account {
            SizeAccount::Backlog => {
                change(&mut self.backlog);
                change(&mut self.charged);
            }
            SizeAccount::Kept => change(&mut self.charged),
            SizeAccount::Retained => change(&mut self.retained),
        }
    }
}
