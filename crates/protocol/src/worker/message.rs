//! Inputs of the worker, its orders to the executor, and its messages to the master.
//!
//! A master announces itself with `Here`, and the worker responds with `Hello`, which leads to a session. The worker
//! keeps that session alive with `Renew`. If it has no session, the master says `Unknown`, and the worker sends `Hello`
//! again. The master dispatches attempts, the worker gives each to the *executor*, which runs the handlers, and reports
//! the result with `Finish`. The master can also order an attempt to `Stop`. Its messages are defined in `ToWorker`.
//!
//! A *fence* is the fencing token that identifies the grant of an attempt. The log *judges* a result when it records or
//! rejects it. A *program* is the process of an external worker, which fetches its attempts from this node over HTTP.
//! In the comments on messages, "Lost:" and "Repeated:" say what happens if the network loses or duplicates the
//! message.
//!
//! # Invariants
//!
//! * A message about an attempt names its fence, because the log judges by the fence alone (F13 in
//!   `docs/internals/rules.md`).
//! * Times in messages are read from the worker's clock. The master sends them back unchanged.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::allocations::Allocation;
use super::outside::{Address, OutsideInput};
use crate::master::{Grant, ToWorker};
use crate::types::{Attempt, Epoch, Fence, Incarnation, Nanos, NodeId, SessionId, TaskId};
use tenure_state::{Begun, Options, Outcome, WorkerOffer};

/// Inputs of the worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A message from a master arrived on the newest link to that node.
    Message {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: ToWorker,
    },
    /// The handler of an attempt returned.
    Finished {
        /// The fence of the attempt's grant.
        fence: Fence,
        /// The result of the attempt.
        outcome: Outcome,
    },
    /// A link to a node came up.
    LinkUp {
        /// The peer.
        node: NodeId,
    },
    /// The link to a node broke.
    LinkDown {
        /// The peer.
        node: NodeId,
    },
    /// Starts a graceful shutdown. The worker takes only tasks that may be children of its waiting parents, hands the
    /// rest back, and sends `Goodbye` when its attempts have ended.
    Drain,
    /// Stops the attempts that still run, because the time for the graceful shutdown has ended. The worker sends
    /// `Goodbye` when they have returned, or at the latest 2 seconds and one election timeout after this input.
    Stop,
    /// A deadline may have passed.
    Tick,
    /// Replaces the kinds that the node leaves out of its offer, because it cannot run them at present. Running
    /// attempts continue.
    Withhold(Vec<String>),
    /// The program that had or should have got this attempt is lost. Another worker may start the task, and the loss
    /// does not count as a failure of the task.
    Lost {
        /// The fence of the attempt's grant.
        fence: Fence,
        /// False if the attempt certainly never started.
        may_have_started: bool,
    },
    /// The handler of an attempt begins or ceases to wait for another task. Meanwhile, its slot is lent to others.
    Lend {
        /// The fence of the attempt's grant.
        fence: Fence,
        /// The use of its slot from now on.
        loan: Loan,
    },
    /// The program of an external worker has this attempt, so its time limit runs.
    Began {
        /// The fence of the attempt's grant.
        fence: Fence,
        /// The time for which it had already run before its worker moved to this node.
        ran: Duration,
    },
    /// An input for an external worker.
    Outside(Address, OutsideInput),
    /// A message to the master was not sent, because the link was congested.
    Unsent {
        /// The message.
        message: UnsentMessage,
        /// The external worker that has sent it, or `None` for the node's own worker.
        sender: Option<Address>,
    },
    /// A congested link can take messages again.
    Writable,
}

/// A message to the master that waits until the link is writable. The messages are sent again in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UnsentMessage {
    /// `Hello` or `Renew`, on which the session depends.
    Request,
    /// The result of the attempt with this fence.
    Result(Fence),
}

impl Input {
    /// Returns the fence of the attempt whose handler has sent this input, if one has.
    pub(super) fn fence(&self) -> Option<Fence> {
        match *self {
            Self::Finished { fence, .. }
            | Self::Lost { fence, .. }
            | Self::Lend { fence, .. }
            | Self::Began { fence, .. } => Some(fence),
            _ => None,
        }
    }
}

