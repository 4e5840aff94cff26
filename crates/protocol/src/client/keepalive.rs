//! The sessions that a client keeps alive for its application. The code calls them *kept* sessions.
//!
//! The application must learn of the end of a session before another client can get what the session owned. So the
//! client counts the end from the time at which it first sent the renewal, which is before the log received it. It also
//! subtracts the largest difference between its clock and the one that stamps the log (F10 in
//! `docs/internals/rules.md`). If no renewal is answered by then, the session has ended for the application, even if
//! the cluster still knows it.
//!
//! # Invariants
//!
//! * The published end of a session only moves later.
//! * A session is part of at most one renewal at a time.
//! * `wakes` contains every kept session once, at the time that [`RenewedSession::wake`] returns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::mutants::{Bug, is_on};
use crate::profile::shortened;
use crate::types::{Nanos, SessionId};
use tenure_state::bounds::MAX_RENEWED;

/// All sessions that are kept alive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct KeepAlive {
    kept: BTreeMap<SessionId, RenewedSession>,
    wakes: BTreeSet<(Nanos, SessionId)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct RenewedSession {
    ttl: Duration,
    /// The end of the session for the application, unless it is renewed.
    until: Nanos,
    /// The time of the next renewal; never while one is in flight.
    renew_at: Nanos,
}

impl KeepAlive {
    /// Adds a session that was requested at `sent_at`, and returns its end.
    pub(super) fn keep(&mut self, session: SessionId, ttl: Duration, sent_at: Nanos) -> Nanos {
        let kept = RenewedSession { ttl, until: end(sent_at, ttl), renew_at: sent_at + ttl / 3 };
        if let Some(before) = self.kept.insert(session, kept) {
            self.wakes.remove(&(before.wake(), session));
        }
        self.wakes.insert((kept.wake(), session));
        kept.until
    }

    /// Records a renewal that was first sent at `sent_at`. Returns the new end if the session is still kept.
    pub(super) fn renewed(&mut self, session: SessionId, sent_at: Nanos) -> Option<Nanos> {
        self.change(session, |kept| {
            kept.until = kept.until.max(end(sent_at, kept.ttl));
            kept.renew_at = sent_at + kept.ttl / 3;
        })
    }

    /// Sets the time of the next renewal after one has failed.
    pub(super) fn renew_next(&mut self, session: SessionId, at: Nanos) {
        self.change(session, |kept| kept.renew_at = at);
    }

    /// Stops keeping a session alive. Returns true if it was kept.
    pub(super) fn forget(&mut self, session: SessionId) -> bool {
        let Some(kept) = self.kept.remove(&session) else { return false };
        self.wakes.remove(&(kept.wake(), session))
    }

    /// Returns all sessions that are kept alive.
    pub(super) fn sessions(&self) -> Vec<SessionId> {
        self.kept.keys().copied().collect()
    }

    /// Removes and returns the sessions that have ended by now.
    pub(super) fn take_ended(&mut self, now: Nanos) -> Vec<SessionId> {
        let is_ended = |session: &SessionId| self.kept[session].until <= now;
        let ended: Vec<SessionId> = self.due_to_wake(now).filter(is_ended).collect();
        for session in &ended {
            self.forget(*session);
        }
        ended
    }

    /// Returns the sessions for the next renewal, if one is due. Sessions that are due soon are included, so that they
    /// share one request.
    pub(super) fn take_due(&mut self, now: Nanos) -> Vec<SessionId> {
        // With `ahead` set to 1, a session also counts if it is due within a sixth of its TTL.
        let is_due = |ahead: u32, session: &SessionId| {
            let kept = &self.kept[session];
            kept.renew_at <= now + kept.ttl / 6 * ahead
        };
        if !self.due_to_wake(now).any(|session| is_due(0, &session)) {
            return Vec::new();
        }
        let next = self.wakes.iter().map(|&(_, session)| session);
        let due: Vec<SessionId> = next.filter(|session| is_due(1, session)).take(MAX_RENEWED).collect();
        for session in &due {
            self.change(*session, |kept| kept.renew_at = Nanos::NEVER);
        }
        due
    }

    /// Returns the shortest time to live of these sessions.
    pub(super) fn shortest(&self, sessions: &[SessionId]) -> Option<Duration> {
        sessions.iter().filter_map(|session| self.kept.get(session)).map(|kept| kept.ttl).min()
    }

    /// Returns the time at which the next session ends or needs a renewal.
    pub(super) fn next_wake(&self) -> Nanos {
        self.wakes.first().map_or(Nanos::NEVER, |&(at, _)| at)
    }

    fn due_to_wake(&self, now: Nanos) -> impl Iterator<Item = SessionId> {
        self.wakes.range(..=(now, SessionId(u64::MAX))).map(|&(_, session)| session)
    }

    fn change(&mut self, session: SessionId, change: impl FnOnce(&mut RenewedSession)) -> Option<Nanos> {
        let kept = self.kept.get_mut(&session)?;
        self.wakes.remove(&(kept.wake(), session));
        change(kept);
        self.wakes.insert((kept.wake(), session));
        Some(kept.until)
    }
}

impl RenewedSession {
    /// Returns the time at which the session needs attention, because it ends or its renewal is due.
    fn wake(&self) -> Nanos {
        self.until.min(self.renew_at)
    }
}

/// Returns the end of a session for its application.
fn end(sent_at: Nanos, ttl: Duration) -> Nanos {
    if is_on(Bug::WaitsToBeTold) {
        return Nanos::NEVER;
    }
    // `shortened` subtracts the margin for clocks that run at different rates.
    sent_at + shortened(ttl).saturating_sub(TICK)
}

/// The granularity of cluster time. A timestamp in the log may be wrong by this much.
const TICK: Duration = Duration::from_millis(1);
