//! Decides when the sender of a kind logs a warning, so that a fault is visible but does not flood the log.

use std::time::Duration;

use tokio::time::Instant;

/// The times of the faults that a sender has met.
#[derive(Default)]
pub(super) struct Notices {
    last_drop: Option<Instant>,
    waiting_since: Option<Instant>,
}

impl Notices {
    /// Returns true if a message that is dropped now should be logged.
    pub(super) fn is_drop_due(&mut self, now: Instant) -> bool {
        let is_due = self.last_drop.is_none_or(|last| now >= last + DROP_INTERVAL);
        self.last_drop = if is_due { Some(now) } else { self.last_drop };
        is_due
    }

    /// Notes whether messages wait for a kind that has no host. Returns true if that should be logged now.
    pub(super) fn is_no_host_due(&mut self, now: Instant, is_waiting: bool) -> bool {
        let since = self.waiting_since.unwrap_or(now);
        let is_due = is_waiting && now >= since + NO_HOST_INTERVAL;
        self.waiting_since = is_waiting.then_some(if is_due { now } else { since });
        is_due
    }
}

const DROP_INTERVAL: Duration = Duration::from_secs(1);

/// A kind briefly has no host whenever an application starts, which deserves no warning.
const NO_HOST_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_dropped_message_is_logged_each_second_however_many_came_before() {
        let (mut notices, start) = (Notices::default(), Instant::now());
        let logged = (0..3_000).filter(|ms| notices.is_drop_due(start + Duration::from_millis(*ms)));
        assert_eq!(Vec::from_iter(logged), [0, 1_000, 2_000]);
    }

    #[test]
    fn a_missing_host_is_logged_only_while_messages_keep_waiting() {
        let (mut notices, start) = (Notices::default(), Instant::now());
        let logged = (0..40).filter(|s| notices.is_no_host_due(start + Duration::from_secs(*s), *s != 9));
        assert_eq!(Vec::from_iter(logged), [20, 30]);
    }
}
