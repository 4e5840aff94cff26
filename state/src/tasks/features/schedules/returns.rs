//! The return of a schedule whose next date comes from a clock that was ahead of the leader's (D51).
//!
//! A date of a cron expression names a piece of work, so only an error of hours repeats it. An interval promises a rate,
//! so it returns after smaller errors, too.
//!
//! # Invariants
//!
//! * A schedule that has returned is not ahead by the same clock.
//! * A clock that jumps forward again does not make up for the dates that were decided before the return.

use std::ops::Bound;
use std::sync::Arc;

use super::{AHEAD_MS, DueDates, LATE_MS, NextDate, ScheduleRecord, Schedules, Timing};
use crate::mutants::{Bug, is_on};
use crate::types::UnixTime;
use crate::version::Version;

/// The date of the leader, and the rules by which it computes further dates.
#[derive(Clone, Copy)]
pub(crate) struct LeaderClock {
    pub(crate) now: UnixTime,
    pub(crate) cron: NextDate,
    pub(crate) version: Version,
}

/// The bounds for the returns of one schedule.
struct Tolerance {
    /// The error of a clock up to which the schedule waits for its next date.
    error_ms: u64,
    /// The delay of a date from which on the clock may have jumped over it.
    late_ms: u64,
    /// The time by which a return shifts the rhythm. The repeated dates then have once keys of their own.
    shift_ms: u64,
}

impl Schedules {
    /// Looks at some schedules after this name, and lists those that return. Also returns the name to continue with.
    pub(crate) fn ahead(&self, after: Option<&str>, clock: LeaderClock) -> (Vec<DueDates>, Option<Arc<str>>) {
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        let records = self.records.range::<(Bound<&str>, Bound<&str>), str>((begin, Bound::Unbounded));
        let records: Vec<_> = records.take(REVIEWED_MAX).collect();
        let returns =
            records.iter().filter_map(|(name, record)| Some(DueDates::moving(name, record, clock.return_to(record)?)));
        let last = records.last().filter(|_| records.len() == REVIEWED_MAX).map(|(name, _)| Arc::clone(name));
        (returns.collect(), last)
    }
}

impl LeaderClock {
    /// Returns the date from which a schedule has returned, if the clock has jumped there again.
    pub(super) fn date_before_return(self, record: &ScheduleRecord) -> Option<UnixTime> {
        let timing = &record.schedule.timing;
        let is_late = self.now.0.saturating_sub(record.next.0) > self.tolerance(timing).late_ms;
        record.tally.returned_from.filter(|date| is_late && !self.is_ahead(timing, *date))
    }

    /// Returns the first date in the future, for a schedule that is ahead. An interval keeps its rhythm.
    fn return_to(self, record: &ScheduleRecord) -> Option<UnixTime> {
        let timing = &record.schedule.timing;
        if record.is_paused || !self.is_ahead(timing, record.next) {
            return None;
        }
        let Timing::Every(span) = timing else { return timing.after(self.now, self.cron) };
        let (first_ms, span_ms) = (self.now.0 + 1, u64::try_from(span.as_millis()).ok()?.max(1));
        Some(UnixTime(first_ms + (record.next.0 - first_ms) % span_ms + self.tolerance(timing).shift_ms))
    }

    /// Returns true if only a clock with more than the tolerated error can have chosen this next date.
    fn is_ahead(self, timing: &Timing, next: UnixTime) -> bool {
        let latest = UnixTime(self.now.0.saturating_add(self.tolerance(timing).error_ms));
        next > latest && timing.after(latest, self.cron).is_some_and(|after| after < next)
    }

    fn tolerance(self, timing: &Timing) -> Tolerance {
        match timing {
            Timing::Every(span) if self.version >= Version::V9 && !is_on(Bug::IntervalStaysAhead) => {
                // With less, a small step back just after a daily run would repeat that run at once.
                let half_ms = u64::try_from(span.as_millis() / 2).unwrap_or(u64::MAX);
                Tolerance { error_ms: half_ms.clamp(SKEW_MS, AHEAD_MS), late_ms: JUMP_MS, shift_ms: 1 }
            }
            _ => Tolerance { error_ms: AHEAD_MS, late_ms: LATE_MS, shift_ms: 0 },
        }
    }
}

/// The difference between the clocks of two leaders that moves no schedule, in milliseconds.
const SKEW_MS: u64 = 5_000;

/// A leader that works lists a date within this time, in milliseconds.
const JUMP_MS: u64 = 1_000;

/// The number of schedules that one look for wrong dates visits.
const REVIEWED_MAX: usize = 256;
