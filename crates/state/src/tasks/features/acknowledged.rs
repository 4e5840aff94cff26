//! Acknowledged tasks: finished tasks whose submitter has confirmed that it has received the outcome.
//!
//! Suppose that a client runs an endless stream of tasks. If each record stayed for its whole retention period
//! (`keep`), the records would fill the quota. So the client acknowledges each result that it has used, and these
//! records are evicted early when memory is short.
//!
//! The idempotency key of an evicted record stays for a while, as a **spent key**. A duplicate of the submission may
//! still be in flight, for example at a frozen node, and must not record the task again.
//!
//! `Tasks::acknowledge` puts tasks into the eviction order, and `next_acknowledged` picks the next record to evict.
//! `spend_key` keeps the key of that record, until `forget_spent_key` frees it.
//!
//! A record is *pinned* while another task depends on it. A pinned record is not evicted, even if it is acknowledged.
//!
//! # Invariants
//!
//! * Only acknowledged records are evicted during their retention period: the oldest first, and dead tasks last. If
//!   prefixes have quotas, `life::expiry` chooses the prefix first.
//! * The idempotency key of an at-most-once task lasts for the whole retention period.

use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};

use crate::bounds::{MAX_FORGOTTEN, Quota, check_key, check_size};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::tasks::archive::Pressure;
use crate::tasks::{Delivery, Record, Removal, Tasks};
use crate::types::{ClusterTime, TaskId};
use crate::{Answer, Refused, TaskStage};

/// The acknowledged tasks, and the idempotency keys of the evicted ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::tasks) struct Acknowledged {
    tasks: OrdSet<(EvictionRank, TaskId)>,
    /// The spent keys, by the time at which they expire.
    spent: OrdMap<(ClusterTime, TaskId), Arc<str>>,
    /// Size of the spent keys, in bytes.
    bytes: u64,
    /// The sum of the hashes of all acknowledgements and spent keys.
    digest: Sum,
}

/// The order in which records are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EvictionRank {
    /// The task is done or cancelled.
    DoneOrCancelled,
    /// An operator may want to inspect or replay the task.
    Dead,
    /// A task that depends on this one needs the record, so it is not evicted.
    Pinned,
}

impl EvictionRank {
    const ALL: [Self; 3] = [Self::DoneOrCancelled, Self::Dead, Self::Pinned];

    fn of_stage(stage: TaskStage) -> Self {
        if stage.is_dead() { Self::Dead } else { Self::DoneOrCancelled }
    }

    /// Returns the total size of all data above which records of this rank are evicted, in bytes. Eviction starts at
    /// half of the quota, because below that no request is refused for exceeding its share of the quota.
    fn threshold(self, quota: Quota) -> u64 {
        match self {
            Self::DoneOrCancelled => quota.0 / 2,
            Self::Dead => quota.0 / 4 * 3,
            Self::Pinned => u64::MAX,
        }
    }
}

impl Acknowledged {
    /// Returns true if a task is acknowledged and not pinned.
    pub(in crate::tasks) fn may_evict(&self, id: TaskId, stage: TaskStage) -> bool {
        self.tasks.contains(&(EvictionRank::of_stage(stage), id))
    }

    /// Notes that the record of a task was removed.
    pub(in crate::tasks) fn forget(&mut self, id: TaskId) {
        if self.remove_from_order(id) {
            self.digest.remove(fingerprint(Tag::Acknowledged, &id));
        }
    }

    /// Returns the time at which the first spent key expires.
    pub(in crate::tasks) fn next_time(&self) -> Option<ClusterTime> {
        self.spent.get_min().map(|((end, _), _)| *end)
    }

    pub(in crate::tasks) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(in crate::tasks) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns the records for a snapshot image, in which they come after the stopping attempts.
    pub(in crate::tasks) fn into_items(self) -> impl Iterator<Item = Item> {
        let spent = self.spent.into_iter().map(|((end, id), key)| Item::SpentKey(id, key, end));
        self.tasks.into_iter().map(|(_, id)| Item::Acknowledged(id)).chain(spent)
    }

    /// Removes a task from the eviction order. Returns false if it is not acknowledged.
    fn remove_from_order(&mut self, id: TaskId) -> bool {
        EvictionRank::ALL.into_iter().any(|rank| self.tasks.remove(&(rank, id)).is_some())
    }
}

impl Tasks {
    /// Acknowledges the tasks in the list that have finished and stopped. Answers with the number of new
    /// acknowledgements. `pressure` says how full the cluster is, which decides if an archived task's key ends early.
    pub(crate) fn acknowledge(&mut self, tasks: &[TaskId], pressure: Pressure) -> Result<Answer, Refused> {
        check_size(tasks.len(), MAX_FORGOTTEN)?;
        let new = tasks.iter().filter(|&&id| self.add_acknowledged(id) || self.acknowledge_archived(id, pressure));
        Ok(Answer::Count(new.count() as u64))
    }

