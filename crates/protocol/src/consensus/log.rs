//! The replicated log in memory, with the position up to which it is durable.
//!
//! The log does not hold all entries. A snapshot replaces the old ones, and the *base* is the last entry that was
//! removed in this way. For example, with the base 100 and three entries, the log holds the indexes 101 to 103.
//!
//! # Invariants
//!
//! * Entries follow `base` without a gap. Their epochs and times never decrease.
//! * The base only grows. A snapshot covers all entries up to it.
//! * `durable` never passes the last entry. A truncation lowers it, and entries that are appended there later are
//!   durable only when their own batch is.

use crate::durable::Entry;
use crate::types::{ClusterTime, Epoch, Index, LogId};

/// The replicated log as this node holds it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Log {
    /// The entry before the first one held.
    base: LogId,
    /// The cluster time of the base. Zero for the genesis.
    base_time: ClusterTime,
    entries: Vec<Entry>,
    durable: Index,
}

impl Log {
    /// Creates a log from entries that were read from disk, so all of them are durable.
    pub(super) fn new(base: LogId, entries: Vec<Entry>) -> Self {
        let durable = entries.last().map_or(base.index, |entry| entry.id.index);
        Self { base, base_time: ClusterTime(0), entries, durable }
    }

    /// Creates a log like [`Log::new`], with the cluster time of the base. That time is needed only if the log has no
    /// entries.
    pub(super) fn after(base: LogId, base_time: ClusterTime, entries: Vec<Entry>) -> Self {
        Self { base_time, ..Self::new(base, entries) }
    }

    /// Removes the entries up to `base`, which must be one of them.
    pub(super) fn compact(&mut self, base: LogId) {
        self.base_time = self.time_at(base.index).expect("an entry that is held becomes the base");
        self.entries.drain(..=self.position(base.index));
        self.base = base;
    }

    /// Replaces the beginning of the log by a snapshot that ends at `base`. Keeps the entries after it if
    /// `keeps_suffix` is true. Until the installation itself is on disk, only the log up to `durable` counts as
    /// durable.
    pub(super) fn install(&mut self, base: LogId, base_time: ClusterTime, keeps_suffix: bool, durable: Index) {
        self.entries.retain(|entry| keeps_suffix && entry.id.index > base.index);
        (self.base, self.base_time, self.durable) = (base, base_time, durable);
    }

    /// Adds one entry at the end.
    pub(super) fn push(&mut self, entry: Entry) {
        assert_eq!(entry.id.index, self.last().index.next(), "the log has no gaps");
        assert!(entry.id.epoch >= self.last().epoch, "epochs never decrease along the log");
        assert!(entry.time >= self.last_time(), "time never decreases along the log");
        self.entries.push(entry);
    }

    /// Removes the entry at `from` and all later ones.
    pub(super) fn truncate(&mut self, from: Index) {
        assert!(from > self.base.index, "the base is never truncated");
        self.entries.truncate(self.position(from));
        self.durable = self.durable.min(Index(from.0 - 1));
    }

    /// Notes that the log is durable up to `index`.
    pub(super) fn note_durable(&mut self, index: Index) {
        self.durable = self.durable.max(index);
        assert!(self.durable <= self.last().index, "durable past the end of the log");
    }

    /// Returns the entry before the first one that the log holds.
    pub(super) fn base(&self) -> LogId {
        self.base
    }

    /// Returns the index up to which the log is on this node's disk.
    pub(super) fn durable(&self) -> Index {
        self.durable
    }

    /// Returns the last entry.
    pub(super) fn last(&self) -> LogId {
        self.entries.last().map_or(self.base, |entry| entry.id)
    }

    /// Returns the cluster time of the last entry.
    pub(super) fn last_time(&self) -> ClusterTime {
        self.entries.last().map_or(self.base_time, |entry| entry.time)
    }

