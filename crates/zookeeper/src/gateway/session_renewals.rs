//! The renewal of sessions, and the lease of a connection: the time for which the gateway knows that its session is
//! alive.
//!
//! A ZooKeeper client considers its session valid for two thirds of the timeout after each reply. So the gateway
//! replies only while the cluster has promised the session for at least that long. The client then gives up before the
//! cluster does, also if this node is cut off or frozen: a session ends for its owner first (K7 in
//! `docs/internals/rules.md`).
//!
//! Events are not held back, because the watches of an idle client would be late. A client may take an event as proof
//! that its session is alive. That is safe, because the gateway closes the connection before the session can expire.
//!
//! The gateway renews a session only for signs of life of its client, and at most ten times per timeout.

use std::time::Duration;

use tenure_protocol::Nanos;
use tenure_protocol::mutants::{Bug, is_on};
use tenure_protocol::profile::shortened;

/// The renewals of one session.
#[derive(Clone, Copy, Debug)]
pub(super) struct SessionRenewals {
    timeout: Duration,
    /// The time at which the last confirmed renewal was sent. The cluster counts the timeout from a later moment, so
    /// this is a safe estimate.
    confirmed: Nanos,
    /// The time at which the last renewal was asked for.
    asked: Nanos,
    /// True if the client has shown a sign of life since then.
    is_wanted: bool,
}

impl SessionRenewals {
    /// Returns the lease of a session that was requested at this time.
    pub(super) fn new(timeout: Duration, asked: Nanos) -> Self {
        Self { timeout, confirmed: asked, asked, is_wanted: false }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Records a sign of life, or a reply that waits for the lease.
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Returns true if the client has shown a sign of life since the last renewal was requested.
    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    /// Returns true if a renewal is due, and records it as requested.
    pub(super) fn take_due(&mut self, now: Nanos) -> bool {
        let is_due = self.renew_at() <= now;
        if is_due {
            (self.asked, self.is_wanted) = (now, false);
        }
        is_due
    }

    /// Records that the cluster has confirmed a renewal that was sent at this time.
    pub(super) fn confirm(&mut self, sent: Nanos) {
        self.confirmed = self.confirmed.max(sent);
    }

    /// Returns true if the gateway may reply. If not, a renewal is in flight afterwards or soon will be.
    pub(super) fn allows_reply(&mut self, now: Nanos) -> bool {
        let allows = now + self.timeout * 2 / 3 <= self.end() || is_on(Bug::RepliesWithoutLease);
        // Ask for a renewal, unless the last one is still unconfirmed.
        self.is_wanted |= !allows && self.asked <= self.confirmed;
        allows
    }

    /// Returns the time from which the session may have ended in the cluster.
    pub(super) fn end(&self) -> Nanos {
        self.confirmed + shortened(self.timeout)
    }

    /// Returns the time at which the lease ends or needs a renewal.
    pub(super) fn next_deadline(&self) -> Nanos {
        self.end().min(self.renew_at())
    }

    fn renew_at(&self) -> Nanos {
        if self.is_wanted { self.asked + self.timeout / 10 } else { Nanos::NEVER }
    }
}
