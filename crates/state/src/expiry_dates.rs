//! The dates at which tokens expire.
//!
//! The record of a token stores its expiry in cluster time, which stands still while the cluster is stopped. A token
//! for one day must not still be valid after the cluster was off for a week, so its expiry is also stored as a
//! wall-clock date. Cluster time, in turn, protects against a wall clock that is behind. A token is valid only while
//! neither has passed.
//!
//! # Invariants
//!
//! * A token that has expired only by the date is valid again if the date is corrected.

use std::time::Duration;

use imbl::OrdMap;

use super::calendar::Now;
use super::digest::{Sum, Tag, fingerprint};
use crate::TokenHash;
use crate::types::{ClusterTime, UnixTime};

/// The expiry dates of the tokens of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ExpiryDates {
    dates: OrdMap<TokenHash, UnixTime>,
    digest: Sum,
}

impl ExpiryDates {
    /// Records the date of a token that ends at this cluster time. Does nothing if the date is not known.
    pub(super) fn set(&mut self, hash: TokenHash, end: ClusterTime, now: Now) {
        if let Some(date) = now.date {
            self.insert(hash, UnixTime(date.0.saturating_add(end.0).saturating_sub(now.time.0)));
        }
    }

    /// Returns the time until a token expires that ends at this cluster time. It is zero if the token has expired.
    pub(super) fn left(&self, hash: &TokenHash, end: ClusterTime, now: Now) -> Duration {
        let dates = self.dates.get(hash).zip(now.date);
        let by_date = dates.map_or(Duration::MAX, |(end, date)| Duration::from_millis(end.0.saturating_sub(date.0)));
        by_date.min(end.since(now.time))
    }

    /// Records a date. Returns false if the token had one.
    pub(super) fn insert(&mut self, hash: TokenHash, date: UnixTime) -> bool {
        let is_new = !self.remove(&hash);
        self.digest.add(fingerprint(Tag::ExpiryDate, &(hash, date)));
        self.dates.insert(hash, date);
        is_new
    }

    /// Removes the date of a token. Returns false if it had none.
    pub(super) fn remove(&mut self, hash: &TokenHash) -> bool {
        let Some(date) = self.dates.remove(hash) else { return false };
        self.digest.remove(fingerprint(Tag::ExpiryDate, &(hash, date)));
        true
    }

    /// Returns the hash of all dates. It is zero if there are none.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all tokens with their dates.
    pub(super) fn into_dates(self) -> impl Iterator<Item = (TokenHash, UnixTime)> {
        self.dates.into_iter()
    }
}
