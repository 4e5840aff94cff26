//! One instance of a sharded actor: its start, its messages and its end, without the types of the application.
//!
//! Suppose that the first message for the key `cart-7` reaches the node that holds its shard. The host (`hosting.rs`)
//! starts a ractor actor for that key, an *instance*, and hands it one message at a time. `ShardedInstance` is the
//! host's handle for it. The instance has *taken* a message if the actor may have seen it.
//!
//! The host calls `start`, then `pass` and `take_outcome` for each message, and finally `stop` or `kill`. These methods
//! reach the application's actor type through `code`, an `ErasedActor`.
//!
//! ractor does not tell when a message has been handled, or whether a failed actor has seen it. So each message is sent
//! between two *markers*: dummy calls that ractor drops when their turn comes, which the sender notices. A
//! `MessageInFlight` watches the two markers of one message, and derives its outcome from them.
//!
//! The application's actor runs inside a wrapper (`guarded`), which records its start, its running callback and its
//! failure in an `ActorLifecycle` (`life`) that the host can read. The *depth* of a message is the number of handlers
//! that wait for it in a chain of nested calls.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell};
use tenure_protocol::sharding::{DeliveryFailure, InstanceEnd, MESSAGE_MAX, Message, MessageOutcome};
use tenure_state::ActorFailure;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Publisher;
use crate::actors::host::HostSession;
use crate::actors::plain::guarded::{self, Make};
use crate::actors::plain::life::ActorLifecycle;
use crate::actors::plain::message_in_flight::{self, MailboxMarker, MessageInFlight, Unmarked};
use crate::actors::plain::{ActorCx, envelope, family};

/// The application's actor type behind a trait object. The host is thus not generic, and is compiled only once.
pub(super) trait ErasedActor: Send + Sync {
    /// Spawns an actor. Returns it with a future for its end.
    fn spawn(
        &self,
        member: &HostSession,
        cx: ActorCx,
        life: Arc<ActorLifecycle>,
    ) -> Result<(ActorCell, BoxFuture<'static, ()>), String>;

    /// Decodes a message and puts it into the actor's mailbox. `port` receives the reply if the message is a call.
    fn pass(
        &self,
        to: &ShardedInstance,
        body: &[u8],
        port: Option<envelope::EncodedReplyPort>,
    ) -> Result<Arc<MessageInFlight>, ActorFailure>;

    /// Returns the function that puts a marker into the mailbox of such an actor.
    fn mark(&self) -> MailboxMarker;
}

/// A running actor. It is killed when this is dropped.
pub(super) struct ShardedInstance {
    actor: ActorCell,
    life: Arc<ActorLifecycle>,
    /// The message whose outcome the host has not been told yet.
    in_flight: Option<Arc<MessageInFlight>>,
    pub(super) publisher: Arc<Publisher>,
    /// True if it was told to stop because it moves to another host.
    is_moving: Arc<AtomicBool>,
}

/// The outcome of a call. `None` if the instance has not taken it, so that it stays with the host.
type InstanceReply = BoxFuture<'static, Option<Result<Bytes, DeliveryFailure>>>;

// `Make` is the application's closure that creates an actor and its arguments.
impl<A: Actor> ErasedActor for Make<A> {
    fn spawn(
        &self,
        member: &HostSession,
        cx: ActorCx,
        life: Arc<ActorLifecycle>,
    ) -> Result<(ActorCell, BoxFuture<'static, ()>), String> {
        let (guarded, arguments) = guarded::make(self, member, cx, life)?;
        let (actor, starting) =
            ractor::ActorRuntime::spawn_instant(None, guarded, arguments).map_err(|why| why.to_string())?;
        // `starting` yields the actor's async task once the start has succeeded. That task ends with the actor.
        let end = async move {
            if let Ok(Ok(task)) = starting.await {
                let _ = task.await;
            }
        };
        Ok((actor.get_cell(), end.boxed()))
    }

    fn pass(
        &self,
        to: &ShardedInstance,
        body: &[u8],
        port: Option<envelope::EncodedReplyPort>,
    ) -> Result<Arc<MessageInFlight>, ActorFailure> {
        // Decode the message, whose encoded form must have version 0, and send it between two markers.
        let message = envelope::open::<A::Msg>(body, 0, port)?;
        Ok(to.life.hand_over(&to.actor, self.mark(), || to.actor.send_message(message).is_ok()))
    }

    fn mark(&self) -> MailboxMarker {
        message_in_flight::mark::<A::Msg>
    }
}

impl ShardedInstance {
    /// Starts an instance, and returns it with a future for its end. `depth` is the depth of the batch of messages
    /// that has caused the start, and `member` is this node's session among the hosts of the actor type.
    pub(super) fn start(
        code: &dyn ErasedActor,
        member: &HostSession,
        (cx, publisher): (ActorCx, Arc<Publisher>),
        depth: u8,
    ) -> Result<(Self, impl Future<Output = InstanceEnd> + use<>), String> {
        let life = Arc::<ActorLifecycle>::default();
        life.set_depth(depth);
        let (actor, task) = code.spawn(member, cx.with_publisher(publisher.clone()), life.clone())?;
        let instance = Self { actor, life: life.clone(), in_flight: None, publisher, is_moving: Arc::default() };
        let end = async move {
            task.await;
            // Settle the outcome of a message in flight. `false` says that ractor may have dropped the mailbox.
            life.close(false);
            // The host waits in `started` even for an instance whose start has failed, so that wait must end here.
            life.started.notify_one();
            match life.failure().await {
                None if life.has_stopped_in_order() => InstanceEnd::Orderly,
                why => {
                    InstanceEnd::Failed(why.unwrap_or_else(|| "it was killed, or its node has lost its session".into()))
                }
            }
        };
        Ok((instance, end))
    }

