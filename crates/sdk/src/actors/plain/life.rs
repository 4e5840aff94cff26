//! The state of one instance of a sharded actor or a singleton, which its ractor callbacks and its host share: its
//! start, its failure, and the message that the host has last handed over to it.
//!
//! ractor runs the application's actor, and does not tell a sender what has become of a message. The host must know
//! that: if the instance ends, a message that it has not taken can go to the next instance, while any other message may
//! have had an effect. So the wrapper around the actor's callbacks records here what happens.
//!
//! 1. The host passes one message at a time with `hand_over`. That puts a *marker* into the actor's mailbox before the
//!    message, and another one after it. A marker is a dummy call, which ractor visibly drops when its turn comes.
//! 2. The wrapper calls `on_handler` whenever the actor begins to handle any message. The instance can have seen the
//!    host's message only if that happens after the first marker was dropped.
//! 3. If the second marker is dropped while the instance runs, the message was handled. If the instance ends first,
//!    `close` is called.
//!
//! The `MessageInFlight` that `hand_over` returns collects these events, and tells the host the outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use ractor::ActorCell;
use tenure_protocol::sharding::MessageOutcome;
use tenure_state::ActorFailure;
use tokio::sync::{Notify, oneshot};

use super::message_in_flight::{MailboxMarker, MessageInFlight};
use crate::actors::host::CallbackLock;

tokio::task_local! {
    /// The instance whose callback the present task runs.
    pub(super) static CURRENT: Arc<ActorLifecycle>;
}

/// The shared state of one instance.
#[derive(Default)]
pub(in crate::actors) struct ActorLifecycle {
    /// Notified when `post_start` has succeeded.
    pub(in crate::actors) started: Notify,
    /// Notified when a singleton fails, or begins its `post_stop`.
    pub(in crate::actors) ending: Notify,
    /// The error that has ended the instance. It is locked during each callback.
    pub(super) failure: CallbackLock,
    /// True if the instance has stopped gracefully, which means that `post_stop` has succeeded.
    pub(super) has_stopped_in_order: AtomicBool,
    /// The [depth](tenure_protocol::sharding::Callers::depth) of its last message: how deeply the calls in that
    /// message's batch are nested. A call from outside an actor has depth zero.
    pub(super) depth: Arc<AtomicU8>,
    intake: Mutex<Intake>,
}

/// The state of the instance's mailbox, as its host sees it.
#[derive(Default)]
struct Intake {
    /// True if the instance takes no more messages. ractor drops the mailbox before it changes the actor's status.
    is_closed: bool,
    /// The last message that the host has given to the instance.
    handover: Option<Arc<MessageInFlight>>,
}

impl ActorLifecycle {
    /// Returns the instance whose callback the present task runs.
    pub(in crate::actors) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Returns the depth of a call that this instance makes.
    pub(in crate::actors) fn call_depth(&self) -> u8 {
        self.depth.load(Ordering::Relaxed).saturating_add(1)
    }

    pub(in crate::actors) fn set_depth(&self, depth: u8) {
        self.depth.store(depth, Ordering::Relaxed);
    }

    /// Returns the error that has ended the instance. It waits for the present callback, which may be unwinding.
    pub(in crate::actors) async fn failure(&self) -> Option<String> {
        self.failure.lock().await.clone()
    }

    /// Returns true while one of the actor's callbacks runs, because each holds the lock of `failure`.
    pub(in crate::actors) fn is_in_callback(&self) -> bool {
        self.failure.try_lock().is_err()
    }

    pub(in crate::actors) fn has_stopped_in_order(&self) -> bool {
        self.has_stopped_in_order.load(Ordering::Acquire)
    }

    /// Gives the instance a message by calling `send`. No handler begins meanwhile. `send` returns false if the
    /// mailbox has refused the message. `mark` is the function that puts a marker into the mailbox.
    pub(in crate::actors) fn hand_over(
        &self,
        actor: &ActorCell,
        mark: MailboxMarker,
        send: impl FnOnce() -> bool,
    ) -> Arc<MessageInFlight> {
        let mut intake = self.intake.lock();
        let new = if intake.is_closed {
            MessageInFlight::finished(MessageOutcome::NotTaken)
        } else {
            MessageInFlight::begin(actor, mark, send)
        };
        intake.handover.insert(Arc::new(new)).clone()
    }

    /// Notes that a handler begins.
    pub(super) fn on_handler(&self) {
        self.intake.lock().handover.iter().for_each(|handover| handover.on_handler());
    }

    /// Notes that the instance takes no more messages. `has_mailbox` is false if ractor may have dropped the mailbox.
    /// The markers are then dropped with it, so the second marker does not prove that the message was handled.
    pub(in crate::actors) fn close(&self, has_mailbox: bool) {
        let mut intake = self.intake.lock();
        intake.is_closed = true;
        intake.handover.take().into_iter().for_each(|handover| handover.on_end(has_mailbox));
    }

    /// Waits for the reply to a call, or returns the reason why there is none. `passed` is the result of giving the
    /// call to the instance: an error if, for example, the message could not be decoded.
    pub(in crate::actors) async fn reply(
        self: Arc<Self>,
        passed: Result<(), ActorFailure>,
        reply: oneshot::Receiver<Vec<u8>>,
    ) -> Result<Bytes, ActorFailure> {
        passed?;
        match reply.await {
            Ok(reply) => Ok(reply.into()),
            // The reply port was dropped without a reply.
            Err(_) => Err(ActorFailure::Failed(match self.failure().await {
                Some(why) => format!("the actor has failed: {why}"),
                None => "the actor has dropped the call".into(),
            })),
        }
    }
}
