//! A call of a singleton that tells why it has failed. A call through an `ActorRef` cannot tell that, because ractor
//! signals a failure only by dropping the reply port.

use protocol::state::bounds::MAX_ACTOR_VALUE;
use protocol::state::{ActorFailure, ActorId, NewMessage};
use ractor::{Message, RpcReplyPort};
use tokio::sync::oneshot;

use super::Singleton;
use crate::actors::call::ActorRequests;
use crate::actors::plain::envelope;
use crate::client::Client;
use crate::error::Error;

/// # Calling singletons
impl Client {
    /// Calls the singleton with this name, within the timeout of the client. `message` gets the port for the reply.
    ///
    /// The call arrives at most once. It may overtake messages that still wait in a [reference](Self::singleton).
    ///
    /// # Errors
    ///
    /// [`Error::Actor`] with `Unanswered` if the singleton has panicked, has failed, has dropped the call or has sent too
    /// large a reply. [`Error::NoReply`] if its node has stopped. In both cases the call may have had an effect. With
    /// [`Error::NoHost`] or [`Error::TooLarge`], the call was not sent.
    pub async fn call_singleton<M: Message, R>(
        &self,
        name: &str,
        message: impl FnOnce(RpcReplyPort<R>) -> M,
    ) -> Result<R, Error> {
        self.call_singleton_with(name, message).await
    }

    /// Does the same as [`call_singleton`](Self::call_singleton), for a [`Singleton`] that may have a version.
    ///
    /// # Errors
    ///
    /// Also [`Error::Actor`] with `UnreadableMessage` if the running instance has another version.
    pub async fn call_singleton_with<M: Message, R>(
        &self,
        singleton: impl Into<Singleton>,
        message: impl FnOnce(RpcReplyPort<R>) -> M,
    ) -> Result<R, Error> {
        let (Singleton { name, version }, (sender, reply)) = (singleton.into(), oneshot::channel());
        // The reply port stays in this process. The encoded reply is sent into it below, and comes out of `reply`
        // decoded.
        let (body, port) = envelope::seal(message(sender.into()), version, MAX_ACTOR_VALUE)?;
        let port = port.ok_or_else(envelope::no_call)?;
        let requests = ActorRequests::begin(self.clone(), ActorId::singleton(&*name));
        let id = requests.send_one(NewMessage { body, is_call: true, once: None, keep: requests.keep() }).await?;
        let _ = port.send(requests.reply(id).await.map_err(unanswered)?.into());
        reply.await.map_err(|_| envelope::unreadable_reply::<R>())
    }
}

/// Marks the failure of a singleton as one that may have had an effect. The cluster reports it in the same way as the
/// failure of a durable actor. But a durable actor's failed turn changes nothing, whereas a singleton may have acted
/// before it failed.
fn unanswered(error: Error) -> Error {
    match error {
        Error::Actor(ActorFailure::Failed(why) | ActorFailure::Refused(why)) => {
            Error::Actor(ActorFailure::Unanswered(why))
        }
        other => other,
    }
}
