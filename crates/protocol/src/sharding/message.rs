//! The frames between the senders and the hosts of sharded actors.
//!
//! A sender sends the messages for one actor in a *batch*. The host *settles* the batch when it reports what became of
//! its messages. A *call* is a message whose sender waits for a reply, and a *cast* is one without a reply.
//!
//! For example, a sender has a cast and a call for the actor `cart-7`. It sends both in one `Request::DeliverTimed`. The
//! host responds with a `Response::Reply` for the call, and with `Response::Settled` for the batch. If the responses
//! take long, the sender checks with `Request::Ask` that the host still knows the batch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{Fence, NodeId};
use tenure_state::ActorFailure;

/// The address of a sender or a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// The node, or the id that a client outside of a node has on its links.
    pub node: NodeId,
    /// For a host, the id of its session. For a sender, a random number. So a restarted process never has the address
    /// of an earlier one. This is unrelated to TCP ports.
    pub port: u64,
}

/// The unit of transport.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardFrame {
    /// From a sender to a host.
    Request(Request),
    /// From a host to a sender.
    Responses(Vec<Response>),
    /// From a sender to a host: several [`Request::DeliverTimed`], in order. Since version 12.
    Batches(Vec<Request>),
}

/// A request of a sender. Its batches, status requests and messages take their ids from one counter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// A batch from a sender that has not noticed the rise to the floor yet. Answered with [`Response::Retry`].
    Deliver(Batch),
    /// Asks which of these batches and calls the host is not working on, so that the sender does not keep waiting for
    /// them. Answered with [`Response::Unknown`].
    Ask {
        /// The id of the request.
        id: u64,
        /// The ids of unsettled batches and unanswered calls.
        open: Vec<u64>,
    },
    /// Messages for one actor, below cluster version 12.
    DeliverWith(Batch, Callers),
    /// Tells a host that the shard of one of its grants has a later holder, and asks it to give up a key. Answered with
    /// [`Response::Vacated`], or with [`Response::Retry`] while the key's actor runs. Since version 12.
    Vacate {
        /// The id of the request.
        id: u64,
        /// The fence of the host's grant.
        grant: Fence,
        /// The key.
        key: Arc<str>,
    },
    /// Messages for one actor, from cluster version 12 on. The host's clock had certainly reached this reading when the
    /// batch left, so the host can tell that a call may have timed out on its way.
    DeliverTimed(Batch, Callers, Duration),
    /// The callers of these calls have stopped waiting. Answered with [`Response::Unknown`].
    Cancel {
        /// The id of the request.
        id: u64,
        /// The ids of the calls.
        calls: Vec<u64>,
    },
    /// Calls that the host answers itself, once their actor runs. Each opens a *feed*, which has the call's id and
    /// carries the events of that instance to the sender.
    Subscribe(Batch, Callers),
    /// Keeps feeds open. Answered with [`Response::Renewed`], and with [`Response::Ended`] for each unknown feed.
    Renew {
        /// The id of the request. Renewals have a counter of their own.
        id: u64,
        /// The feeds.
        feeds: Vec<Renewal>,
    },
}

/// The state of a feed at the process that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The id of the feed.
    pub feed: u64,
    /// The number of subscribers that share it. Zero releases the feed.
    pub subscribers: u32,
    /// The offset of the next event that the process expects.
    pub received: u64,
}

/// The facts about the callers that wait for a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callers {
    /// The greatest depth of the calls in this batch and of those that wait behind it at the sender. A call from
    /// outside of an actor has the depth zero, and a call from a handler is one deeper than the message that is being
    /// handled.
    ///
    /// A host that is giving up a shard waits for the running handlers, which may themselves wait for nested calls to
    /// that shard. The depth lets it recognise such calls and still accept them.
    pub depth: u8,
    /// The time that is left for each call of the batch, in order.
    pub timeouts: Vec<Duration>,
}

/// Messages of one sender for one actor, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The id. A batch that is sent again gets a new one.
    pub id: u64,
    /// The fencing token with which, as far as the sender knows, the shard was granted to the host.
    pub fence: Fence,
    /// The version of the sender's message type.
    pub version: u32,
    /// The key of the actor.
    pub key: Arc<str>,
    /// The messages.
    pub messages: Vec<Message>,
}

/// One message for an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The id, which the reply repeats.
    pub id: u64,
    /// True if the sender waits for a reply.
    pub is_call: bool,
    /// The encoded message, at most [`MESSAGE_MAX`] bytes.
    pub body: Bytes,
}

/// A response of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The actor has handled all messages of this batch.
    Handled(u64),
    /// Never sent. The variant keeps its position in the encoding.
    Interrupted(u64),
    /// This batch has not reached its actor, and may be sent again.
    Retry(u64),
    /// This batch has not reached its actor, and must not be sent again.
    Rejected(u64, DeliveryFailure),
    /// The outcome of the call with this id.
    Reply(u64, Result<Bytes, DeliveryFailure>),
    /// The host is not working on these batches and calls, and will not begin to.
    Unknown {
        /// The id of the request.
        question: u64,
        /// The ids of the batches and calls.
        ids: Vec<u64>,
    },
    /// The host has finished with a batch.
    Settled {
        /// The id of the batch.
        batch: u64,
        /// The number of messages, counted from the first one of the batch, that were given to the actor or have
        /// failed.
        done: u32,
        /// The messages that have failed, by their ids. A message that is neither among the first `done` nor listed
        /// here has not reached the actor, and may be sent again.
        failed: Vec<(u64, DeliveryFailure)>,
        /// True if the messages that may be sent again come back because their shard moves, and not because their actor
        /// cannot start.
        is_moving: bool,
    },
    /// The key of the request with this id has no actor under the grant with this fence, and will never have one again.
    Vacated(u64, Fence),
    /// A reading of the host's clock, for the next [`Request::DeliverTimed`].
    Clock(Duration),
    /// An event that an actor has published.
    Event {
        /// The id of the feed.
        feed: u64,
        /// The size of the feed's earlier events, where each that the host has skipped counts as one byte.
        offset: u64,
        /// The encoded event, at most [`MESSAGE_MAX`] bytes.
        body: Bytes,
    },
    /// The host has renewed these feeds.
    Renewed {
        /// The id of the request.
        question: u64,
        /// The id of each feed, and the offset of its next event.
        offsets: Vec<(u64, u64)>,
    },
    /// The feed with this id has ended.
    Ended(u64),
}

