//! The first revision, task id and epoch of a cluster that replaces a lost one.
//!
//! Suppose that a cluster is restored from yesterday's backup. Its fencing tokens must exceed all that the lost cluster
//! ever issued, but the backup knows only yesterday's. The same or a newer backup may also have been restored before.
//! The wall clock is all that these clusters share. So revisions and task ids begin at the microseconds since 1970, and
//! epochs at the milliseconds. A cluster uses its numbers more slowly than that, so its last one is below the first one
//! of every later cluster.
//!
//! The *successor* is the new cluster. If the wall clock is far behind the numbers in the backup, it is of no use, and
//! the successor jumps ahead of those numbers by a large fixed step, the *leap*.
//!
//! Earlier releases began at a tenth of these numbers or less, so their clusters are far below, too. JSON numbers are
//! exact up to 2^53, which the microseconds reach in the year 2255.
//!
//! # Invariants
//!
//! * With a correct clock, the numbers of a successor are above the numbers of all earlier clusters (F31 in
//!   `docs/internals/rules.md`).
//! * If the known numbers are ahead of the clock by more than [`SKEW_MS`], the new ones are at least half a [`LEAP`]
//!   above them. If they are ahead by less, the step is small, so that the clock soon catches up with the new ones.

use std::ops::RangeInclusive;

use crate::types::Epoch;
use tenure_state::{LEAP, State};

/// The wall clock at a recovery or a restoration.
#[derive(Clone, Copy, Debug)]
pub(super) struct Numbering {
    /// Milliseconds since 1970, within [`PLAUSIBLE_MS`].
    now_ms: u64,
    /// The age of the data in milliseconds, as far as it is known.
    age_ms: u64,
}

impl Numbering {
    /// Returns the numbering for data that was saved at `saved_ms`. Both times are in milliseconds since 1970.
    pub(super) fn new(saved_ms: u64, now_ms: u64) -> Self {
        let now_ms = plausible(now_ms);
        Self { now_ms, age_ms: now_ms.saturating_sub(plausible(saved_ms)) }
    }

    /// Returns the revision or task id that follows the last known one. If the clock is far behind, it jumps to the
    /// next multiple of `LEAP` that is more than half a `LEAP` away.
    pub(super) fn number_after(self, last: u64) -> u64 {
        let leap = (last.saturating_add(LEAP / 2) / LEAP + 1).saturating_mul(LEAP);
        self.first(last, NUMBERS_PER_MS, leap)
    }

    /// Returns the epoch that follows the last known one.
    pub(super) fn epoch_after(self, Epoch(last): Epoch) -> Epoch {
        Epoch(self.first(last, EPOCHS_PER_MS, last.saturating_add(EPOCH_LEAP)))
    }

    /// Returns the successor's first number. `last` is the last number in the data, `per_ms` is the count of numbers
    /// per millisecond, and `leap` is the number to jump to if the clock is far behind `last`.
    ///
    /// Normally the clock gives a number above `last`, and that is the result. Otherwise the result is based on `last`,
    /// which is the same each time that one backup is restored. So the age of the data is added: a restore on Tuesday
    /// then begins a day's worth of numbers above a restore on Monday.
    fn first(self, last: u64, per_ms: u64, leap: u64) -> u64 {
        let by_clock = self.now_ms * per_ms;
        let least = match last.checked_sub(by_clock) {
            None => return by_clock,
            // `last` is ahead of the clock by no more than the accepted skew, so the lost cluster took its first number
            // from a clock that was ahead. This clock has not caught up with it, so that was at most `SKEW_MS` ago. A
            // cluster uses less than a tenth of the numbers that the clock provides in the same time, so this margin
            // covers all that it may have used after `last`.
            Some(lead) if lead <= SKEW_MS * per_ms => last + SKEW_MS * per_ms / 10,
            Some(_) => leap,
        };
        least.saturating_add(self.age_ms * per_ms)
    }
}

/// Returns true if the wall clock cannot give the numbers of this state's successor, because it is implausible or
/// behind them. The successor may then be below another successor of the same cluster.
#[must_use]
pub fn is_clock_unfit(state: &State, unix_ms: u64) -> bool {
    !PLAUSIBLE_MS.contains(&unix_ms) || state.revision().0 >= unix_ms * NUMBERS_PER_MS
}

fn plausible(unix_ms: u64) -> u64 {
    unix_ms.clamp(*PLAUSIBLE_MS.start(), *PLAUSIBLE_MS.end())
}

/// The years 2025 to 2199. A machine without a clock battery begins in 1970, where the numbers would be too small.
const PLAUSIBLE_MS: RangeInclusive<u64> = 1_735_689_600_000..=7_258_118_400_000;

/// The difference between the clocks of two machines that a cluster accepts.
const SKEW_MS: u64 = 3_600_000;

/// More revisions or tasks per millisecond than any cluster reaches.
const NUMBERS_PER_MS: u64 = 1000;

/// More elections per millisecond than any cluster holds.
const EPOCHS_PER_MS: u64 = 1;

/// The distance between the last known epoch and the next one, if the clock cannot give it.
const EPOCH_LEAP: u64 = 1_000_000;

const _: () = assert!(*PLAUSIBLE_MS.end() * NUMBERS_PER_MS + 100 * LEAP < 1 << 53, "the numbers are exact in JSON");
