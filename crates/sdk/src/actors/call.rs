//! A message of a client on its way to an actor, and the wait for the reply.
//!
//! The cluster stores each reply until it expires, or until a client *confirms* that it has received the reply. A
//! confirmation travels with a later request for the same actor type.
//!
//! `Call` is the future that users await. It sends its message with `ActorRequests::send_one`, and then waits in
//! `reply`, or in `keyed_reply` if the message has an idempotency key. Elsewhere in this file, a *call* is a message
//! that expects a reply. A `SetId`, usually named `kind`, identifies an actor type.
//!
//! # Invariants
//!
//! * After the cluster has accepted a message, every error except the actor's own failure tells the caller that the
//!   message may have been handled.

use std::collections::HashMap;
use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tenure_protocol::MessageId;
use tenure_protocol::backoff::Backoff;
use tenure_protocol::version::Version;
use tenure_state::bounds::{MAX_ACTOR_STEPS, MAX_ACTOR_VALUE};
use tenure_state::{
    ActorAction, ActorFailure, ActorId, ActorOperation, ActorQuery, NewMessage, Operation, Query, ReplyState, Sent,
    SetId, SetPurpose, TurnResult,
};
use tokio::time::Instant;

use super::own_turn;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// A message for a durable actor. Await it to send the message.
///
/// The message takes effect exactly once, even across a failover. If the future is dropped, or the error has
/// [`maybe_applied`](Error::maybe_applied), it takes effect at most once, and perhaps later. To be able to send it
/// again safely in that case, set an idempotency key with [`once`](Self::once).
///
/// # Errors
///
/// When awaited: [`Error::Actor`] if the turn failed, [`Error::MailboxFull`] if the actor's mailbox is full, and, when
/// the client's timeout has passed, [`Error::NoHost`] or [`Error::NoReply`]. [`Error::Invalid`] if a turn awaits a
/// reply of its own actor; see [`Error`].
#[must_use = "nothing is sent until this is awaited"]
#[derive(Debug)]
pub struct Call<R> {
    client: Client,
    actor: ActorId,
    body: Result<Bytes, Error>,
    /// The idempotency key.
    once: Option<Arc<str>>,
    keep: Duration,
    frees_key: bool,
    result: ResultSource<R>,
}

/// The source of the result of a [`Call`].
#[derive(Debug)]
pub(super) enum ResultSource<R> {
    /// The caller waits for the actor's reply, which this function decodes.
    Reply(fn(Bytes) -> Result<R, Error>),
    /// The caller waits only until the message is in the mailbox. This function converts the id of the message.
    Accepted(fn(MessageId) -> R),
}

/// The calls whose replies this process has received, by actor type. The next message to that type confirms them, and
/// the cluster then deletes the replies before they expire.
#[derive(Debug, Default)]
pub(crate) struct Received(Mutex<HashMap<SetId, Vec<MessageId>>>);

impl<R> Call<R> {
    pub(super) fn new(client: &Client, actor: ActorId, body: Result<Bytes, Error>, result: ResultSource<R>) -> Self {
        Self { client: client.clone(), actor, body, once: None, keep: DEFAULT_KEEP, frees_key: true, result }
    }

    pub(super) fn without_reply(self) -> Call<MessageId> {
        let Self { client, actor, body, once, keep, frees_key, .. } = self;
        Call { client, actor, body, once, keep, frees_key, result: ResultSource::Accepted(|id| id) }
    }

    /// Sets an idempotency key, which makes it safe to repeat the message, even from another process.
    ///
    /// A second message to this actor with the same key is not handled, even if its arguments differ. It gets the reply
    /// or the rejection of the first message. If the second message is for another method, or another variant of an
    /// enum, it gets [`Error::Invalid`].
    ///
    /// If a call returns an error because its turn failed, the key is freed, so a retry is handled as a new message.
    pub fn once(self, key: impl AsRef<str>) -> Self {
        Self { once: Some(key.as_ref().into()), ..self }
    }

    /// Sets the retention period of the idempotency key from [`once`](Self::once), counted from the end of the turn.
    /// The default is one hour, and the maximum is 30 days.
    pub fn keep(self, keep: Duration) -> Self {
        Self { keep, ..self }
    }

