//! The wait of a busy leader between two entries.
//!
//! An entry costs every node an fsync and several thread switches, as much as dozens of small commands. Usually the
//! next entry is made as soon as one disk has the previous one, which is best for latency. With many clients, that
//! leads to many small entries that queue at the other disks. So after a *crowded* entry, one with many commands, the
//! leader gathers commands until that entry is committed.
//!
//! # Invariants
//!
//! * No guarantee depends on the wait. It ends after [`WAIT_MAX`] at the latest, so distant voters or a slow disk do
//!   not limit the entries to one per round trip.
//! * After an entry with few commands, there is no wait.

use std::time::Duration;

use crate::types::{Index, Nanos};

/// The current wait, if there is one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Gathering {
    /// The index of the crowded entry, and the end of the wait for it.
    behind: Option<(Index, Nanos)>,
}

impl Gathering {
    /// Records that the entry at this index was proposed with this number of commands.
    pub(super) fn on_proposed(&mut self, now: Nanos, index: Index, commands: usize) {
        self.behind = (commands >= CROWDED).then(|| (index, now + WAIT_MAX));
    }

    /// Ends the wait if its entry is committed, or if its time has passed.
    pub(super) fn expire(&mut self, now: Nanos, commit: Index) {
        self.behind.take_if(|(index, until)| *index <= commit || *until <= now);
    }

    /// Returns true if the next entry should wait.
    pub(super) fn is_waiting(&self) -> bool {
        self.behind.is_some()
    }

    /// Returns the time at which the wait ends without a commit.
    pub(super) fn deadline(&self) -> Nanos {
        self.behind.map_or(Nanos::NEVER, |(_, until)| until)
    }
}

/// The minimum number of commands in a crowded entry. A few clients never fill such an entry.
const CROWDED: usize = 8;

/// The longest wait. Within one site, a commit under load takes about half of it.
const WAIT_MAX: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Nanos = Nanos(1);

    fn behind(commands: usize) -> Gathering {
        let mut gathering = Gathering::default();
        gathering.on_proposed(NOW, Index(5), commands);
        gathering.expire(NOW, Index(4));
        gathering
    }

    #[test]
    fn only_a_crowded_entry_delays_the_next_one() {
        assert!(!behind(CROWDED - 1).is_waiting());
        assert_eq!(behind(CROWDED - 1).deadline(), Nanos::NEVER);
        assert!(behind(CROWDED).is_waiting());
    }

    #[test]
    fn the_wait_ends_with_the_commit_or_at_its_deadline() {
        for (now, commit) in [(NOW, Index(5)), (NOW + WAIT_MAX, Index(4))] {
            let mut gathering = behind(CROWDED);
            assert_eq!(gathering.deadline(), NOW + WAIT_MAX);
            gathering.expire(now, commit);
            assert_eq!(gathering, Gathering::default());
        }
    }
}
