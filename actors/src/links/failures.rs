//! Links that keep failing although both processes run, for example behind a firewall that cuts connections.
//!
//! Suppose that a firewall resets every new connection after a second. The nodes reconnect each time, so no node looks
//! dead, and nothing would tell the operator why the cluster is slow. This module counts the consecutive failures of
//! the links to each process, and reports a link when there are several.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tenure_protocol::{Incarnation, NodeId};

use super::{Closed, PacketLoss, Peer, Refusal};
use crate::Throttle;

/// The current troubles of the links of one process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Troubles {
    /// The nodes whose links have failed recently, each with the cause of the last failure.
    pub failing: BTreeMap<NodeId, LinkFault>,
    /// The addresses whose last dial has failed, with the cause. The links cannot tell whether a node runs there.
    pub dials: BTreeMap<SocketAddr, LinkFault>,
    /// The processes that were refused in the last seconds because of their history.
    pub other_histories: Vec<OtherHistory>,
    /// The link that loses the greatest share of its packets, if the loss is heavy.
    pub loss: Option<PacketLoss>,
}

/// A process with another history of this cluster, for example on a cloned disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OtherHistory {
    /// The node as which it runs.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The address at which it listens.
    pub addr: SocketAddr,
}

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
    /// A connection has stalled, and a new one has worked immediately. Even a single such failure is reported.
    #[error("a connection was dropped silently, although a new one worked at once")]
    Dropped,
    /// A dial times out, or the kernel has no route.
    #[error("connection attempts get no response")]
    Unanswered,
    /// A dial is refused: no process listens at the address, or a firewall rejects the connection.
    #[error("connections are refused")]
    Refused,
    /// A dial opens a connection, but TLS or the hello gets no response.
    #[error("connections open, but the handshake does not finish")]
    Handshake,
    /// A certificate is not valid at the time that one of the two clocks shows.
    #[error("a clock is wrong, or a certificate has expired")]
    Clock,
    /// The secrets, the certificates or the local users of the two sides do not fit.
    #[error("one side does not accept the credentials of the other")]
    Untrusted,
    /// Another node answers at the address.
    #[error("another node answers at its address")]
    OtherNode,
    /// One of the two nodes has a second process.
    #[error("two processes have the identity of one of them")]
    Copy,
    /// The committed entries of the two nodes contradict each other.
    #[error("the two have different histories of this cluster")]
    OtherHistory,
}

/// The recent failures of the links to each process.
#[derive(Default)]
pub(super) struct LinkFailures(BTreeMap<(NodeId, Incarnation), Streak>);

/// The consecutive failures of the links to one process.
struct Streak {
    count: u32,
    last: Instant,
    fault: LinkFault,
    /// The last time at which a connection turned out to be [dropped](LinkFault::Dropped).
    dropped: Option<Instant>,
    log: Throttle,
}

impl LinkFault {
    /// All causes.
    pub const ALL: [Self; 12] = [
        Self::Closed,
        Self::Invalid,
        Self::Stalled,
        Self::Dropped,
        Self::Unanswered,
        Self::Refused,
        Self::Handshake,
        Self::Clock,
        Self::Untrusted,
        Self::OtherNode,
        Self::Copy,
        Self::OtherHistory,
    ];

    /// Returns the cause of a dial in which one side has refused the other.
    pub(super) fn of(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::OtherName { .. } | Refusal::OtherCluster { .. } | Refusal::OtherNode { .. } => Self::OtherNode,
            Refusal::OldIncarnation { .. } | Refusal::RunsElsewhere { .. } => Self::Copy,
            Refusal::OtherHistory => Self::OtherHistory,
            Refusal::Version | Refusal::OtherVersion { .. } => Self::Invalid,
            Refusal::OtherSecret
            | Refusal::SecretNeeded
            | Refusal::NotLoopback(_)
            | Refusal::Untrusted { .. }
            | Refusal::MembersOnly
            | Refusal::NoLog
            | Refusal::UnknownWorker
            | Refusal::Removed => Self::Untrusted,
        }
    }

    /// Returns the cause as one word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Invalid => "invalid",
            Self::Stalled => "stalled",
            Self::Dropped => "dropped",
            Self::Unanswered => "unanswered",
            Self::Refused => "refused",
            Self::Handshake => "handshake",
            Self::Clock => "clock",
            Self::Untrusted => "untrusted",
            Self::OtherNode => "other-node",
            Self::Copy => "copy",
            Self::OtherHistory => "other-history",
        }
    }
}

