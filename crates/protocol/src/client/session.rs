//! The session of a client, and the numbers of its requests.
//!
//! Each write gets the next number of the session. The cluster stores its response under that number, so that a retry
//! gets the same response and is not executed again. A number is *incomplete* while the client waits for its response.
//! The cluster must keep all responses from the first incomplete number on. To bound them, a new number must be less
//! than `WINDOW` above the first incomplete one.
//!
//! # Invariants
//!
//! * Each number is used once per session, in order and without gaps.
//! * `incomplete` contains exactly the numbers whose responses the client still waits for.

use std::collections::BTreeSet;

use crate::types::{Nanos, Seq, SessionId};
use tenure_state::bounds::WINDOW;

/// The state of the client's session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum ClientSession {
    /// There is no session.
    #[default]
    None,
    /// The session was requested, under this request number.
    Opening(u64),
    /// The session is open.
    Open(ActiveSession),
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ActiveSession {
    pub(super) id: SessionId,
    /// The time of the next renewal; never while one is in flight.
    pub(super) renew_at: Nanos,
    next: Seq,
    incomplete: BTreeSet<Seq>,
}

impl ActiveSession {
    pub(super) fn new(id: SessionId, renew_at: Nanos) -> Self {
        Self { id, renew_at, next: Seq(1), incomplete: BTreeSet::new() }
    }

    /// Takes the next number, if it is within the window.
    pub(super) fn take(&mut self) -> Option<Seq> {
        let seq = self.next;
        if seq.0 >= self.first_incomplete().0 + WINDOW {
            return None;
        }
        self.next = seq.next();
        self.incomplete.insert(seq);
        Some(seq)
    }

    /// Records that the request with this number was answered or is no longer waited for.
    pub(super) fn complete(&mut self, seq: Seq) {
        self.incomplete.remove(&seq);
    }

    /// Returns the first number without a response. The client holds the responses of all requests before it.
    pub(super) fn first_incomplete(&self) -> Seq {
        self.incomplete.first().copied().unwrap_or(self.next)
    }

    /// Returns the number of writes in flight.
    pub(super) fn in_flight(&self) -> usize {
        self.incomplete.len()
    }

    /// Returns true if no write is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.incomplete.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_full_until_the_oldest_request_is_complete() {
        let mut open = ActiveSession::new(SessionId(1), Nanos(0));
        for expected in 1..=WINDOW {
            assert_eq!(open.take(), Some(Seq(expected)));
        }
        open.complete(Seq(2));
        assert_eq!(open.take(), None);
        open.complete(Seq(1));
        assert_eq!(open.first_incomplete(), Seq(3));
        assert_eq!(open.take(), Some(Seq(WINDOW + 1)));
    }
}