    /// Returns the cluster time of the entry at `index`, if the log knows it.
    pub(super) fn time_at(&self, index: Index) -> Option<ClusterTime> {
        if index == self.base.index {
            return Some(self.base_time);
        }
        (index > self.base.index).then(|| self.entries.get(self.position(index)))?.map(|entry| entry.time)
    }

    /// Returns the epoch of the entry at `index`, if the log knows it.
    pub(super) fn epoch_at(&self, index: Index) -> Option<Epoch> {
        if index == self.base.index {
            return Some(self.base.epoch);
        }
        if index < self.base.index {
            return None;
        }
        self.entries.get(self.position(index)).map(|entry| entry.id.epoch)
    }

    /// Returns the epoch and index of the entry at `index`, if the log knows them.
    pub(super) fn id_at(&self, index: Index) -> Option<LogId> {
        self.epoch_at(index).map(|epoch| LogId { epoch, index })
    }

    /// Returns the entries from `from` to `to`, both included, as far as the log holds them.
    pub(super) fn range(&self, from: Index, to: Index) -> &[Entry] {
        if self.entries.is_empty() {
            return &[];
        }
        let start = self.position(from.max(self.base.index.next())).min(self.entries.len());
        let end = if to <= self.base.index { 0 } else { self.position(to.min(self.last().index)) + 1 };
        &self.entries[start..end.max(start)]
    }

    /// Returns the entries from `from` to the end.
    pub(super) fn from(&self, from: Index) -> &[Entry] {
        self.range(from, self.last().index)
    }

    /// Returns the last entry at or before `at` whose epoch is not above `epoch`, or else the base. If another log has
    /// an entry of `epoch` at `at`, the two logs can match at most up to the returned entry. After a rejected append,
    /// the follower and the leader use this to skip many conflicting entries in one step (R2, R6 in
    /// `docs/internals/rules.md`).
    pub(super) fn agreement(&self, at: Index, epoch: Epoch) -> LogId {
        let end = self.position(at.min(self.last().index).max(self.base.index).next());
        let held = self.entries[..end].partition_point(|entry| entry.id.epoch <= epoch);
        held.checked_sub(1).map_or(self.base, |position| self.entries[position].id)
    }

    /// Returns the position in `entries` of the entry at `index`, which must be after the base.
    fn position(&self, index: Index) -> usize {
        usize::try_from(index.0 - self.base.index.0 - 1).expect("the log fits into memory")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable::Payload;

    fn log(epochs: &[u64]) -> Log {
        let mut log = Log::new(LogId { epoch: Epoch(1), index: Index(1) }, Vec::new());
        for (position, epoch) in epochs.iter().enumerate() {
            let id = LogId { epoch: Epoch(*epoch), index: Index(position as u64 + 2) };
            log.push(Entry { id, time: ClusterTime(0), payload: Payload::Noop });
        }
        log
    }

    #[test]
    fn agreement_is_sought_at_or_below_an_epoch() {
        let log = log(&[2, 2, 4, 4, 7]);
        assert_eq!(log.agreement(Index(9), Epoch(9)).index, Index(6));
        assert_eq!(log.agreement(Index(5), Epoch(3)).index, Index(3));
        assert_eq!(log.agreement(Index(4), Epoch(4)).index, Index(4));
        assert_eq!(log.agreement(Index(4), Epoch(1)).index, Index(1));
        assert_eq!(log.agreement(Index(0), Epoch(0)).index, Index(1));
    }

    #[test]
    fn a_truncation_takes_back_what_is_durable() {
        let mut log = log(&[2, 2, 2]);
        log.note_durable(Index(4));
        log.truncate(Index(3));
        assert_eq!((log.durable(), log.last().index), (Index(2), Index(2)));
    }

    #[test]
    fn ranges_are_clipped_to_what_is_held() {
        let log = log(&[2, 2, 2]);
        assert_eq!(log.range(Index(0), Index(9)).len(), 3);
        assert_eq!(log.range(Index(3), Index(3))[0].id.index, Index(3));
        assert!(log.range(Index(3), Index(1)).is_empty());
        assert!(log.range(Index(7), Index(9)).is_empty());
    }
}