    /// Sets whether a failed turn frees the idempotency key, as it does by default. Pass false if the key only
    /// deduplicates delayed copies of one request, because such a copy must not run after the failure.
    #[doc(hidden)]
    pub fn frees_key(self, frees_key: bool) -> Self {
        Self { frees_key, ..self }
    }

    /// Sets the time limit, instead of the client's timeout.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { client: self.client.timeout(timeout), ..self }
    }
}

impl<R: 'static> IntoFuture for Call<R> {
    type Output = Result<R, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, actor, body, once, keep, frees_key, result } = self;
        async move {
            let (is_call, has_key) = (matches!(result, ResultSource::Reply(_)), once.is_some());
            if is_call {
                // A turn that awaited a reply of its own actor would wait for itself, so that is refused.
                own_turn::check_call(&actor, &client)?;
            }
            let requests = ActorRequests::begin(client, actor);
            // The reply is stored while this caller waits, and at least as long as its idempotency key, if it has one.
            let keep = requests.keep().max(if has_key { keep } else { Duration::ZERO });
            let message = NewMessage { body: check_size(body?)?, is_call, once, keep };
            let id = requests.send_one(message).await?;
            match result {
                ResultSource::Reply(decode) if has_key => decode(requests.keyed_reply(id, frees_key).await?),
                ResultSource::Reply(decode) => decode(requests.reply(id).await?),
                ResultSource::Accepted(convert) => Ok(convert(id)),
            }
        }
        .boxed()
    }
}

/// Requests for one actor, which share the timeout of their client.
#[derive(Clone)]
pub(super) struct ActorRequests {
    client: Client,
    actor: ActorId,
    began: Instant,
}

impl ActorRequests {
    pub(super) fn begin(client: Client, actor: ActorId) -> Self {
        Self { client, actor, began: Instant::now() }
    }

    /// Returns the time for which a reply must be stored, so that this caller finds it.
    fn keep(&self) -> Duration {
        self.client.call_timeout().min(DEFAULT_KEEP)
    }

    /// Appends a message to the mailbox. Waits while the kind has no host, because the nodes may be starting.
    async fn send_one(&self, message: NewMessage) -> Result<MessageId, Error> {
        let mut pause = None;
        loop {
            match self.offer_one(&message, pause.is_none()).await? {
                Sent::Accepted(mut ids) => return Ok(ids.pop().unwrap_or_default()),
                Sent::MailboxFull => return Err(Error::MailboxFull),
                Sent::NoHost => self.wait_for_host(&mut pause).await?,
            }
        }
    }

    /// Tries once to append a message, if possible in one request with the messages of other calls. Such a request gets
    /// the client's whole timeout, so only the first try may join one.
    pub(super) async fn offer_one(&self, message: &NewMessage, is_first_try: bool) -> Result<Sent, Error> {
        if is_first_try && let Some(sent) = self.client.outbox().send(&self.client, &self.actor, message).await? {
            return Ok(sent);
        }
        self.offer(vec![message.clone()]).await
    }

    /// Tries once to append messages to the mailbox.
    pub(super) async fn offer(&self, messages: Vec<NewMessage>) -> Result<Sent, Error> {
        self.write(messages, self.client.received().take(&self.actor.kind)).await
    }

