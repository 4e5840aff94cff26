//! A map from prefixes to numbers of bytes. It is looked up by a full name: `photos/cat` finds the entry `photos/`.
//!
//! The quotas of prefixes use it both for the quotas themselves and for the bytes that each part of the state holds
//! under each prefix. These maps have the same prefixes in the same order, so an index that `index_of` finds in one of
//! them is valid in the others.

use std::sync::Arc;

/// A number of bytes for each of some prefixes, in their order. None begins with another. The copy is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PrefixBytes(Arc<Vec<(Arc<str>, u64)>>);

impl PrefixBytes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the same prefixes, each with zero bytes.
    pub(crate) fn zeroed(&self) -> Self {
        Self(Arc::new(self.0.iter().map(|(prefix, _)| (prefix.clone(), 0)).collect()))
    }

    /// Returns the bytes of the prefix with this index, or zero.
    pub(crate) fn at(&self, index: usize) -> u64 {
        self.0.get(index).map_or(0, |(_, bytes)| *bytes)
    }

    /// Returns the prefix with this index.
    pub(super) fn prefix_at(&self, index: usize) -> &str {
        &self.0[index].0
    }

    /// Returns the prefix of this name with its bytes.
    pub(crate) fn get(&self, name: &str) -> Option<(&str, u64)> {
        let (prefix, bytes) = &self.0[self.index_of(name)?];
        Some((&**prefix, *bytes))
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut u64> {
        let index = self.index_of(name)?;
        Some(&mut Arc::make_mut(&mut self.0)[index].1)
    }

    /// Changes the bytes of the prefix of this name, if it has one.
    pub(crate) fn change(&mut self, name: &str, change: impl FnOnce(&mut u64)) {
        if let Some(bytes) = self.get_mut(name) {
            change(bytes);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(prefix, bytes)| (&**prefix, *bytes))
    }

    /// Adds, replaces or removes a prefix, and returns its earlier bytes.
    pub(super) fn set(&mut self, prefix: &str, bytes: Option<u64>) -> Option<u64> {
        let rows = Arc::make_mut(&mut self.0);
        let (index, earlier) = match rows.binary_search_by(|(known, _)| str::cmp(known, prefix)) {
            Ok(index) => (index, Some(rows.remove(index).1)),
            Err(index) => (index, None),
        };
        if let Some(bytes) = bytes {
            rows.insert(index, (prefix.into(), bytes));
        }
        earlier
    }

    /// Returns the index of the prefix of this name.
    pub(crate) fn index_of(&self, name: &str) -> Option<usize> {
        // Only the last prefix that sorts at or before the name can match. Any prefix that sorted between the matching
        // one and the name would begin with the matching one, and no prefix begins with another.
        let index = self.0.partition_point(|(prefix, _)| **prefix <= *name).checked_sub(1)?;
        name.starts_with(&*self.0[index].0).then_some(index)
    }
}
