//! A summary of the key changes that the history of a replica has dropped.
//!
//! A client that polls a quiet prefix may continue from a revision that the history no longer holds. The summary shows
//! if a key with this prefix has changed since then. If none has, the client misses nothing and can continue.
//!
//! The summary stores only the *beginning* of each key, so keys that begin alike share an entry. If there are too many
//! entries, all beginnings are shortened. For example, `jobs/17` and `jobs/18` may become `jobs/`.
//!
//! # Invariants
//!
//! * The summary covers all changes that were dropped after `since`.
//! * It may report a change that did not happen under this prefix, but it misses none.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::types::Revision;
use tenure_state::bounds::MAX_KEY;

/// The last dropped change for each beginning of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct DroppedChanges {
    last: BTreeMap<String, Revision>,
    /// The greatest length of a beginning, in bytes.
    len: usize,
    since: Revision,
}

impl DroppedChanges {
    /// Creates an empty summary of the changes after this revision.
    pub(in crate::replica) fn from(since: Revision) -> Self {
        Self { last: BTreeMap::new(), len: MAX_KEY, since }
    }

    /// Adds a change. Its revision is at least as high as all earlier ones.
    pub(in crate::replica) fn note(&mut self, key: &str, revision: Revision) {
        let beginning = beginning(key, self.len);
        if let Some(last) = self.last.get_mut(beginning) {
            *last = revision;
            return;
        }
        self.last.insert(beginning.to_owned(), revision);
        while self.last.len() > BEGINNINGS_MAX {
            self.shorten();
        }
    }

    /// Returns true if a dropped change after this revision may concern a key with this prefix.
    pub(in crate::replica) fn may_concern(&self, prefix: &str, after: Revision) -> bool {
        let prefix = beginning(prefix, self.len);
        let from_there = self.last.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let mut alike = from_there.take_while(|(beginning, _)| beginning.starts_with(prefix));
        after < self.since || alike.any(|(_, last)| *last > after)
    }

    /// Shortens all beginnings to three quarters of the longest one. Equal ones become one entry.
    fn shorten(&mut self) {
        self.len = self.last.keys().map(String::len).max().unwrap_or(0) * 3 / 4;
        for (key, revision) in std::mem::take(&mut self.last) {
            let last = self.last.entry(beginning(&key, self.len).to_owned()).or_default();
            *last = revision.max(*last);
        }
    }
}

/// Returns at most `len` bytes from the beginning of a key or prefix, cut at a character boundary.
fn beginning(key: &str, len: usize) -> &str {
    &key[..key.floor_char_boundary(len)]
}

/// The maximum number of beginnings. They take at most 2 MiB.
const BEGINNINGS_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_changed_if_one_of_its_keys_has() {
        let mut dropped = DroppedChanges::from(Revision(5));
        for (revision, key) in [(6, "a/1"), (7, "b"), (8, "a/1"), (9, "c/\u{e8}")] {
            dropped.note(key, Revision(revision));
        }
        let may_concern = |prefix, after| dropped.may_concern(prefix, Revision(after));
        assert!(may_concern("a/", 7) && !may_concern("a/", 8));
        assert!(may_concern("", 8) && !may_concern("", 9));
        assert!(may_concern("c/\u{e8}", 8) && !may_concern("c/\u{e9}", 5));
        assert!(!may_concern("b/", 5) && !may_concern("a/11", 5));
        assert!(may_concern("b/", 4), "the summary begins later");
    }

    #[test]
    fn many_different_keys_share_entries_and_none_is_missed() {
        let mut dropped = DroppedChanges::from(Revision(0));
        let key = |number: u64| format!("busy/\u{e8}{number:06}");
        dropped.note("quiet/a", Revision(1));
        (2..20_000).for_each(|number| dropped.note(&key(number), Revision(number)));
        assert!(dropped.last.len() <= BEGINNINGS_MAX);
        for number in (2..20_000).step_by(99) {
            let key = key(number);
            for len in [0, 3, 5, 7, key.len()] {
                assert!(dropped.may_concern(&key[..len], Revision(number - 1)), "{len} bytes of {key}");
            }
        }
        assert!(dropped.may_concern("quiet/", Revision(0)) && !dropped.may_concern("quiet/", Revision(1)));
    }

    #[test]
    fn keys_without_anything_in_common_do_not_need_more_room() {
        let mut dropped = DroppedChanges::from(Revision(0));
        for (first, revision) in ('\u{4e00}'..'\u{9c00}').zip(1..) {
            dropped.note(&format!("{first}/"), Revision(revision));
        }
        assert!(dropped.last.len() <= BEGINNINGS_MAX);
        assert!(dropped.may_concern("\u{4e00}/", Revision(0)));
    }
}
