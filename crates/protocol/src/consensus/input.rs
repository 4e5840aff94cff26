//! The inputs and effects of the consensus core.
//!
//! The core is our implementation of Raft, and performs no I/O. Its *caller*, the replica, passes it one `Input` per
//! step, and carries out the resulting `Effect`s. A *batch* is a numbered set of writes for this node's disk. A
//! *context* is a number that the caller chooses for a request, and that the core repeats in its response. Codes such
//! as F7 name rules in `docs/internals/rules.md`.
//!
//! # Invariants
//!
//! * The caller carries out effects in their order. A message waits for the batch that its `after` names.
//! * The caller applies entries in the step that says so. The core counts them as applied from then on, unless the
//!   caller takes some back with `pause_applying` before the next step.

use std::time::Duration;

use bytes::Bytes;

use crate::durable::{Persist, SnapMeta};
use crate::effects::{MasterAuthority, Role};
use crate::types::{Epoch, Incarnation, Index, LogId, NodeId};

use super::{ChangeRefusal, Message, TargetConfig};

/// An input for the consensus core.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A deadline may have passed.
    Tick,
    /// A message has arrived.
    Message {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// Append one entry with this payload, if this node still leads `epoch`.
    Propose {
        /// Repeated in [`Effect::Accepted`] or [`Effect::Dropped`].
        context: u64,
        /// The epoch in which the proposal was made (F7 in `docs/internals/rules.md`).
        epoch: Epoch,
        /// Encoded commands.
        payload: Bytes,
    },
    /// Begin a change of voters and learners, if this node still leads `epoch`. [`Effect::Accepted`] gives the position
    /// of the joint configuration. The change is complete when a configuration after it is applied that is not joint.
    ProposeConf {
        /// Repeated in [`Effect::Accepted`] or [`Effect::Dropped`].
        context: u64,
        /// The epoch in which the change was proposed (F7).
        epoch: Epoch,
        /// The voters and learners after the change.
        target: TargetConfig,
    },
    /// Transfer leadership to this voter.
    Transfer {
        /// Repeated in [`Effect::Dropped`] if the transfer is refused.
        context: u64,
        /// The transfer target.
        to: NodeId,
    },
    /// The response to [`Effect::Surrender`]: the master of this epoch has stopped, and all its output has been passed
    /// on (F6).
    Surrendered {
        /// The epoch of the master.
        epoch: Epoch,
    },
    /// A linearizable read. The core answers with the index that must be applied first. A follower asks the leader for
    /// it.
    Read {
        /// Repeated in [`Effect::ReadReady`] or [`Effect::Dropped`].
        context: u64,
        /// The way in which the read is confirmed.
        mode: ReadMode,
    },
    /// A snapshot that this node has made is durable. Its description comes from [`Consensus::snap_meta`].
    ///
    /// [`Consensus::snap_meta`]: super::Consensus::snap_meta
    Saved {
        /// The description of the snapshot.
        meta: SnapMeta,
        /// The number of log entries before the end of the snapshot that are kept.
        trailing: u64,
    },
    /// The image that [`Effect::Fetch`] asked for is staged: it is completely on this node's disk and readable, but not
    /// yet in use. The core answers with [`Effect::Installed`] when it is installed, or not at all if the snapshot is
    /// no longer needed.
    Staged {
        /// The description of the snapshot.
        meta: SnapMeta,
    },
    /// All batches up to this one are durable.
    Persisted {
        /// The number of the last durable batch.
        seq: u64,
    },
    /// The store has failed. This is final.
    StorageFailed {
        /// The error message.
        why: String,
    },
    /// Evidence that a node is dead: its side closed the link, and its address refused a new connection. Both were seen
    /// by this node. This is not a proof (F4).
    Evidence {
        /// The node that is probably dead.
        node: NodeId,
        /// The incarnation of that node.
        incarnation: Incarnation,
    },
    /// The link to a peer broke, so messages in flight are lost.
    Unreachable {
        /// The peer.
        node: NodeId,
    },
    /// Gossip suspects that a node is dead. If it is the leader, a pre-vote may start sooner.
    Suspected {
        /// The suspected node.
        node: NodeId,
    },
    /// A peer whose link has opened knows that this entry is committed (E13).
    Witnessed {
        /// The peer.
        by: NodeId,
        /// The entry.
        entry: LogId,
    },
}

