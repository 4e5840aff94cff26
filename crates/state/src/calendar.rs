//! The date in the replicated state, and the dates of earlier cluster times.
//!
//! Cluster time stands still while there is no leader, so it says nothing about the wall-clock date. The leader
//! therefore begins each entry with the date by its own clock ([`Command::Date`](super::Command::Date)). The state
//! stores a list of *spans*: periods in which the date was ahead of cluster time by a constant offset. For example,
//! after an outage of one hour, a new span begins whose offset is one hour greater. So any cluster time can be
//! converted to a date, and no record needs to store one.
//!
//! # Invariants
//!
//! * The present date is the last one that a leader has reported, however wrong the earlier ones were.
//! * No lease, session or fencing token depends on the date.
//! * There are at most [`SPANS_MAX`] spans.

use serde::{Deserialize, Serialize};

use super::digest::{Tag, fingerprint};
use crate::types::{ClusterTime, UnixTime};

/// The dates of cluster times. It is empty until an entry has carried a date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Calendar {
    /// Oldest first.
    spans: Vec<Span>,
    /// The date at which the cluster last began to work after an outage.
    resumed: UnixTime,
    #[serde(skip)]
    digest: u64,
}

/// A period in which the date and cluster time advanced together. It ends where the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Span {
    since: ClusterTime,
    /// The time by which the date is ahead of cluster time.
    ahead_ms: u64,
}

/// The time of a decision, by both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) time: ClusterTime,
    /// `None` until a leader has reported the date.
    pub(super) date: Option<UnixTime>,
}

impl Calendar {
    /// Returns the date of a past or future cluster time. `None` if no leader had reported the date by then.
    ///
    /// Normally, this adds the offset of the span that contains the time. But a leader's clock may have been wrong.
    /// Cluster time never runs faster than real time, so the true offset only grows, and a span that breaks this order
    /// is wrong. For example, the second span is too high if the offsets are 1 h, 9 h and 2 h, and too low if they are
    /// 5 h, 1 h and 6 h.
    ///
    /// The times of a wrong span get the offset of the next correct span rather than the previous one. That is because
    /// a wrong clock usually begins with a boot, after an outage, and is corrected while the cluster runs.
    #[must_use]
    pub fn date_of(&self, time: ClusterTime) -> Option<UnixTime> {
        let present = self.spans.last()?;
        if time >= present.since {
            return Some(present.date_of(time));
        }
        // The index of the span that contains `time`.
        let own = self.spans.partition_point(|span| span.since <= time).checked_sub(1)?;
        // Skip the wrong spans from there on. The present span is trusted, so a span is too high if its offset is far
        // above the present one. It is too low if its offset is far below an earlier one that is not too high.
        let is_not_too_high = |span: &&Span| !present.is_behind(span);
        let greatest_earlier = self.spans[..own].iter().filter(is_not_too_high).max_by_key(|span| span.ahead_ms);
        let is_not_too_low = |span: &&Span| greatest_earlier.is_none_or(|earlier| !span.is_behind(earlier));
        self.spans[own..].iter().filter(is_not_too_high).find(is_not_too_low).map(|span| span.date_of(time))
    }

    /// Returns the first cluster time whose date is not before this one. It is zero if no known date is earlier.
    #[must_use]
    pub fn time_of(&self, date: UnixTime) -> ClusterTime {
        // For each span, compute when it would reach the date. The first span that does so before its end decides.
        let first = self.spans.iter().enumerate().find_map(|(index, span)| {
            let into_span_ms = date.0.saturating_sub(self.date_of(span.since)?.0);
            let time = ClusterTime(span.since.0.saturating_add(into_span_ms));
            self.spans.get(index + 1).is_none_or(|next| time < next.since).then_some(time)
        });
        // A date at or before the start of the first span has no known date before it, which gives zero.
        first.filter(|time| *time > self.spans[0].since).unwrap_or(ClusterTime(0))
    }

    /// Returns the present time by both clocks.
    pub(crate) fn now(&self, time: ClusterTime) -> Now {
        Now { time, date: self.date_of(time) }
    }

    /// Returns true if this date is before the end of the last outage. A schedule has then missed a tick with this
    /// date.
    pub(super) fn is_missed(&self, date: UnixTime) -> bool {
        date < self.resumed
    }

    /// Records the date of an entry. `previous` is the time of the entry before it. Returns true if the date differs
    /// from the one that the calendar would have computed.
    pub(super) fn observe(&mut self, date: UnixTime, previous: ClusterTime, time: ClusterTime) -> bool {
        let span = Span { since: time, ahead_ms: date.0.saturating_sub(time.0) };
        let last_offset_ms = self.spans.last().map(|last| last.ahead_ms);
        // Any real change of the offset begins a new span.
        let has_moved = last_offset_ms.is_none_or(|last_ms| last_ms.abs_diff(span.ahead_ms) > TOLERANCE_MS);
        // An outage shows in one of two ways: the date has jumped ahead of cluster time, or no entry was written for a
        // long time.
        let has_jumped = last_offset_ms.is_none_or(|last_ms| span.ahead_ms.saturating_sub(last_ms) > OUTAGE_MS);
        let had_outage = has_jumped || time.0.saturating_sub(previous.0) > STALL_MS;
        if !has_moved && !had_outage {
            return false;
        }
        // If the clock was set back, the end of the last outage must not lie in the future.
        self.resumed = if had_outage { date } else { self.resumed.min(date) };
        if has_moved {
            self.push(span);
        }
        self.update_digest();
        has_moved
    }

