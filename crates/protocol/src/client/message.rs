//! Inputs of the client, its requests to nodes, and their responses.
//!
//! The client is the state machine that talks to the cluster for an application. The application starts a *call*, and
//! the client sends a *request* for it. Each time that it sends the request is one *try*.
//!
//! # Invariants
//!
//! * A request carries all that identifies it when it arrives twice: its origin, and for a write also its session and
//!   number.
//! * [`Denied`] and [`CallError`] distinguish "certainly not done" from "maybe done" (D9 in `docs/internals/rules.md`).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{Epoch, Nanos, NodeId, Seq, SessionId};
use tenure_state::{Answer, ClientProcess, OpenSession, Operation, Query};

/// Inputs of the client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// Starts a call. The client completes it with a result.
    Call {
        /// The number of the call, returned in [`crate::effects::Event::Completed`].
        call: u64,
        /// The work to do.
        work: CallWork,
        /// The time after which the client gives up.
        timeout: Duration,
    },
    /// Forgets a call, because the application no longer waits for it.
    Forget {
        /// The call.
        call: u64,
    },
    /// A node has answered a request.
    Response(Response),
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
    /// This process is one of many that lose the master together. It retries less often, by this factor.
    Crowd(u32),
    /// A master has announced itself, so calls that are waiting for one are sent immediately.
    MasterAnnounced,
    /// The nodes belong to another cluster than before, which gives the ids of our sessions to other clients (Q5).
    ClusterReplaced,
    /// Closes the session when no write of it is in flight.
    Close,
    /// A deadline may have passed.
    Tick,
}

/// The work of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CallWork {
    /// A write, executed once.
    Write(Operation),
    /// A read.
    Read(Query, Consistency),
    /// A request to transfer leadership; see [`RequestBody::HandOver`].
    HandOver {
        /// The transfer target. With `None`, the leader chooses the best one.
        to: Option<NodeId>,
        /// The epoch that the transfer is to end.
        epoch: Epoch,
    },
    /// Opens a session and renews it until it is ended or lost; see [`crate::effects::Event::Kept`].
    Keep(OpenSession),
    /// Does the same, and names the client's process. It needs cluster version 12.
    KeepFor(ClientProcess, OpenSession),
    /// Renews a session once, for an application that keeps it alive itself. Completed with [`Answer::Renewed`].
    Renew(SessionId),
    /// Does the same for several sessions, at most [`MAX_RENEWED`](tenure_state::bounds::MAX_RENEWED).
    RenewAll(Vec<SessionId>),
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it began.
    #[default]
    Linearizable,
    /// The read may miss writes that the asked node has not applied yet.
    Stale,
}

/// A request to a node. If it is lost, the client sends it again under the same number. If a write arrives twice, the
/// cluster recognises it by its session and number.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Request {
    /// The origin of the request, by which the response finds its way back.
    pub origin: Origin,
    /// True if a node has forwarded the request. It is forwarded at most once.
    pub forwarded: bool,
    /// The content of the request.
    pub body: RequestBody,
}

/// Identifies a request and one try of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The node or external process of the client.
    pub node: NodeId,
    /// The request's number at this client. A retry has the same number.
    pub number: u64,
    /// The number of the try. It distinguishes a late or repeated refusal of one try from the response to another.
    pub turn: u32,
}

impl Origin {
    /// Returns the origin without the number of the try. It is equal for all tries of a request.
    #[must_use]
    pub fn request(self) -> Self {
        Self { turn: 0, ..self }
    }
}

/// The content of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RequestBody {
    /// Opens a session.
    Register {
        /// The time to live without a renewal.
        ttl: Duration,
    },
    /// Renews sessions. Answered with [`Answer::Renewed`].
    Renew {
        /// The sessions, at most [`MAX_RENEWED`](tenure_state::bounds::MAX_RENEWED).
        sessions: Vec<SessionId>,
        /// The client's own session, if it is among them, and its first request without a response. The cluster may
        /// forget its responses to earlier requests.
        heard: Option<(SessionId, Seq)>,
    },
    /// Executes an operation once.
    Write {
        /// The session.
        session: SessionId,
        /// The number of the request in this session.
        seq: Seq,
        /// The first request without a response. The client holds the responses of all requests before it.
        first_incomplete: Seq,
        /// The operation.
        operation: Operation,
    },
    /// Reads from the replicated state.
    Read {
        /// The query.
        query: Query,
        /// The consistency of the read.
        consistency: Consistency,
    },
    /// Transfers leadership. Answered with [`Answer::Ok`] when the transfer begins. Only the leader of this epoch
    /// obeys, so a repeated request does no harm.
    HandOver {
        /// The transfer target. With `None`, the leader chooses the best one.
        to: Option<NodeId>,
        /// The epoch that the transfer is to end.
        epoch: Epoch,
    },
}

/// The response to a request. If it is lost, the client sends the request again. A duplicate is ignored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Response {
    /// The origin of the request.
    pub origin: Origin,
    /// The leader at the time of the response, as far as the answering node knows.
    pub leader: Option<NodeId>,
    /// The response.
    pub result: Result<Answer, Denied>,
}

/// Reason why a node did not answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Denied {
    /// Certainly not done: this node is not the leader, or lost the role before the work began.
    #[error("not the master")]
    NotMaster,
    /// Certainly not done: too much work is in flight.
    #[error("too much work is in flight")]
    Busy,
    /// Maybe done: the leader lost its role while the work was in flight.
    #[error("outcome unknown")]
    Unknown,
}

/// Reason why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum CallError {
    /// No node gave a response before the timeout.
    #[error("no answer within {waited:?}")]
    Deadline {
        /// True if the work may have been done nevertheless.
        maybe_applied: bool,
        /// The timeout of the call.
        waited: Duration,
        /// The last leader that the client knew of.
        leader: Option<NodeId>,
        /// The reason why the last try failed, if a node gave one.
        last: Option<Denied>,
    },
    /// The session has expired. `maybe_applied` is false only if this was the first try (F9).
    #[error("the session has expired")]
    SessionExpired {
        /// True if the work may have been done nevertheless.
        maybe_applied: bool,
    },
    /// Certainly not done: this client has too many calls in flight.
    #[error("too many calls are in flight")]
    Busy,
}

/// Reason why the application has lost a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum SessionLoss {
    /// The application closed the session.
    #[error("it was closed")]
    Closed,
    /// No renewal was answered in time. The session may live on in the cluster for a moment.
    #[error("no renewal was answered in time")]
    Silence,
    /// The cluster reports that the session has ended: it has expired, or it was ended early.
    #[error("the cluster has ended it")]
    Gone,
}

/// Settings of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// The node or external process of the client.
    pub node: NodeId,
    /// True if this process has a replica, which is then asked first.
    pub local_replica: bool,
    /// The session's time to live.
    pub ttl: Duration,
    /// The usual time to wait for a response before another node is asked.
    pub timeout: Duration,
    /// The first request number. It differs in every process of the same node.
    pub first_number: u64,
    /// The current time.
    pub now: Nanos,
}