    /// Acknowledges one task. Returns false if that was done before, or if its record is missing or still needed. In an
    /// old log, a record may be needed as the only sign that a dead task was replayed (see `replay_marks`).
    pub(in crate::tasks) fn add_acknowledged(&mut self, id: TaskId) -> bool {
        let Some(stage) = self.stage(id).filter(|stage| stage.is_final()) else { return false };
        // `Removal::Drop` is prevented while an attempt is stopping, or while the task is closing or belongs to a job.
        if !self.may_remove(id, Removal::Drop) || self.marks_replay(id) {
            return false;
        }
        let rank = self.rank(id, stage);
        let is_new = self.acknowledged.tasks.insert((rank, id)).is_none();
        if is_new {
            self.acknowledged.digest.add(fingerprint(Tag::Acknowledged, &id));
            self.set_evictable(id, rank != EvictionRank::Pinned);
        }
        is_new
    }

    /// Updates the eviction rank of an acknowledged task, after it was pinned or unpinned.
    pub(in crate::tasks) fn update_eviction_rank(&mut self, id: TaskId) {
        if self.acknowledged.remove_from_order(id) {
            let rank = self.rank(id, self.records[&id].stage());
            self.acknowledged.tasks.insert((rank, id));
            self.set_evictable(id, rank != EvictionRank::Pinned);
        }
    }

    /// Records whether an acknowledged task can be evicted. An evictable record counts against the quota of its prefix
    /// only while it waits for the archive. Its *attachments*, such as steps and checkpoints, stop counting.
    fn set_evictable(&mut self, id: TaskId, is_evictable: bool) {
        self.records.set_evictable(id, is_evictable);
        if is_evictable {
            self.forget_attachments(id);
        }
    }

    /// Returns the acknowledged task that must be evicted next, if any. `others` is the size of all data but tasks, in
    /// bytes.
    pub(in crate::tasks) fn next_acknowledged(&self, quota: Quota, others: u64) -> Option<TaskId> {
        let &(rank, id) = self.acknowledged.tasks.get_min()?;
        // A record that the archive is going to take need not be deleted.
        (self.bytes() + others > rank.threshold(quota) && !self.awaits_archive(id)).then_some(id)
    }

    /// Keeps the idempotency key of a removed record until `end`. Returns false if the key is invalid or in use.
    pub(in crate::tasks) fn add_spent_key(&mut self, id: TaskId, key: Arc<str>, end: ClusterTime) -> bool {
        let is_used = self.records.once_keys().contains_key(&key) || self.acknowledged.spent.contains_key(&(end, id));
        if is_used || check_key(&key).is_err() {
            return false;
        }
        self.acknowledged.bytes += weight(&key);
        self.acknowledged.digest.add(fingerprint(Tag::SpentKey, &(id, &key, end)));
        self.acknowledged.spent.insert((end, id), key.clone());
        // The index of idempotency keys keeps pointing to the task, although its record is gone.
        self.records.take_key(key, id);
        true
    }

    /// Removes the first spent key, if it expires at `time` or earlier. Returns false if there is none.
    pub(crate) fn forget_spent_key(&mut self, time: ClusterTime) -> bool {
        let due = self.acknowledged.spent.get_min().filter(|((end, _), _)| *end <= time);
        let Some(((end, id), key)) = due.cloned() else { return false };
        self.acknowledged.bytes -= weight(&key);
        self.acknowledged.digest.remove(fingerprint(Tag::SpentKey, &(id, &key, end)));
        self.acknowledged.spent.remove(&(end, id));
        self.records.free_key(&key);
        self.work_hashes.remove(&id);
        true
    }

    fn rank(&self, id: TaskId, stage: TaskStage) -> EvictionRank {
        if self.pins.has(id) { EvictionRank::Pinned } else { EvictionRank::of_stage(stage) }
    }

    /// Keeps the idempotency key of an evicted record as a spent key, if the record still had one.
    pub(in crate::tasks) fn spend_key(&mut self, record: &Record, now: ClusterTime) {
        let (Some(key), Some(end)) = (record.taken_key(), record.expires_at()) else { return };
        let end = match record.spec().delivery {
            Delivery::AtMostOnce => end,
            Delivery::AtLeastOnce => end.min(now + SPENT_KEEP),
        };
        self.add_spent_key(record.id(), key.into(), end);
    }
}

/// Returns the memory that a spent key takes, in bytes.
fn weight(key: &str) -> u64 {
    SPENT_BYTES + key.len() as u64
}

/// Memory of a spent key in addition to its text, in bytes.
const SPENT_BYTES: u64 = 112;

/// The lifetime of a spent key of an at-least-once task: twice the minute for which clients retry a submission. If keys
/// stayed for the whole retention period, the keys of an endless job would fill the cluster.
pub(in crate::tasks) const SPENT_KEEP: Duration = Duration::from_mins(2);
