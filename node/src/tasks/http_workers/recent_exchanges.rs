//! Protects attempts from being lost when a worker abandons a poll without reading its response.
//!
//! A *poll* is a worker's request for attempts, and lists those that it already has. Its *key* lets the worker ask for
//! the same response again. A *report* carries the outcome of an attempt.
//!
//! A worker may abandon its poll when one of its attempts has ended, and send a new one. `tenure worker exec` of
//! release 0.3.0 does so. If the poll has no key, attempts in the unread response would count as dropped, and an
//! at-most-once task would be lost without any fault. So two rules apply to polls without a key:
//!
//! * A poll that names an attempt which was just reported gets no attempts. Nor do the attempts that it fails
//!   to list count as dropped, because the next poll may have overtaken it.
//! * After a poll has got an at-most-once attempt, the response to a report waits for a moment.
//!
//! Both rules only avoid losses. Even without them, no attempt would run twice.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use protocol::Fence;

/// The recent reports and responses of one worker.
#[derive(Default)]
pub(super) struct RecentExchanges {
    reported: BTreeMap<Fence, Instant>,
    /// The same reports, the oldest first. A busy worker has thousands.
    order: VecDeque<(Instant, Fence)>,
    /// The time until which no report is answered.
    quiet_until: Option<Instant>,
}

impl RecentExchanges {
    /// Notes that the report of an attempt has come.
    pub(super) fn note_report(&mut self, now: Instant, fence: Fence) {
        while let Some((_, old)) = self.order.pop_front_if(|(at, _)| now >= *at + RECENT) {
            self.reported.remove(&old);
        }
        self.order.push_back((now, fence));
        self.reported.insert(fence, now);
    }

    /// Returns true if the worker may abandon a poll that names these attempts at any moment.
    pub(super) fn is_outdated(&self, now: Instant, held: &[Fence]) -> bool {
        held.iter().filter_map(|fence| self.reported.get(fence)).any(|&at| now < at + RECENT)
    }

    /// Notes that a response is in flight which the worker must read before the response to a report.
    pub(super) fn note_answer(&mut self, now: Instant) {
        self.quiet_until = Some(now + HEAD_START);
    }

    /// Returns the time for which the response to a report must wait.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        self.quiet_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }
}

/// Time for which a report counts as recent. A worker that keeps listing the attempt gets new ones after it.
const RECENT: Duration = Duration::from_secs(5);

/// Time that a worker has for reading the response to its poll.
const HEAD_START: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_poll_nor_a_report_is_held_up_for_long() {
        let (mut recent_exchanges, now) = (RecentExchanges::default(), Instant::now());
        recent_exchanges.note_report(now, Fence(1));
        assert!(recent_exchanges.is_outdated(now, &[Fence(2), Fence(1)]));
        assert!(
            !recent_exchanges.is_outdated(now, &[Fence(2)]) && !recent_exchanges.is_outdated(now + RECENT, &[Fence(1)])
        );
        recent_exchanges.note_report(now + RECENT, Fence(2));
        assert_eq!(recent_exchanges.reported.len(), 1);
        assert_eq!(recent_exchanges.delay(now), Duration::ZERO);
        recent_exchanges.note_answer(now);
        assert_eq!([now, now + RECENT].map(|at| recent_exchanges.delay(at)), [HEAD_START, Duration::ZERO]);
    }
}
