//! Runs the sharded actors of one kind on this node, for the life of one session.
//!
//! # Invariants
//!
//! * The host hears that an actor has stopped only after the actor's task has ended.
//! * When this work is dropped, all its actors are killed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actors::router::{Deliveries, Delivery, Port};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use protocol::client::{Consistency, Work};
use protocol::sharding::{Batch, Endpoint, Failure, Frame, Host, HostInput, HostOrder, HostSettings, MESSAGE_MAX};
use protocol::state::{ActorFailure, Holding, Query, ShardAction, ShardQuery};
use protocol::{Fence, Revision};
use ractor::{Actor, ActorCell, ActorStatus};
use tokio::sync::oneshot;

use super::Sharded;
use crate::actors::host::{Hosted, Jobs, Member, has_left, join_all};
use crate::actors::plain::guarded::{self, Life, Make};
use crate::actors::plain::{ActorCx, envelope};
use crate::client::ClientInternals as _;
use crate::error::Error;

/// Returns a kind of sharded actor, as a node hosts it.
pub fn hosted<A: Actor>(kind: Sharded, make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static) -> Hosted {
    let (code, settings): (Arc<dyn Code>, _) = (Arc::new(Arc::new(make) as Make<A>), kind.settings);
    let serve = move |member| serve(member, code.clone(), settings).boxed();
    Hosted::sharded(kind.set(), settings, kind.fast_release, serve)
}

/// The code of the application, without its types. So the rest of this file is compiled once, in this crate.
trait Code: Send + Sync {
    /// Starts an actor. Returns it with a future for its end.
    fn start(&self, member: &Member, cx: ActorCx, life: Arc<Life>) -> Result<Started, String>;

    /// Puts an encoded message into the mailbox of an actor.
    fn pass(&self, actor: &ActorCell, body: &[u8], port: Option<envelope::Port>) -> Result<(), ActorFailure>;

    /// See [`guarded::handled`].
    fn handled(&self, actor: &ActorCell) -> Option<oneshot::Receiver<Vec<u8>>>;
}

