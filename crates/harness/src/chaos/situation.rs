//! The situations that a service must survive. The default schedule exists to bring each of them about.

use std::fmt;

use super::Fault;

/// A situation that a service must survive. A [`Timeline`](super::Timeline) tells which ones have occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Situation {
    /// A request fails after its timeout, although it has taken effect.
    UnknownOutcome,
    /// A copy crashes while its writes are waiting.
    CrashWithWrites,
    /// A copy is paused while it holds a leadership, a lock or a shard, and loses it.
    PausedHolder,
    /// A former leader leads again, in the same process.
    ReturningLeader,
    /// A worker loses its lease in the middle of a task.
    LostLease,
    /// A watch misses changes, and must read its keys again.
    WatchGap,
    /// The service behind a proxy refuses connections.
    RefusedConnections,
}

impl Situation {
    /// All situations.
    pub const ALL: &[Self] = &[
        Self::UnknownOutcome,
        Self::CrashWithWrites,
        Self::PausedHolder,
        Self::ReturningLeader,
        Self::LostLease,
        Self::WatchGap,
        Self::RefusedConnections,
    ];

    /// Returns the name in Python and in the JSON of `tenure dev`.
    #[doc(hidden)]
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::UnknownOutcome => "unknown-outcome",
            Self::CrashWithWrites => "crash-with-writes",
            Self::PausedHolder => "paused-holder",
            Self::ReturningLeader => "returning-leader",
            Self::LostLease => "lost-lease",
            Self::WatchGap => "watch-gap",
            Self::RefusedConnections => "refused-connections",
        }
    }

    /// Returns true if the fault is meant to bring this situation about.
    pub(super) fn follows_from(self, fault: Fault) -> bool {
        match self {
            Self::UnknownOutcome => fault == Fault::Partition,
            Self::CrashWithWrites => fault == Fault::PartitionedRestart,
            Self::PausedHolder | Self::ReturningLeader | Self::LostLease => fault == Fault::Pause,
            Self::WatchGap => matches!(fault, Fault::Pause | Fault::Partition),
            Self::RefusedConnections => fault == Fault::ProxyRefuse,
        }
    }
}

impl fmt::Display for Situation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownOutcome => "a request failed with an unknown outcome",
            Self::CrashWithWrites => "a copy crashed while its writes were waiting",
            Self::PausedHolder => "a holder was paused beyond its session",
            Self::ReturningLeader => "a former leader led again, with its old memory",
            Self::LostLease => "a worker lost its lease in the middle of a task",
            Self::WatchGap => "a watch missed changes",
            Self::RefusedConnections => "the database refused connections",
        })
    }
}
