//! The truncation of the log after an erasure, which removes the erased data from this node's disk.
//!
//! Suppose that an operator erases a task. The log and the last snapshot still contain its input and result, and a
//! quiet cluster would keep both for hours. So an erasure makes a snapshot due, and does so again until the log begins
//! after the erasure's entry.

use std::time::Duration;

use crate::types::{Index, Nanos};

/// The erasures that are still in this node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replica) struct ErasureCut {
    /// The number of ranges of task ids that the state lists as erased, as of the last applied entry. If an entry
    /// changes this number, it contains an erasure. The field begins at zero, so a restarted node repeats the
    /// truncation for its last erasure, which a crash may have prevented.
    ranges: u64,
    /// The entry of the last erasure, and the time at which a snapshot is due.
    pending: Option<(Index, Nanos)>,
}

impl ErasureCut {
    /// Notes the number of erased ranges after an entry was applied. If the number has changed, a snapshot becomes due
    /// after `DELAY` at the latest.
    pub(in crate::replica) fn note_applied(&mut self, now: Nanos, entry: Index, ranges: u64) {
        if std::mem::replace(&mut self.ranges, ranges) != ranges {
            self.pending = Some((entry, self.next_deadline().min(now + DELAY)));
        }
    }

    /// Returns true if a snapshot has become due.
    pub(in crate::replica) fn tick(&mut self, now: Nanos) -> bool {
        let Some((_, due)) = self.pending.as_mut().filter(|(_, due)| now >= *due) else { return false };
        *due = now + DELAY;
        true
    }

    /// Returns how many entries may stay in the log when a snapshot ends at `last`. The entry of the erasure must not
    /// be among them.
    pub(super) fn trailing_max(&self, last: Index) -> u64 {
        self.pending.map_or(u64::MAX, |(entry, _)| last.0.saturating_sub(entry.0))
    }

    /// Notes that the log begins after this entry.
    pub(super) fn note_base(&mut self, base: Index) {
        self.pending.take_if(|(entry, _)| *entry <= base);
    }

    pub(in crate::replica) fn next_deadline(&self) -> Nanos {
        self.pending.map_or(Nanos::NEVER, |(_, due)| due)
    }
}

/// The time from an erasure to its snapshot. Many erasures can share one snapshot. The data should be gone within a
/// minute, which leaves 15 seconds to write the snapshot.
const DELAY: Duration = Duration::from_secs(45);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_are_due_until_the_log_begins_behind_the_last_erasure() {
        let (mut cut, start) = (ErasureCut::default(), Nanos(1));
        cut.note_applied(start, Index(5), 1);
        cut.note_applied(start + DELAY / 2, Index(8), 2);
        cut.note_applied(start + DELAY / 2, Index(9), 2);
        assert!(cut.tick(start + DELAY) && !cut.tick(start + DELAY), "a further erasure postpones nothing");
        assert_eq!([7, 10].map(|last| cut.trailing_max(Index(last))), [0, 2]);
        cut.note_base(Index(7));
        assert!(cut.tick(start + 2 * DELAY));
        cut.note_base(Index(8));
        assert_eq!(cut.next_deadline(), Nanos::NEVER);
    }
}