type Started = (ActorCell, BoxFuture<'static, ()>);

impl<A: Actor> Code for Make<A> {
    fn start(&self, member: &Member, cx: ActorCx, life: Arc<Life>) -> Result<Started, String> {
        let (guarded, arguments) = guarded::make(self, member, cx, life)?;
        let (actor, starting) =
            ractor::ActorRuntime::spawn_instant(None, guarded, arguments).map_err(|why| why.to_string())?;
        let end = async move {
            if let Ok(Ok(task)) = starting.await {
                let _ = task.await;
            }
        };
        Ok((actor.get_cell(), end.boxed()))
    }

    fn pass(&self, actor: &ActorCell, body: &[u8], port: Option<envelope::Port>) -> Result<(), ActorFailure> {
        // An actor that has ended drops the message, and with it the port.
        envelope::open::<A::Msg>(body, 0, port).map(|message| drop(actor.send_message(message)))
    }

    fn handled(&self, actor: &ActorCell) -> Option<oneshot::Receiver<Vec<u8>>> {
        guarded::handled::<A::Msg>(actor)
    }
}

struct Driver {
    member: Member,
    code: Arc<dyn Code>,
    host: Host,
    port: Port,
    instances: HashMap<Arc<str>, Instance>,
    /// The ends of actors, batches and calls that the host waits for.
    pending: FuturesUnordered<BoxFuture<'static, HostInput>>,
    releases: Jobs,
}

/// An actor. It is killed when this is dropped.
struct Instance {
    /// `None` if the closure that makes it has panicked.
    actor: Option<ActorCell>,
    life: Arc<Life>,
}

/// Hosts the actors until the session has left the set, and returns the reason for the end.
async fn serve(member: Member, code: Arc<dyn Code>, settings: HostSettings) -> Error {
    let Some(router) = member.client.backend().router() else { return super::outgoing::no_links() };
    let (port, deliveries) = router.open(member.session.id().0);
    let host = Host::new(settings, actors::now());
    let (instances, pending, releases) = Default::default();
    let driver = Driver { member, code, host, port, instances, pending, releases };
    driver.run(deliveries).await.err().unwrap_or(Error::NotFound)
}

impl Driver {
    async fn run(mut self, mut deliveries: Deliveries) -> Result<(), Error> {
        let no_quorum = self.member.signals.no_quorum.clone();
        let mut holding = self.next_holding(Revision(0));
        let mut sweep = Box::pin(tokio::time::sleep(Duration::ZERO));
        let mut is_closed = false;
        while !is_closed || self.host.actors() > 0 {
            tokio::select! {
                Err(why) = join_all(&mut self.releases) => return Err(why),
                news = &mut holding => {
                    let Some(news) = news? else { break };
                    holding = self.next_holding(news.revision);
                    self.step(HostInput::Holding(news));
                }
                () = no_quorum.cancelled(), if !is_closed => {
                    is_closed = true;
                    self.step(HostInput::Close);
                }
                Some(delivery) = deliveries.recv() => self.receive(delivery),
                Some(input) = self.pending.next() => self.step(input),
                () = &mut sweep => {
                    self.step(HostInput::Tick);
                    sweep.set(tokio::time::sleep(self.host.next_deadline().since(actors::now())));
                }
            }
            // All that is ready by now shares the frames of the responses.
            for _ in 0..deliveries.len() {
                deliveries.try_recv().into_iter().for_each(|delivery| self.receive(delivery));
            }
            while let Some(Some(input)) = self.pending.next().now_or_never() {
                self.step(input);
            }
            self.carry_out();
        }
        self.finish(deliveries).await;
        Ok(())
    }

    /// Sends the last responses. An actor that has stopped may have given the port of a call to another task.
    async fn finish(&mut self, mut deliveries: Deliveries) {
        // If an operator has ended the session, actors still run, and the shards have other holders.
        self.instances.clear();
        self.step(HostInput::Close);
        let last_responses = async {
            loop {
                std::iter::from_fn(|| deliveries.try_recv().ok()).for_each(|delivery| self.receive(delivery));
                self.carry_out();
                if !self.host.owes_responses() {
                    return;
                }
                let Some(input) = self.pending.next().await else { return };
                self.step(input);
            }
        };
        let _ = tokio::time::timeout(LAST_REPLIES, last_responses).await;
    }

    /// Waits until the session's grants differ from those at this revision. `None` if the session is no member.
    fn next_holding(&self, known: Revision) -> BoxFuture<'static, Result<Option<Holding>, Error>> {
        let query = ShardQuery::Holding { set: self.member.kind.clone(), session: self.member.session.id(), known };
        self.member.request(Work::Read(Query::Shards(query), Consistency::Linearizable)).boxed()
    }

    fn receive(&mut self, delivery: Delivery) {
        if let Delivery::Frame(from, Frame::Request(request), _) = delivery {
            self.step(HostInput::Request(from, request));
        }
    }

    fn step(&mut self, input: HostInput) {
        if let HostInput::Stopped(key) = &input {
            self.instances.remove(key);
        }
        self.host.step(actors::now(), input);
    }

    fn carry_out(&mut self) {
        for order in self.host.take_orders() {
            match order {
                HostOrder::Start(key, fence) => self.start(key, fence),
                HostOrder::Pass(from, batch) => self.pass(from, batch),
                HostOrder::Stop(key) => self.stop(&key),
                HostOrder::Release(fences) => {
                    let member = self.member.clone();
                    self.releases
                        .spawn(async move { member.change(ShardAction::Release(fences)).await.or_else(has_left) });
                }
                HostOrder::Respond(to, responses) => self.port.send(to, Frame::Responses(responses)),
            }
        }
    }

    fn start(&mut self, key: Arc<str>, fence: Fence) {
        let (cx, life) = (ActorCx::new(&self.member, key.clone(), fence), Arc::<Life>::default());
        let (instance, end) = match self.code.start(&self.member, cx, life.clone()) {
            Ok((actor, end)) => (Instance { actor: Some(actor), life }, end),
            Err(why) => {
                tracing::warn!(kind = &*self.member.kind.name, ?key, %why, "a sharded actor cannot start");
                (Instance { actor: None, life: Arc::new(Life::failed(why)) }, async {}.boxed())
            }
        };
        self.instances.insert(key.clone(), instance);
        self.pending.push(end.map(|()| HostInput::Stopped(key)).boxed());
    }

    fn pass(&mut self, from: Endpoint, batch: Batch) {
        let Some(Instance { actor, life }) = self.instances.get(&batch.key).filter(|it| !it.is_ending()) else {
            return self.pending.push(async move { HostInput::Returned(from, batch) }.boxed());
        };
        let mut unreadable = None;
        for message in batch.messages {
            let (port, reply) = message.is_call.then(oneshot::channel).unzip();
            let passed = actor.as_ref().map_or(Ok(()), |it| self.code.pass(it, &message.body, port.map(Into::into)));
            unreadable = passed.clone().err().or(unreadable);
            if let Some(reply) = reply {
                let outcome =
                    life.clone().reply(passed, reply).map(|reply| within_limit(reply).map_err(Failure::Actor));
                self.pending.push(outcome.map(move |outcome| HostInput::Replied(from, message.id, outcome)).boxed());
            }
        }
        if let Some(why) = unreadable {
            tracing::warn!(kind = &*self.member.kind.name, key = ?batch.key, %why, "a message is dropped");
        }
        let handled = actor.as_ref().and_then(|actor| self.code.handled(actor));
        let handled = futures_util::future::OptionFuture::from(handled);
        self.pending.push(handled.map(move |_| HostInput::Handled(from, batch.id)).boxed());
    }

    fn stop(&self, key: &str) {
        let Some(actor) = self.instances.get(key).and_then(|instance| instance.actor.as_ref()) else { return };
        // A draining actor fails when it sends itself a message. So it is drained only if its mailbox may have ours.
        if self.code.handled(actor).is_some() {
            actor.stop(None);
        } else {
            let _ = actor.drain();
        }
    }
}

impl Instance {
    fn is_ending(&self) -> bool {
        self.life.is_ending() || self.actor.as_ref().is_some_and(|actor| actor.get_status() >= ActorStatus::Draining)
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.actor.iter().for_each(ActorCell::kill);
    }
}

fn within_limit(reply: Result<bytes::Bytes, ActorFailure>) -> Result<bytes::Bytes, ActorFailure> {
    match reply? {
        reply if reply.len() <= MESSAGE_MAX => Ok(reply),
        reply => Err(ActorFailure::Failed(format!("its reply has {} bytes, but may have {MESSAGE_MAX}", reply.len()))),
    }
}

/// The time to wait for replies after the last actor has stopped.
const LAST_REPLIES: Duration = Duration::from_secs(1);