    /// Returns true if no leader has reported the date.
    pub(super) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the hash. It is zero for an empty calendar, as in builds that know none.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Takes over the calendar of a snapshot image. Returns false if it is invalid or a duplicate.
    pub(super) fn restore(&mut self, calendar: Self) -> bool {
        let is_sound = self.is_empty() && (1..=SPANS_MAX).contains(&calendar.spans.len());
        *self = calendar;
        self.update_digest();
        is_sound
    }

    /// Adds a span. If the list is full, the span whose offset differs least from its predecessor's is removed first.
    fn push(&mut self, span: Span) {
        if self.spans.len() == SPANS_MAX {
            let step_ms = |&place: &usize| self.spans[place].ahead_ms.abs_diff(self.spans[place - 1].ahead_ms);
            let least = (1..SPANS_MAX).min_by_key(step_ms).expect("there are several spans");
            self.spans.remove(least);
        }
        self.spans.push(span);
    }

    fn update_digest(&mut self) {
        self.digest = fingerprint(Tag::Calendar, &*self);
    }
}

impl Span {
    fn date_of(&self, time: ClusterTime) -> UnixTime {
        UnixTime(time.0.saturating_add(self.ahead_ms))
    }

    /// Returns true if this span's offset is so much smaller than an earlier span's that one of their clocks was wrong.
    fn is_behind(&self, earlier: &Self) -> bool {
        self.ahead_ms.saturating_add(SKEW_MS) < earlier.ahead_ms
    }
}

/// The greatest difference between the state's date and the leader's date, in milliseconds. Smaller ones come from
/// reading two clocks one after the other.
pub(super) const TOLERANCE_MS: u64 = 10;

/// A jump of the date by at least this many milliseconds means that the cluster had an outage. A usual failover is
/// shorter.
const OUTAGE_MS: u64 = 1_000;

/// A gap of at least this many milliseconds between two entries means that the cluster had an outage. Nodes renew their
/// sessions twice as often, even in the slowest profile.
const STALL_MS: u64 = 5_000;

/// If the clocks of two leaders differ by at least this many milliseconds, one of them was wrong.
const SKEW_MS: u64 = 60_000;

/// The maximum number of spans. Each change of the leader adds one.
const SPANS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    const DATE: u64 = 1_800_000_000_000;
    const YEAR: u64 = 365 * 24 * 3_600_000;

    /// Returns the calendar after entries with these cluster times and dates.
    fn told(entries: &[(u64, u64)]) -> Calendar {
        let mut calendar = Calendar::default();
        for &(time, date) in entries {
            calendar.observe(UnixTime(date), ClusterTime(time), ClusterTime(time));
        }
        calendar
    }

    fn dates<const N: usize>(calendar: &Calendar, times: [u64; N]) -> [u64; N] {
        times.map(|time| calendar.date_of(ClusterTime(time)).unwrap().0)
    }

    #[test]
    fn times_before_and_after_an_outage_have_their_own_dates() {
        assert_eq!(Calendar::default().date_of(ClusterTime(1)), None);
        let calendar = told(&[(100, DATE), (200, DATE + 103), (300, DATE + YEAR)]);
        assert_eq!(calendar.date_of(ClusterTime(99)), None, "the cluster may have been out since then");
        assert_eq!(dates(&calendar, [100, 299, 300, 400]), [DATE, DATE + 199, DATE + YEAR, DATE + YEAR + 100]);
        assert!(calendar.is_missed(UnixTime(DATE + YEAR - 1)) && !calendar.is_missed(UnixTime(DATE + YEAR)));
    }

    #[test]
    fn a_date_gives_the_first_time_that_is_not_before_it() {
        assert_eq!(Calendar::default().time_of(UnixTime(DATE)), ClusterTime(0));
        // An outage, then a leader whose clock is a little late, and one whose clock is wrong until it is corrected.
        let calendar =
            told(&[(100, DATE), (200, DATE + 500), (300, DATE + 550), (400, DATE + YEAR), (500, DATE + 800)]);
        assert_eq!(calendar.time_of(UnixTime(DATE)), ClusterTime(0), "earlier times have no date");
        for date in (DATE + 1..DATE + 1_000).map(UnixTime) {
            let first = (100..).map(ClusterTime).find(|time| calendar.date_of(*time) >= Some(date));
            assert_eq!(Some(calendar.time_of(date)), first, "{date:?}");
        }
    }

    #[test]
    fn a_wrong_date_leaves_no_trace_when_it_is_corrected() {
        for wrong in [DATE + YEAR, 1_000] {
            let calendar = told(&[(0, DATE), (100, wrong), (200, DATE + 5_200)]);
            assert_eq!(dates(&calendar, [50, 150, 250]), [DATE + 50, DATE + 5_150, DATE + 5_250], "{wrong}");
            assert!(!calendar.is_missed(UnixTime(DATE + 5_200)));
        }
    }

    #[test]
    fn many_short_outages_do_not_push_out_a_long_one() {
        let short = (1..1_000).map(|step| (100 + step, DATE + YEAR + 50 * step));
        let calendar = told(&[(0, DATE), (100, DATE + YEAR)].into_iter().chain(short).collect::<Vec<_>>());
        assert_eq!((calendar.spans.len(), dates(&calendar, [99, 100])), (SPANS_MAX, [DATE + 99, DATE + YEAR]));
    }
}
