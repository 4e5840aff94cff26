//! The typed address of one durable actor.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_protocol::MessageId;
use tenure_state::ActorId;

use super::call::ResultSource;
use super::durable::{decode_state, encode};
use super::{Call, DurableActor};
use crate::client::Client;
use crate::error::Error;

/// The address of one durable actor, from [`Client::actor`]. Cheap to clone. [`DurableActor`] has an example.
pub struct Address<A> {
    client: Client,
    id: ActorId,
    actor: PhantomData<fn(A)>,
}

/// # Durable actors
impl Client {
    /// Returns the address of the durable actor with this key, of 1 to 512 bytes. The actor need not exist.
    #[must_use]
    pub fn actor<A: DurableActor>(&self, key: impl AsRef<str>) -> Address<A> {
        Address { client: self.clone(), id: ActorId::durable(A::KIND, key.as_ref()), actor: PhantomData }
    }
}

impl<A: DurableActor> Address<A> {
    /// Prepares a call. Await it to get the reply, which arrives after the actor's changes are durable.
    pub fn call(&self, message: A::Message) -> Call<A::Reply> {
        self.prepare(&message)
    }

    /// Prepares a message without a reply. Await it to store it in the mailbox. If its turn fails permanently, it
    /// becomes a [dead letter](super::ActorKind::dead_letters).
    pub fn send(&self, message: A::Message) -> Call<MessageId> {
        self.call(message).without_reply()
    }

    /// Returns the stored state, if there is one. The state reflects every call that has already returned. This works
    /// even if no node hosts the actor.
    ///
    /// # Errors
    ///
    /// [`Error::Actor`] if this code cannot read the state, or if newer code has written it; see [`Error`].
    pub async fn state(&self) -> Result<Option<A::State>, Error> {
        let stored = self.client.actors(A::KIND).inspect(&self.id.key).await?.state;
        stored.map(|state| decode_state::<A>(&state.value, state.version)).transpose().map_err(Error::Actor)
    }

    pub(super) fn prepare<R: DeserializeOwned>(&self, message: &impl Serialize) -> Call<R> {
        let result = ResultSource::Reply(|reply| {
            serde_json::from_slice(&reply).map_err(|error| Error::UnreadableReply(error.to_string()))
        });
        Call::new(&self.client, self.id.clone(), encode("message", message).map_err(Error::Codec), result)
    }
}

impl<A> Clone for Address<A> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), id: self.id.clone(), actor: PhantomData }
    }
}

impl<A> std::fmt::Debug for Address<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Address").field("kind", &self.id.kind.name).field("key", &self.id.key).finish()
    }
}
