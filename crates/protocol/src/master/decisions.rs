//! The pending decisions of one type: the master has made them, but the log has not applied or rejected them yet.
//!
//! For example, when a worker reports a result, the master inserts a decision under the task and its fencing token. The
//! decision is *unproposed* until it is *handed out* for a proposal, and it is removed when its entry is applied. If
//! the proposal is dropped, the decision becomes unproposed again.
//!
//! # Invariants
//!
//! * At most one decision per key is pending. In total, at most [`UNDER_WAY_MAX`] decisions with at most [`BYTES_MAX`]
//!   bytes are pending.
//! * A decision is handed out for a proposal once, and again each time that its proposal is dropped.
//! * `take_unproposed` keeps the decisions that are handed out and still pending within [`HANDED_OUT_MAX`] bytes,
//!   except that a single decision may be larger. `take_all_unproposed` ignores this limit.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use crate::replica::WAITING_MAX;

/// Pending decisions by key, and the keys of those that must still be proposed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Decisions<K, V> {
    /// All pending decisions, each with its size in bytes.
    pending: BTreeMap<K, (V, usize)>,
    unproposed: BTreeSet<K>,
    /// The size of all pending decisions, in bytes.
    bytes: usize,
    /// The size of the pending decisions that were handed out, in bytes.
    handed_out_bytes: usize,
}

impl<K: Copy + Ord, V> Decisions<K, V> {
    /// Adds a decision about `key`, unless there is one already or too much is pending. Returns true if it was added.
    pub(super) fn insert(&mut self, key: K, value: V) -> bool {
        self.insert_sized(key, value, 0)
    }

    /// Like [`Self::insert`], for a decision that takes `bytes` bytes in the log.
    pub(super) fn insert_sized(&mut self, key: K, value: V, bytes: usize) -> bool {
        let has_room = self.pending.len() < UNDER_WAY_MAX && (self.bytes == 0 || self.bytes + bytes <= BYTES_MAX);
        match self.pending.entry(key) {
            Entry::Vacant(entry) if has_room => {
                entry.insert((value, bytes));
                self.bytes += bytes;
                self.unproposed.insert(key);
                true
            }
            _ => false,
        }
    }

    /// Removes a decision, because the log has applied or rejected it, or the decision is no longer needed.
    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let was_unproposed = self.unproposed.remove(key);
        let (value, bytes) = self.pending.remove(key)?;
        self.bytes -= bytes;
        if !was_unproposed {
            self.handed_out_bytes -= bytes;
        }
        Some(value)
    }

    /// Marks all decisions to be proposed again.
    pub(super) fn forget_proposals(&mut self) {
        self.unproposed = self.pending.keys().copied().collect();
        self.handed_out_bytes = 0;
    }

    /// Hands out the decisions that must be proposed, up to [`HANDED_OUT_MAX`] bytes in flight.
    pub(super) fn take_unproposed(&mut self) -> impl Iterator<Item = (K, &V)> {
        self.take_unproposed_within(HANDED_OUT_MAX)
    }

    /// Hands out all decisions that must be proposed, whatever their size.
    pub(super) fn take_all_unproposed(&mut self) -> impl Iterator<Item = (K, &V)> {
        self.take_unproposed_within(usize::MAX)
    }

    fn take_unproposed_within(&mut self, limit: usize) -> impl Iterator<Item = (K, &V)> {
        let mut taken = Vec::new();
        while let Some((key, bytes)) = self.next_unproposed(limit) {
            self.unproposed.pop_first();
            self.handed_out_bytes += bytes;
            taken.push(key);
        }
        taken.into_iter().filter_map(|key| self.pending.get(&key).map(|(value, _)| (key, value)))
    }

    /// Returns the decision about `key`.
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.pending.get(key).map(|(value, _)| value)
    }

    /// Returns true if a decision must be proposed and it fits within [`HANDED_OUT_MAX`].
    pub(super) fn has_unproposed(&self) -> bool {
        self.next_unproposed(HANDED_OUT_MAX).is_some()
    }

    /// Returns the key and the size of the next decision to hand out.
    fn next_unproposed(&self, limit: usize) -> Option<(K, usize)> {
        let &key = self.unproposed.first()?;
        let bytes = self.pending.get(&key).map_or(0, |(_, bytes)| *bytes);
        (self.handed_out_bytes == 0 || self.handed_out_bytes + bytes <= limit).then_some((key, bytes))
    }
}

