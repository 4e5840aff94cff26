//! The *proxy*: a local actor that stands for a singleton. It writes each message that it receives to the singleton's
//! mailbox in the replicated log, and passes replies back.
//!
//! As in ractor, a *cast* is a message without a reply, and a *call* carries a *port* through which its reply returns.
//! The nodes that can host a singleton are the members of a *set* in the replicated state.
//!
//! # Invariants
//!
//! * One write is in flight, so the messages keep their order. Those that arrive meanwhile share the next one.
//! * A message is not sent again if it may have been stored.
//! * A call is not sent after its caller has stopped waiting.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorStatus, Message};
use tenure_protocol::{MessageId, Revision};
use tenure_state::bounds::{MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES};
use tenure_state::{ActorId, NewMessage, Query, Sent, SetId, SetLine, SetRange, ShardQuery};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Singleton;
use super::open_call::OpenCall;
use crate::actors::call::ActorRequests;
use crate::actors::plain::envelope::{self, EncodedReplyPort};
use crate::client::{Client, ClientInternals as _};
use crate::coordination::shards::look;
use crate::error::Error;

/// The proxies of a client, by their singletons.
pub(crate) type Proxies = Mutex<HashMap<Singleton, ActorCell>>;

/// # References to singletons
impl Client {
    /// Returns a reference to the singleton with this name, for ractor's `call!` and `cast!`. It stays valid when the
    /// singleton moves. Messages arrive in order and at most once. `M` must be serializable for `ractor_cluster`.
    ///
    /// The reference is a local actor, which all clones of this client share. Stopping it does not stop the singleton.
    /// Its `drain_and_wait` returns when all its messages are sent.
    /// While the mailbox in the log is full, it buffers further messages without a limit.
    ///
    /// # Errors
    ///
    /// [`Error::NoHost`] if no node offers the singleton within the timeout; see [`Error`].
    pub async fn singleton<M: Message>(&self, name: &str) -> Result<ActorRef<M>, Error> {
        self.singleton_with(name).await
    }

    /// Does the same as [`singleton`](Self::singleton), for a [`Singleton`] that may have a version. An instance with
    /// another version refuses the messages: a call fails, and the instance's node logs a cast that it has dropped.
    ///
    /// # Errors
    ///
    /// As for [`singleton`](Self::singleton).
    pub async fn singleton_with<M: Message>(&self, singleton: impl Into<Singleton>) -> Result<ActorRef<M>, Error> {
        envelope::check_serializable::<M>()?;
        let spec = singleton.into();
        let singleton = ActorId::singleton(&*spec.name);

        // Wait until a node offers the singleton. `look` returns when the revision of the set is not zero any more.
        if !has_members(self, &singleton.kind).await? {
            let offered = tokio::time::timeout(self.call_timeout(), look(self, &singleton.kind, Some(Revision(0))));
            offered.await.map_err(|_| Error::NoHost(spec.name.to_string()))??;
        }

        // Reuse this client's proxy, unless it is stopping or has another message type. Otherwise start a new one.
        let mut proxies = self.proxies().lock().await;
        let is_usable = |proxy: &&ActorCell| {
            proxy.get_status() < ActorStatus::Draining && proxy.is_message_type_of::<M>() == Some(true)
        };
        if let Some(proxy) = proxies.get(&spec).filter(is_usable) {
            return Ok(proxy.clone().into());
        }
        let proxy = Proxy {
            writer: ProxyWriter { client: self.unshared(), singleton },
            version: spec.version,
            message: PhantomData,
        };
        let (proxy, _) = Actor::spawn(None, proxy, ()).await.map_err(|why| Error::Invalid(why.to_string()))?;
        proxies.insert(spec, proxy.get_cell());
        Ok(proxy)
    }
}

/// Returns true if a set has members. It looks for the set's name in the list of sets, and does not read the members,
/// because every node may be one.
async fn has_members(client: &Client, set: &SetId) -> Result<bool, Error> {
    let range = SetRange { purpose: set.purpose, prefix: set.name.to_string(), after: String::new(), limit: 1 };
    let sets: Vec<SetLine> = client.read(Query::Shards(ShardQuery::Sets(range))).await?.try_into()?;
    Ok(sets.iter().any(|line| line.name == set.name))
}

/// The local actor. It only encodes messages, and queues them for its `ProxyWriter`.
struct Proxy<M> {
    writer: ProxyWriter,
    version: u32,
    message: PhantomData<fn(M)>,
}

/// The task that writes the messages of a proxy.
#[derive(Clone)]
struct ProxyWriter {
    client: Client,
    singleton: ActorId,
}

/// An encoded message.
struct ProxyMessage {
    body: Bytes,
    /// For a call, the port for its reply, and the time until which its caller waits.
    caller: Option<(EncodedReplyPort, Instant)>,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<M: Message> Actor for Proxy<M> {
    type Msg = M;
    /// The queue to the writer, and the writer's task. `post_stop` takes both, to wait until the queue is empty.
    type State = Option<(mpsc::Sender<ProxyMessage>, JoinHandle<()>)>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<M>, _: ()) -> Result<Self::State, ActorProcessingErr> {
        let (queue, queued) = mpsc::channel(MAX_BATCH_MESSAGES);
        Ok(Some((queue, tokio::spawn(self.writer.clone().run(queued)))))
    }

