//! Savepoints: several writes change the keys in place, and are undone if a later one is refused.
//!
//! A transaction needs this, because its writes happen all or none. The alternative would be to write to a copy of the
//! keys. Copying the persistent map is cheap, but the first write to the copy then clones each node of the map on the
//! path to its key. That costs several times as much as the write itself.
//!
//! # Invariants
//!
//! * A write changes only its own key and, if the keys are used as a tree, the paths above it: a write of `a/b` may
//!   also change `a` and the root.

use std::sync::Arc;

use super::{Keys, StoredValue};
use crate::parent_of;

/// The records from before some writes, oldest first. `None` stands for a key that did not exist.
#[derive(Debug, Default)]
pub(super) struct Savepoint(Vec<(Arc<str>, Option<StoredValue>)>);

impl Keys {
    /// Saves all records that a write of this key may change.
    pub(super) fn save(&self, mut key: &str, savepoint: &mut Savepoint) {
        savepoint.0.push(self.record_to_save(key));
        while self.has_tree() && !key.is_empty() {
            key = parent_of(key);
            savepoint.0.push(self.record_to_save(key));
        }
    }

    /// Restores all saved records. The caller drops the changes that the writes have reported.
    pub(super) fn roll_back(&mut self, savepoint: Savepoint) {
        for (key, earlier) in savepoint.0.into_iter().rev() {
            if let Some(StoredValue { value, attributes, .. }) = earlier {
                self.set(key, value, attributes.map(Arc::unwrap_or_clone));
            } else if let Some(added) = self.values.remove(&key) {
                self.forget(&key, &added);
            }
        }
    }

    fn record_to_save(&self, key: &str) -> (Arc<str>, Option<StoredValue>) {
        match self.values.get_key_value(key) {
            Some((key, stored)) => (key.clone(), Some(stored.clone())),
            None => (key.into(), None),
        }
    }
}
