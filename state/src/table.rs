//! An ordered map of records that keeps their hash and their size up to date.

use std::ops::Deref;

use imbl::OrdMap;
use serde::Serialize;

use super::digest::{Sum, Tag, fingerprint};

/// The records of one type. It is read like a map, and changed only as whole records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Table<R: Row> {
    rows: OrdMap<R::Key, R>,
    bytes: u64,
    digest: Sum,
}

/// A record of a [`Table`].
pub(super) trait Row: Clone + Serialize {
    type Key: Clone + Ord + Serialize + std::fmt::Debug;

    const TAG: Tag;

    /// Returns the size that the record and its key count for, in bytes.
    fn weight(&self, key: &Self::Key) -> u64;
}

impl<R: Row> Table<R> {
    /// Adds a record, and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: &R::Key, row: R) -> Option<R> {
        self.bytes += row.weight(key);
        self.digest.add(fingerprint(R::TAG, &(key, &row)));
        self.rows.insert(key.clone(), row).inspect(|old| self.subtract(key, old))
    }

    /// Removes a record, and returns it.
    pub(super) fn remove(&mut self, key: &R::Key) -> Option<R> {
        self.rows.remove(key).inspect(|old| self.subtract(key, old))
    }

    /// Returns the size of all records, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the hash of all records. It is zero if there are none.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all records in order.
    pub(super) fn into_rows(self) -> impl Iterator<Item = (R::Key, R)> {
        self.rows.into_iter()
    }

    fn subtract(&mut self, key: &R::Key, row: &R) {
        self.bytes -= row.weight(key);
        self.digest.remove(fingerprint(R::TAG, &(key, row)));
    }
}

impl<R: Row> Default for Table<R> {
    fn default() -> Self {
        Self { rows: OrdMap::new(), bytes: 0, digest: Sum::default() }
    }
}

impl<R: Row> Deref for Table<R> {
    type Target = OrdMap<R::Key, R>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}
