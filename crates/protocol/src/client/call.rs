//! A call: one request of the client, from its start to its response.
//!
//! A call consists of one or more *tries*, each of which sends the request to one node. The client counts the tries
//! that were certainly refused, so that it can tell the application whether a failed write may have been applied.
//!
//! # Invariants
//!
//! * `refused <= sent`. The difference is the number of tries with an unknown outcome.

use std::time::Duration;

use super::message::{Consistency, Denied};
use crate::backoff::Backoff;
use crate::split_mix;
use crate::types::{Epoch, Nanos, NodeId, Seq, SessionId};
use tenure_state::{Operation, Query};

/// A call and its tries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingCall {
    pub(super) purpose: CallPurpose,
    pub(super) phase: CallPhase,
    /// The time at which the call began.
    pub(super) begun: Nanos,
    /// The time at which the client gives up.
    pub(super) deadline: Nanos,
    /// The duration from `begun` to `deadline`.
    pub(super) timeout: Duration,
    /// The number of the last try. A response repeats it, so the client knows which try it answers. Unlike `sent`, it
    /// is never reset.
    pub(super) turn: u32,
    /// The time of the last try.
    asked_at: Nanos,
    /// The number of tries since the call began or started over.
    sent: u32,
    /// The number of these tries that were certainly refused.
    refused: u32,
    /// The number of pauses between tries.
    pauses: u32,
    /// The reason why the last try failed.
    pub(super) last: Option<Denied>,
    /// The node that should not be asked next.
    pub(super) avoid: Option<NodeId>,
    /// The last node that did not answer. It is asked only if there is no other one.
    pub(super) silent: Option<NodeId>,
    /// True if the next try may go to the node in `silent`, although it did not answer.
    pub(super) may_ask_silent: bool,
}

/// The request of a call. The field `call` is the number that the application gave it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum CallPurpose {
    /// A write of the application. `place` is its session and its sequence number there, once it has them. `is_kept` is
    /// true if it opens a session that the client keeps alive.
    Write { call: u64, operation: Operation, place: Option<(SessionId, Seq)>, is_kept: bool },
    /// A read of the application.
    Read { call: u64, query: Query, consistency: Consistency },
    /// An operator's request to transfer leadership.
    HandOver { call: u64, to: Option<NodeId>, epoch: Epoch },
    /// A single renewal of sessions that the application keeps alive itself.
    RenewOnce { call: u64, sessions: Vec<SessionId> },
    /// Opens the client's own session.
    Register,
    /// Renews the client's own session, or those that it keeps alive for the application.
    Renew(Vec<SessionId>),
}

/// The phase of a call. Each variant says what the call waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CallPhase {
    /// A sequence number in a session.
    Queued,
    /// A link to a node that can be asked.
    Stranded,
    /// The response of this node, until this time at the latest.
    Asked(NodeId, Nanos),
    /// The end of a pause.
    Pausing(Nanos),
}

impl PendingCall {
    pub(super) fn new(purpose: CallPurpose, now: Nanos, timeout: Duration) -> Self {
        Self {
            purpose,
            phase: CallPhase::Stranded,
            begun: now,
            deadline: now + timeout,
            timeout,
            turn: 0,
            asked_at: now,
            sent: 0,
            refused: 0,
            pauses: 0,
            last: None,
            avoid: None,
            silent: None,
            may_ask_silent: false,
        }
    }

    /// Records that a try was sent.
    pub(super) fn ask(&mut self, node: NodeId, now: Nanos, timeout: Duration) {
        self.sent += 1;
        self.asked_at = now;
        self.phase = CallPhase::Asked(node, now + timeout);
    }

    /// Returns the time since the last try.
    pub(super) fn waited(&self, now: Nanos) -> Duration {
        now.since(self.asked_at)
    }

    /// Records that one try was certainly refused.
    pub(super) fn refuse(&mut self) {
        self.refused = self.sent.min(self.refused + 1);
    }

    /// Forgets all tries, because the work was certainly not done.
    pub(super) fn start_over(&mut self) {
        self.sent = 0;
        self.refused = 0;
    }

    /// Returns the number of tries that may have been done.
    pub(super) fn tries_in_doubt(&self) -> u32 {
        self.sent - self.refused
    }

    /// Returns the node at which this call waits, if it is a query that the node answers only when something changes,
    /// such as a watch.
    pub(super) fn waits_at(&self) -> Option<NodeId> {
        let (CallPurpose::Read { query, .. }, CallPhase::Asked(node, _)) = (&self.purpose, self.phase) else {
            return None;
        };
        (query.waits() || matches!(query, Query::Watch(_) | Query::Events(_))).then_some(node)
    }

    /// Returns true if this is a write that may have been done.
    pub(super) fn may_be_applied(&self) -> bool {
        matches!(self.purpose, CallPurpose::Write { .. }) && self.tries_in_doubt() > 0
    }

    /// Returns the pause before the next try. Pauses become longer with each try. They depend on the call's number, so
    /// that clients do not retry at the same moment.
    pub(super) fn pause(&mut self, number: u64) -> Duration {
        // A busy node should be asked less often.
        let max = if self.last == Some(Denied::Busy) { BUSY_PAUSE_MAX } else { PAUSE_MAX };
        let longest = Backoff::new(PAUSE_MIN, max).nth(self.pauses);
        self.pauses += 1;
        let spread = (longest - PAUSE_MIN).as_micros() as u64;
        let mut seed = number ^ (u64::from(self.pauses) << 48);
        PAUSE_MIN + Duration::from_micros(split_mix::next(&mut seed) % (spread + 1))
    }

    /// Returns true for every fourth retry. Such a try may go to a node that is otherwise avoided, such as the one in
    /// `silent`.
    pub(super) fn has_paused_often(&self) -> bool {
        self.pauses % 4 == 3
    }

    /// Returns the time at which the call needs attention, even if no event arrives.
    pub(super) fn wake(&self) -> Nanos {
        match self.phase {
            CallPhase::Queued | CallPhase::Stranded => self.deadline,
            CallPhase::Asked(_, until) | CallPhase::Pausing(until) => until.min(self.deadline),
        }
    }
}

/// The shortest wait before another try.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The longest pause before another try.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The longest pause if the last try was refused because too much work is in flight.
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_stay_within_their_bounds() {
        let mut call = PendingCall::new(CallPurpose::Register, Nanos(0), Duration::ZERO);
        let pauses: Vec<Duration> = (0..100).map(|_| call.pause(7)).collect();
        assert_eq!(pauses[0], PAUSE_MIN);
        assert!(pauses.iter().all(|pause| (PAUSE_MIN..=PAUSE_MAX).contains(pause)));
        assert!(pauses.iter().any(|pause| *pause > PAUSE_MAX / 2));
        assert_ne!(PendingCall::new(CallPurpose::Register, Nanos(0), Duration::ZERO), call);
    }
}
