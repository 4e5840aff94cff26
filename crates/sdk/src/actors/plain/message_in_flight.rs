//! Passes one message to a ractor actor, and finds out whether the actor has taken it. A message that the actor has not
//! seen can safely go to the next instance.
//!
//! ractor drops the mailbox of an actor that ends, and does not tell which messages were in it. Nor can our wrapper
//! around the actor's callbacks (`GuardedActor`) tell our message from one that the actor has sent itself. So we put a
//! *marker* into the mailbox before the message, and another one after it. A marker is a call that cannot be decoded.
//! ractor drops it when its turn comes, which closes its reply channel.
//!
//! * If no handler has begun since the first marker was dropped, the actor has not seen the message.
//! * If the second marker was dropped while the actor was running, the handler has returned.
//! * Otherwise the actor has ended between the markers. A timer may have slipped in before our message, so the outcome
//!   is unknown.

use std::task::{Context, Poll, Waker};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use ractor::{ActorCell, ActorStatus, Message};
use tenure_protocol::sharding::MessageOutcome;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::envelope;

/// A channel that closes when the actor has handled every message that was ahead of the marker, or has ended.
pub(in crate::actors) type Marker = oneshot::Receiver<Vec<u8>>;

/// Puts a marker into the mailbox of an actor. See [`mark`].
pub(in crate::actors) type MailboxMarker = fn(&ActorCell) -> Result<Marker, Unmarked>;

/// The reason why a mailbox has not taken a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::actors) enum Unmarked {
    /// The actor is draining or has ended.
    Closed,
    /// The message type has a decoder of its own that accepts everything.
    Unsupported,
}

/// One message on its way to an actor.
#[derive(Default)]
pub(in crate::actors) struct MessageInFlight(Mutex<DeliveryProgress>);

#[derive(Default)]
struct DeliveryProgress {
    /// The marker in front of the message.
    before: MarkerState,
    /// The marker behind the message.
    after: MarkerState,
    /// True if a handler has begun after the first marker was dropped, so the actor may have seen the message.
    is_taken: bool,
    outcome: Option<MessageOutcome>,
    /// The waker of the task that waits for the outcome.
    observer: Option<Waker>,
}

/// The state of one marker.
#[derive(Default)]
enum MarkerState {
    #[default]
    Unsent,
    Queued(Marker),
    Dropped,
}

/// Puts a marker into the mailbox of an actor.
pub(in crate::actors) fn mark<M: Message>(actor: &ActorCell) -> Result<Marker, Unmarked> {
    let (port, marker) = oneshot::channel();
    let call = envelope::undecodable::<M>(port.into()).ok_or(Unmarked::Unsupported)?;
    actor.send_serialized(call).map(|()| marker).map_err(|_| Unmarked::Closed)
}

impl MessageInFlight {
    /// Sends a message between its markers. `send` returns false if the mailbox has refused it.
    pub(super) fn begin(actor: &ActorCell, mark: MailboxMarker, send: impl FnOnce() -> bool) -> Self {
        let before = mark(actor);
        let is_sent = !matches!(before, Err(Unmarked::Closed)) && send();
        match before {
            Ok(before) if is_sent => {
                let after = mark(actor).map_or(MarkerState::Unsent, MarkerState::Queued);
                Self(Mutex::new(DeliveryProgress {
                    before: MarkerState::Queued(before),
                    after,
                    ..DeliveryProgress::default()
                }))
            }
            // Without markers, a message that the mailbox has accepted counts as handled.
            _ => Self::finished(if is_sent { MessageOutcome::Handled } else { MessageOutcome::NotTaken }),
        }
    }

    /// Returns a message whose outcome is known without the actor.
    pub(in crate::actors) fn finished(outcome: MessageOutcome) -> Self {
        let is_taken = outcome != MessageOutcome::NotTaken;
        Self(Mutex::new(DeliveryProgress { is_taken, outcome: Some(outcome), ..DeliveryProgress::default() }))
    }

    /// Returns true if the actor may have seen the message.
    pub(in crate::actors) fn is_taken(&self) -> bool {
        self.0.lock().is_taken
    }

    pub(in crate::actors) fn outcome(&self) -> Option<MessageOutcome> {
        self.0.lock().outcome.clone()
    }

    /// Is ready when the outcome is known. Only one task may wait for that.
    pub(in crate::actors) fn poll_outcome(&self, cx: &mut Context<'_>, actor: &ActorCell) -> Poll<()> {
        let progress = &mut *self.0.lock();
        if let MarkerState::Queued(marker) = &mut progress.after
            && marker.poll_unpin(cx).is_ready()
        {
            progress.after = MarkerState::Dropped;
        }
        // A kill also drops the marker, together with the mailbox, but only after the actor's status has changed. So a
        // dropped marker proves that the handler has returned only while the actor is still running.
        if matches!(progress.after, MarkerState::Dropped)
            && progress.is_taken
            && actor.get_status() < ActorStatus::Stopping
        {
            progress.outcome.get_or_insert(MessageOutcome::Handled);
        }
        if progress.outcome.is_some() {
            return Poll::Ready(());
        }
        progress.observer = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Notes that the actor begins to handle a message, which may be ours or any other. `GuardedActor` reports each
    /// one.
    pub(super) fn on_handler(&self) {
        let progress = &mut *self.0.lock();
        progress.is_taken |= progress.outcome.is_none() && progress.before.is_dropped();
    }

    /// Notes that the actor takes no more messages. `has_mailbox` is false if ractor may have dropped the mailbox.
    pub(super) fn on_end(&self, has_mailbox: bool) {
        let progress = &mut *self.0.lock();
        let outcome = match progress.is_taken {
            true if has_mailbox && progress.after.is_dropped() => MessageOutcome::Handled,
            true => MessageOutcome::Interrupted,
            false => MessageOutcome::NotTaken,
        };
        progress.outcome.get_or_insert(outcome);
        progress.observer.take().into_iter().for_each(Waker::wake);
    }
}

impl MarkerState {
    fn is_dropped(&mut self) -> bool {
        if let Self::Queued(marker) = self
            && marker.try_recv() == Err(TryRecvError::Closed)
        {
            *self = Self::Dropped;
        }
        matches!(self, Self::Dropped)
    }
}
