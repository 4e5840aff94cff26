//! Recent changes of keys, for watches.
//!
//! A watch asks for the changes under a prefix after some revision, for example after 40. The state has only the
//! present values, so each replica keeps the recent changes here, and the module `watches` answers from them. One
//! revision has several changes if it is a transaction.
//!
//! The history is derived from the log. It is not part of images and digests, and after a restart it begins where the
//! snapshot ends. It drops the oldest changes first. A watch that needs them gets an error instead of a gap. A summary
//! of the dropped changes shows whether a watch needs them (see [`DroppedChanges`]).
//!
//! # Invariants
//!
//! * The history holds all changes with revisions above `floor`, in order, and none at or below it.
//! * A revision is stored whole or not at all, and reported whole or not at all.

use std::collections::VecDeque;

use super::dropped_changes::DroppedChanges;
use crate::mutants::{Bug, is_on};
use crate::types::Revision;
use tenure_state::bounds::MAX_ANSWER;
use tenure_state::{Changes, KeyChange, KeyEvent, Watch};

/// The recent changes of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct ChangeHistory {
    changes: VecDeque<KeyChange>,
    bytes: usize,
    /// The last revision before those that the history holds.
    floor: Revision,
    dropped: DroppedChanges,
}

impl ChangeHistory {
    /// Creates an empty history, which begins after this revision.
    pub(in crate::replica) fn from(floor: Revision) -> Self {
        let floor = if is_on(Bug::HistoryHasAHole) { Revision(0) } else { floor };
        Self { changes: VecDeque::new(), bytes: 0, floor, dropped: DroppedChanges::from(floor) }
    }

    /// Adds a change, and drops the oldest ones if there are too many.
    pub(in crate::replica) fn note(&mut self, change: KeyChange) {
        self.bytes += weight(&change);
        self.changes.push_back(change);
        while self.changes.len() > CHANGES_MAX || self.bytes > BYTES_MAX {
            self.forget_oldest();
        }
    }

    /// Returns the revision of the newest change, or the one after which the history begins if it is empty.
    pub(in crate::replica) fn newest(&self) -> Revision {
        self.changes.back().map_or(self.floor, |change| change.revision)
    }

    /// Returns true if the history may soon drop changes after this revision: it is at least half full, and half of its
    /// changes are newer.
    pub(in crate::replica) fn forgets_soon(&self, after: Revision) -> bool {
        let is_half_full = self.changes.len() > CHANGES_MAX / 2 || self.bytes > BYTES_MAX / 2;
        is_half_full && self.changes[self.changes.len() / 2].revision > after
    }

    /// Returns the changes for a watch, up to `newest`, the revision of the state. A large response ends early, between
    /// two revisions, and its field `next` tells the watch where to continue.
    ///
    /// The error is a revision up to which the changes cannot be reported. It is `floor` if the history lacks some of
    /// the changes, or may lack some. If the changes of the next revision do not fit into a message, it is that
    /// revision.
    pub(in crate::replica) fn since(&self, watch: &Watch, newest: Revision) -> Result<Changes, Revision> {
        if watch.after < self.floor && self.dropped.may_concern(&watch.prefix, watch.after) {
            return Err(self.floor);
        }
        let begin = self.changes.partition_point(|change| change.revision <= watch.after);
        let mut response = Changes { changes: Vec::new(), next: watch.after.max(newest) };
        // `complete_len` is the number of collected changes before the present revision. The response may be cut only
        // there.
        let (mut bytes, mut complete_len) = (0, 0);
        for change in self.changes.range(begin..).filter(|change| change.key.starts_with(&watch.prefix)) {
            let is_same_revision = response.changes.last().is_some_and(|last| last.revision == change.revision);
            if !is_same_revision {
                complete_len = response.changes.len();
            } else if is_on(Bug::WatchSkipsATransactionHalf) {
                continue;
            }
            bytes += weight(change);
            if complete_len > 0 && bytes > ANSWER_BYTES_MAX {
                response.changes.truncate(complete_len);
                response.next = response.changes[complete_len - 1].revision;
                break;
            }
            response.changes.push(change.clone());
        }
        // A single revision can exceed the size limit of a message (`MAX_ANSWER`). Suppose that a small ZooKeeper
        // transaction relaxes the access control lists of many large keys. Each of them becomes visible to watches, as
        // a change with its whole value. `bytes` overestimates the size, so the closer bound is computed only if
        // needed.
        let is_too_large = bytes > MAX_ANSWER && response.changes.iter().map(encoded_len).sum::<usize>() > MAX_ANSWER;
        if is_too_large { Err(response.changes[0].revision) } else { Ok(response) }
    }

    /// Drops the oldest revision as a whole.
    fn forget_oldest(&mut self) {
        let Some(oldest) = self.changes.front().map(|change| change.revision) else { return };
        self.floor = oldest;
        while let Some(change) = self.changes.pop_front_if(|change| change.revision == oldest) {
            self.bytes -= weight(&change);
            self.dropped.note(&change.key, oldest);
        }
    }
}

/// Returns the approximate size of a change in memory, in bytes.
fn weight(change: &KeyChange) -> usize {
    let value = match &change.what {
        KeyEvent::Put(value) => value.value.len(),
        KeyEvent::Deleted(_) => 0,
    };
    CHANGE_BYTES + change.key.len() + value
}

