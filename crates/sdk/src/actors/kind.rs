//! Access to the durable actors of one kind without their Rust types, with JSON in their place. Tools and operators use
//! it to list, inspect, call and remove actors, and to handle dead letters.

use bytes::Bytes;
use tenure_protocol::MessageId;
use tenure_state::{
    ActorAction, ActorId, ActorKindView, ActorLine, ActorOperation, ActorQuery, ActorView, Answer, DeadLetter,
    Operation, Query, SetId, SetPurpose, SetRange, UnexpectedAnswer,
};

use super::Call;
use super::call::ResultSource;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The durable actors of one type, from [`Client::actors`]. Messages and replies are JSON.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # use tenure::actor::MessageId;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let accounts = client.actors("account");
/// for letter in accounts.dead_letters(MessageId(0), 100).await? {
///     println!("{} for {}: {}", letter.id, letter.key, letter.failure);
///     accounts.retry_dead([letter.id]).await?;
/// }
/// # Ok(()) }
/// ```
///
/// All methods can fail with the usual [`Error`]s of a request.
#[derive(Clone, Debug)]
pub struct ActorKind {
    client: Client,
    kind: SetId,
}

/// # Inspecting and managing actors
impl Client {
    /// Returns an untyped handle for all durable actors of the type named `kind`.
    #[must_use]
    pub fn actors(&self, kind: impl AsRef<str>) -> ActorKind {
        ActorKind { client: self.clone(), kind: SetId::new(SetPurpose::Actors, kind.as_ref()) }
    }

    /// Lists the durable actor types that have hosts or stored data. Returns at most `limit` types whose names follow
    /// `after`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn actor_kinds(&self, after: &str, limit: u32) -> Result<Vec<ActorKindView>, Error> {
        read(self, ActorQuery::Kinds(SetRange::new(SetPurpose::Actors, after, limit))).await
    }

    /// Lists at most `limit` singletons whose names follow `after`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn singletons(&self, after: &str, limit: u32) -> Result<Vec<ActorKindView>, Error> {
        read(self, ActorQuery::Kinds(SetRange::new(SetPurpose::Singleton, after, limit))).await
    }

    /// Returns the node and the fencing token of a singleton, and the number of messages that wait for it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn inspect_singleton(&self, name: &str) -> Result<ActorView, Error> {
        read(self, ActorQuery::Actor(ActorId::singleton(name))).await
    }
}

impl ActorKind {
    /// Does the same as [`Address::call`](super::Address::call).
    pub fn call(&self, key: &str, json: impl Into<Bytes>) -> Call<Bytes> {
        Call::new(&self.client, self.id(key), Ok(json.into()), ResultSource::Reply(Ok))
    }

    /// Does the same as [`Address::send`](super::Address::send).
    pub fn send(&self, key: &str, json: impl Into<Bytes>) -> Call<MessageId> {
        Call::new(&self.client, self.id(key), Ok(json.into()), ResultSource::Accepted(|id| id))
    }

    /// Returns the state, the timers and the host of an actor, even if nothing is stored for it.
    pub async fn inspect(&self, key: &str) -> Result<ActorView, Error> {
        read(&self.client, ActorQuery::Actor(self.id(key))).await
    }

    /// Lists the actors that have a state, messages or timers, beginning after the key `after`. Returns at most `limit`
    /// actors, and never more than 1,000.
    pub async fn list(&self, after: &str, limit: u32) -> Result<Vec<ActorLine>, Error> {
        read(&self.client, ActorQuery::Actors { after: self.id(after), limit }).await
    }

    /// Removes the state, the timers and the waiting messages of an actor, and the answers that it is waiting for.
    /// Returns [`Error::NotFound`] if the actor has none of these.
    pub async fn remove(&self, key: &str) -> Result<(), Error> {
        Ok(self.write(ActorAction::Remove(key.into())).await?.try_into()?)
    }

    /// Lists the dead letters, which are the messages that failed permanently, oldest first. Returns at most `limit`
    /// messages that follow `after`. Only the last page is empty.
    pub async fn dead_letters(&self, after: MessageId, limit: u32) -> Result<Vec<DeadLetter>, Error> {
        read(&self.client, ActorQuery::DeadLetters { kind: self.kind.clone(), after, limit }).await
    }

    /// Appends up to 4,096 dead letters to their mailboxes again, with their ids and idempotency keys. Returns their
    /// number.
    pub async fn retry_dead(&self, ids: impl Into<Vec<MessageId>>) -> Result<u64, Error> {
        Ok(self.write(ActorAction::RetryDead(ids.into())).await?.try_into()?)
    }

    /// Removes up to 4,096 dead letters. Returns how many existed.
    pub async fn remove_dead(&self, ids: impl Into<Vec<MessageId>>) -> Result<u64, Error> {
        Ok(self.write(ActorAction::RemoveDead(ids.into())).await?.try_into()?)
    }

    fn id(&self, key: &str) -> ActorId {
        ActorId { kind: self.kind.clone(), key: key.into() }
    }

    async fn write(&self, action: ActorAction) -> Result<Answer, Error> {
        self.client.write(Operation::Actors(ActorOperation { kind: self.kind.clone(), action })).await
    }
}

async fn read<T: TryFrom<Answer, Error = UnexpectedAnswer>>(client: &Client, query: ActorQuery) -> Result<T, Error> {
    Ok(client.read(Query::Actors(query)).await?.try_into()?)
}
