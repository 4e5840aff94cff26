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
use futures_util::future::{BoxFuture, OptionFuture};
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
        // The router bounces all further requests.
        deliveries.close();
        std::iter::from_fn(|| deliveries.try_recv().ok()).for_each(|delivery| self.receive(delivery));
        let last_responses = async {
            loop {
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
                HostOrder::Kill(key) => self.kill(&key),
                HostOrder::CheckStart(key) => self.warn_if_starting(&key),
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
        let life = instance.life.clone();
        self.instances.insert(key.clone(), instance);
        self.pending.push(Box::pin(async move {
            end.await;
            if !life.has_started() {
                tokio::time::sleep(RESTART_DELAY).await;
            }
            HostInput::Stopped(key)
        }));
    }

    fn pass(&mut self, from: Endpoint, batch: Batch) {
        let Some(Instance { actor, life }) = self.instances.get(&batch.key).filter(|it| !it.is_ending()) else {
            return self.pending.push(async move { HostInput::Returned(from, batch) }.boxed());
        };
        let mut unreadable = None;
        for message in &batch.messages {
            let (port, reply) = message.is_call.then(oneshot::channel).unzip();
            let id = message.id;
            let passed = actor.as_ref().map_or(Ok(()), |it| self.code.pass(it, &message.body, port.map(Into::into)));
            unreadable = passed.clone().err().or(unreadable);
            if let Some(reply) = reply {
                let outcome =
                    life.clone().reply(passed, reply).map(|reply| within_limit(reply).map_err(Failure::Actor));
                self.pending.push(outcome.map(move |outcome| HostInput::Replied(from, id, outcome)).boxed());
            }
        }
        if let Some(why) = unreadable {
            tracing::warn!(kind = &*self.member.kind.name, key = ?batch.key, %why, "a message is dropped");
        }
        let (handled, life) = (actor.as_ref().and_then(|actor| self.code.handled(actor)), life.clone());
        let is_observable = handled.is_some() || actor.is_none();
        self.pending.push(Box::pin(async move {
            OptionFuture::from(handled).await;
            if is_observable && !life.has_started() && batch.messages.iter().all(|message| !message.is_call) {
                // The messages can wait for a better time. A caller wants to know the reason instead.
                HostInput::Returned(from, batch)
            } else if is_observable && (life.is_ending() || !life.has_started()) {
                HostInput::Interrupted(from, batch.id)
            } else {
                HostInput::Handled(from, batch.id)
            }
        }));
    }

    fn stop(&mut self, key: &str) {
        let Some(actor) = self.instances.get(key).and_then(|instance| instance.actor.clone()) else { return };
        // A draining actor fails when it sends itself a message, so it is drained only if there is no other way.
        let Some(handled) = self.code.handled(&actor) else { return drop(actor.drain()) };
        self.pending.push(Box::pin(handled.map(move |_| {
            actor.stop(None);
            HostInput::Tick
        })));
    }

    fn warn_if_starting(&self, key: &str) {
        if self.instances.get(key).is_some_and(|instance| !instance.life.has_started()) {
            let kind = &*self.member.kind.name;
            tracing::warn!(kind, ?key, "a sharded actor is still in `pre_start`, so its messages wait");
        }
    }

    fn kill(&self, key: &str) {
        tracing::warn!(kind = &*self.member.kind.name, ?key, "a sharded actor has not stopped in time, and is killed");
        self.instances.get(key).into_iter().flat_map(|instance| &instance.actor).for_each(ActorCell::kill);
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(example) = self.instances.keys().next() {
            let (kind, count) = (&*self.member.kind.name, self.instances.len());
            tracing::warn!(kind, count, ?example, "sharded actors are killed before they have finished `post_stop`");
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

/// The time after a failed start for which the messages for its key are refused.
const RESTART_DELAY: Duration = Duration::from_millis(250);

/// The time to wait for replies after the last actor has stopped.
const LAST_REPLIES: Duration = Duration::from_secs(1);
