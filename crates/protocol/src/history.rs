//! The history of a cluster as one node knows it, and the comparison of two histories.
//!
//! Raft assumes that a disk keeps what it has acknowledged, and that one process has each identity. Restored and cloned
//! disks break both assumptions, and can give one cluster id two histories. So nodes exchange a [`History`] when a link
//! opens, and refuse the link if the two conflict (F45 in `docs/internals/rules.md`).
//!
//! A history lists the epochs of the committed log, each as a [`Span`] of indexes. For example, production has
//! committed the entries 2 to 900 in epoch 2. Clones of its disks, made at entry 400, have elected a leader of their
//! own, and have committed 401 to 450 in epoch 3. No log can contain both spans.
//!
//! Both sides may also elect a leader of the same epoch at the same index. So each leader writes a random number, its
//! *nonce*, into its first entry.
//!
//! # Invariants
//!
//! * Two histories conflict only if no single log can explain both. A node that is merely behind conflicts with no
//!   other node, and neither does one whose uncommitted entries will be replaced.
//! * The comparison is symmetric.

use serde::{Deserialize, Serialize};

use crate::mutants::{Bug, is_on};
use crate::sorting::OrderBy as _;
use crate::types::{ClusterId, Epoch, Index, LogId};
use tenure_state::EPOCHS_MAX;

/// The latest epochs of a cluster's log. The default knows nothing, and conflicts with no history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct History {
    cluster: ClusterId,
    /// Ascending by epoch, at most `EPOCHS_MAX`. There may be gaps between the spans.
    committed: Vec<Span>,
    /// The nonces of the latest epochs whose first entries are in the log, but are not known to be committed.
    uncommitted: Vec<(Epoch, u64)>,
}

/// Consecutive committed entries of one epoch. The epoch may have further entries on both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Span {
    /// The epoch.
    pub epoch: Epoch,
    /// The random number in the epoch's first entry, if it is known.
    pub nonce: Option<u64>,
    /// The first of these entries.
    pub first: Index,
    /// The last of these entries.
    pub last: Index,
}

impl History {
    /// Creates a history from the spans and the uncommitted nonces of one log, both in the order of the log.
    pub(crate) fn new(cluster: ClusterId, committed: Vec<Span>, mut uncommitted: Vec<(Epoch, u64)>) -> Self {
        keep_latest(&mut uncommitted, UNCOMMITTED_MAX);
        Self { cluster, committed: join(committed).unwrap_or_default(), uncommitted }
    }

    /// Returns true if the two are different histories of one cluster.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        if self.cluster != other.cluster || is_on(Bug::ComparesNoHistories) {
            return false;
        }
        self.joined_with(other).is_none() || self.denies_nonce_of(other) || other.denies_nonce_of(self)
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the newest entry that is known to be committed.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.committed.last().map(|span| LogId { epoch: span.epoch, index: span.last })
    }

    /// Adds the committed entries of another history. Does nothing if it is of another cluster, or conflicts.
    pub(crate) fn extend(&mut self, other: &Self) {
        if let Some(joined) = self.joined_with(other).filter(|_| self.cluster == other.cluster) {
            self.committed = joined;
        }
    }

    fn joined_with(&self, other: &Self) -> Option<Vec<Span>> {
        join([&self.committed[..], &other.committed[..]].concat())
    }

    /// Returns true if this history has another nonce for an epoch whose first entry is uncommitted in `other`. Raft
    /// would take the entries of these two leaders for equal.
    fn denies_nonce_of(&self, other: &Self) -> bool {
        let committed = self.committed.iter().filter_map(|span| Some((span.epoch, span.nonce?)));
        let mut known = committed.chain(self.uncommitted.iter().copied());
        known.any(|own| other.uncommitted.iter().take(UNCOMMITTED_MAX).any(|it| it.0 == own.0 && it.1 != own.1))
    }
}

impl Span {
    /// Returns the span of a single entry.
    pub(crate) fn of(id: LogId, nonce: Option<u64>) -> Self {
        Self { epoch: id.epoch, nonce, first: id.index, last: id.index }
    }
}

