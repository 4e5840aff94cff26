//! References: local actors that stand for sharded actors, so that code can use an ordinary `ActorRef`. A reference
//! forwards each message to the sharded actor with its key.
//!
//! Some services take a reference for each request and stop it afterwards, so references must not be shared: one
//! request would stop another's. Other services take one for each request and never stop it. These references would
//! pile up, because ractor does not tell when the last clone of an `ActorRef` is gone. So a client creates up to
//! [`SPARE_MAX`] additional references for keys that already have one. Beyond that, it returns an existing reference,
//! unless it has seen a reference for that key being stopped.
//!
//! `ShardedKind::reference` creates a `Reference`, whose `handle` adds each message to `outgoing`, the client's buffer
//! for this actor type. `ReferenceTable` lists the references that are alive.
//!
//! ractor discards the mailbox of an actor that is stopped or killed, and does not tell whether it had messages. So each
//! such end of a reference counts as one message that may be lost.
//!
//! # Invariants
//!
//! * A reference that is not drained never ends without raising the count of dropped messages.
//! * A new reference forwards nothing before the earlier references for its key have forwarded the messages that they
//!   had. So `cast!(actor(key), a); cast!(actor(key), b)` keeps its order.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, ActorStatus, Message};
use tenure_protocol::sharding::MESSAGE_MAX;
use tokio::task::coop::unconstrained;
use tokio_util::sync::CancellationToken;

use super::handle::{ShardedKind, client_depth};
use crate::actors::plain::envelope;
use crate::actors::plain::life::ActorLifecycle;
use crate::actors::plain::message_in_flight::{self, MailboxMarker, Unmarked};
use crate::client::Client;
use crate::error::Error;

/// The references of one client to the actors of one kind.
#[derive(Default)]
pub(super) struct References(Mutex<ReferenceTable>);

#[derive(Default)]
struct ReferenceTable {
    keys: HashMap<Arc<str>, KeyReferences>,
    /// The number of references for all keys.
    count: usize,
    /// The serial number of the newest reference.
    last_number: u64,
    has_warned: bool,
    has_warned_of_stop: bool,
}

#[derive(Default)]
struct KeyReferences {
    /// The references, oldest first.
    mailboxes: Vec<ReferenceMailbox>,
    /// True if the application has stopped a reference for this key, so that these references must not be shared.
    has_seen_stop: bool,
}

struct ReferenceMailbox {
    number: u64,
    actor: ActorCell,
    /// Puts a marker into the reference's mailbox, to learn when the messages before it have been handled.
    mark: MailboxMarker,
    /// Cancelled when the reference forwards no more messages.
    closed: CancellationToken,
}

struct Reference<M> {
    kind: Arc<ShardedKind>,
    key: Arc<str>,
    number: u64,
    closed: CancellationToken,
    /// The actor in whose callback the reference was made. Its calls probably come from the handlers of that actor.
    owner: Option<Arc<ActorLifecycle>>,
    /// Keeps the links of a client open, also if the application keeps only the reference.
    client: Client,
    message: PhantomData<fn(M)>,
}

impl ShardedKind {
    pub(super) fn reference<M: Message>(
        self: &Arc<Self>,
        client: &Client,
        key: Arc<str>,
    ) -> Result<ActorRef<M>, Error> {
        // `earlier` resolves when the previous reference for this key has forwarded its present messages.
        let (number, earlier) = {
            let mut table = self.references.0.lock();
            if let Some(shared) = table.shared::<M>(&key) {
                return Ok(shared.into());
            }
            table.last_number += 1;
            let newest = table.keys.get(&key).and_then(|known| known.mailboxes.last());
            (table.last_number, newest.map(ReferenceMailbox::forwarded))
        };
        let (closed, owner) = (CancellationToken::new(), ActorLifecycle::current());
        let (kind, client, message) = (self.clone(), client.clone(), PhantomData);
        let reference = Reference { kind, key: key.clone(), number, closed: closed.clone(), owner, client, message };
        // The caller may drain the reference immediately, and ractor refuses to start an actor that is draining.
        // So the start must be complete here. `now_or_never` polls it once, and `unconstrained` keeps Tokio from making
        // it yield.
        let start = unconstrained(ActorRuntime::spawn(None, reference, earlier));
        let started =
            start.now_or_never().ok_or_else(|| Error::Invalid("ractor did not start the reference".into()))?;
        let (new, _) = started.map_err(|why| Error::Invalid(why.to_string()))?;
        self.references
            .0
            .lock()
            .add(key, ReferenceMailbox { number, actor: new.get_cell(), mark: message_in_flight::mark::<M>, closed });
        Ok(new)
    }
}

impl References {
    /// Waits until all references have forwarded the messages that they have at this moment.
    pub(super) async fn forwarded(&self) {
        let all =
            Vec::from_iter(self.0.lock().keys.values().flat_map(|key| &key.mailboxes).map(ReferenceMailbox::forwarded));
        // Within Tokio's budget, each turn of this task would poll all the futures, and complete only a few of them.
        unconstrained(join_all(all)).await;
    }
}

