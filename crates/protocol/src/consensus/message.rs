//! The messages between replicas for elections, replication and reads.
//!
//! They are Raft's messages with pre-vote, read index and leadership transfer. An *epoch* is Raft's term. Codes such as
//! T1 name rules in `docs/internals/rules.md`, where P is the duration of a follower's promise to its leader.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::durable::{Entry, SnapMeta};
use crate::types::{Epoch, Index, LogId, Nanos};

/// A message between two replicas. It is one-way, and it may be lost, repeated or overtaken by another one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks if the receiver would vote for the sender in `epoch`. This changes nothing at the receiver. If lost, the
    /// sender asks again after its next timeout. If repeated, it is answered again.
    PreVote {
        /// The epoch in which the sender would start an election.
        epoch: Epoch,
        /// The last entry of the sender's log.
        last: LogId,
    },
    /// The response to [`Message::PreVote`].
    PreVoteReply {
        /// For a grant, the epoch of the request. For a rejection, the epoch of the node that answers.
        epoch: Epoch,
        /// True if the node would vote for the candidate.
        granted: bool,
    },
    /// Asks for a vote in `epoch`. If lost, the candidate starts again. If repeated, the vote is granted again to the
    /// same candidate.
    Vote {
        /// The epoch of the election.
        epoch: Epoch,
        /// The last entry of the candidate's log.
        last: LogId,
        /// True if the old leader has asked the candidate to take over. Then voters grant the vote although they are in
        /// touch with that leader.
        transfer: bool,
    },
    /// The response to [`Message::Vote`]. A grant is sent only when it is durable.
    VoteReply {
        /// The epoch of the node that answers.
        epoch: Epoch,
        /// True if the node voted for the candidate.
        granted: bool,
    },
    /// Log entries after `prev`. Without entries it is a heartbeat. If lost, it is sent again after the next answer or
    /// heartbeat. If repeated, entries that the follower holds are skipped.
    Append(Append),
    /// The response to [`Message::Append`]. It acknowledges entries only when they are durable.
    AppendReply(AppendReply),
    /// Tells a follower to fetch the leader's snapshot, because the leader no longer has the log entries that the
    /// follower lacks. The image itself travels in other messages ([`crate::image::Message`]). If lost, this is sent
    /// again after an election timeout. If repeated, a transfer that has begun continues.
    Snapshot(Box<Snapshot>),
    /// The response to [`Message::Snapshot`]: the index up to which the follower's log is durable. If lost, the leader
    /// announces the snapshot again, or the response to a heartbeat says the same. If repeated, nothing changes,
    /// because `index` only grows.
    SnapshotReply(SnapshotReply),
    /// Tells a node that it has no place in the committed configuration that begins at `config`. The node then stops
    /// asking for votes, unless it knows a newer configuration. If lost, the node asks again and is told again. If
    /// repeated, nothing changes.
    NotMember {
        /// The leader's epoch.
        epoch: Epoch,
        /// The index at which that configuration begins.
        config: Index,
    },
    /// Tells the transfer target to start an election immediately. The leader sends this when its master has stopped
    /// and the target holds the whole log (T1). If lost, it is sent again at every heartbeat interval. If repeated, it
    /// is ignored, because the epoch has changed.
    TimeoutNow {
        /// The leader's epoch.
        epoch: Epoch,
    },
    /// Asks the leader for the commit index, to answer a read on another node. If lost, the node asks again. If
    /// repeated, it is answered again.
    ReadIndex {
        /// The epoch of the node that asks.
        epoch: Epoch,
        /// The number of the request.
        number: u64,
        /// True if a valid lease is enough to confirm the index.
        may_lease: bool,
    },
    /// The response to [`Message::ReadIndex`]. If lost, the node asks again. If repeated, it is recognised by the
    /// number.
    ReadIndexReply {
        /// The epoch of the node that answers.
        epoch: Epoch,
        /// The number of the request.
        number: u64,
        /// The index that must be applied before the read is answered. `None` if the node that answers is not the
        /// leader.
        index: Option<Index>,
    },
}

/// The content of [`Message::Append`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Append {
    /// The leader's epoch.
    pub epoch: Epoch,
    /// The entry before the first one sent. `LogId(0, 0)` always matches.
    pub prev: LogId,
    /// The entries after `prev`.
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    pub commit: Index,
    /// The time of sending, by the leader's clock. The response repeats it.
    pub sent: Nanos,
}

/// The content of [`Message::Snapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The leader's epoch.
    pub epoch: Epoch,
    /// The description of the leader's snapshot.
    pub meta: SnapMeta,
    /// The time of sending, by the leader's clock. The response repeats it.
    pub sent: Nanos,
}

/// The content of [`Message::SnapshotReply`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotReply {
    /// The follower's epoch.
    pub epoch: Epoch,
    /// The follower holds all entries up to here, committed and durable.
    pub index: Index,
    /// The field `sent` of the message that this answers.
    pub sent: Nanos,
    /// The promise P of the follower, as in [`AppendReply`].
    pub promise: Duration,
}

/// The content of [`Message::AppendReply`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AppendReply {
    /// The follower's epoch.
    pub epoch: Epoch,
    /// The result of comparing the logs at `prev`.
    pub verdict: AppendVerdict,
    /// The field `sent` of the message that this answers.
    pub sent: Nanos,
    /// The promise P of the follower: the time after that message in which it helps no other node to be elected.
    pub promise: Duration,
    /// True if a client of the follower waits for commits. The leader then reports each commit immediately.
    pub is_eager: bool,
}

/// The result of comparing a follower's log with the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AppendVerdict {
    /// The logs are equal up to this index, and the follower's part is durable.
    Matched(Index),
    /// The logs differ at `prev`, or the follower refuses the message because of its epoch.
    Rejected {
        /// The field `prev.index` of the message.
        at: Index,
        /// The last position at which the logs may be equal: the follower's last entry at or before `at` whose epoch is
        /// not above the epoch of `prev`.
        hint: LogId,
    },
}

impl Message {
    /// Returns the epoch of the message.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        match self {
            Self::PreVote { epoch, .. }
            | Self::PreVoteReply { epoch, .. }
            | Self::Vote { epoch, .. }
            | Self::VoteReply { epoch, .. }
            | Self::NotMember { epoch, .. }
            | Self::TimeoutNow { epoch }
            | Self::ReadIndex { epoch, .. }
            | Self::ReadIndexReply { epoch, .. } => *epoch,
            Self::Append(append) => append.epoch,
            Self::AppendReply(reply) => reply.epoch,
            Self::Snapshot(snapshot) => snapshot.epoch,
            Self::SnapshotReply(reply) => reply.epoch,
        }
    }

    /// Returns true if this message is small and useless when late. Links then send it in the message class for control
    /// traffic, and not with the log entries.
    #[must_use]
    pub fn is_control(&self) -> bool {
        !matches!(self, Self::Append(append) if !append.entries.is_empty())
    }
}
