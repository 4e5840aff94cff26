//! Sharded actors: one actor for each key, in the memory of the node that holds the key's shard.
//!
//! The replicated state only decides who holds which shard. Messages bypass the log. A [`ShardSender`] buffers them by
//! key and sends them in batches to the [`ShardHost`] of the key's shard:
//!
//! 1. The sender sends one batch for a key, addressed to the fencing token under which the host holds the shard.
//! 2. The host keeps the batch, starts the actor if necessary, and gives it one message at a time. If the actor fails,
//!    the other messages wait for its next instance.
//! 3. The host *settles* the batch, which means that it sends its final response, when no message is left or when the
//!    shard has to move. The response names the messages that have failed, and the sender resends any that the actor
//!    has not seen.
//! 4. Only then does the sender send the next batch for that key. This is the flow control: a slow actor holds up only
//!    its own key, and its backlog stays in the bounded buffers of the senders.
//! 5. If a batch stays unsettled, the sender asks about it. A batch that the host does not know, or whose host does
//!    not answer, is given up: it may or may not have been handled.
//!
//! An actor can also publish events, which its host sends to the [`Subscriptions`] of other processes.
//!
//! The network may lose and reorder frames, because it may relay them through other nodes. It never duplicates a frame.
//!
//! # Invariants
//!
//! The rule numbers refer to `docs/internals/rules.md`.
//!
//! * A key has at most one running actor. A host vacates a key only when its actor has stopped, and releases a shard
//!   only when all its actors have stopped (H15).
//! * The messages of one sender to one key are handled in order. A host refuses a batch that a later batch or status
//!   request of the same sender has overtaken (H16).
//! * A message is handled at most once. It is sent again only if it certainly has not reached its actor (H17).
//! * A message that a sender has accepted is handled, or the sender reports its failure (H18).
//! * An instance that follows a failed or killed one has a greater fencing token. The
//!   condition `held` accepts the token of every instance until the grant of its shard ends (H19).
//! * A key that moves waits only for its own actor, and shards that move do not wait for each other (H20).
//! * A host begins no call after its timeout, and closes the reply port of a call that is cancelled (H22).
//! * A subscriber gets each event once and in order, or a gap.

mod frames;
mod host;
mod message;
mod placement;
mod sender;
mod subscriber;
#[cfg(test)]
mod tests;

pub use frames::UnsentFrames;
pub use host::{HostSettings, InstanceEnd, MessageOutcome, Passed, ShardHost, ShardHostInput, ShardHostOrder, Trouble};
pub use message::{
    Batch, CAST_TIMEOUT, Callers, DeliveryFailure, Endpoint, MESSAGE_MAX, Message, Renewal, Request, Response,
    ShardFrame,
};
pub use placement::ShardPlacement;
pub use sender::{MessageToSend, SenderInput, SenderOrder, ShardSender};
pub use subscriber::{Next, SubscriberId, SubscriberOrder, Subscriptions};