impl<K, V> Default for Decisions<K, V> {
    fn default() -> Self {
        Self { pending: BTreeMap::new(), unproposed: BTreeSet::new(), bytes: 0, handed_out_bytes: 0 }
    }
}

/// The maximum number of pending decisions of one type. A decision that does not fit is made again later, because its
/// cause recurs.
pub(super) const UNDER_WAY_MAX: usize = 1024;

/// The maximum size of the pending decisions of one type in bytes, unless there is only one. They must fit into the
/// replica's batch together with the master's other decisions, because a decision that does not fit there delays all
/// later ones.
pub(super) const BYTES_MAX: usize = WAITING_MAX / 2;

/// The maximum size of decisions of one kind that are in flight through the log, in bytes. It is far below the limit at
/// which proposals are dropped.
pub(super) const HANDED_OUT_MAX: usize = 2 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn unproposed(decisions: &mut Decisions<u64, char>) -> Vec<(u64, char)> {
        decisions.take_unproposed().map(|(key, value)| (key, *value)).collect()
    }

    #[test]
    fn a_decision_is_handed_out_once_and_again_only_when_dropped() {
        let mut decisions = Decisions::default();
        assert!(decisions.insert(1, 'a'));
        assert!(!decisions.insert(1, 'b'));
        assert_eq!(unproposed(&mut decisions), [(1, 'a')]);
        assert_eq!(unproposed(&mut decisions), []);
        decisions.forget_proposals();
        assert_eq!(unproposed(&mut decisions), [(1, 'a')]);
        assert_eq!(decisions.remove(&1), Some('a'));
        assert!(decisions.insert(1, 'b'));
    }

    #[test]
    fn what_was_answered_before_it_was_proposed_is_not_proposed() {
        let mut decisions = Decisions::default();
        decisions.insert(1, 'a');
        decisions.remove(&1);
        assert_eq!(unproposed(&mut decisions), []);
    }

    #[test]
    fn what_is_large_waits_for_the_answers_to_what_is_on_its_way() {
        let mut decisions = Decisions::default();
        for key in 0..4 {
            decisions.insert_sized(key, 'a', HANDED_OUT_MAX / 2);
        }
        assert_eq!(unproposed(&mut decisions), [(0, 'a'), (1, 'a')]);
        assert!(!decisions.has_unproposed());
        decisions.remove(&0);
        assert_eq!(unproposed(&mut decisions), [(2, 'a')]);
        decisions.remove(&3);
        decisions.forget_proposals();
        assert_eq!(unproposed(&mut decisions), [(1, 'a'), (2, 'a')]);
        decisions.insert_sized(9, 'b', HANDED_OUT_MAX);
        decisions.remove(&1);
        assert!(!decisions.has_unproposed());
        decisions.remove(&2);
        assert_eq!(unproposed(&mut decisions), [(9, 'b')], "alone it goes");
    }

    #[test]
    fn the_size_of_what_is_under_way_is_bounded() {
        let mut decisions = Decisions::default();
        assert!(decisions.insert_sized(0, 'a', 2 * BYTES_MAX), "a single one is taken, however large");
        assert!(!decisions.insert_sized(1, 'a', 1));
        decisions.remove(&0);
        assert!((1..=16).all(|key| decisions.insert_sized(key, 'a', BYTES_MAX / 16)));
        assert!(!decisions.insert_sized(17, 'a', 1));
        decisions.remove(&1);
        assert!(decisions.insert_sized(17, 'a', 1));
    }

    #[test]
    fn the_number_under_way_is_bounded() {
        let mut decisions = Decisions::default();
        for key in 0..2 * UNDER_WAY_MAX as u64 {
            decisions.insert(key, 'a');
        }
        assert_eq!(unproposed(&mut decisions).len(), UNDER_WAY_MAX);
    }
}
