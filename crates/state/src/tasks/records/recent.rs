//! A cache of the newest pending records in their unpacked form.
//!
//! The record of a waiting task is stored *packed*, as encoded bytes, to save memory. A grant needs the decoded record.
//! Most tasks are granted soon after their submission, so a decoded *copy* saves decoding and hashing it again.
//!
//! # Invariants
//!
//! * A copy equals its packed record, and has the hashes of its parts.
//! * No rule depends on the presence of a copy. Clones and comparisons of the state leave the copies out.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::record::Record;
use crate::types::TaskId;

/// The copies, by the ids of their tasks.
#[derive(Default)]
pub(super) struct RecentRecords(BTreeMap<TaskId, Arc<Record>>);

impl RecentRecords {
    /// Caches a record unless it is large. The oldest task is evicted if there are too many.
    pub(super) fn insert(&mut self, record: Arc<Record>) {
        if record.weight() <= MAX_WEIGHT {
            self.0.insert(record.id(), record);
        }
        if self.0.len() > MAX_COPIES {
            self.0.pop_first();
        }
    }

    pub(super) fn get(&self, id: TaskId) -> Option<&Record> {
        self.0.get(&id).map(Arc::as_ref)
    }

    pub(super) fn remove(&mut self, id: TaskId) -> Option<Arc<Record>> {
        self.0.remove(&id)
    }
}

impl Clone for RecentRecords {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for RecentRecords {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RecentRecords {}

impl fmt::Debug for RecentRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecentRecords").finish_non_exhaustive()
    }
}

/// The greatest number of copies. It suffices for a submission of a thousand tasks.
const MAX_COPIES: usize = 1024;

/// The greatest size of a copy, in bytes. All copies thus take about 4 MiB at most, which no quota counts.
const MAX_WEIGHT: u64 = 4 * 1024;

impl super::Records {
    /// Compares each copy with its packed record.
    #[inline]
    pub(in crate::tasks) fn assert_copies_are_current(&self) {
        for (id, copy) in &self.recent.0 {
            assert!(self.all[id].is_packed_and_pending(), "the copy of {id} was left behind");
            assert_eq!(**copy, self.all[id].record().rehashed(), "the copy of {id} is stale");
        }
    }
}
