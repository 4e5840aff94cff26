//! The handle through which an application reaches the sharded actors of one kind.
//!
//! `ShardedActors::send` and `call` encode a message, wait until the buffer for its key has capacity, and put it there.
//! The buffers are in `OutgoingMessages`, whose background task sends them to the hosts of the actors.
//!
//! Each message has a *depth*: the number of handlers that wait for it in a chain of nested calls. It is zero for a
//! call from outside an actor or a task. The depth prevents deadlocks. For example, a shard that is moving waits for
//! its running handlers, so it must still accept the deeper calls for which these handlers wait.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use ractor::{ActorRef, Message, RpcReplyPort};
use serde::de::DeserializeOwned;
use tenure_protocol::sharding::{DeliveryFailure, MESSAGE_MAX};
use tenure_state::bounds::MAX_KEY;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::outgoing::{OutcomeReceiver, OutgoingMessages};
use super::reference::References;
use super::subscribers::Subscribers;
use super::{Sharded, Subscription};
use crate::actors::plain::envelope;
use crate::actors::plain::life::ActorLifecycle;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The sharded actors of one kind, whose message type is `M`. Created by [`Client::sharded`], and cheap to clone.
///
/// ```no_run
/// use ractor::RpcReplyPort;
/// use tenure::prelude::*;
///
/// #[derive(tenure::actor::Message)]
/// enum Room {
///     Say(String),
///     #[rpc]
///     Count(RpcReplyPort<u64>),
/// }
///
/// async fn chat(client: Client) -> Result<(), Box<dyn std::error::Error>> {
///     let rooms = client.sharded::<Room>("room")?;
///     rooms.send("lobby", Room::Say("hello".into())).await?;
///     println!("{} messages", rooms.call("lobby", Room::Count).await?);
///     Ok(())
/// }
/// ```
///
/// The messages of one client to one key arrive in order and at most once. An actor that fails loses only the message
/// that it was handling. Messages can also be lost if its node dies or is cut off, but not when it moves or stops.
pub struct ShardedActors<M> {
    client: Client,
    kind: Arc<ShardedKind>,
    message: PhantomData<fn(M)>,
}

/// The kinds that a client has used, by name and version.
pub(crate) type ShardedKinds = Mutex<HashMap<(String, u32), Arc<ShardedKind>>>;

/// The part of the handles of one kind that all clones of a client share.
pub(crate) struct ShardedKind {
    pub(super) outgoing: Arc<OutgoingMessages>,
    pub(super) references: References,
    /// The task that drives `outgoing`. It ends with the last clone of the client.
    _driver: JoinSet<()>,
    spec: Sharded,
    /// The subscribers and their task, from the first subscription on.
    subscribers: Mutex<Option<(Arc<Subscribers>, JoinSet<()>)>>,
}

/// Cancels a call when its future is dropped before the outcome.
struct CancelOnDrop<'a>(&'a OutgoingMessages, Option<(Arc<str>, u64)>);

/// # Sharded actors
impl Client {
    /// Returns the sharded actors of a kind, given by its name or as a [`Sharded`]. `M` must derive
    /// `tenure::actor::Message`. Nodes host them with `Builder::sharded`.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if `M` is not serializable, or the name is empty.
    pub fn sharded<M: Message>(&self, kind: impl Into<Sharded>) -> Result<ShardedActors<M>, Error> {
        envelope::check_serializable::<M>()?;
        Ok(ShardedActors { client: self.clone(), kind: self.sharded_kind(&kind.into())?, message: PhantomData })
    }

    fn sharded_kind(&self, spec: &Sharded) -> Result<Arc<ShardedKind>, Error> {
        let mut kinds = self.sharded_kinds().lock();
        let name = (spec.name.to_string(), spec.settings.version);
        if let Some(kind) = kinds.get(&name) {
            return Ok(kind.clone());
        }
        let (outgoing, driver) = OutgoingMessages::start(self, spec)?;
        let (references, subscribers) = Default::default();
        let kind = Arc::new(ShardedKind { outgoing, references, _driver: driver, spec: spec.clone(), subscribers });
        kinds.insert(name, kind.clone());
        Ok(kind)
    }
}

