//! The local actor that stands for one sharded actor.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use protocol::sharding::MESSAGE_MAX;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, ActorStatus, Message};

use super::handle::Kind;
use crate::actors::plain::envelope;
use crate::client::Client;
use crate::error::Error;

/// The references of one client to the actors of one kind, by key.
#[derive(Default)]
pub(super) struct References(Mutex<HashMap<Arc<str>, ActorCell>>);

struct Reference<M> {
    kind: Arc<Kind>,
    key: Arc<str>,
    /// Keeps the links of a client open, also if the application keeps only the reference.
    _client: Client,
    message: PhantomData<fn(M)>,
}

impl Kind {
    pub(super) fn reference<M: Message>(
        self: &Arc<Self>,
        client: &Client,
        key: Arc<str>,
    ) -> Result<ActorRef<M>, Error> {
        let mut references = self.references.lock();
        if let Some(known) = references.get(&key).filter(|known| is_usable::<M>(known)) {
            return Ok(known.clone().into());
        }
        let reference =
            Reference { kind: self.clone(), key: key.clone(), _client: client.clone(), message: PhantomData };
        let (new, _) =
            ActorRuntime::spawn_instant(None, reference, ()).map_err(|why| Error::Invalid(why.to_string()))?;
        references.insert(key, new.get_cell());
        Ok(new)
    }
}

impl References {
    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, ActorCell>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_usable<M: Message>(reference: &ActorCell) -> bool {
    reference.get_status() < ActorStatus::Draining && reference.is_message_type_of::<M>() == Some(true)
}

impl<M: Message> Reference<M> {
    fn send(&self, message: M) -> Result<(), Error> {
        // This comes before the encoding, so that a flood is dropped faster than it arrives.
        if !self.kind.outgoing.has_room(&self.key) {
            return Err(Error::ActorUnavailable { waited: std::time::Duration::ZERO });
        }
        let (body, port) = envelope::seal(message, 0, MESSAGE_MAX)?;
        self.kind.outgoing.cast(&self.key, body, port)
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<M: Message> Actor for Reference<M> {
    type Msg = M;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<M>, _: ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<M>, message: M, _: &mut ()) -> Result<(), ActorProcessingErr> {
        if let Err(why) = self.send(message) {
            self.kind.outgoing.note_dropped(|| why);
        }
        Ok(())
    }

    async fn post_stop(&self, myself: ActorRef<M>, _: &mut ()) -> Result<(), ActorProcessingErr> {
        {
            let mut references = self.kind.references.lock();
            if references.get(&self.key).is_some_and(|known| known.get_id() == myself.get_id()) {
                references.remove(&self.key);
            }
        }
        self.kind.outgoing.flush(Some(&self.key)).await;
        Ok(())
    }
}