impl ReferenceTable {
    /// Returns an existing reference to share, if the client has too many references and the application has never
    /// stopped one for this key.
    fn shared<M: Message>(&mut self, key: &str) -> Option<ActorCell> {
        let known = self.keys.get(key).filter(|it| !it.has_seen_stop && self.count >= self.keys.len() + SPARE_MAX)?;
        let newest = &known.mailboxes.last()?.actor;
        // The statuses are ordered, and those before `Draining` still accept messages.
        let is_usable = newest.get_status() < ActorStatus::Draining && newest.is_message_type_of::<M>() == Some(true);
        if is_usable && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                ?key,
                "references to sharded actors are now shared; drain each after use, or use `send` and `call`"
            );
        }
        is_usable.then(|| newest.clone())
    }

    fn add(&mut self, key: Arc<str>, mailbox: ReferenceMailbox) {
        // A runtime that is shutting down has dropped the reference already.
        if !mailbox.closed.is_cancelled() {
            self.keys.entry(key).or_default().mailboxes.push(mailbox);
            self.count += 1;
        }
    }

    fn remove(&mut self, key: &str, number: u64) {
        let Some(known) = self.keys.get_mut(key) else { return };
        let Some(index) = known.mailboxes.iter().rposition(|it| it.number == number) else { return };
        known.mailboxes.remove(index);
        known.has_seen_stop = true;
        self.count -= 1;
        if known.mailboxes.is_empty() {
            self.keys.remove(key);
        }
    }
}

impl ReferenceMailbox {
    /// Returns a future for the moment at which the reference has forwarded the messages that it has now.
    fn forwarded(&self) -> BoxFuture<'static, ()> {
        match (self.mark)(&self.actor) {
            Ok(marker) => marker.map(drop).boxed(),
            // The reference is draining or has ended, so its messages are forwarded when it closes.
            Err(Unmarked::Closed) => self.closed.clone().cancelled_owned().boxed(),
            // No marker can be sent with this message type, so there is nothing to wait for.
            Err(Unmarked::Unsupported) => async {}.boxed(),
        }
    }
}

impl<M> Reference<M> {
    fn close(&self) {
        self.closed.cancel();
        self.kind.references.0.lock().remove(&self.key, self.number);
    }
}

impl<M: Message> Reference<M> {
    fn send(&self, message: M) -> Result<(), Error> {
        // The depth of a call is the number of handlers that wait for it in a chain of nested calls.
        let depth = self.owner.as_ref().map_or_else(|| client_depth(&self.client), |life| life.call_depth());
        // This comes before the encoding, so that a flood is dropped faster than it arrives.
        if !self.kind.outgoing.has_room(&self.key, depth) {
            return Err(Error::ActorUnavailable { waited: Duration::ZERO });
        }
        // Encode the message, with version 0 of the actor type. If it is a call, `port` receives the reply.
        let (body, port) = envelope::seal(message, 0, MESSAGE_MAX)?;
        self.kind.outgoing.cast(&self.key, body, port, depth)
    }
}

/// The actor's state is a future that resolves when the earlier references for its key have forwarded their messages.
#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<M: Message> Actor for Reference<M> {
    type Msg = M;
    type State = Option<BoxFuture<'static, ()>>;
    type Arguments = Self::State;

    async fn pre_start(&self, _: ActorRef<M>, earlier: Self::State) -> Result<Self::State, ActorProcessingErr> {
        Ok(earlier)
    }

    async fn post_start(&self, _: ActorRef<M>, earlier: &mut Self::State) -> Result<(), ActorProcessingErr> {
        if let Some(earlier) = earlier.take() {
            earlier.await;
        }
        Ok(())
    }

    async fn handle(&self, _: ActorRef<M>, message: M, _: &mut Self::State) -> Result<(), ActorProcessingErr> {
        if let Err(why) = self.send(message) {
            self.kind.outgoing.note_dropped(&self.key, &why);
        }
        Ok(())
    }

    async fn post_stop(&self, myself: ActorRef<M>, _: &mut Self::State) -> Result<(), ActorProcessingErr> {
        // An actor can be told to stop only once, so this fails immediately if `stop` rather than `drain` has led here.
        if unconstrained(myself.stop_and_wait(None, None)).now_or_never().is_some_and(|told| told.is_err()) {
            self.kind.outgoing.count_possible_loss();
            if !std::mem::replace(&mut self.kind.references.0.lock().has_warned_of_stop, true) {
                tracing::warn!(key = ?self.key, "a stopped reference to a sharded actor may have lost messages; drain it instead");
            }
        }
        self.close();
        self.kind.outgoing.flush(Some(&self.key)).await;
        Ok(())
    }
}

impl<M> Drop for Reference<M> {
    fn drop(&mut self) {
        // Without `post_stop`, the reference was killed, or its runtime is shutting down. The latter is the usual end of
        // an idle reference, so it is not logged.
        if !self.closed.is_cancelled() {
            self.kind.outgoing.count_possible_loss();
        }
        self.close();
    }
}

/// The number of references, beyond one for each key, at which a client begins to share them. So many references take
/// about 11 MiB.
const SPARE_MAX: usize = 1024;
