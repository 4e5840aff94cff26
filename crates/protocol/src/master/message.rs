//! Inputs of the master, and its messages to workers.
//!
//! The master is a state machine on the leader's node. Its inputs come from the replica on the same node, from workers,
//! and from the links. It changes the state only by proposing commands to the replica, and sees the result as
//! `Applied`.
//!
//! # Invariants
//!
//! * Every message to a worker carries the epoch in which it was decided.
//! * Every message may be lost or repeated. Its comment says what happens then.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{Attempt, ClusterTime, Epoch, Fence, Incarnation, Nanos, NodeId, SessionId, TaskId};
use crate::waits::PendingTask;
use crate::worker::{FromOutside, ToMaster};
use tenure_state::{ClusterChange, Delivery, MasterView, PackedOptions, Refused, Requirements, Ticket, WaitingTasks};

/// Inputs of the master.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// This node leads and has applied the first entry of the epoch. The master begins with this copy of the state.
    Begin(Box<MasterView>),
    /// The changes that entries have made since that copy, in order.
    Applied {
        /// The epoch of the leadership to which this belongs.
        epoch: Epoch,
        /// Cluster time of the last entry.
        time: ClusterTime,
        /// The tasks that wait for their first attempt after that entry.
        waiting: Box<WaitingTasks>,
        /// The changes.
        changes: Vec<ClusterChange>,
    },
    /// The response to [`crate::replica::Input::Renew`], with which the master asks to renew the sessions of workers.
    Renewed {
        /// The epoch of the leadership to which this belongs.
        epoch: Epoch,
        /// Each renewal with its result, which is `None` if the session is ending.
        leases: Vec<(WorkerRenewal, Option<Lease>)>,
    },
    /// Tasks whose submission is about to become an entry. The entry waits for the response,
    /// [`crate::replica::Input::Placed`]. Tasks that can be granted immediately are granted in the same entry.
    Submitting {
        /// The epoch of the leadership to which this belongs.
        epoch: Epoch,
        /// The tasks, in the order of their submission.
        tasks: Vec<IncomingTask>,
    },
    /// A client asks why tasks wait. The response is always [`crate::replica::Input::Explained`].
    Explain {
        /// The number of the request.
        context: u64,
        /// The tasks.
        tasks: Vec<PendingTask>,
    },
    /// Proposals were dropped, because too much is in flight or the epoch has ended. The master decides again.
    Dropped {
        /// The epoch of these decisions.
        epoch: Epoch,
    },
    /// Leadership has ended, and the master is dropped.
    End {
        /// The epoch of that leadership.
        epoch: Epoch,
    },
    /// Leadership is being transferred. The master is dropped, and then the replica is told that nothing more comes
    /// from it (F6).
    Surrender {
        /// The epoch of that leadership.
        epoch: Epoch,
    },
    /// A message from a worker.
    Message {
        /// The authenticated sender.
        from: NodeId,
        /// The incarnation of its process, from the envelope.
        incarnation: Incarnation,
        /// The message.
        message: ToMaster,
    },
    /// A message that a node sends for an external worker. "Outside" is the older name for these workers.
    Outside {
        /// The authenticated node.
        from: NodeId,
        /// The incarnation of its process, from the envelope.
        incarnation: Incarnation,
        /// The message.
        message: FromOutside,
    },
    /// [Results](Input::is_result) that have arrived together. They share one proposal, and so one entry.
    Results(Vec<Self>),
    /// A link to a node came up.
    LinkUp {
        /// The peer.
        node: NodeId,
        /// The incarnation of its process.
        incarnation: Incarnation,
    },
    /// The link to a node broke.
    LinkDown {
        /// The peer.
        node: NodeId,
        /// The incarnation of its process.
        incarnation: Incarnation,
    },
    /// A dispatch was not sent, because the link to the node was congested.
    Unsent {
        /// The node of the worker, or the id of an external worker.
        node: NodeId,
        /// The task.
        task: TaskId,
        /// The fence of the grant.
        fence: Fence,
    },
    /// A congested link can take messages again.
    Writable {
        /// The peer.
        node: NodeId,
    },
    /// A node seems to be dead; see [`crate::consensus::Input::Evidence`].
    Evidence {
        /// The node.
        node: NodeId,
        /// The incarnation of its process.
        incarnation: Incarnation,
    },
    /// The process that owns a node's session has ended, as the kernel of its machine has reported (F12).
    Proof {
        /// The session.
        session: SessionId,
    },
    /// A deadline may have passed.
    Tick,
}

impl Input {
    /// Returns true if this is a message with the outcome of an attempt.
    #[must_use]
    pub fn is_result(&self) -> bool {
        match self {
            Self::Message { message, .. } | Self::Outside { message: FromOutside { message, .. }, .. } => {
                matches!(message, ToMaster::Finish { .. })
            }
            _ => false,
        }
    }
}

