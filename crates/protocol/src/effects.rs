//! The effects of a step, in the order in which the caller carries them out: persist, send, pass on to other state
//! machines, publish.
//!
//! Every state machine has the same shape, `step(now, input, &mut effects)` and `next_deadline()`. All of them write
//! into this one buffer, which the caller owns and empties.
//!
//! A state machine performs no I/O itself. For example, a follower that receives entries adds a *batch*, a numbered set
//! of writes for the disk, and an acknowledgement that must wait for this batch. The caller is the driver of the state
//! machine, or the simulator.
//!
//! # Invariants
//!
//! * A message whose `after` names a batch is sent only when that batch is durable.
//! * Messages to one node keep their order, and so do inputs to one state machine.

use serde::{Deserialize, Serialize};

use crate::durable::Persist;
use crate::message::Body;
use crate::types::{Attempt, Epoch, Fence, Nanos, NodeId, SessionId};
use crate::{client, image, master, replica, worker};

/// The buffer that a step fills and the caller empties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Effects {
    /// 1. Batches to make durable, in this order.
    pub persist: Vec<Persist>,
    /// Work on snapshot images. The store does it in this order, after the batches that it was given before.
    pub images: Vec<image::ImageWork>,
    /// 2. Messages to send, each when its `after` is durable.
    pub send: Vec<OutgoingMessage>,
    /// 3. Inputs for other state machines of the same node. Each of them is an actor of its own, so they arrive with a
    ///    delay.
    pub local: Vec<LocalInput>,
    /// 4. Events for the application.
    pub publish: Vec<Event>,
}

/// A message to a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OutgoingMessage {
    /// The receiver. If it is this node itself, the message is delivered in the same way, but without a link.
    pub to: NodeId,
    /// The message.
    pub body: Body,
    /// The number of the batch that must be durable before the message is sent.
    pub after: Option<u64>,
}

/// An input for one state machine of this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LocalInput {
    /// To consensus and state.
    Replica(replica::Input),
    /// To the master, if this node has one.
    Master(master::Input),
    /// To the worker.
    Worker(worker::Input),
    /// To the client.
    Client(client::Input),
}

/// An event for the application or the operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The role of this node changed.
    Role {
        /// The new role.
        role: Role,
        /// The epoch in which it has this role.
        epoch: Epoch,
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// This node belongs to a cluster, and that is durable. From now on, links and gossip may name the cluster.
    Founded(crate::durable::Genesis),
    /// The node has become a voter or a learner, or has stopped being one. This decides which nodes it connects to.
    Part(Part),
    /// An operator removed this node from the cluster. The node should shut down when it is ready.
    Removed,
    /// This node's lease as the master, as the application may see it. `None` means that the lease has ended.
    Authority(Option<MasterAuthority>),
    /// Start this task attempt.
    Start(worker::RunOrder),
    /// Stop this task attempt, because it may no longer run.
    Abort {
        /// The attempt.
        attempt: Attempt,
        /// The fence of the grant that ends.
        fence: Fence,
        /// The reason.
        why: worker::AbortCause,
    },
    /// An event about an external worker at this node.
    Outside(worker::Address, worker::ExternalWorkerEvent),
    /// The worker was told to drain, and it holds no attempts any more.
    Drained,
    /// A call of the local client has its result.
    Completed {
        /// The number of the call.
        call: u64,
        /// Its result.
        result: Result<tenure_state::Answer, client::CallError>,
    },
    /// A session of the application is valid at least until this time. The client renews it automatically.
    Kept {
        /// The session.
        session: SessionId,
        /// The end of the session by this node's clock, unless it is renewed.
        until: Nanos,
    },
    /// A session of the application has ended. No more events follow about it.
    Ended {
        /// The session.
        session: SessionId,
        /// The reason.
        why: client::SessionLoss,
    },
    /// A line for the log.
    Note(String),
    /// A line for the log that needs the attention of an operator.
    Warning(String),
    /// This node must stop. The string gives the reason, for example a failed store.
    Fatal(String),
    /// This node has given up the cluster that it created alone. It must stop, and must not start with this data again.
    Yielded {
        /// The cluster that has a voter at this node's address.
        cluster: crate::types::ClusterId,
    },
    /// The invariant monitor of this node has seen a broken promise.
    Violation(Box<replica::Violation>),
}

/// The role of a node in consensus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Follows a leader or waits for one.
    #[default]
    Follower,
    /// Asks the voters if it would win an election (pre-vote).
    PreCandidate,
    /// Asks for votes in a new epoch.
    Candidate,
    /// Was elected in its epoch.
    Leader,
    /// A fatal error occurred, for example a failed store. The node neither votes nor acknowledges entries any more.
    Halted,
}

/// The role that a node has in the replicated log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Part {
    /// Holds no log. The node is only a worker and a client.
    #[default]
    Outside,
    /// Holds the log, but does not vote.
    Learner,
    /// Holds the log and votes.
    Voter,
}

/// The mastership of this node, as shown to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MasterAuthority {
    /// The epoch. It also serves as the fencing token of the mastership, because every later master has a greater one.
    pub epoch: Epoch,
    /// The end of the lease by this node's clock. No other node acts as master before it.
    pub until: Nanos,
}

impl Effects {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a message that need not wait for the disk.
    pub fn send(&mut self, to: NodeId, body: impl Into<Body>) {
        self.send.push(OutgoingMessage { to, body: body.into(), after: None });
    }

    /// Adds one line for the log.
    pub fn note(&mut self, line: impl Into<String>) {
        self.publish.push(Event::Note(line.into()));
    }

    /// Returns true if there is nothing to carry out.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.persist.is_empty()
            && self.images.is_empty()
            && self.send.is_empty()
            && self.local.is_empty()
            && self.publish.is_empty()
    }
}
