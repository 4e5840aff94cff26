//! Detects an idempotency key that is used again with another payload.
//!
//! The record of a task has no payload after the task has ended. So the node that recorded a task stores a hash of its
//! payload. It does this for the newest [`MAX`] tasks with an idempotency key. Other tasks are not checked.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use parking_lot::Mutex;
use protocol::TaskId;
use protocol::state::Submitted;

/// The hash of the payload of each task.
#[derive(Default)]
pub(crate) struct PayloadHashes(Mutex<BTreeMap<TaskId, u64>>);

impl PayloadHashes {
    /// Returns true if the task was submitted before with another payload.
    pub(crate) fn differ(&self, submitted: Submitted, payload: &[u8]) -> bool {
        let mut hasher = DefaultHasher::new();
        payload.hash(&mut hasher);
        let hash = hasher.finish();
        let mut known = self.0.lock();
        if !submitted.fresh {
            return known.get(&submitted.task).is_some_and(|first| *first != hash);
        }
        known.insert(submitted.task, hash);
        if known.len() > MAX {
            known.pop_first();
        }
        false
    }
}

/// Maximum number of stored hashes.
const MAX: usize = 10_000;
