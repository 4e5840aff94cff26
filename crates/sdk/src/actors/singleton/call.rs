//! A call of a singleton that tells why it has failed. A call through an `ActorRef` cannot tell that, because ractor
//! signals a failure only by dropping the reply port.

use futures_util::FutureExt as _;
use ractor::{Message, RpcReplyPort};
use tenure_state::bounds::{MAX_ACTOR_VALUE, MAX_KEEP};
use tenure_state::{ActorFailure, ActorId, NewMessage, Sent};
use tokio::sync::oneshot;

use super::Singleton;
use super::open_call::OpenCall;
use crate::actors::call::ActorRequests;
use crate::actors::plain::envelope;
use crate::client::Client;
use crate::error::Error;

/// # Calling singletons
impl Client {
    /// Calls the singleton with this name, within the timeout of the client. `message` gets the port for the reply.
    ///
    /// The call arrives at most once. It may overtake messages that still wait in a [reference](Self::singleton). If it
    /// times out or its future is dropped, it is withdrawn, unless the singleton has already received it.
    ///
    /// # Errors
    ///
    /// [`Error::Actor`] with `Unanswered` if the singleton has panicked, has failed, has dropped the call or has sent too
    /// large a reply. [`Error::ActorMoved`] if it has kept the port and then stopped for a planned move.
    /// [`Error::NoReply`] if its node has died or the call has timed out. In these cases the call may have had an
    /// effect. With [`Error::NoHost`] or [`Error::TooLarge`], the call was not sent.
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
        let mut pause = None;
        let (call, id) = loop {
            let (keep, is_first_try) = (requests.time_left().min(MAX_KEEP), pause.is_none());
            let (sender, message) =
                (requests.clone(), NewMessage { body: body.clone(), is_call: true, once: None, keep });
            // If the caller stops waiting during this write, the withdrawal needs its result.
            let sent = async move { sender.offer_one(&message, is_first_try).await }.boxed().shared();
            let accepted =
                sent.clone().map(|sent| if let Ok(Sent::Accepted(ids)) = sent { ids.first().copied() } else { None });
            let call = OpenCall::new(requests.clone(), accepted);
            match sent.await? {
                Sent::Accepted(mut ids) => break (call, ids.pop().unwrap_or_default()),
                Sent::MailboxFull => return Err(Error::MailboxFull),
                Sent::NoHost => requests.wait_for_host(&mut pause).await?,
            }
        };
        let _ = port.send(call.reply(id).await.map_err(unanswered)?.into());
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
        Error::Actor(ActorFailure::Moved) => Error::ActorMoved,
        other => other,
    }
}