/// The reason why a message was not handled, or a call got no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryFailure {
    /// The message was not sent, because the kind of actor had no host until its deadline.
    NoHost,
    /// The message was not sent until its deadline, because its actor was busy, moving or out of reach.
    Expired,
    /// The message was sent, and may or may not have been handled.
    Unknown,
    /// The host's message type has another version than the sender's.
    OtherVersion {
        /// The version of the host.
        host: u32,
    },
    /// The host runs as many actors of this kind as it may.
    TooManyActors {
        /// Its limit.
        limit: u64,
    },
    /// The actor has failed with the call, or could not read the message.
    Actor(ActorFailure),
    /// The actor has not seen the message, because its start has failed for this reason.
    NotStarted(String),
    /// The actor has taken the call, and has stopped for a move before it replied.
    Moved,
}

impl Request {
    /// Returns the batch, if the request has one.
    #[must_use]
    pub fn batch(&self) -> Option<&Batch> {
        match self {
            Self::Deliver(batch)
            | Self::DeliverWith(batch, _)
            | Self::DeliverTimed(batch, ..)
            | Self::Subscribe(batch, _) => Some(batch),
            _ => None,
        }
    }
}

impl ShardFrame {
    /// Returns the requests in this frame.
    #[must_use]
    pub fn requests(&self) -> &[Request] {
        match self {
            Self::Request(request) => std::slice::from_ref(request),
            Self::Batches(requests) => requests,
            Self::Responses(_) => &[],
        }
    }

    /// Returns the frame that the network sends back, in the host's name, if it cannot deliver this one.
    #[must_use]
    pub fn bounce(self) -> Option<Self> {
        let response = match self {
            Self::Request(Request::Vacate { id, .. }) => Response::Retry(id),
            Self::Request(Request::Ask { id, open }) => Response::Unknown { question: id, ids: open },
            Self::Request(Request::Renew { feeds, .. }) => {
                return Some(Self::Responses(feeds.iter().map(|renewal| Response::Ended(renewal.feed)).collect()));
            }
            // A cancellation gets no response, so that its sender repeats it.
            Self::Request(request) => Response::Retry(request.batch()?.id),
            Self::Batches(requests) => {
                let batches = requests.iter().filter_map(Request::batch);
                return Some(Self::Responses(batches.map(|batch| Response::Retry(batch.id)).collect()));
            }
            Self::Responses(_) => return None,
        };
        Some(Self::Responses(vec![response]))
    }

    /// Returns true if the frame only serves feeds that are open. Its loss costs at most a gap.
    #[must_use]
    pub fn is_of_feeds(&self) -> bool {
        match self {
            Self::Request(request) => matches!(request, Request::Renew { .. }),
            Self::Batches(_) => false,
            Self::Responses(all) => {
                all.iter().all(|it| matches!(it, Response::Event { .. } | Response::Renewed { .. }))
            }
        }
    }
}

impl Batch {
    /// Returns the memory that the messages take, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.messages.iter().map(Message::size).sum()
    }
}

impl Message {
    pub(super) fn size(&self) -> usize {
        OVERHEAD + self.body.len()
    }
}

impl Response {
    /// Returns an estimate of the encoded size, in bytes.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Reply(_, Ok(body)) | Self::Event { body, .. } => OVERHEAD + body.len(),
            // An id takes up to about nine bytes. A failure may carry a message, so it gets a generous allowance.
            Self::Unknown { ids, .. } => OVERHEAD + 9 * ids.len(),
            Self::Renewed { offsets, .. } => OVERHEAD + 18 * offsets.len(),
            Self::Reply(_, Err(_)) | Self::Rejected(..) => 16 * OVERHEAD,
            Self::Settled { failed, .. } => OVERHEAD + 16 * OVERHEAD * failed.len(),
            Self::Handled(_) | Self::Interrupted(_) | Self::Retry(_) | Self::Vacated(..) => OVERHEAD,
            Self::Clock(_) | Self::Ended(_) => OVERHEAD,
        }
    }
}

/// Returns the size with which an event counts in offsets and buffers, in bytes.
pub(super) fn event_size(body: &Bytes) -> u64 {
    (OVERHEAD + body.len()) as u64
}

/// The largest message, reply or event, in bytes, encoded.
pub const MESSAGE_MAX: usize = 1024 * 1024;

/// The time for which a message without a caller waits for an actor that makes no progress. Behind a backlog that is
/// being handled, it waits without a limit.
pub const CAST_TIMEOUT: Duration = Duration::from_mins(1);

/// The memory that a message takes beside its body, in bytes.
pub(super) const OVERHEAD: usize = 256;