impl<M: Message> ShardedActors<M> {
    /// Returns a reference to the actor with this key, for ractor's `call!` and `cast!`. It stays valid when the actor
    /// moves or stops.
    ///
    /// This is a bridge for code that expects an `ActorRef`; otherwise prefer [`send`](Self::send) and
    /// [`call`](Self::call). Each reference is a local actor of its own, which takes memory until you `drain` it. That
    /// affects neither the sharded actor nor other references, and `drain_and_wait` returns when its messages are
    /// handled. `stop` discards the messages that are still in its mailbox, as it does for any ractor actor. Their
    /// number is unknown, so [`dropped`](Self::dropped) counts one for each reference that is stopped or killed.
    ///
    /// ractor does not tell when a reference is no longer used. So if a client has 1,024 references more than keys, it
    /// logs a warning and returns an existing reference, unless one for that key has been drained or stopped before.
    ///
    /// `cast!` cannot wait, so the reference drops a message while the buffer for its key is full.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] if the key has more than 512 bytes.
    pub fn actor(&self, key: impl AsRef<str>) -> Result<ActorRef<M>, Error> {
        self.kind.reference(&self.client, checked_key(key.as_ref())?)
    }

    /// Sends a message to the actor with this key. It returns when the message is buffered, and waits while the buffer
    /// is full. So a slow actor slows its senders down. Cancellation safe.
    ///
    /// # Errors
    ///
    /// * [`Error::ActorUnavailable`] if the buffer stays full for the timeout of the client, or if the cluster does not
    ///   respond in that time to the client's first request for the kind's hosts.
    /// * [`Error::Actor`] if the hosts have another version.
    /// * [`Error::TooLarge`], or the error with which the cluster refuses to name the hosts.
    ///
    /// The message was not sent then. Later failures are logged, and counted by [`dropped`](Self::dropped).
    pub async fn send(&self, key: impl AsRef<str>, message: M) -> Result<(), Error> {
        // `seal` encodes the message with the version 0, and splits off its reply port if it has one.
        let (key, (body, port)) = (checked_key(key.as_ref())?, envelope::seal(message, 0, MESSAGE_MAX)?);
        let depth = handler_depth().unwrap_or(0);
        let (outgoing, timeout) = (&self.kind.outgoing, self.client.call_timeout());
        let admitted = tokio::time::timeout(timeout, outgoing.admit_cast(&key, depth)).await;
        admitted.map_err(|_| outgoing.error(&key, DeliveryFailure::Expired, timeout))??;
        outgoing.cast(&key, body, port, depth)
    }

    /// Calls the actor with this key, within the timeout of the client. `message` gets the port for the reply. Unlike
    /// `call!` on a reference, this tells why a call has failed.
    ///
    /// When the timeout has passed or the future is dropped, the actor's port closes, and a call that still waits for
    /// the actor is discarded.
    ///
    /// # Errors
    ///
    /// * [`Error::NoReply`] if the actor may or may not have handled the call, for example because its node has died.
    /// * [`Error::ActorMoved`] if the actor has kept the port, and has then moved to another node.
    /// * [`Error::Actor`] if the actor has failed, has dropped the call, cannot start or has another version.
    ///   [`Error::maybe_applied`] tells if it has seen the call.
    /// * With [`Error::NoHost`], [`Error::ActorUnavailable`], [`Error::Quota`] or [`Error::TooLarge`], the call has
    ///   not reached the actor.
    pub async fn call<R>(&self, key: impl AsRef<str>, message: impl FnOnce(RpcReplyPort<R>) -> M) -> Result<R, Error> {
        // `seal` encodes the message, and splits off `port`, which stays in this process. ractor decodes the bytes that
        // are sent to `port`, and delivers the value to `reply`.
        let (sender, reply) = oneshot::channel();
        let (body, port) = envelope::seal(message(sender.into()), 0, MESSAGE_MAX)?;
        let port = port.ok_or_else(envelope::no_call)?;
        let encoded =
            self.kind.call(checked_key(key.as_ref())?, body, self.call_depth(), self.client.call_timeout()).await?;
        let _ = port.send(encoded.into());
        reply.await.map_err(|_| envelope::unreadable_reply::<R>())
    }

