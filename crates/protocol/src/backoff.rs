//! Exponential backoff: a pause that doubles with each retry, up to a limit.
//!
//! The retry policies of tasks and actors are replicated, so `state` calculates their delays itself.

use std::time::Duration;

/// The first and the longest pause of an exponential backoff. The caller counts its retries and adds any jitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backoff {
    /// The pause before the first retry.
    pub first: Duration,
    /// The limit of all pauses. It also applies if `first` is longer.
    pub longest: Duration,
}

impl Backoff {
    /// Creates a backoff whose pauses double from `first` up to `longest`.
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest }
    }

    /// Returns the pause that follows `previous`. After a pause of zero, that is the first one.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.longest)
    }

    /// Returns the pause with this index, counted from 0.
    #[must_use]
    pub fn nth(self, index: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(index)).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_the_limit() {
        let (backoff, mut pause) = (Backoff::new(Duration::from_secs(3), Duration::from_secs(20)), Duration::ZERO);
        for (index, seconds) in (0..).zip([3, 6, 12, 20, 20]) {
            pause = backoff.after(pause);
            assert_eq!([pause, backoff.nth(index)], [Duration::from_secs(seconds); 2]);
        }
        assert_eq!([backoff.after(Duration::MAX), backoff.nth(u32::MAX)], [backoff.longest; 2]);
    }

    #[test]
    fn the_limit_also_shortens_the_first_pause() {
        let backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(1));
        assert_eq!([backoff.after(Duration::ZERO), backoff.nth(0)], [backoff.longest; 2]);
    }
}
