//! The settings, inputs and orders of a host.
//!
//! The *host* is the state machine that runs the sharded actors of one kind on a node. It performs no I/O: it gives
//! orders to its *driver*, which reports back with inputs. For example, a sender's first message for the key `cart-7`
//! causes this exchange:
//!
//! 1. The message arrives in the input `Request`, as part of a *batch*. The sender's address is an `Endpoint`.
//! 2. The host orders `Start`. The driver starts an *instance*, one run of the key's actor, and reports `Started`.
//! 3. The host orders `Pass`. The driver reports `Finished` when the handler has returned.
//! 4. After `idle_timeout`, the host orders `Stop`, and the driver reports `Stopped`.
//!
//! A *grant* gives the host one shard, and the *holding* lists all its grants. A grant is identified by its first
//! fencing token, and instances start with its current one. If an instance fails, work that it has begun may still take
//! effect, so its successor needs a greater token. The host gets that with `NextToken`.
//!
//! The *depth* of a call counts the handlers that wait for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::sharding::message::{DeliveryFailure, Endpoint, Message, Request, Response};
use crate::types::{Fence, NodeId};
use tenure_state::{ActorFailure, Holding};

/// The settings of a kind of sharded actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostSettings {
    /// The number of shards.
    pub shards: u32,
    /// The version of the message type.
    pub version: u32,
    /// The time without messages after which an actor is stopped.
    pub idle_timeout: Duration,
    /// The time that an actor has to stop, from the revocation of its shard or from the order to stop. For an actor
    /// that starts or gets a message after the revocation, it counts from then.
    pub stop_timeout: Duration,
    /// The most actors on one host.
    pub max_actors: usize,
}

/// An input of a [`ShardHost`](super::ShardHost).
#[derive(Debug)]
pub enum ShardHostInput {
    /// The grants of the session, as the cluster has them.
    Holding(Holding),
    /// The cluster has responded to [`ShardHostOrder::NextToken`].
    Token {
        /// The fence of the shard's grant.
        grant: Fence,
        /// The token for the next instances.
        token: Fence,
    },
    /// The node with this id is about to shut down. Begin only the messages that this node sends and the calls that
    /// handlers make, so that the present work comes to an end while all actors still run.
    Quiesce(NodeId),
    /// Undo `Quiesce`: accept all messages again.
    Reopen,
    /// Stop all actors gracefully, whatever the cluster says.
    Close,
    /// All actors are being killed, so return their messages to the senders.
    Abort,
    /// A sender has sent a request.
    Request(Endpoint, Request),
    /// The instance with this key is ready for messages.
    Started(Arc<str>),
    /// The instance with this key has finished with the message that was passed to it.
    Finished(Arc<str>, MessageOutcome),
    /// The call with this sender and this message id has its reply, or has failed.
    Replied(Endpoint, u64, Result<Bytes, DeliveryFailure>),
    /// The instance with this key has ended. A message without a [`Self::Finished`] has not reached it.
    Stopped(Arc<str>, InstanceEnd),
    /// The instance with this key has published an event. `None` stands for events that the driver has dropped.
    Published(Arc<str>, Option<Bytes>),
    /// Time has passed.
    Tick,
}

/// The fate of a message that was passed to an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageOutcome {
    /// The handler has returned.
    Handled,
    /// The message cannot be decoded. The instance keeps running.
    Unreadable(ActorFailure),
    /// The instance is ending, and may have handled the message.
    Interrupted,
    /// The instance is ending, and has not seen the message.
    NotTaken,
    /// The instance was busy with messages of its own, and has not seen the message. It is ready for it now.
    Postponed,
}

/// The way in which an instance has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstanceEnd {
    /// Its `post_stop` has succeeded.
    Orderly,
    /// It has failed or was killed, for this reason. Work that it has begun may still take effect.
    Failed(String),
}

/// An order of a [`ShardHost`](super::ShardHost) to its driver.
#[derive(Debug, PartialEq, Eq)]
pub enum ShardHostOrder {
    /// Start an instance.
    Start {
        /// The key.
        key: Arc<str>,
        /// The fencing token of the instance.
        token: Fence,
        /// The depth of the batch for which it starts.
        depth: u8,
    },
    /// Give a message to the instance with this key.
    Pass(Arc<str>, Passed),
    /// Stop the instance with this key.
    Stop(Arc<str>),
    /// Kill the instance with this key.
    Kill(Arc<str>),
    /// Log that the actor with this key makes no progress. This comes once for each message or series of starts.
    Warn(Arc<str>, Trouble),
    /// Let the cluster grant the shards of these revoked grants to their next hosts. A cluster below version 12 cannot,
    /// and moves each shard when it is released.
    HandOver(Vec<Fence>),
    /// Tell the cluster that the work under these grants has stopped.
    Release(Vec<Fence>),
    /// Ask the cluster for a greater fencing token under this grant, and pass it back as [`ShardHostInput::Token`]. If
    /// the grant has ended or has a successor, no input follows.
    NextToken(Fence),
    /// Close the reply port of the call with this sender and this id, if the call was passed to an instance.
    ClosePort(Endpoint, u64),
    /// Tell the instance with this key how many subscribers it has. A new instance has none.
    Subscribers(Arc<str>, usize),
    /// Send responses to a sender.
    Respond(Endpoint, Vec<Response>),
}

/// A message for an instance.
#[derive(Debug, PartialEq, Eq)]
pub struct Passed {
    /// The sender.
    pub from: Endpoint,
    /// The message.
    pub message: Message,
    /// The time for which its caller still waits, if the sender has told it.
    pub timeout: Option<Duration>,
    /// The depth of its batch.
    pub depth: u8,
}

/// The reason why an actor has made no progress for ten seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// Its start has not returned.
    SlowStart,
    /// Its handler has not returned.
    SlowHandler,
    /// Its starts keep failing, the last one for this reason.
    FailingStarts(String),
}
