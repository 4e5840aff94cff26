//! Identities, counters and times of the protocol. Each has its own type, so that the compiler finds a mix-up.
//!
//! # Invariants
//!
//! * Counters only grow: no epoch, revision or incarnation is assigned twice. The leaders of two epochs can use the
//!   same index, but at most one of the two entries is ever committed.
//! * [`Nanos`] is the boot clock of one node. A point in time on this clock is never compared with another node's
//!   clock.
//! * [`ClusterTime`] is the replicated clock. It is never read from a wall clock. Only [`UnixTime`] is.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Defines a counter as a newtype over `u64`, with the traits that all state machines need.
macro_rules! newtype {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the next value.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("a 64-bit counter does not run out"))
            }
        }

        impl From<u64> for $name {
            fn from(value: u64) -> Self {
                Self(value)
            }
        }
    };
}

/// Implements `Display` for a newtype as a prefix and its decimal number.
macro_rules! display {
    ($name:ident, $prefix:literal) => {
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write_decimal(f, $prefix, self.0)
            }
        }
    };
}

newtype! {
    /// The identity of a node or of an external client. It is random, never zero and never reused. It lives as long as
    /// the data directory: a node that lost its disk comes back with another identity.
    NodeId
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

newtype! {
    /// The number of one process of a node. It is greater than the number of every earlier process with the same data
    /// directory.
    Incarnation
}
display!(Incarnation, "");

newtype! {
    /// An election term. At most one node is elected in it.
    Epoch
}
display!(Epoch, "");

newtype! {
    /// The position of an entry in the replicated log, counted from one. Indexes are used only inside `consensus` and
    /// `replica`.
    Index
}
display!(Index, "");

newtype! {
    /// The replicated counter of changes. Every command that changes the state takes the next value, and every grant in
    /// the command takes its own value.
    Revision
}
display!(Revision, "");

newtype! {
    /// A fencing token: the revision at which something was granted, such as mastership, an attempt, a lock or a
    /// session. Every later grant in the cluster has a greater one.
    Fence
}
display!(Fence, "");

newtype! {
    /// The number of a task, from a replicated counter. Shown as `t42`.
    TaskId
}
display!(TaskId, "t");

newtype! {
    /// The identity of a replicated session of a client or node: the revision of the command that opened it.
    SessionId
}
display!(SessionId, "s");

newtype! {
    /// The identity of a client's request for a primitive, from the time when it waits in line until it ends. It is the
    /// revision of the command that created it.
    ClaimId
}
display!(ClaimId, "c");

newtype! {
    /// The identity of a message to an actor: the revision at which it was appended to the mailbox. Shown as `m42`.
    MessageId
}
display!(MessageId, "m");

newtype! {
    /// The identity of a job: the revision of its creation. Shown as `j42`.
    JobId
}
display!(JobId, "j");

newtype! {
    /// The number of a request within one client session, counted from one without gaps.
    Seq
}
display!(Seq, "");

newtype! {
    /// Nanoseconds on the boot clock of one node. This clock also counts while the machine is suspended. Only
    /// differences have a meaning, and only on the same node.
    Nanos
}

newtype! {
    /// Milliseconds of replicated time. It advances with the log and stands still while the cluster has no leader.
    ClusterTime
}
display!(ClusterTime, "");

newtype! {
    /// A date, in milliseconds since 1970 (UTC). It comes from the wall clock of a node or from a user, and no
    /// guarantee of the protocol depends on it.
    UnixTime
}
display!(UnixTime, "");

/// The identity of a log entry: its index and the epoch in which it was written. The order is the one in which logs are
/// compared: epoch first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogId {
    /// The epoch of the leader that wrote the entry.
    pub epoch: Epoch,
    /// The position of the entry.
    pub index: Index,
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.epoch)
    }
}

/// The identity of a cluster. The node that creates the cluster draws it at random and writes it into the genesis. Zero
/// means "in no cluster yet".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub u128);

impl ClusterId {
    /// The value for a node that is in no cluster yet.
    pub const NONE: Self = Self(0);
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// One run (attempt) of a task, shown as `t42#2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attempt {
    /// The task.
    pub task: TaskId,
    /// The number of the run, counted from one.
    pub number: u32,
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.task, self.number)
    }
}

impl From<Revision> for Fence {
    fn from(revision: Revision) -> Self {
        Self(revision.0)
    }
}

impl From<Revision> for SessionId {
    fn from(revision: Revision) -> Self {
        Self(revision.0)
    }
}

impl Nanos {
    /// A time that is never reached.
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns the time since `earlier`, or zero if `earlier` is later than this time.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Nanos {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Nanos {
    type Output = Self;

    fn sub(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl ClusterTime {
    /// A time that is never reached.
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns the time since `earlier`, or zero if `earlier` is later than this time.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for ClusterTime {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// Writes a number after a prefix of at most one letter. Most answers have ids, and `write!` is much slower.
fn write_decimal(f: &mut fmt::Formatter<'_>, prefix: &str, mut number: u64) -> fmt::Result {
    let digits = number.checked_ilog10().unwrap_or(0) as usize + 1;
    let mut buffer = [0_u8; 21];
    let text = &mut buffer[..prefix.len() + digits];
    text[..prefix.len()].copy_from_slice(prefix.as_bytes());
    for digit in text[prefix.len()..].iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
    f.write_str(std::str::from_utf8(text).expect("digits are ASCII"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_shown_as_its_prefix_and_its_number() {
        for number in (0..20).map(|power| 10_u64.pow(power)).flat_map(|it| [it - 1, it]).chain([u64::MAX]) {
            assert_eq!(TaskId(number).to_string(), format!("t{number}"));
            assert_eq!(Revision(number).to_string(), number.to_string());
        }
    }
}
