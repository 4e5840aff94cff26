//! Links that keep failing although both processes run, for example behind a firewall that cuts connections.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use protocol::{Incarnation, NodeId};

use super::{Closed, Peer};
use crate::Throttle;

/// A link that has failed several times in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingLink {
    /// The node at the other end.
    pub node: NodeId,
    /// The cause of the last failure.
    pub fault: LinkFault,
}

/// The cause of the failure of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    /// The other side ends the link soon after its start.
    #[error("the other side closes each connection within seconds")]
    Closed,
    /// The handshake fails, or a frame is invalid.
    #[error("the handshake fails, or invalid data arrives")]
    Invalid,
    /// Nothing is received, or nothing can be sent.
    #[error("connections open, but then no data gets through")]
    Stalled,
}

/// The recent failures of the links to each process.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<(NodeId, Incarnation), Streak>);

struct Streak {
    count: u32,
    last: Instant,
    fault: LinkFault,
    log: Throttle,
}

impl LinkFault {
    /// All causes.
    pub const ALL: [Self; 3] = [Self::Closed, Self::Invalid, Self::Stalled];

    /// Returns the cause as one word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Invalid => "invalid",
            Self::Stalled => "stalled",
        }
    }
}

impl Failures {
    /// Notes the end of a link of this age. Returns the cause if the failures in a row should be logged.
    pub(super) fn note(&mut self, peer: Peer, why: Closed, age: Duration, now: Instant) -> Option<LinkFault> {
        let fault = match why {
            Closed::ByPeer if age < SHORT_LIFE => LinkFault::Closed,
            Closed::Violation => LinkFault::Invalid,
            Closed::Idle | Closed::Stalled => LinkFault::Stalled,
            _ => return None,
        };
        self.0.retain(|_, streak| now - streak.last < MEMORY);
        let first = Streak { count: 0, last: now, fault, log: Throttle::default() };
        let streak = self.0.entry((peer.node, peer.incarnation)).or_insert(first);
        (streak.count, streak.last, streak.fault) = (streak.count.saturating_add(1), now, fault);
        (streak.count >= REPORTED_FROM && streak.log.is_due(now, LOG_INTERVAL)).then_some(fault)
    }

    /// Returns a link that keeps failing, if there is one.
    pub(super) fn failing(&self, now: Instant) -> Option<FailingLink> {
        let is_failing = |streak: &Streak| streak.count >= REPORTED_FROM && now - streak.last < MEMORY;
        let ((node, _), streak) = self.0.iter().find(|(_, streak)| is_failing(streak))?;
        Some(FailingLink { node: *node, fault: streak.fault })
    }
}

/// The number of failures in a row from which a link is reported. Two nodes that dial each other cause one or two.
const REPORTED_FROM: u32 = 4;

/// The shortest time between two warnings about one link.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The time after which a failure is forgotten. A silent link takes ten seconds to fail.
const MEMORY: Duration = Duration::from_secs(30);

/// The age below which a link that the peer closes has failed.
const SHORT_LIFE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::Role;

    #[test]
    fn only_repeated_failures_with_one_process_are_reported_until_they_stop() {
        let addr = ([127, 0, 0, 1], 1).into();
        let peer = |run| Peer { node: NodeId(2), incarnation: Incarnation(run), role: Role::Node, generation: 1, addr };
        let (mut failures, now) = (Failures::default(), Instant::now());
        for run in 1..10 {
            assert_eq!(failures.note(peer(run), Closed::ByPeer, Duration::ZERO, now), None, "the peer restarts");
            assert_eq!(failures.note(peer(0), Closed::ByPeer, SHORT_LIFE, now), None);
            assert_eq!(failures.note(peer(0), Closed::BySelf, Duration::ZERO, now), None);
        }
        assert_eq!(failures.failing(now), None);
        let after = |seconds| now + Duration::from_secs(seconds);
        let mut is_logged = |now| failures.note(peer(0), Closed::Violation, Duration::ZERO, now).is_some();
        assert_eq!(Vec::from_iter((1..=40).filter(|second| is_logged(after(*second)))), [4, 14, 24, 34]);
        let now = after(40);
        assert_eq!(failures.failing(now), Some(FailingLink { node: NodeId(2), fault: LinkFault::Invalid }));
        assert_eq!(failures.failing(now + MEMORY), None);
    }
}