/// Returns one span for each of the latest epochs, in order. Returns `None` if no log can contain all these spans.
fn join(mut spans: Vec<Span>) -> Option<Vec<Span>> {
    spans.order_by_key(|span| (span.epoch, span.first));
    let mut joined: Vec<Span> = Vec::new();
    for span in spans {
        match joined.last_mut() {
            Some(before) if before.epoch == span.epoch => {
                if before.nonce.zip(span.nonce).is_some_and(|(one, other)| one != other) {
                    return None;
                }
                (before.nonce, before.last) = (before.nonce.or(span.nonce), before.last.max(span.last));
            }
            Some(before) if before.last >= span.first => return None,
            _ => joined.push(span),
        }
    }
    keep_latest(&mut joined, EPOCHS_MAX);
    Some(joined)
}

fn keep_latest<T>(items: &mut Vec<T>, count: usize) {
    items.drain(..items.len().saturating_sub(count));
}

/// The number of uncommitted epochs in a history. A log has several only while no leader can commit.
const UNCOMMITTED_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dice::Dice;

    const CLUSTER: ClusterId = ClusterId(7);

    /// Returns the history of some entries of a log, which has the epoch and the nonce for each index.
    fn history(log: &[(u64, u64)], indexes: impl Iterator<Item = usize>) -> History {
        let span = |at: usize| Span::of(LogId { epoch: Epoch(log[at].0), index: Index(at as u64) }, Some(log[at].1));
        History::new(CLUSTER, indexes.map(span).collect(), Vec::new())
    }

    /// Continues a log with a new leader, and later perhaps with more.
    fn grow(log: &mut Vec<(u64, u64)>, dice: &mut Dice) {
        let mut leader = log.last().copied().unwrap_or_default();
        for count in 0..dice.between(1, 12) {
            if count == 0 || dice.happens(250) {
                leader = (leader.0 + dice.between(1, 2), dice.any());
            }
            log.push(leader);
        }
    }

    #[test]
    fn parts_of_one_log_never_conflict_and_logs_that_have_parted_always_do() {
        let mut dice = Dice(1);
        for _ in 0..2_000 {
            let mut one = Vec::new();
            grow(&mut one, &mut dice);
            let mut other = one[..dice.between(0, one.len() as u64) as usize].to_vec();
            grow(&mut one, &mut dice);
            grow(&mut other, &mut dice);
            let [part, another] = [(); 2].map(|()| history(&one, (0..one.len()).filter(|_| dice.happens(400))));
            assert!(!part.conflicts_with(&another), "{part:?} {another:?}");
            let (one, other) = (history(&one, 0..one.len()), history(&other, 0..other.len()));
            assert!(one.conflicts_with(&other) && other.conflicts_with(&one), "{one:?} {other:?}");
            assert!(!one.conflicts_with(&History { cluster: ClusterId(8), ..other }));
        }
    }

    #[test]
    fn an_uncommitted_entry_conflicts_only_with_another_leader_of_its_epoch() {
        let log = [(2, 20), (3, 30)];
        let behind = |epoch, nonce| History { uncommitted: vec![(Epoch(epoch), nonce)], ..history(&log, 0..1) };
        for ahead in [history(&log, 0..2), behind(3, 30)] {
            assert!(!ahead.conflicts_with(&behind(3, 30)) && !ahead.conflicts_with(&behind(4, 40)));
            assert!(ahead.conflicts_with(&behind(3, 31)) && behind(3, 31).conflicts_with(&ahead));
        }
    }

    #[test]
    fn a_history_is_bounded() {
        let log = Vec::from_iter((0..1_000).map(|epoch| (u64::MAX / 2 + epoch, u64::MAX)));
        let spans = history(&log, 0..log.len()).committed;
        let history = History::new(CLUSTER, spans, vec![(Epoch(u64::MAX), u64::MAX); 1_000]);
        assert_eq!(history.last().map(|last| last.index), Some(Index(999)));
        assert!(crate::wire::encode(&history, 6 * 1024).is_ok());
    }
}
