//! Protects attempts from being lost when a worker abandons a poll without reading its response.
//!
//! An external worker asks for attempts with a *poll*, which lists the attempts that it already has. If the node has
//! sent an attempt that a later poll does not list, that attempt counts as dropped. The worker sends the outcome of an
//! attempt in a *report*.
//!
//! Suppose that a worker has a poll open when its attempt A ends. It reports A, abandons the poll, and sends a new one.
//! If the node has just put attempt B into the abandoned poll's response, the worker never sees B. So B counts as
//! dropped, and an at-most-once task would be lost without any fault.
//!
//! A poll with a key is safe, because the worker can ask for the same response again. Two rules protect the others:
//!
//! * A poll that still lists a recently reported attempt is about to be abandoned, so it gets no attempts. Its list is
//!   ignored too, because a newer poll may have arrived first. See `note_report` and `is_outdated`.
//! * After a poll has received an at-most-once attempt, the responses to reports are delayed briefly. That gives the
//!   worker time to read the poll's response before it abandons the poll. See `note_answer` and `delay`.
//!
//! Both rules only avoid losses. Even without them, no attempt would run twice.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use tenure_protocol::Fence;

/// The recent reports and responses of one worker.
#[derive(Default)]
pub(super) struct RecentExchanges {
    /// The time of each recent report, by the fencing token of its attempt.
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

    /// Returns true if one of the attempts that a poll lists as `held` was reported recently. The worker may abandon
    /// such a poll at any moment.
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
