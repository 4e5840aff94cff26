//! A limit on how often a repeated fault is logged, so that it stays visible but does not flood the log.

use std::time::{Duration, Instant};

/// The time of the last warning about one fault.
#[derive(Debug, Default)]
pub struct Throttle(Option<Instant>);

impl Throttle {
    /// Returns true if the fault should be logged now, which is at most once per `interval`.
    pub fn is_due(&mut self, now: Instant, interval: Duration) -> bool {
        let is_due = self.0.is_none_or(|last| now >= last + interval);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fault_is_logged_per_interval_however_many_came_before() {
        let (mut throttle, start) = (Throttle::default(), Instant::now());
        let mut is_due = |ms| throttle.is_due(start + Duration::from_millis(ms), Duration::from_secs(1));
        assert_eq!(Vec::from_iter((0..3_000).filter(|ms| is_due(*ms))), [0, 1_000, 2_000]);
    }
}
