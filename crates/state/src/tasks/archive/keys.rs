//! The idempotency keys of archived tasks. They stay in memory, because a submission cannot wait for a disk.
//!
//! When a task is archived, its record leaves memory. A client may still repeat the submission, and must then get the
//! old task and not a new one. So the key stays in this table until it expires. A client *acknowledges* a task to say
//! that it has received the result.
//!
//! # Invariants
//!
//! * A key that the submitter has chosen lasts until the retention period of its task ends, as if the record had stayed
//!   in memory. As with records, the exception is an acknowledged task in a cluster that has used half of its quota.

use std::sync::Arc;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::Pressure;
use super::index::{Location, Span};
use crate::bounds::{MAX_EXPIRED_PER_COMMAND, check_key};
use crate::digest::Tag;
use crate::table::{Row, Table};
use crate::tasks::definition::once_keys::is_drawn_key;
use crate::tasks::features::acknowledged::SPENT_KEEP;
use crate::tasks::{Delivery, Record, Tasks};
use crate::types::{ClusterTime, TaskId};

/// The keys, by their tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ArchivedKeys {
    pub(super) rows: Table<ArchivedKey>,
    /// The tasks, ordered by the expiry of their keys.
    expiring: OrdSet<(ClusterTime, TaskId)>,
}

/// The key of one archived task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchivedKey {
    key: Arc<str>,
    until: ClusterTime,
    delivery: Delivery,
}

impl ArchivedKeys {
    pub(super) fn bytes(&self) -> u64 {
        self.rows.bytes()
    }

    pub(super) fn digest(&self) -> u64 {
        self.rows.digest()
    }

    pub(super) fn next_time(&self) -> Option<ClusterTime> {
        self.expiring.get_min().map(|(until, _)| *until)
    }
}

impl Tasks {
    /// Keeps the idempotency key of a record that has just been removed, until `until`.
    ///
    /// In two cases, the key lasts at most as long as a duplicate submission may be in flight (`SPENT_KEEP`). The first
    /// is a key that a client library has generated at random (`is_drawn_key`). The second is an at-least-once task
    /// with `may_free_early`, which the caller sets if the task is acknowledged and memory is short.
    pub(super) fn keep_archived_key(
        &mut self,
        record: &Record,
        until: ClusterTime,
        may_free_early: bool,
        now: ClusterTime,
    ) {
        // `taken_key` is the task's key, unless the key has been freed already.
        let (Some(key), spec) = (record.taken_key(), record.spec()) else { return };
        let is_brief = is_drawn_key(key, &spec.kind) || (may_free_early && spec.delivery == Delivery::AtLeastOnce);
        let until = if is_brief { until.min(now + SPENT_KEEP) } else { until };
        if until > now {
            self.add_archived_key(record.id(), ArchivedKey { key: key.into(), until, delivery: spec.delivery });
        }
    }

    /// Stores a key, and reserves it in the index that submissions consult. Returns false if it is invalid or in use.
    pub(super) fn add_archived_key(&mut self, task: TaskId, row: ArchivedKey) -> bool {
        let keys = &mut self.archive.keys;
        if self.records.once_keys().contains_key(&row.key)
            || keys.rows.contains_key(&task)
            || check_key(&row.key).is_err()
        {
            return false;
        }
        self.records.take_key(row.key.clone(), task);
        keys.expiring.insert((row.until, task));
        keys.rows.insert(&task, row);
        true
    }

    pub(super) fn free_archived_key(&mut self, task: TaskId) {
        if let Some(row) = self.archive.keys.rows.remove(&task) {
            self.archive.keys.expiring.remove(&(row.until, task));
            self.records.free_key(&row.key);
            self.work_hashes.remove(&task);
        }
    }

    /// Frees a limited number of the keys that expire at `time` or earlier.
    pub(super) fn expire_archived_keys(&mut self, time: ClusterTime) {
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            let Some(&(_, task)) = self.archive.keys.expiring.get_min().filter(|(until, _)| *until <= time) else {
                break;
            };
            self.free_archived_key(task);
        }
    }

    /// Acknowledges an archived task. Returns false if it is not archived, or was acknowledged before.
    pub(in crate::tasks) fn acknowledge_archived(&mut self, task: TaskId, pressure: Pressure) -> bool {
        let catalog = &mut self.archive.catalog;
        let Some(location) = catalog.index.get(task).filter(|location| !location.is_acknowledged) else { return false };
        // The catalog's index maps each archived task to its `Location`: its bundle, and whether it is acknowledged. It
        // stores consecutive ids with the same location as one `Span`. This replaces the location of a single task.
        catalog.edit_spans(location.bundle, |index| {
            index.remove(Span::of(task, location));
            index.insert(Span::of(task, Location { is_acknowledged: true, ..location }));
        });
        // If memory is short, the key of an at-least-once task expires early, as in `keep_archived_key`.
        let row = self.archive.keys.rows.get(&task).filter(|row| row.delivery == Delivery::AtLeastOnce);
        if let Some(row) = row.filter(|row| self.lacks_room_for_key(&row.key, pressure)).cloned() {
            let (keys, until) = (&mut self.archive.keys, row.until.min(pressure.now + SPENT_KEEP));
            keys.expiring.remove(&(row.until, task));
            keys.expiring.insert((until, task));
            keys.rows.insert(&task, ArchivedKey { until, ..row });
        }
        true
    }
}

impl Row for ArchivedKey {
    type Key = TaskId;

    const TAG: Tag = Tag::ArchivedKey;

    fn weight(&self, _: &TaskId) -> u64 {
        KEY_BYTES + self.key.len() as u64
    }

    /// The key counts for the quota of its own prefix. That is the team's prefix, because a team's token can use only
    /// keys that begin with it.
    fn name<'a>(&'a self, _: &'a TaskId) -> Option<&'a str> {
        Some(&self.key)
    }
}

/// Memory of a key and its three index entries in addition to its text, in bytes.
const KEY_BYTES: u64 = 192;
