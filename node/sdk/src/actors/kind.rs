//! The durable actors of one kind, without their types: for tools, and for operators.

use bytes::Bytes;
use protocol::MessageId;
use protocol::state::{
    ActorAction, ActorId, ActorKindView, ActorLine, ActorOperation, ActorQuery, ActorView, Answer, DeadLetter,
    Operation, Query, SetId, SetPurpose, SetRange, UnexpectedAnswer,
};

use super::Call;
use super::call::Outcome;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The durable actors of one kind, from [`Client::actors`]. Messages and replies are JSON.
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

impl Client {
    /// Returns the durable actors of the kind with this name.
    #[must_use]
    pub fn actors(&self, kind: impl AsRef<str>) -> ActorKind {
        ActorKind { client: self.clone(), kind: SetId::new(SetPurpose::Actors, kind.as_ref()) }
    }

    /// Lists the kinds of durable actor that have hosts or stored data: at most `limit` after the name `after`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn actor_kinds(&self, after: &str, limit: u32) -> Result<Vec<ActorKindView>, Error> {
        read(self, ActorQuery::Kinds(SetRange::new(SetPurpose::Actors, after, limit))).await
    }

    /// Lists the singletons in the same way.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn singletons(&self, after: &str, limit: u32) -> Result<Vec<ActorKindView>, Error> {
        read(self, ActorQuery::Kinds(SetRange::new(SetPurpose::Singleton, after, limit))).await
    }

    /// Returns the node and the fence of a singleton, and the number of messages that wait for it.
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
        Call::new(&self.client, self.id(key), Ok(json.into()), Outcome::Reply(Ok))
    }

    /// Does the same as [`Address::send`](super::Address::send).
    pub fn send(&self, key: &str, json: impl Into<Bytes>) -> Call<MessageId> {
        Call::new(&self.client, self.id(key), Ok(json.into()), Outcome::Accepted(|id| id))
    }

    /// Returns the state, the timers and the host of an actor, also if nothing is stored for it.
    pub async fn inspect(&self, key: &str) -> Result<ActorView, Error> {
        read(&self.client, ActorQuery::Actor(self.id(key))).await
    }

    /// Lists the actors that have a state, messages or timers: at most `limit` and 1,000 after the key `after`.
    pub async fn list(&self, after: &str, limit: u32) -> Result<Vec<ActorLine>, Error> {
        read(&self.client, ActorQuery::Actors { after: self.id(after), limit }).await
    }

    /// Removes the state, timers, waiting messages and awaited answers of an actor. [`Error::NotFound`] if it has none.
    pub async fn remove(&self, key: &str) -> Result<(), Error> {
        Ok(self.write(ActorAction::Remove(key.into())).await?.try_into()?)
    }

    /// Lists the messages that were set aside, oldest first: at most `limit` after `after`. Only the last page is empty.
    pub async fn dead_letters(&self, after: MessageId, limit: u32) -> Result<Vec<DeadLetter>, Error> {
        read(&self.client, ActorQuery::DeadLetters { kind: self.kind.clone(), after, limit }).await
    }

    /// Appends up to 4,096 dead letters to their mailboxes again, with their ids and once keys. Returns their number.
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
