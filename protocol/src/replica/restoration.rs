//! Restoration: the state in a backup becomes a new cluster, after the disks of all voters were lost.
//!
//! This is a recovery (see [`super::recovery`]) without a log. After the backup was made, the old cluster has
//! continued. It has given out further revisions, fences, task numbers and epochs, and the backup does not tell how
//! many. The same backup may even be restored a second time, after the first successor was lost, too. So the numbers of
//! the new cluster depend on the time: they begin where a cluster would be that has used [`NUMBERS_PER_SECOND`] since
//! 1970. No cluster uses so many. If the old cluster was ahead of that, as after a recovery, the new one is ahead by as
//! much.
//!
//! # Invariants
//!
//! * All numbers of the new cluster are above those that the old cluster and its earlier successors have used, if the
//!   wall clock is right. Even if it is wrong, they are at least half a [`LEAP`] above those in the backup.

use crate::consensus::{EPOCH_MAX, INDEX_MAX};
use crate::durable::{Durable, SnapMeta};
use crate::state::{LEAP, State, beyond};
use crate::types::{Epoch, LogId};

use super::Successor;
use super::recovery::first_data;

/// The state in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedState {
    meta: SnapMeta,
    /// The wall clock when the backup was made, in milliseconds since 1970.
    unix_ms: u64,
    state: State,
}

impl SavedState {
    /// Returns the state with its place in the log of the old cluster. `unix_ms` is the wall clock when the backup was
    /// made. Returns `None` if no cluster can have reached this place.
    #[must_use]
    pub fn new(meta: SnapMeta, unix_ms: u64, state: State) -> Option<Self> {
        let is_sound = meta.last.epoch <= EPOCH_MAX && meta.last.index.0 <= INDEX_MAX;
        is_sound.then_some(Self { meta, unix_ms, state })
    }

    /// Returns the state.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the data of the only voter of a new cluster. `unix_ms` is the wall clock.
    #[must_use]
    pub fn succeeded_by(&self, new: Successor, unix_ms: u64) -> Durable {
        let since_then = |least, per_second| first(least, per_second, self.unix_ms, unix_ms);
        let mut state = self.state.clone();
        state.succeed(new.node, |last| since_then(beyond(last), NUMBERS_PER_SECOND));
        let LogId { epoch, index } = self.meta.last;
        let epoch = Epoch(since_then(epoch.0 + EPOCH_LEAP, EPOCHS_PER_SECOND));
        first_data(new, state, LogId { epoch, index: index.next() })
    }
}

/// Returns the first number of a restored cluster: that of a cluster which has used `per_second` numbers since 1970. If
/// the old cluster was ahead of that with `least` when it was saved, the new one is ahead by as much. The result is
/// never below `least`.
fn first(least: u64, per_second: u64, saved_ms: u64, now_ms: u64) -> u64 {
    let usual = |unix_ms: u64| unix_ms.saturating_mul(per_second) / 1000;
    let lead = least.saturating_sub(usual(saved_ms));
    usual(now_ms).saturating_add(lead).max(least)
}

/// More revisions or tasks per second than any cluster reaches over a long time. [`LEAP`] assumes the same. JSON
/// numbers are exact up to 2^53, which is reached after 2,800 years.
const NUMBERS_PER_SECOND: u64 = 100_000;

/// More elections per second than any cluster holds over a long time.
const EPOCHS_PER_SECOND: u64 = 10;

/// The smallest distance between the epoch in a backup and those of the new cluster, in case the wall clock is wrong.
const EPOCH_LEAP: u64 = 1_000_000;

