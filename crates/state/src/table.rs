//! An ordered map of records that keeps their hash and their sizes up to date.
//!
//! Each part of the replicated state must know its size, which counts against the quotas, and its hash (`digest`), with
//! which replicas can be compared. Computing either from all records would be too slow. So a `Table` adjusts both with
//! each insertion and removal.

use std::ops::Deref;

use imbl::OrdMap;
use serde::Serialize;

use super::digest::{Sum, Tag, fingerprint};
use super::prefix_quotas::{Charged, PrefixBytes};

/// The records of one type. It is read like a map, and changed only as whole records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Table<R: Row> {
    rows: OrdMap<R::Key, R>,
    bytes: u64,
    by_prefix: PrefixBytes,
    digest: Sum,
}

/// A record of a [`Table`].
pub(super) trait Row: Clone + Serialize {
    type Key: Clone + Ord + Serialize + std::fmt::Debug;

    /// The tag that distinguishes the hashes of these records from all others.
    const TAG: Tag;

    /// Returns the size that the record and its key count for, in bytes.
    fn weight(&self, key: &Self::Key) -> u64;

    /// Returns the name under which the record counts for the quota of a prefix, if it does.
    fn name<'a>(&'a self, _: &'a Self::Key) -> Option<&'a str> {
        None
    }
}

impl<R: Row> Table<R> {
    /// Adds a record, and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: &R::Key, row: R) -> Option<R> {
        self.bytes += row.weight(key);
        if let Some(name) = row.name(key) {
            self.by_prefix.change(name, |sum| *sum += row.weight(key));
        }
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
        if let Some(name) = row.name(key) {
            self.by_prefix.change(name, |sum| *sum -= row.weight(key));
        }
        self.digest.remove(fingerprint(R::TAG, &(key, row)));
    }
}

impl<R: Row> Charged for Table<R> {
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.by_prefix = prefixes.zeroed();
        for (key, row) in &self.rows {
            if let Some(name) = row.name(key) {
                self.by_prefix.change(name, |sum| *sum += row.weight(key));
            }
        }
    }

    fn taken_by(&self, index: usize) -> u64 {
        self.by_prefix.at(index)
    }
}

impl<R: Row> Default for Table<R> {
    fn default() -> Self {
        Self { rows: OrdMap::new(), bytes: 0, by_prefix: PrefixBytes::default(), digest: Sum::default() }
    }
}

impl<R: Row> Deref for Table<R> {
    type Target = OrdMap<R::Key, R>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}