/// Returns an upper bound of the size of a change in a message, in bytes.
fn encoded_len(change: &KeyChange) -> usize {
    match &change.what {
        KeyEvent::Put(value) => 64 + change.key.len() + value.value.len(),
        KeyEvent::Deleted(_) => 16 + change.key.len(),
    }
}

/// The maximum number of changes.
const CHANGES_MAX: usize = 16_384;

/// The maximum size of all changes, in bytes.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// The size of a change without its key and value, in bytes.
const CHANGE_BYTES: usize = 160;

/// The maximum size of one response in bytes, unless a single revision is larger.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_state::KeyEnd;

    fn change(revision: u64, key: &str) -> KeyChange {
        KeyChange { revision: Revision(revision), key: key.into(), what: KeyEvent::Deleted(KeyEnd::Deleted) }
    }

    fn large(revision: u64, len: usize) -> KeyChange {
        let value = tenure_state::Value {
            value: vec![7; len].into(),
            created: Revision(1),
            modified: Revision(revision),
            owner: None,
            expires: None,
        };
        KeyChange { what: KeyEvent::Put(value), ..change(revision, "k") }
    }

    fn watch(prefix: &str, after: u64) -> Watch {
        Watch { prefix: prefix.into(), after: Revision(after) }
    }

    fn told(changes: &Changes) -> Vec<u64> {
        changes.changes.iter().map(|change| change.revision.0).collect()
    }

    #[test]
    fn a_revision_that_fits_into_no_message_counts_as_dropped() {
        let mut history = ChangeHistory::from(Revision(5));
        [6, 7, 7, 7, 8].into_iter().for_each(|revision| history.note(large(revision, 1 << 20)));
        let after = |revision| history.since(&watch("", revision), Revision(8)).map(|changes| told(&changes));
        assert_eq!([after(5), after(6), after(7)], [Ok(vec![6]), Err(Revision(7)), Ok(vec![8])]);
    }

    #[test]
    fn a_watch_is_told_what_matches_in_order_and_where_to_go_on() {
        let mut history = ChangeHistory::from(Revision(5));
        [change(6, "a/1"), change(7, "b"), change(9, "a/2"), change(9, "a")]
            .into_iter()
            .for_each(|change| history.note(change));
        let all = history.since(&watch("a/", 5), Revision(12)).unwrap();
        assert_eq!((told(&all), all.next), (vec![6, 9], Revision(12)));
        let rest = history.since(&watch("", 7), Revision(12)).unwrap();
        assert_eq!((told(&rest), rest.next), (vec![9, 9], Revision(12)));
        let none = history.since(&watch("a/", 9), Revision(12)).unwrap();
        assert_eq!((told(&none), none.next), (vec![], Revision(12)));
        let ahead = history.since(&watch("", 40), Revision(12)).unwrap();
        assert_eq!((told(&ahead), ahead.next), (vec![], Revision(40)), "who knows more already is not sent back");
    }

    #[test]
    fn what_happened_before_the_history_begins_is_forgotten_and_not_skipped() {
        let history = ChangeHistory::from(Revision(5));
        assert_eq!(history.since(&watch("", 4), Revision(9)), Err(Revision(5)));
        assert!(history.since(&watch("", 5), Revision(9)).is_ok());
    }

    #[test]
    fn it_forgets_whole_revisions_oldest_first() {
        let mut history = ChangeHistory::from(Revision(0));
        [change(1, "a"), change(1, "b")].into_iter().for_each(|change| history.note(change));
        (2..=CHANGES_MAX as u64).for_each(|revision| history.note(change(revision, "a")));
        assert_eq!(history.floor, Revision(1));
        assert_eq!(history.since(&watch("", 0), Revision(9)), Err(Revision(1)));
        let count = history.changes.len();
        (0..9).for_each(|more| history.note(large(1_000_000 + more, BYTES_MAX / 8)));
        assert!(history.changes.len() < count && history.bytes <= BYTES_MAX);
        assert!(history.floor < history.changes[0].revision);
    }

    #[test]
    fn a_revision_is_forgotten_soon_if_half_of_a_long_history_is_newer() {
        let mut history = ChangeHistory::from(Revision(0));
        assert_eq!(history.newest(), Revision(0));
        (1..=9).for_each(|revision| history.note(change(revision, "a")));
        assert_eq!(history.newest(), Revision(9));
        assert!(!history.forgets_soon(Revision(0)), "there is room for many more");
        (10..=16).for_each(|revision| history.note(large(revision, BYTES_MAX / 10)));
        assert!(history.forgets_soon(Revision(8)) && !history.forgets_soon(Revision(9)));
    }

    #[test]
    fn an_answer_is_cut_between_revisions_and_never_inside_one() {
        let mut history = ChangeHistory::from(Revision(0));
        let half = ANSWER_BYTES_MAX / 2;
        for (revision, len) in [(1, half), (2, half), (2, half), (2, half), (3, 10)] {
            history.note(large(revision, len));
        }
        let first = history.since(&watch("", 0), Revision(9)).unwrap();
        assert_eq!((told(&first), first.next), (vec![1], Revision(1)));
        let second = history.since(&watch("", 1), Revision(9)).unwrap();
        assert_eq!((told(&second), second.next), (vec![2, 2, 2], Revision(2)), "one revision, however large");
        let third = history.since(&watch("", 2), Revision(9)).unwrap();
        assert_eq!((told(&third), third.next), (vec![3], Revision(9)));
    }
}