    /// Waits until the instance has started or ended. Returns its id.
    pub(super) fn started(&self) -> impl Future<Output = ractor::ActorId> + use<> {
        let (life, id) = (self.life.clone(), self.id());
        async move {
            life.started.notified().await;
            id
        }
    }

    pub(super) fn id(&self) -> ractor::ActorId {
        self.actor.get_id()
    }

    /// Gives the instance a message, and returns two futures. The first completes when [`Self::take_outcome`] can
    /// return the message's outcome. The second exists only for a call, and yields the reply.
    pub(super) fn pass(
        &mut self,
        code: &dyn ErasedActor,
        message: &Message,
        (timeout, depth): (Option<Duration>, u8),
    ) -> (impl Future<Output = ()> + use<>, Option<InstanceReply>) {
        // A call gets a ractor reply port, with the timeout if there is one.
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let (sender, receiver) = message.is_call.then(oneshot::channel).unzip();
        let port = sender.map(|sender| match timeout {
            Some(timeout) => (sender, timeout).into(),
            None => sender.into(),
        });

        // Put the message into the mailbox. One that cannot be decoded has its outcome immediately.
        self.life.set_depth(depth);
        let passed = code.pass(self, &message.body, port);
        let in_flight =
            passed.clone().unwrap_or_else(|why| Arc::new(MessageInFlight::finished(MessageOutcome::Unreadable(why))));

        // Build the two futures. `life.reply` waits for the reply, or returns the reason why there is none.
        let reply = receiver.map(|receiver| {
            let (life, is_moving, in_flight) = (self.life.clone(), self.is_moving.clone(), in_flight.clone());
            let passed = passed.map(drop);
            async move {
                let reply = life.clone().reply(passed, receiver).await;
                let has_moved = reply.is_err() && is_moving.load(Ordering::Acquire) && life.failure().await.is_none();
                outcome_of_call(reply, deadline, has_moved, &in_flight)
            }
            .boxed()
        });
        let actor = self.actor.clone();
        self.in_flight = Some(in_flight.clone());
        (poll_fn(move |cx| in_flight.poll_outcome(cx, &actor)), reply)
    }

    /// If the instance is busy with a message of its own, such as a timer's, returns a future for the moment at which it
    /// has handled its present mailbox. The future yields the instance's id.
    pub(super) fn busy_until(&self, code: &dyn ErasedActor) -> Option<impl Future<Output = ractor::ActorId> + use<>> {
        let (marker, id) = (self.life.is_in_callback().then(|| code.mark()(&self.actor))?.ok()?, self.id());
        Some(marker.map(move |_| id))
    }

    /// Returns the outcome of the last message, once.
    pub(super) fn take_outcome(&mut self) -> Option<MessageOutcome> {
        let outcome = self.in_flight.as_ref()?.outcome()?;
        self.in_flight = None;
        Some(outcome)
    }

    /// Stops the instance after the messages that it has sent itself so far.
    pub(super) fn stop(&self, code: &dyn ErasedActor, is_moving: bool) -> impl Future<Output = ()> + use<> {
        self.is_moving.store(is_moving, Ordering::Release);
        // The marker resolves once the actor has handled everything that is in its mailbox at this moment.
        let (actor, marker) = (self.actor.clone(), code.mark()(&self.actor));
        async move {
            match marker {
                Ok(marker) => {
                    let _ = marker.await;
                    actor.stop(None);
                }
                Err(Unmarked::Closed) => {}
                // Without a marker, only ractor's `drain` stops the actor after its messages. That is the last resort,
                // because a draining actor fails when it sends itself a message.
                Err(Unmarked::Unsupported) => drop(actor.drain()),
            }
        }
    }

    /// Kills the actor and all its descendants.
    pub(super) fn kill(&self) {
        family::kill(&self.actor);
    }
}

impl Drop for ShardedInstance {
    fn drop(&mut self) {
        self.publisher.set_subscribers(0);
        self.kill();
    }
}

/// Converts the reply to a call into its outcome. Returns `None` if the instance has not taken the call.
fn outcome_of_call(
    reply: Result<Bytes, ActorFailure>,
    deadline: Option<Instant>,
    has_moved: bool,
    in_flight: &MessageInFlight,
) -> Option<Result<Bytes, DeliveryFailure>> {
    match reply {
        Ok(reply) if reply.len() <= MESSAGE_MAX => Some(Ok(reply)),
        Ok(reply) => {
            let why = format!("its reply of {} bytes exceeds the limit of {MESSAGE_MAX}", reply.len());
            Some(Err(DeliveryFailure::Actor(ActorFailure::Failed(why))))
        }
        // The port has closed because its timeout has expired.
        Err(ActorFailure::Failed(_)) if deadline.is_some_and(|deadline| deadline <= Instant::now()) => {
            Some(Err(DeliveryFailure::Unknown))
        }
        Err(ActorFailure::Failed(_)) if has_moved => in_flight.is_taken().then_some(Err(DeliveryFailure::Moved)),
        Err(why) => in_flight.is_taken().then_some(Err(DeliveryFailure::Actor(why))),
    }
}