/// A worker's request to renew its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WorkerRenewal {
    /// The node, or the id of an external worker.
    pub worker: NodeId,
    /// Its session.
    pub session: SessionId,
    /// The time at which the worker sent the request, by the worker's clock.
    pub sent: Nanos,
}

/// The lifetime that a renewal guarantees to a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The time to live, counted from the request.
    pub ttl: Duration,
    /// The earliest time at which the session can expire.
    pub deadline: ClusterTime,
}

/// A submitted task that is not recorded in the log yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IncomingTask {
    /// Identifies the task until it has an id.
    pub ticket: Ticket,
    /// Its requirements.
    pub requirements: Requirements,
    /// The priority; higher is granted first.
    pub priority: i32,
}

/// Messages from the master to a worker. A worker ignores a message with an epoch below the highest one that it has
/// seen.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ToWorker {
    /// Announces the master. Sent on every new link and at the beginning of an epoch. Lost: sent again every renewal
    /// period until the worker responds. Repeated: the worker responds again.
    Here {
        /// The epoch.
        epoch: Epoch,
    },
    /// Confirms that the worker's session is open or renewed. Lost: the worker retries. Repeated: the later end counts.
    Welcome {
        /// The epoch.
        epoch: Epoch,
        /// The incarnation that asked. A newer process may already listen on this link.
        incarnation: Incarnation,
        /// The worker's session.
        session: SessionId,
        /// The time to live without a renewal, counted from `sent`.
        ttl: Duration,
        /// The time at which the worker sent its request, by the worker's clock.
        sent: Nanos,
    },
    /// Tells the worker that it has no session and must send `Hello`. Lost: sent again after the next renewal.
    Unknown {
        /// The epoch.
        epoch: Epoch,
    },
    /// Tells the worker that the cluster refuses it. Lost: sent again after the next `Hello`. Repeated: no change.
    Refused {
        /// The epoch.
        epoch: Epoch,
        /// The reason.
        why: Refused,
    },
    /// Orders the worker to run an attempt. Sent after the grant is committed. Lost: found by comparing the held
    /// attempts (F11). Repeated: recognised by the fence.
    Dispatch {
        /// The epoch.
        epoch: Epoch,
        /// The attempt to run.
        grant: Grant,
    },
    /// Orders the worker to stop an attempt. Lost: sent again while the worker reports that it holds the attempt.
    /// Repeated: there is nothing to stop.
    Cancel {
        /// The epoch.
        epoch: Epoch,
        /// The attempt.
        attempt: Attempt,
        /// The fence of its grant.
        fence: Fence,
    },
    /// Confirms that the log has accepted or rejected a result, so that the worker can forget it. Lost: the worker
    /// sends the result again. Repeated: it is forgotten already.
    FinishAck {
        /// The epoch.
        epoch: Epoch,
        /// The task.
        task: TaskId,
        /// The fence of the grant.
        fence: Fence,
        /// True if the log has recorded this result.
        recorded: bool,
    },
    /// Orders the worker to stop an attempt, and to respond with `Stopped` when its handler has returned.
    /// Lost: sent again after each report of the worker. Repeated: the worker responds again.
    Stop {
        /// The epoch.
        epoch: Epoch,
        /// The attempt.
        attempt: Attempt,
        /// The fence of its grant.
        fence: Fence,
    },
    /// Like `Dispatch`, for a task with options.
    DispatchWith {
        /// The epoch.
        epoch: Epoch,
        /// The attempt to run.
        grant: Grant,
        /// The options of its task.
        options: PackedOptions,
    },
}

impl ToWorker {
    /// Returns the epoch in which the message was sent.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        match *self {
            Self::Here { epoch }
            | Self::Welcome { epoch, .. }
            | Self::Unknown { epoch }
            | Self::Refused { epoch, .. }
            | Self::Dispatch { epoch, .. }
            | Self::DispatchWith { epoch, .. }
            | Self::Cancel { epoch, .. }
            | Self::Stop { epoch, .. }
            | Self::FinishAck { epoch, .. } => epoch,
        }
    }
}

/// The permission to run one attempt, with the data of the task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The task and the number of the attempt.
    pub attempt: Attempt,
    /// The fencing token of the grant.
    pub fence: Fence,
    /// The worker's session under which it was granted.
    pub session: SessionId,
    /// The task kind, which names the handler.
    pub kind: String,
    /// The input of the task.
    pub payload: Bytes,
    /// The delivery guarantee: how often the task may run.
    pub delivery: Delivery,
    /// The timeout of the attempt; zero means none.
    pub timeout: Duration,
    /// The task's idempotency key, which is the same in all attempts. `once_key` is its older name.
    pub once_key: Option<String>,
}
