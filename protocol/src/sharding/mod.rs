//! Sharded actors: one actor for each key, in the memory of the node that holds the key's shard.
//!
//! The replicated state only decides who holds which shard. Messages bypass the log. A [`Sender`] buffers them by key
//! and sends them in batches to the [`Host`] of the key's shard:
//!
//! 1. The sender sends one batch for a key, addressed to the fence of the shard's grant.
//! 2. The host starts the actor if necessary, passes the batch to it, and confirms it when the actor has handled it.
//!    Only then does the sender send the next batch for that key. This is the flow control: a slow actor holds up only
//!    its own key, and its backlog stays in the bounded buffers of the senders.
//! 3. If the shard is moving or the actor is stopping, the host refuses the batch, and the sender tries again.
//! 4. If a batch stays unconfirmed, the sender asks about it. A batch that the host does not know, or whose host does
//!    not answer, is given up: it may or may not have been handled.
//!
//! The network may lose and reorder frames, because it may relay them through other nodes. It never repeats one.
//!
//! # Invariants
//!
//! * A key has at most one running actor. A host releases a shard only when all its actors have stopped (H15 in
//!   `docs/internals/rules.md`).
//! * The messages of one sender to one key are handled in order. A host refuses a batch that a later batch or question
//!   of the same sender has overtaken (H16).
//! * A message is handled at most once. A batch is sent again only if it certainly has not reached its actor (H17).

mod host;
mod message;
mod sender;
#[cfg(test)]
mod tests;

pub use host::{Host, HostInput, HostOrder, HostSettings};
pub use message::{Batch, Endpoint, Failure, Frame, MESSAGE_MAX, Message, Request, Response};
pub use sender::{CAST_TIMEOUT, Placement, Sender, SenderInput, SenderOrder};
