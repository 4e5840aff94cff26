//! The clock whose time the actors pass to the state machines.
//!
//! It gives the monotonic time (`now`), on which timeouts and leases depend, and the wall-clock date (`date`). Tests
//! can use a *rated* clock instead of the machine's: it can run faster or slower, and its date can jump forward.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_protocol::{Nanos, UnixTime};

/// The clock of one node: the machine's clock, or for tests a clock with another rate. Cheap to clone; all clones show
/// the same time.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    /// The state of a test's clock, whose rate can be changed. `None` for the machine's clock.
    rated: Option<Arc<Mutex<Rated>>>,
    /// The time by which a test has moved the date forward, in milliseconds.
    skipped_ms: Option<Arc<AtomicU64>>,
}

/// A clock that showed `shown` at the machine time `since` and has run at `rate` since then.
#[derive(Debug)]
struct Rated {
    since: Nanos,
    shown: Nanos,
    rate: f64,
}

impl Clock {
    /// Creates a clock whose rate can be changed, for tests.
    #[must_use]
    pub fn rated() -> Self {
        let now = now();
        let rated = Rated { since: now, shown: now, rate: 1.0 };
        Self { rated: Some(Arc::new(Mutex::new(rated))), skipped_ms: Some(Arc::default()) }
    }

    /// Creates a [rated](Clock::rated) clock that always shows the same date as this one.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self { skipped_ms: self.skipped_ms.clone(), ..Self::rated() }
    }

    /// Returns the date by the wall clock. No lease or fencing token may depend on it.
    #[must_use]
    pub fn date(&self) -> UnixTime {
        UnixTime(unix_ms().saturating_add(self.skipped_ms.as_ref().map_or(0, |ms| ms.load(Ordering::Relaxed))))
    }

    /// Moves the date of a [rated](Clock::rated) clock and of its siblings forward.
    pub(crate) fn skip_date(&self, duration: Duration) {
        let skipped_ms = self.skipped_ms.as_ref().expect("the date of the machine cannot be moved");
        skipped_ms.fetch_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the time. It never goes back.
    #[inline]
    #[must_use]
    pub fn now(&self) -> Nanos {
        self.rated.as_ref().map_or_else(now, |rated| rated.lock().at(now()))
    }

    /// Changes the rate: at 1.02, the clock gains 20 ms per second. Timers that are set already keep the old rate.
    ///
    /// # Panics
    ///
    /// If it is not a [rated](Clock::rated) clock, or the rate is not within 0.1 to 10.
    pub fn set_rate(&self, rate: f64) {
        assert!((0.1..=10.0).contains(&rate), "a clock runs at 0.1 to 10, not at {rate}");
        let mut rated = self.rated.as_ref().expect("the clock of the machine has one rate").lock();
        let now = now();
        *rated = Rated { since: now, shown: rated.at(now), rate };
    }

    /// Returns the time that a timer of the machine must run until this clock shows `deadline`.
    #[must_use]
    pub fn until(&self, deadline: Nanos) -> Duration {
        let span = deadline.since(self.now());
        self.rated.as_ref().map_or(span, |rated| span.div_f64(rated.lock().rate))
    }
}

impl Rated {
    fn at(&self, now: Nanos) -> Nanos {
        self.shown + now.since(self.since).mul_f64(self.rate)
    }
}

/// Returns the nanoseconds since the machine booted, including suspend. A lease must also end while a laptop is closed.
///
/// No clock of Linux counts the time in which a hypervisor has paused a virtual machine. Only lease reads and the
/// guards of locks and other coordination primitives depend on this clock. Writes, fencing tokens and results do not
/// ("Known limits" in `docs/internals/protocol.md`).
#[inline]
#[must_use]
pub fn now() -> Nanos {
    Nanos(u64::try_from(tenure_platform::uptime().as_nanos()).expect("the machine booted less than 500 years ago"))
}

/// Returns the milliseconds since 1970 by the wall clock. No lease or fencing token may depend on it.
#[must_use]
pub fn unix_ms() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_rated_clock_never_goes_back_and_measures_at_its_rate() {
        let begin = Nanos(5_000);
        let mut rated = Rated { since: begin, shown: begin, rate: 1.0 };
        assert_eq!(rated.at(begin + SECOND), begin + SECOND);
        rated = Rated { since: begin + SECOND, shown: rated.at(begin + SECOND), rate: 1.5 };
        assert_eq!(rated.at(begin + SECOND), begin + SECOND);
        assert_eq!(rated.at(begin + 3 * SECOND), begin + 4 * SECOND);
    }

    #[test]
    fn a_timer_of_a_fast_clock_is_shorter() {
        let clock = Clock::rated();
        clock.set_rate(2.0);
        let wait = clock.until(clock.now() + 1_000 * SECOND);
        assert!(wait <= 500 * SECOND && wait > 400 * SECOND, "{wait:?}");
    }
}