/// The tasks that may use the slot of a running attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Loan {
    /// No task: the handler is working.
    None,
    /// Tasks of other nesting depths, such as its children: the handler waits for a task.
    ToChildren,
    /// Any task: the program has not said what the attempt waits for.
    ToAny,
}

/// Order to the executor to start an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RunOrder {
    /// The grant, with the input of the task.
    pub grant: Grant,
    /// The epoch of the master that sent it.
    pub epoch: Epoch,
    /// The options of the task.
    pub options: Box<Options>,
    /// The resources and the GPUs that it may use.
    pub allocation: Box<Allocation>,
}

/// Reason why an attempt must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AbortCause {
    /// The master ended the grant, for example because a client cancelled the task.
    Cancelled,
    /// The worker's session has ended by its own clock, or the master does not know it any more.
    SessionLost,
    /// The attempt exceeded its timeout.
    TimedOut,
    /// This node is shutting down and has waited long enough. No other node starts the task before the handler has
    /// returned or the worker has left.
    Leaving,
}

/// Messages from a worker to the master.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ToMaster {
    /// Announces the worker, with its offer and the attempts that it holds. Answers `Here` and `Unknown`. Lost: sent
    /// again every renewal period. Repeated: harmless.
    Hello {
        /// The epoch of the master that it answers.
        epoch: Epoch,
        /// The task kinds, labels and slots that the worker offers.
        offer: Box<WorkerOffer>,
        /// All attempts held: running, or ended and not yet judged.
        held: Vec<HeldGrant>,
        /// The time of sending, by the worker's clock.
        sent: Nanos,
    },
    /// Renews the worker's session. Lost: the next one follows. Repeated: harmless.
    Renew {
        /// The epoch of the master.
        epoch: Epoch,
        /// The session.
        session: SessionId,
        /// All attempts held: running, or ended and not yet judged.
        held: Vec<HeldGrant>,
        /// The highest fence dispatched since the last hello. A grant with a lower fence that is not in `held` was lost
        /// on the way or has ended here.
        seen: Fence,
        /// The time of sending, by the worker's clock.
        sent: Nanos,
    },
    /// Reports the result of an attempt. Lost: sent again every renewal period, and to every new master. Repeated:
    /// judged once.
    Finish {
        /// The task.
        task: TaskId,
        /// The fence of the grant.
        fence: Fence,
        /// The result of the attempt.
        outcome: Outcome,
    },
    /// Hands a grant back to the master. Sent if the worker is draining or full, or if an attempt that ended here
    /// without a result is dispatched again. Lost: dispatched again after the next report.
    HandBack {
        /// The task.
        task: TaskId,
        /// The fence of the grant.
        fence: Fence,
        /// True if the attempt certainly never started here, and never will. Then even an at-most-once task may go to
        /// another worker.
        never_started: bool,
    },
    /// Leave message. Of all attempts granted under this session, only those in `begun` may have started here. The
    /// others never will. Lost: the session expires.
    Goodbye {
        /// The session.
        session: SessionId,
        /// The attempts that may have started under the session and were not judged.
        begun: Begun,
    },
    /// Confirms that an attempt does not run here, and never will. Answers `Stop`. Lost: the master asks again.
    Stopped {
        /// The task.
        task: TaskId,
        /// The fence of the grant.
        fence: Fence,
    },
}

/// An attempt that a worker holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename = "Held")] // The name under which `forms.txt` lists its fields.
pub struct HeldGrant {
    /// The task and the number of the attempt.
    pub attempt: Attempt,
    /// The fence of its grant.
    pub fence: Fence,
}

/// Settings of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The incarnation of this process.
    pub incarnation: Incarnation,
    /// The task kinds, labels and slots that it offers.
    pub offer: WorkerOffer,
    /// The ids of its GPUs, without duplicates. Their number replaces the number in the offer.
    pub gpu_ids: Vec<String>,
    /// The timers.
    pub profile: crate::Profile,
}
