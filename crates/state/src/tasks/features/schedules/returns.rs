//! Moves a schedule back after a wrong clock has moved it into the future. This is called a *return*.
//!
//! Suppose that a leader's clock is a year ahead, so an hourly schedule stores a next tick in the next year. After the
//! clock is corrected, the schedule must not wait for a year. It returns to the first tick after the corrected time.
//!
//! A return can repeat ticks. Each tick of a cron expression stands for a specific piece of work, so such a schedule
//! returns only after an error of hours. A schedule with a fixed interval promises a rate, so it returns after smaller
//! errors, too.
//!
//! # Invariants
//!
//! * After a return, the same clock does not find the schedule ahead again.
//! * Other time zone data cause no return, unless they differ by more than the tolerated error of a clock.
//! * If the clock jumps forward again, the schedule does not make up for the ticks that it handled before the return.

use std::ops::Bound;
use std::sync::Arc;

use super::{AHEAD_MS, DueDates, LATE_MS, NextDate, PlannedTick, ScheduleRecord, Schedules, Timing};
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::types::UnixTime;

/// The wall-clock time of the leader, and the rules by which it computes further dates.
#[derive(Clone, Copy)]
pub(crate) struct LeaderClock {
    pub(crate) now: UnixTime,
    /// The function that computes the next tick of a cron expression.
    pub(crate) cron: NextDate,
    pub(crate) rules: Rules,
}

/// The thresholds for the returns of one schedule.
struct Tolerance {
    /// The clock error up to which the schedule waits for its next tick instead of returning.
    error_ms: u64,
    /// If a tick is overdue by more than this, the clock may have jumped forward over it.
    late_ms: u64,
    /// The time by which a return shifts the ticks, so that repeated ticks get new idempotency keys.
    shift_ms: u64,
}

impl Schedules {
    /// Checks a limited number of schedules after this name, and lists those that must return. Also returns the name to
    /// continue with.
    pub(crate) fn ahead(&self, after: Option<&str>, clock: LeaderClock) -> (Vec<DueDates>, Option<Arc<str>>) {
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        let records = self.records.range::<(Bound<&str>, Bound<&str>), str>((begin, Bound::Unbounded));
        let records: Vec<_> = records.take(REVIEWED_MAX).collect();
        let returns = records
            .iter()
            .filter_map(|(name, record)| Some(DueDates::move_only(name, record, clock.tick_to_return_to(record)?)));
        let last = records.last().filter(|_| records.len() == REVIEWED_MAX).map(|(name, _)| Arc::clone(name));
        (returns.collect(), last)
    }
}

impl LeaderClock {
    /// Returns the next tick that a schedule had before its return, if the clock has jumped forward to that time again.
    /// The schedule then continues from there.
    pub(super) fn date_before_return(self, record: &ScheduleRecord) -> Option<UnixTime> {
        let timing = &record.schedule.timing;
        let is_late = self.now.0.saturating_sub(record.next.0) > self.tolerance(timing).late_ms;
        record.tally.returned_from.filter(|date| is_late && !self.is_ahead(timing, PlannedTick::from(*date)))
    }

    /// Returns the first tick in the future, if the schedule is ahead and must return. For an interval, the new tick is
    /// a whole number of intervals before the old one, plus the shift.
    fn tick_to_return_to(self, record: &ScheduleRecord) -> Option<UnixTime> {
        let timing = &record.schedule.timing;
        if record.is_paused || !self.is_ahead(timing, record.next_tick()) {
            return None;
        }
        let Timing::Every(interval) = timing else { return Some(timing.after(self.now.into(), self.cron)?.at) };
        let (first_ms, interval_ms) = (self.now.0 + 1, u64::try_from(interval.as_millis()).ok()?.max(1));
        Some(UnixTime(first_ms + (record.next.0 - first_ms) % interval_ms + self.tolerance(timing).shift_ms))
    }

    /// Returns true if only a clock with more than the tolerated error can have chosen this next date: even a clock
    /// that is ahead by that error would have found an earlier tick. A tick with the same local time is not an earlier
    /// one, even if this leader's time zone data give it an earlier moment.
    fn is_ahead(self, timing: &Timing, next: PlannedTick) -> bool {
        let is_earlier = |tick: PlannedTick| {
            tick.at < next.at && tick.local_time.zip(next.local_time).is_none_or(|(own, stored)| own < stored)
        };
        let latest_tolerated = UnixTime(self.now.0.saturating_add(self.tolerance(timing).error_ms));
        next.at > latest_tolerated && timing.after(latest_tolerated.into(), self.cron).is_some_and(is_earlier)
    }

    fn tolerance(self, timing: &Timing) -> Tolerance {
        match timing {
            Timing::Every(interval) if self.rules.returns_intervals() && !is_on(Bug::IntervalStaysAhead) => {
                // With a tolerance below half the interval, a small step back just after a daily run would repeat that
                // run immediately.
                let half_ms = u64::try_from(interval.as_millis() / 2).unwrap_or(u64::MAX);
                Tolerance { error_ms: half_ms.clamp(SKEW_MS, AHEAD_MS), late_ms: JUMP_MS, shift_ms: 1 }
            }
            _ => Tolerance { error_ms: AHEAD_MS, late_ms: LATE_MS, shift_ms: 0 },
        }
    }
}

/// The smallest clock error that is tolerated, in milliseconds. The clocks of two leaders may differ by this much
/// without moving a schedule.
const SKEW_MS: u64 = 5_000;

/// A healthy leader proposes a due tick within this time, in milliseconds.
const JUMP_MS: u64 = 1_000;

/// The number of schedules that one check for wrong ticks visits.
const REVIEWED_MAX: usize = 256;