    async fn handle(&self, _: ActorRef<M>, message: M, state: &mut Self::State) -> Result<(), ActorProcessingErr> {
        let Some((queue, _)) = state else { return Ok(()) };
        // `seal` encodes the message, and takes the reply port out of a call.
        match envelope::seal(message, self.version, MAX_ACTOR_VALUE) {
            Ok((body, port)) => {
                let timeout = port.as_ref().and_then(EncodedReplyPort::get_timeout).unwrap_or(REPLY_MAX).min(REPLY_MAX);
                queue.send(ProxyMessage { body, caller: port.map(|port| (port, Instant::now() + timeout)) }).await?;
            }
            Err(why) => self.writer.report_loss(1, &why),
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<M>, state: &mut Self::State) -> Result<(), ActorProcessingErr> {
        let Some((queue, writer)) = state.take() else { return Ok(()) };
        drop(queue);
        Ok(writer.await?)
    }
}

impl ProxyWriter {
    /// Writes the queued messages in batches, until the proxy has dropped the queue.
    async fn run(self, mut queued: mpsc::Receiver<ProxyMessage>) {
        while let Some(first) = queued.recv().await {
            let (mut bytes, mut batch) = (first.stored().size(), vec![first]);
            while bytes < MAX_ACTOR_VALUE
                && batch.len() < MAX_BATCH_MESSAGES
                && let Ok(next) = queued.try_recv()
            {
                bytes += next.stored().size();
                batch.push(next);
            }
            self.send(batch).await;
        }
    }

    /// Stores messages, and waits for the replies in the background. A port that is dropped fails its call.
    async fn send(&self, mut batch: Vec<ProxyMessage>) {
        let (mut requests, mut pause) = (self.requests(SEND_MAX), None);
        let ids = loop {
            batch.retain(|message| !message.is_abandoned());
            if batch.is_empty() {
                return;
            }
            let waited = match requests.offer(batch.iter().map(ProxyMessage::stored).collect()).await {
                Ok(Sent::Accepted(ids)) => break ids,
                Ok(Sent::NoHost) => requests.wait_for_host(&mut pause).await,
                Ok(Sent::MailboxFull) | Err(Error::Busy) => {
                    tokio::time::sleep(BUSY_PAUSE).await;
                    requests = self.requests(SEND_MAX);
                    Ok(())
                }
                Err(why) => Err(why),
            };
            if let Err(why) = waited {
                return self.report_loss(batch.len(), &why);
            }
        };
        for (id, message) in ids.into_iter().zip(batch) {
            if let Some((port, deadline)) = message.caller {
                tokio::spawn(self.clone().pass_reply(id, port, deadline));
            }
        }
    }

    /// Passes the reply to a stored call to its port, or withdraws the call when its caller has stopped waiting.
    async fn pass_reply(self, id: MessageId, port: EncodedReplyPort, deadline: Instant) {
        let call = OpenCall::new(self.requests(deadline - Instant::now()), std::future::ready(Some(id)));
        let closed = async {
            while !port.is_closed() {
                tokio::time::sleep(CALLER_POLL).await;
            }
        };
        let reply = tokio::select! {
            reply = call.reply(id) => reply,
            () = closed => return,
        };
        match reply {
            Ok(reply) => drop(port.send(reply.into())),
            Err(why) => tracing::warn!(%why, "a call of {} has failed", self.singleton.kind),
        }
    }

    fn requests(&self, timeout: Duration) -> ActorRequests {
        ActorRequests::begin(self.client.clone().timeout(timeout), self.singleton.clone())
    }

    fn report_loss(&self, count: usize, why: &Error) {
        tracing::warn!(count, ?why, "messages for {} are dropped", self.singleton.kind);
    }
}

impl ProxyMessage {
    /// Returns the message as it is written to the log at this moment.
    fn stored(&self) -> NewMessage {
        let keep = self.caller.as_ref().map_or(Duration::ZERO, |(_, deadline)| *deadline - Instant::now());
        NewMessage { body: self.body.clone(), is_call: self.caller.is_some(), once: None, keep }
    }

    fn is_abandoned(&self) -> bool {
        self.caller.as_ref().is_some_and(|(port, deadline)| port.is_closed() || *deadline <= Instant::now())
    }
}

/// The interval at which an open call checks its caller. ractor's ports offer no way to wait until they close.
const CALLER_POLL: Duration = Duration::from_millis(100);

/// The time for which messages wait for a quorum, or for a node that offers the singleton.
const SEND_MAX: Duration = Duration::from_mins(1);

/// The longest wait for a reply.
const REPLY_MAX: Duration = Duration::from_hours(1);

/// Pause before messages are sent to a full mailbox again.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