    /// Subscribes to the events that the actor with this key [publishes](crate::actors::plain::ActorCx::publish). That
    /// starts the actor, and keeps it from being stopped as idle. When this returns, the actor counts the subscriber,
    /// and every later event arrives or is replaced by a gap.
    ///
    /// # Errors
    ///
    /// * [`Error::Invalid`] until the cluster has reached version 12.
    /// * [`Error::Actor`] if the actor cannot start or has another version, and [`Error::Quota`] at `max_actors`.
    /// * [`Error::NoHost`] or [`Error::ActorUnavailable`] at the timeout of the client.
    pub async fn subscribe<E: DeserializeOwned>(&self, key: impl AsRef<str>) -> Result<Subscription<E>, Error> {
        Subscription::open(&self.client, &self.kind, checked_key(key.as_ref())?, self.call_depth()).await
    }

    /// Waits until all buffered messages of this client for this kind are handled or have failed. `Node::shutdown`
    /// does so, too. It does not wait for messages that are still in the mailbox of a [reference](Self::actor).
    pub async fn flush(&self) {
        self.kind.outgoing.flush(None).await;
    }

    /// Returns the number of this client's messages that were dropped or may be lost, and whose senders got no error.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.kind.outgoing.dropped()
    }

    fn call_depth(&self) -> u8 {
        handler_depth().unwrap_or_else(|| client_depth(&self.client))
    }
}

impl ShardedKind {
    pub(super) fn subscribers(&self, client: &Client) -> Result<Arc<Subscribers>, Error> {
        Ok(match &mut *self.subscribers.lock() {
            Some((subscribers, _)) => subscribers.clone(),
            unused => unused.insert(Subscribers::start(client, &self.spec)?).0.clone(),
        })
    }

    async fn wait_for_capacity(&self, key: &str, depth: u8, timeout: Duration) -> Result<(), Error> {
        let room = tokio::time::timeout(timeout, self.outgoing.wait_for_capacity(key, depth)).await;
        room.map_err(|_| self.outgoing.error(key, DeliveryFailure::Expired, timeout))
    }

    async fn call(
        &self,
        key: Arc<str>,
        body: bytes::Bytes,
        depth: u8,
        timeout: Duration,
    ) -> Result<bytes::Bytes, Error> {
        let (began, (caller, outcome)) = (Instant::now(), oneshot::channel());
        self.wait_for_capacity(&key, depth, timeout).await?;
        let left = timeout.saturating_sub(began.elapsed());
        let id = self.outgoing.submit(&key, body, Some((OutcomeReceiver::Waiting(caller), depth)), left)?;
        let mut unfinished = CancelOnDrop(&self.outgoing, Some((key.clone(), id)));
        // The sender (the state machine `ShardSender`) reports the expiry of an unsent call only at its next periodic
        // check. Waiting a little longer lets the caller learn that the call was not sent, instead of an unknown
        // outcome.
        let outcome = tokio::time::timeout(left.saturating_add(LATE_FAILURE), outcome).await;
        unfinished.1.take_if(|_| outcome.is_ok());
        let outcome = outcome.ok().and_then(Result::ok).unwrap_or(Err(DeliveryFailure::Unknown));
        outcome.map_err(|why| self.outgoing.error(&key, why, began.elapsed()))
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some((key, id)) = self.1.take() {
            self.0.cancel(key, id);
        }
    }
}

impl<M> Clone for ShardedActors<M> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), kind: self.kind.clone(), message: PhantomData }
    }
}

impl<M> std::fmt::Debug for ShardedActors<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShardedActors").finish_non_exhaustive()
    }
}

/// Returns the [depth](tenure_protocol::sharding::Callers::depth) of a call that the current Tokio task makes, if that
/// task is running a callback of an actor, such as its message handler.
fn handler_depth() -> Option<u8> {
    ActorLifecycle::current().map(|life| life.call_depth())
}

/// Returns the depth of a call through this client outside a callback. The call counts as nested if the client was
/// given to a child actor, a turn or an attempt, because an actor may be waiting for any of these.
pub(super) fn client_depth(client: &Client) -> u8 {
    client.actor_depth.as_ref().map_or(0, |depth| depth.load(Ordering::Relaxed).saturating_add(1))
}

fn checked_key(key: &str) -> Result<Arc<str>, Error> {
    if key.len() > MAX_KEY {
        Err(Error::TooLarge { len: key.len() as u64, limit: MAX_KEY as u64 })
    } else {
        Ok(key.into())
    }
}

/// The time by which the failure of a call may come later than its deadline.
const LATE_FAILURE: Duration = Duration::from_millis(500);
