//! The master's estimate of cluster time between two log entries.
//!
//! # Invariants
//!
//! * The estimate is never ahead of the time that the leader would put on an entry at this moment, because an entry is
//!   stamped before the master receives it, and both use the same clock. A deadline that has passed by this estimate
//!   has therefore also passed in the entry that carries the decision.
//! * The estimate never decreases.

use std::time::Duration;

use crate::types::{ClusterTime, Nanos};

/// The cluster time at one point of the local clock, from which all later times follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ClusterClock {
    time: ClusterTime,
    at: Nanos,
}

impl ClusterClock {
    /// Creates a clock from the fact that cluster time was at least `time` at `now`.
    pub(super) fn new(now: Nanos, time: ClusterTime) -> Self {
        Self { time, at: now }
    }

    /// Records that the master heard at `now` of an entry with this timestamp.
    pub(super) fn observe(&mut self, now: Nanos, time: ClusterTime) {
        if time > self.time(now) {
            *self = Self::new(now, time);
        }
    }

    /// Returns a lower bound of the cluster time at `now`.
    pub(super) fn time(&self, now: Nanos) -> ClusterTime {
        self.time + now.since(self.at)
    }

    /// Returns the local time at which this clock shows `time`.
    pub(super) fn local(&self, time: ClusterTime) -> Nanos {
        if time == ClusterTime::NEVER {
            return Nanos::NEVER;
        }
        self.at + Duration::from_millis(time.0.saturating_sub(self.time.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn it_runs_on_between_entries_and_never_goes_back() {
        let start = Nanos(5_000_000_000);
        let mut clock = ClusterClock::new(start, ClusterTime(100));
        assert_eq!(clock.time(start + SECOND), ClusterTime(1100));
        clock.observe(start + SECOND, ClusterTime(1050));
        assert_eq!(clock.time(start + SECOND), ClusterTime(1100));
        clock.observe(start + SECOND, ClusterTime(1200));
        assert_eq!(clock.time(start + SECOND), ClusterTime(1200));
    }

    #[test]
    fn what_is_due_at_a_time_is_due_when_the_clock_shows_it() {
        let clock = ClusterClock::new(Nanos(7), ClusterTime(100));
        assert_eq!(clock.time(clock.local(ClusterTime(350))), ClusterTime(350));
        assert_eq!(clock.local(ClusterTime(50)), Nanos(7));
        assert_eq!(clock.local(ClusterTime::NEVER), Nanos::NEVER);
    }
}