    /// Pauses after a try that has found no host, or fails if the time is up. `last_pause` grows with each call.
    pub(super) async fn wait_for_host(&self, last_pause: &mut Option<Duration>) -> Result<(), Error> {
        let pause = last_pause.map_or(BACKOFF.first, |last| BACKOFF.after(last));
        *last_pause = Some(pause);
        // A last try without enough time for its response would leave the outcome unknown.
        if self.time_left() < pause + self.client.call_timeout() / 4 {
            return Err(Error::NoHost(self.actor.kind.name.to_string()));
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Tells the cluster that the caller of a singleton has stopped waiting. If that fails, the call ends at its timeout.
    #[cfg(feature = "ractor-0-16")]
    pub(super) async fn withdraw(self, id: MessageId) {
        let requests = Self::begin(self.client.timeout(WITHDRAWAL_MAX), self.actor);
        let _ = requests.write(Vec::new(), vec![id]).await;
    }

    /// Waits for the reply to a call that the cluster has accepted.
    pub(super) async fn reply(&self, id: MessageId) -> Result<Bytes, Error> {
        let result = self.result(id).await?;
        self.client.received().0.lock().entry(self.actor.kind.clone()).or_default().push(id);
        result.map_err(|failure| self.error(failure))
    }

    /// Waits for the reply to a call with an idempotency key. A failure is confirmed immediately, which frees the key,
    /// because another process may retry the call.
    async fn keyed_reply(&self, id: MessageId, frees_key: bool) -> Result<Bytes, Error> {
        let result = self.result(id).await?;
        if frees_key && result.as_ref().is_err_and(ActorFailure::is_transient) {
            // If this confirmation fails, a retry of the call gets the stored failure, and confirms it then.
            let (messages, received) = (Vec::new(), vec![id]);
            let _ = self.write(messages, received).await;
        }
        result.map_err(|failure| self.error(failure))
    }

    /// Appends messages to the mailbox, and confirms the replies that were `received`.
    async fn write(&self, messages: Vec<NewMessage>, received: Vec<MessageId>) -> Result<Sent, Error> {
        let ActorId { kind, key } = self.actor.clone();
        let action = ActorAction::Send { key, messages, received };
        let operation = Operation::Actors(ActorOperation { kind, action });
        Ok(self.client.clone().timeout(self.time_left()).write(operation).await?.try_into()?)
    }

    /// Waits for the result of the turn that handles a message.
    async fn result(&self, id: MessageId) -> Result<TurnResult, Error> {
        let knows_moves = self.actor.kind.purpose == SetPurpose::Singleton
            && self.client.clone().timeout(self.time_left()).version().await.is_ok_and(|it| it >= Version::V12);
        let query = if knows_moves { ActorQuery::SingletonReply } else { ActorQuery::Reply };
        loop {
            let query = Query::Actors(query(self.actor.clone(), id));
            match self.client.clone().timeout(self.time_left()).read(query).await.map(ReplyState::try_from) {
                Ok(Ok(ReplyState::Done(result))) => return Ok(result),
                Err(Error::Busy) if self.time_left() > BACKOFF.longest => tokio::time::sleep(BACKOFF.longest).await,
                _ => return Err(Error::NoReply { waited: self.began.elapsed() }),
            }
        }
    }

    /// Returns the error for a failed call. A durable actor's turn has no effect if the cluster refuses it. A singleton
    /// has already handled the call, and only its reply was refused.
    fn error(&self, mut failure: ActorFailure) -> Error {
        if let (SetPurpose::Singleton, ActorFailure::Refused(why)) = (self.actor.kind.purpose, &mut failure) {
            why.push_str("; but the singleton has handled the call");
        }
        Error::Actor(failure)
    }

    pub(super) fn time_left(&self) -> Duration {
        self.client.call_timeout().saturating_sub(self.began.elapsed())
    }
}

impl Received {
    /// Removes and returns the replies to confirm for this actor type, at most as many as one request may carry.
    pub(super) fn take(&self, kind: &SetId) -> Vec<MessageId> {
        let mut all = self.0.lock();
        all.get_mut(kind).map(|ids| ids.split_off(ids.len().saturating_sub(MAX_ACTOR_STEPS))).unwrap_or_default()
    }
}

/// Refuses a message that is too large, before it takes space in the log.
fn check_size(body: Bytes) -> Result<Bytes, Error> {
    let (len, limit) = (body.len() as u64, MAX_ACTOR_VALUE as u64);
    if len > limit { Err(Error::TooLarge { len, limit }) } else { Ok(body) }
}

/// The default retention of an idempotency key, and the longest retention of a reply to a call without a key.
const DEFAULT_KEEP: Duration = Duration::from_hours(1);

/// The time for which a client tries to withdraw a call.
#[cfg(feature = "ractor-0-16")]
const WITHDRAWAL_MAX: Duration = Duration::from_mins(1);

/// The first and the longest pause between two tries.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
