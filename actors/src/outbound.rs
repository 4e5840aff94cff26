//! Sends the effects of a state machine to the store, to other nodes and to the other state machines of this process.
//! Also holds the clock that they share.
//!
//! # Invariants
//!
//! * A message to this node itself is delivered like one from another node, but without a link.
//! * Nothing here waits. A message that cannot be sent immediately is dropped and counted, and the state machines send
//!   it again. If it was the dispatch of a task, the master is told, because the loss would otherwise be noticed late.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tenure_protocol::durable::Persist;
use tenure_protocol::effects::LocalInput;
use tenure_protocol::image::ImageWork;
use tenure_protocol::message::Body;
use tenure_protocol::{Incarnation, NodeId, client, master, replica, route, wire, worker};

use crate::clock::Clock;
use crate::links::{Credit, Links, SendError};
use crate::mailbox::MailboxSender;
use crate::router::Router;
use crate::store::StoreHandle;
use crate::{client as client_actor, election, master as master_actor, worker as worker_actor};

/// The outbound side of a driver. Cheap to clone; all drivers of a process share one.
#[derive(Clone)]
pub(crate) struct Outbound {
    inner: Arc<OutboundState>,
}

struct OutboundState {
    node: NodeId,
    incarnation: Incarnation,
    clock: Clock,
    links: Arc<dyn Links>,
    router: Router,
    store: Option<StoreHandle>,
    /// The mailboxes for local inputs. They are set later, because the actors need this `Outbound` to start.
    routes: OnceLock<LocalActors>,
}

/// The actors of this process. A remote client has only `client`.
pub(crate) struct LocalActors {
    pub(crate) election: Option<MailboxSender<election::Message>>,
    pub(crate) master: Option<MailboxSender<master_actor::Message>>,
    pub(crate) worker: Option<MailboxSender<worker_actor::Message>>,
    pub(crate) client: MailboxSender<client_actor::Message>,
}

impl Outbound {
    pub(crate) fn new(
        node: NodeId,
        incarnation: Incarnation,
        clock: Clock,
        links: Arc<dyn Links>,
        store: Option<StoreHandle>,
    ) -> Self {
        let router = Router::new(node, &links);
        Self {
            inner: Arc::new(OutboundState { node, incarnation, clock, links, router, store, routes: OnceLock::new() }),
        }
    }

    /// Sets the actors that receive inputs. Until then, inputs are dropped.
    pub(crate) fn connect(&self, routes: LocalActors) {
        assert!(self.inner.routes.set(routes).is_ok(), "the actors of a process are started once");
    }

    pub(crate) fn node(&self) -> NodeId {
        self.inner.node
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.inner.clock
    }

    pub(crate) fn links(&self) -> &dyn Links {
        &*self.inner.links
    }

    pub(crate) fn router(&self) -> &Router {
        &self.inner.router
    }

    pub(crate) fn persist(&self, batch: Persist) {
        self.inner.store.as_ref().expect("only a replica persists, and it has a store").persist(batch);
    }

    /// Queues work on snapshots at the store, after the batches that it already has. An *image* is the encoded state of
    /// a snapshot, as a series of chunks, `place` is the index of a chunk, and `turn` is the number of the transfer in
    /// which a chunk was received. The store encodes a saved state one chunk at a time.
    pub(crate) fn image(&self, work: ImageWork) {
        let store = self.inner.store.as_ref().expect("only a replica has images, and it has a store");
        match work {
            ImageWork::Save { meta, state } => store.save(meta, state.image()),
            ImageWork::Read { to, last, place } => store.read(to, last, place),
            ImageWork::Forget { last } => store.forget(last),
            ImageWork::Version(version) => store.note_version(version),
            ImageWork::Stage { last, turn, place, chunk } => store.stage(turn, last, place, chunk),
        }
    }

    /// Sends a message immediately.
    pub(crate) fn send(&self, to: NodeId, body: Body) {
        self.gather(to, body);
        self.links().flush();
    }

    /// Sends a message together with others, at the latest when the links are flushed.
    #[inline]
    pub(crate) fn gather(&self, to: NodeId, body: Body) {
        let OutboundState { node, incarnation, .. } = *self.inner;
        if to == node {
            self.deliver(route::receive(node, incarnation, node, body));
        } else {
            self.gather_remote(to, &body);
        }
    }

    fn gather_remote(&self, to: NodeId, body: &Body) {
        let class = body.class();
        let bytes = match wire::encode(body, wire::MAX_ENCODED) {
            Ok(bytes) => Bytes::from(bytes),
            Err(error) => {
                tracing::error!(
                    %error, %to,
                    "a message could not be encoded and was dropped"
                );
                return;
            }
        };
        match self.inner.links.gather(to, class, bytes) {
            Ok(()) | Err(SendError::NoLink) => {}
            Err(SendError::Busy) => {
                metrics::counter!("tenure_link_busy_total").increment(1);
                route::unsent(to, body).into_iter().for_each(|local| self.deliver(local));
            }
            Err(error @ SendError::TooLong { .. }) => {
                tracing::error!(%error, %to, "a message was dropped")
            }
        }
    }

    /// Delivers an input to its state machine, if this process has it and it is still running.
    #[inline]
    pub(crate) fn deliver(&self, local: LocalInput) {
        self.deliver_held(local, Credit::default());
    }

    /// Delivers an input from a peer. The peer gets its flow-control credit back when the input has been handled.
    pub(crate) fn deliver_held(&self, local: LocalInput, credit: Credit) {
        let Some(routes) = self.inner.routes.get() else { return };
        match local {
            LocalInput::Replica(input) => cast(routes.election.as_ref(), election::Message::Step(input, credit)),
            LocalInput::Master(input) => cast(routes.master.as_ref(), master_actor::Message(input, credit)),
            LocalInput::Worker(input) => cast(routes.worker.as_ref(), worker_actor::Message(input, credit)),
            LocalInput::Client(input) => cast(Some(&routes.client), client_actor::Message::Step(input, credit)),
        }
    }

    /// Sends every state machine its first input, so that it sets its timer.
    pub(crate) fn wake_all(&self) {
        self.deliver(LocalInput::Replica(replica::Input::Tick));
        self.deliver(LocalInput::Master(master::Input::Tick));
        self.deliver(LocalInput::Worker(worker::Input::Tick));
        self.deliver(LocalInput::Client(client::Input::Tick));
    }
}

/// Puts a message into a mailbox, if there is one. If the mailbox is closed, the node is stopping.
fn cast<M: Send + 'static>(mailbox: Option<&MailboxSender<M>>, message: M) {
    if let Some(mailbox) = mailbox {
        mailbox.send(message);
    }
}