/// The way in which a linearizable read is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadMode {
    /// By one round of heartbeats that starts after the read came.
    Quorum,
    /// By the lease if it is valid, and otherwise as with `Quorum`.
    Lease,
}

/// An effect of an input. The caller carries out effects in their order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Make this batch durable.
    Persist(Persist),
    /// Send this message when the batch `after` is durable.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
        /// The number of the batch that must be durable before.
        after: Option<u64>,
    },
    /// Apply these entries, both ends included. They are committed, but may not be on this node's own disk yet (R9a).
    Apply {
        /// The first entry.
        from: Index,
        /// The last entry.
        to: Index,
    },
    /// Fetch the image of this snapshot and stage it. This is repeated whenever the leader announces its snapshot. A
    /// transfer that has begun continues.
    Fetch {
        /// The node that has the snapshot.
        from: NodeId,
        /// The description of the snapshot.
        meta: SnapMeta,
    },
    /// A staged snapshot is installed and durable. The caller must replace its state by the state in the image before
    /// it applies anything else.
    Installed {
        /// The description of the snapshot.
        meta: SnapMeta,
    },
    /// The read may be answered from a state in which `index` is applied.
    ReadReady {
        /// The context of the read.
        context: u64,
        /// The index that must be applied. It is applied already if the caller carries out the effects in their order,
        /// because the `Apply` of the same step comes first.
        index: Index,
    },
    /// The proposal was appended at this position. It is done if and only if the entry that is applied there has this
    /// epoch (F30).
    Accepted {
        /// The context of the proposal.
        context: u64,
        /// The position of the entry.
        id: LogId,
    },
    /// The proposal or read was refused, and is certainly not done.
    Dropped {
        /// The context of the proposal or read.
        context: u64,
        /// The reason.
        why: Drop,
    },
    /// The role, the epoch or the leader changed.
    Role {
        /// The new role.
        role: Role,
        /// The new epoch.
        epoch: Epoch,
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The lease that may be shown to the application has begun, was extended or has ended.
    Authority(Option<MasterAuthority>),
    /// A leadership transfer has begun. The master of this epoch must stop, and the caller then sends
    /// [`Input::Surrendered`].
    Surrender {
        /// The epoch of the master.
        epoch: Epoch,
        /// The transfer target.
        transfer_target: NodeId,
        /// The reason for the transfer.
        why: HandOverCause,
    },
    /// The leadership transfer has failed, and the master of this epoch may continue. The leader gets no new lease in
    /// this epoch.
    Resume {
        /// The epoch of the master.
        epoch: Epoch,
    },
    /// A message has shown that its sender has another history of the cluster. The caller must close the link (F45).
    OtherHistory {
        /// The sender.
        node: NodeId,
        /// The contradiction.
        why: String,
    },
    /// A fatal error: the process must stop.
    Fatal(String),
}

/// The reason for a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HandOverCause {
    /// The caller asked for it, because this node stops or an operator wants it.
    Told,
    /// This leader is slow. Contains the worst symptom and its size.
    Slow(Symptom, Duration),
}

/// A sign that a leader is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Symptom {
    /// The disk is slow, measured by the age of the oldest batch that is not durable.
    Disk,
    /// The links are slow, measured by the age of the latest message that a quorum has answered, minus one heartbeat
    /// interval.
    Links,
    /// The event loop is slow, measured by the delay of the node's own timer.
    Timer,
}

impl std::fmt::Display for HandOverCause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Told => f.write_str("it was told to"),
            Self::Slow(Symptom::Disk, span) => {
                write!(f, "the leader's disk has not answered for {} ms", span.as_millis())
            }
            Self::Slow(Symptom::Links, span) => write!(f, "a quorum answers {} ms late", span.as_millis()),
            Self::Slow(Symptom::Timer, span) => write!(f, "the leader's timers fire {} ms late", span.as_millis()),
        }
    }
}

/// The reason why a proposal or read was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Drop {
    /// This node is not the leader.
    NotLeader,
    /// This node leads another epoch than the one in which the proposal was made.
    Epoch,
    /// Too many proposals or reads are pending.
    Busy,
    /// A leadership transfer is in progress. Retry soon, on this node or another one.
    HandOver,
    /// The leader confirmed the read, but this node did not receive the log entries for it in time. Retry on another
    /// node.
    Behind,
    /// The transfer target is not another voter.
    NoVoter,
    /// The configuration change is not allowed, or not now.
    Change(ChangeRefusal),
}