const _: () = assert!(LEAP / 2 / NUMBERS_PER_SECOND > 365 * 24 * 3600, "half a leap lasts for more than a year");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable::{ConfState, GENESIS};
    use crate::replica::Remembered;
    use crate::state::{Add, Answer, Command, CounterOperation, Operation};
    use crate::types::{ClusterId, ClusterTime, Index, NodeId, Seq};

    const YEAR: u64 = 365 * 24 * 3600 * 1000;
    const NOW: u64 = 56 * YEAR;

    fn saved(unix_ms: u64, state: State) -> SavedState {
        let meta = SnapMeta { last: GENESIS, time: ClusterTime(1), conf: ConfState::default() };
        SavedState::new(meta, unix_ms, state).unwrap()
    }

    /// Returns a state with a client session and a counter.
    fn filled() -> State {
        let mut state = State::default();
        let mut apply = |command| state.apply(ClusterTime(1), &command, &mut Vec::new());
        let answer = apply(Command::Register { ttl: std::time::Duration::from_secs(60) });
        let Answer::Registered(session) = answer else { panic!("no session: {answer:?}") };
        let operation = Operation::Counter(CounterOperation::Add(Add { counter: "hits".into(), by: 5, once: None }));
        apply(Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation });
        state
    }

    /// Restores a backup, and returns what the new node knows.
    fn restored(saved: &SavedState, number: u64, unix_ms: u64) -> Remembered {
        let new = Successor { cluster: ClusterId(number.into()), node: NodeId(number) };
        Remembered::of(&saved.succeeded_by(new, unix_ms)).unwrap()
    }

    #[test]
    fn a_restored_cluster_has_new_identities_and_the_old_content() {
        let backup = saved(NOW, filled());
        let found = restored(&backup, 9, NOW);
        assert_eq!((found.cluster, found.node, found.voters.clone()), (ClusterId(9), NodeId(9), vec![NodeId(9)]));
        assert_eq!(found.last.index, GENESIS.index.next(), "a node that joins gets the state as a snapshot");
        let (before, after) = (backup.state().contents(), found.state.contents());
        assert_eq!((after.counters, after.digest), (1, before.digest));
        assert_ne!(after.digest, 0);
        assert_ne!(after.summary.hash, before.summary.hash, "the voters differ");
    }

    #[test]
    fn numbers_are_above_those_of_every_earlier_cluster() {
        // The last number of a cluster that begins with `from` and is busy for this many milliseconds.
        let used = |from: u64, span: u64| from + span * NUMBERS_PER_SECOND / 1000 - 1;
        let numbers = |found: &Remembered| (found.state.revision().0, found.epoch.0);
        let backup = saved(NOW, State::default());
        let first = numbers(&restored(&backup, 9, NOW + YEAR));
        assert!(first.0 > used(0, YEAR), "the old cluster was busy for a year after the backup");
        let second = numbers(&restored(&backup, 10, NOW + 2 * YEAR));
        assert!(second.0 > used(first.0, YEAR) && second.1 > first.1 + YEAR / 1000, "the same backup, once more");

        // A recovery has brought the cluster far ahead of the time.
        let mut state = restored(&backup, 9, NOW).state;
        state.succeed(NodeId(1), beyond);
        state.succeed(NodeId(1), beyond);
        let backup = saved(NOW, state);
        let first = numbers(&restored(&backup, 9, NOW + 1000));
        let second = numbers(&restored(&backup, 10, NOW + 2000));
        assert!(first.0 > backup.state().revision().0 + LEAP / 2 && second.0 > used(first.0, 1000));
    }

    #[test]
    fn a_wrong_clock_costs_only_the_margin() {
        let state = restored(&saved(NOW, State::default()), 9, NOW).state;
        let last = state.revision().0;
        for (then, now) in [(NOW, 0), (u64::MAX, NOW), (0, 0), (NOW, u64::MAX)] {
            let found = restored(&saved(then, state.clone()), 9, now);
            assert!(found.state.revision().0 >= last + LEAP / 2 && found.epoch.0 > EPOCH_LEAP, "{then} and {now}");
        }
    }

    #[test]
    fn places_that_no_log_reaches_are_refused() {
        let place = |epoch, index| SnapMeta {
            last: LogId { epoch: Epoch(epoch), index: Index(index) },
            time: ClusterTime(1),
            conf: ConfState::default(),
        };
        for (epoch, index) in [(u64::MAX, 1), (1, u64::MAX)] {
            assert_eq!(SavedState::new(place(epoch, index), NOW, State::default()), None);
        }
    }
}