impl LinkFailures {
    /// Notes the end of a link of this age. Returns the cause if the consecutive failures should be logged.
    pub(super) fn note(&mut self, peer: Peer, why: Closed, age: Duration, now: Instant) -> Option<LinkFault> {
        let fault = match why {
            Closed::ByPeer if age < SHORT_LIFE => LinkFault::Closed,
            Closed::Violation => LinkFault::Invalid,
            Closed::Idle | Closed::Stalled => LinkFault::Stalled,
            _ => return None,
        };
        let streak = self.streak(peer, now);
        (streak.count, streak.last, streak.fault) = (streak.count.saturating_add(1), now, fault);
        (streak.is_long() && streak.log.is_due(now, LOG_INTERVAL)).then_some(fault)
    }

    /// Notes that a stalled link was replaced immediately. Its end is noted in the same way as for any other link.
    pub(super) fn note_dropped(&mut self, peer: Peer, now: Instant) {
        let streak = self.streak(peer, now);
        (streak.last, streak.dropped) = (now, Some(now));
    }

    /// Returns the value for [`Troubles::failing`].
    pub(super) fn failing(&self, now: Instant) -> BTreeMap<NodeId, LinkFault> {
        self.0.iter().filter_map(|((node, _), streak)| Some((*node, streak.reported(now)?))).collect()
    }

    fn streak(&mut self, peer: Peer, now: Instant) -> &mut Streak {
        self.0.retain(|_, streak| now - streak.last < FORGET_AFTER);
        let first = Streak { count: 0, last: now, fault: LinkFault::Stalled, dropped: None, log: Throttle::default() };
        self.0.entry((peer.node, peer.incarnation)).or_insert(first)
    }
}

impl Streak {
    fn is_long(&self) -> bool {
        self.count >= if self.fault == LinkFault::Stalled { STALLS_REPORTED_FROM } else { REPORTED_FROM }
    }

    /// Returns the cause to report for this process, if there is a recent one.
    fn reported(&self, now: Instant) -> Option<LinkFault> {
        if self.is_long() && now - self.last < FORGET_AFTER {
            return Some(self.fault);
        }
        self.dropped.filter(|dropped| now - *dropped < FORGET_AFTER).map(|_| LinkFault::Dropped)
    }
}

/// The number of consecutive failures at which a link is reported. Two nodes that dial each other cause one or two.
const REPORTED_FROM: u32 = 4;

/// The same number if the last failure was a stall, which concurrent dials do not cause.
const STALLS_REPORTED_FROM: u32 = 3;

/// The shortest time between two warnings about one link.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The time after which a failure is forgotten. A silent link takes ten seconds to fail.
const FORGET_AFTER: Duration = Duration::from_secs(30);

/// A link that the peer closes before this age counts as failed.
const SHORT_LIFE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::LinkRole;

    #[test]
    fn only_repeated_failures_with_one_process_are_reported_until_they_stop() {
        let addr = ([127, 0, 0, 1], 1).into();
        let peer =
            |run| Peer { node: NodeId(2), incarnation: Incarnation(run), role: LinkRole::Node, generation: 1, addr };
        let (mut failures, now) = (LinkFailures::default(), Instant::now());
        for run in 1..10 {
            assert_eq!(failures.note(peer(run), Closed::ByPeer, Duration::ZERO, now), None, "the peer restarts");
            assert_eq!(failures.note(peer(0), Closed::ByPeer, SHORT_LIFE, now), None);
            assert_eq!(failures.note(peer(0), Closed::BySelf, Duration::ZERO, now), None);
        }
        assert!(failures.failing(now).is_empty());
        let after = |seconds| now + Duration::from_secs(seconds);
        let mut is_logged = |now| failures.note(peer(0), Closed::Violation, Duration::ZERO, now).is_some();
        assert_eq!(Vec::from_iter((1..=40).filter(|second| is_logged(after(*second)))), [4, 14, 24, 34]);
        let now = after(40);
        assert_eq!(failures.failing(now), [(NodeId(2), LinkFault::Invalid)].into());
        assert!(failures.failing(now + FORGET_AFTER).is_empty());
    }

    #[test]
    fn a_dropped_connection_is_reported_immediately_and_other_stalls_from_the_third() {
        let addr = ([127, 0, 0, 1], 1).into();
        let peer = Peer { node: NodeId(2), incarnation: Incarnation(1), role: LinkRole::Node, generation: 1, addr };
        let faults = |is_dropped: bool| {
            let (mut failures, now) = (LinkFailures::default(), Instant::now());
            [(); 3].map(|()| {
                if is_dropped {
                    failures.note_dropped(peer, now);
                }
                failures.note(peer, Closed::Stalled, SHORT_LIFE, now);
                assert!(failures.failing(now + FORGET_AFTER).is_empty());
                failures.failing(now).remove(&peer.node)
            })
        };
        let (dropped, stalled) = (Some(LinkFault::Dropped), Some(LinkFault::Stalled));
        assert_eq!(faults(true), [dropped, dropped, stalled]);
        assert_eq!(faults(false), [None, None, stalled]);
    }
}
