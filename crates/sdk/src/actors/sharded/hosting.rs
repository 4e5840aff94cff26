//! Runs the sharded actors of one kind on this node, for the life of one session.
//!
//! The state machine `ShardHost` makes the decisions. The driver in this file feeds it with requests from the links,
//! changes of the granted shards, events of the actors and timers. It then carries out the host's orders: it starts and
//! stops actors, passes messages to them, and sends responses.
//!
//! Suppose that a message arrives for a key whose actor does not run. `receive` gives the request to the host, which
//! orders a start. `start` creates an *instance*, the running actor of one key, and adds futures for its start and its
//! end to `pending`. When such a future resolves, `on_event` tells the host, which then orders `pass` to deliver the
//! message. The outcome returns in the same way. Read `run` first, then `carry_out_orders` and `on_event`.
//!
//! The nodes that host a kind form a *set*, in which each is a *member* through its session. A session's *holding* is
//! the list of the shards that are granted to it. Before a shutdown, the host *quiesces*: it refuses new work, so that
//! the running handlers can finish.
//!
//! # Invariants
//!
//! * The host is told that an instance has stopped only after its task has ended, and after the outcome of its message.
//! * When the driver is dropped, all its actors are killed, and the messages that they have not taken go back to their
//!   senders.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{AbortHandle, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use ractor::{Actor, ActorId};
use tenure_actors::router::{Deliveries, Port, RouterDelivery};
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::sharding::{
    DeliveryFailure, Endpoint, HostSettings, InstanceEnd, MessageOutcome, Passed, Request, ShardFrame, ShardHost,
    ShardHostInput, ShardHostOrder,
};
use tenure_protocol::version::Version;
use tenure_protocol::{Fence, Revision};
use tenure_state::{Holding, Query, ShardAction, ShardQuery};
use tokio::sync::oneshot;
use tokio::task::coop::{consume_budget, unconstrained};

use super::Sharded;
use super::instance::{ErasedActor, ShardedInstance};
use super::publisher::EventQueue;
use super::quiescing::Quiescing;
use super::trouble::TroubleReporter;
use crate::actors::host::{HostFutures, HostSession, Hosted, ignore_if_left, join_all};
use crate::actors::plain::ActorCx;
use crate::actors::plain::guarded::Make;
use crate::client::ClientInternals as _;
use crate::error::Error;

/// Returns a kind of sharded actor, as a node hosts it.
pub fn hosted<A: Actor>(kind: Sharded, make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static) -> Hosted {
    let (code, settings): (Arc<dyn ErasedActor>, _) = (Arc::new(Arc::new(make) as Make<A>), kind.settings);
    let serve = move |member| serve(member, code.clone(), settings).boxed();
    Hosted::sharded(kind.set(), settings, kind.fast_release, serve)
}

/// Connects a [`ShardHost`] to the links, the cluster and the running actors.
struct ShardHostDriver {
    /// This node's session in the set of hosts of the kind.
    member: HostSession,
    /// The application's actor type, which creates the instances and decodes their messages.
    code: Arc<dyn ErasedActor>,
    host: ShardHost,
    /// The connection to the router, through which responses reach the senders.
    port: Port,
    /// Reports failing and stuck actors.
    reporter: TroubleReporter,
    instances: HashMap<Arc<str>, ShardedInstance>,
    /// The calls that were passed to instances, by sender and id. Aborting the wait for a reply closes its port.
    calls: HashMap<(Endpoint, u64), AbortHandle>,
    /// The key whose postponed call the host is deciding on. It is not postponed again, or it might never begin.
    ready: Option<Arc<str>>,
    /// The events that the instances have published.
    published: Arc<EventQueue>,
    /// The starts, messages, replies and ends that the host waits for. A future yields `None` if it has no event.
    pending: PendingEvents,
    /// The requests to the cluster that are in progress.
    requests: HostFutures,
}

type PendingEvents = FuturesUnordered<BoxFuture<'static, Option<HostingEvent>>>;

/// The result of a future in `pending`. The string is the key of an instance.
enum HostingEvent {
    /// The instance has started. The id tells it from an earlier instance with the same key.
    Started(Arc<str>, ActorId),
    /// The instance with this key may have the outcome of its message.
    Finished(Arc<str>),
    /// The instance is ready for a call that was postponed.
    Ready(Arc<str>, ActorId),
    Ended(Arc<str>, InstanceEnd),
    /// The call with this sender and id has its outcome, or was not taken by its instance.
    Replied(Endpoint, u64, Option<Result<Bytes, DeliveryFailure>>),
    /// A fencing token, which the host gets unchanged.
    Input(ShardHostInput),
}

/// Hosts the actors until the session has left the set, and returns the reason for the end.
async fn serve(member: HostSession, code: Arc<dyn ErasedActor>, settings: HostSettings) -> Error {
    let Some(router) = member.client.backend().router() else { return super::no_links() };
    // Senders address this host by the id of its session.
    let (port, deliveries) = router.open(member.session.id().0);
    let (host, reporter) = (ShardHost::new(settings, tenure_actors::now()), TroubleReporter::new(&member));
    let (instances, calls, ready, published, pending, requests) = Default::default();
    let driver =
        ShardHostDriver { member, code, host, port, reporter, instances, calls, ready, published, pending, requests };
    driver.run(deliveries, settings).await.err().unwrap_or(Error::NotFound)
}

impl ShardHostDriver {
    /// Steps the host until the session has left the set, or until the host is closed and has no actors.
    async fn run(mut self, mut deliveries: Deliveries, settings: HostSettings) -> Result<(), Error> {
        // A node that shuts down asks the host to quiesce through `signals`, and waits for at most `quiescing_max`.
        let signals = self.member.signals.clone();
        let mut quiescing = Quiescing::new(self.port.node(), signals.quiescing.subscribe());
        *signals.quiescing_max.lock() = settings.stop_timeout;
        let no_quorum = self.member.signals.no_quorum.clone();

        let published = self.published.clone();
        let mut holding = self.next_holding(Revision(0));
        let (mut timer, mut deadline) = (Box::pin(tokio::time::sleep(Duration::ZERO)), None);
        // The host is closed when the node shuts down without a quorum. The loop then continues only until the actors
        // have stopped.
        let mut is_closed = false;
        while !is_closed || self.host.actors() > 0 {
            // Waits for one input.
            tokio::select! {
                // A request to the cluster has failed.
                Err(why) = join_all(&mut self.requests) => return Err(why),
                changed = &mut holding => {
                    let Some(changed) = changed? else { break };
                    holding = self.next_holding(changed.revision);
                    quiescing.is_only_host = changed.grants.len() == settings.shards as usize;
                    self.step(ShardHostInput::Holding(changed));
                }
                // The host must begin or cease to refuse new work.
                input = quiescing.next_input() => self.step(input),
                () = no_quorum.cancelled(), if !is_closed => {
                    is_closed = true;
                    self.step(ShardHostInput::Close);
                }
                Some(delivery) = deliveries.recv() => self.receive(delivery),
                () = published.filled.notified() => self.pass_on_published(),
                Some(event) = next_event(&mut self.pending) => self.on_event(event),
                () = &mut timer => {
                    deadline = None;
                    self.step(ShardHostInput::Tick);
                    // Tells the cluster about stuck or failing actors.
                    self.reporter.report(self.host.trouble(), &mut self.requests);
                }
            }

            // Handles the other inputs that are ready, so that their responses share frames.
            for _ in 0..deliveries.len() {
                deliveries.try_recv().into_iter().for_each(|delivery| self.receive(delivery));
            }
            for _ in 0..EVENTS_MAX {
                let Some(Some(event)) = next_event(&mut self.pending).now_or_never() else { break };
                self.on_event(event);
            }
            self.carry_out_orders();

            quiescing.report_if(|| self.host.has_quiesced());

            let next = self.host.next_deadline();
            // The timer is set again only if it has fired or the deadline has changed.
            if deadline.replace(next) != Some(next) {
                timer.set(tokio::time::sleep(next.since(tenure_actors::now())));
            }
            // Events use none of the task's budget, so a stream of them would otherwise keep the thread for itself.
            consume_budget().await;
        }
        self.finish(deliveries).await;
        Ok(())
    }

    /// Sends the last responses. It waits briefly for replies, because an actor that has stopped may have given the
    /// reply port of a call to another task. The callers that still wait then learn of the move.
    async fn finish(&mut self, mut deliveries: Deliveries) {
        // If an operator has ended the session, actors still run, and the shards have other holders.
        let have_all_moved = self.instances.is_empty();
        self.abort();
        let last_responses = async {
            loop {
                self.carry_out_orders();
                if !self.host.owes_responses() {
                    return;
                }
                tokio::select! {
                    event = next_event(&mut self.pending) => {
                        let Some(event) = event else { return };
                        self.on_event(event);
                    }
                    // A caller gives its call up unless its questions are answered.
                    Some(delivery) = deliveries.recv() => self.receive(delivery),
                }
            }
        };
        let _ = tokio::time::timeout(LAST_REPLIES_TIMEOUT, last_responses).await;
        if have_all_moved {
            for (from, id) in std::mem::take(&mut self.calls).into_keys() {
                self.step(ShardHostInput::Replied(from, id, Err(DeliveryFailure::Moved)));
            }
        }
        self.carry_out_orders();
        // The router bounces all further requests.
        deliveries.close();
        std::iter::from_fn(|| deliveries.try_recv().ok()).for_each(|delivery| self.receive(delivery));
        self.carry_out_orders();
    }

    /// Kills all actors, and sends the messages that they have not taken back to their senders.
    fn abort(&mut self) {
        if let Some(example) = self.instances.keys().next() {
            let (kind, count) = (&*self.member.kind.name, self.instances.len());
            tracing::warn!(kind, count, ?example, "sharded actors are killed before they have finished `post_stop`");
        }
        self.reporter.ended(self.instances.len());
        self.instances.clear();
        self.pass_on_published();
        self.step(ShardHostInput::Abort);
        // Only the responses are sent. The shards are not released, because a killed actor may not have ended yet.
        for order in self.host.take_orders() {
            if let ShardHostOrder::Respond(to, responses) = order {
                self.port.send(to, ShardFrame::Responses(responses));
            }
        }
    }

    /// Waits until the session's grants differ from those at this revision. `None` if the session is no member.
    fn next_holding(&self, known: Revision) -> BoxFuture<'static, Result<Option<Holding>, Error>> {
        let query = ShardQuery::Holding { set: self.member.kind.clone(), session: self.member.session.id(), known };
        self.member.request(CallWork::Read(Query::Shards(query), Consistency::Linearizable)).boxed()
    }

    fn receive(&mut self, delivery: RouterDelivery) {
        match delivery {
            RouterDelivery::Frame(from, ShardFrame::Request(request), _) => self.on_request(from, request),
            RouterDelivery::Frame(from, ShardFrame::Batches(requests), _) => {
                requests.into_iter().for_each(|request| self.on_request(from, request));
            }
            RouterDelivery::Frame(_, ShardFrame::Responses(_), _) | RouterDelivery::Disconnected(_) => {}
        }
    }

    fn on_request(&mut self, from: Endpoint, request: Request) {
        // A new subscriber must not get the events that were published before its request.
        if matches!(request, Request::Subscribe(..) | Request::Renew { .. }) {
            self.pass_on_published();
        }
        self.step(ShardHostInput::Request(from, request));
    }

    fn on_event(&mut self, event: Option<HostingEvent>) {
        match event {
            Some(HostingEvent::Started(key, id)) if self.instances.get(&key).is_some_and(|it| it.id() == id) => {
                self.step(ShardHostInput::Started(key));
            }
            Some(HostingEvent::Ready(key, id)) if self.instances.get(&key).is_some_and(|it| it.id() == id) => {
                self.ready = Some(key.clone());
                self.step(ShardHostInput::Finished(key, MessageOutcome::Postponed));
                self.carry_out_orders();
                self.ready = None;
            }
            Some(HostingEvent::Finished(key)) => self.pass_on_outcome(key),
            Some(HostingEvent::Ended(key, end)) => {
                self.pass_on_outcome(key.clone());
                // An order for this instance must not reach the next one.
                self.carry_out_orders();
                self.reporter.ended(usize::from(self.instances.remove(&key).is_some()));
                self.pass_on_published();
                if let InstanceEnd::Failed(why) = &end {
                    self.reporter.failed(&key, why);
                }
                self.step(ShardHostInput::Stopped(key, end));
            }
            Some(HostingEvent::Replied(from, id, outcome)) => {
                self.calls.remove(&(from, id));
                outcome.into_iter().for_each(|outcome| self.step(ShardHostInput::Replied(from, id, outcome)));
            }
            Some(HostingEvent::Input(input)) => self.step(input),
            Some(HostingEvent::Started(..) | HostingEvent::Ready(..)) | None => {}
        }
    }

    /// Tells the host the outcome of an instance's message, if the outcome is known.
    fn pass_on_outcome(&mut self, key: Arc<str>) {
        let Some(outcome) = self.instances.get_mut(&key).and_then(ShardedInstance::take_outcome) else { return };
        if let MessageOutcome::Unreadable(why) = &outcome {
            self.reporter.cannot_read(&key, why);
        }
        self.step(ShardHostInput::Finished(key, outcome));
    }

    fn pass_on_published(&mut self) {
        self.published.take().for_each(|event| self.step(event));
    }

    fn step(&mut self, input: ShardHostInput) {
        self.host.step(tenure_actors::now(), input);
    }

    fn carry_out_orders(&mut self) {
        for order in self.host.take_orders() {
            match order {
                ShardHostOrder::Start { key, token, depth } => self.start(key, token, depth),
                ShardHostOrder::Pass(key, passed) => self.pass(key, &passed),
                ShardHostOrder::Stop(key) => {
                    let stop = self.instances.get(&key).map(|it| it.stop(&*self.code, self.host.is_moving(&key)));
                    self.pending.extend(stop.map(|stop| stop.map(|()| None).boxed()));
                }
                ShardHostOrder::Kill(key) => {
                    self.reporter.warn(&key, "has not stopped in time, and is killed");
                    self.instances.get(&key).into_iter().for_each(ShardedInstance::kill);
                }
                ShardHostOrder::Warn(key, trouble) => self.reporter.is_stuck(&key, &trouble),
                ShardHostOrder::HandOver(fences) => {
                    let member = self.member.clone();
                    self.requests.spawn(async move {
                        if !member.client.version().await.is_ok_and(|version| version >= Version::V12) {
                            return Ok(());
                        }
                        member.change(ShardAction::HandOver(fences)).await.or_else(ignore_if_left)
                    });
                }
                ShardHostOrder::Release(fences) => {
                    let member = self.member.clone();
                    self.requests.spawn(async move {
                        member.change(ShardAction::Release(fences)).await.or_else(ignore_if_left)
                    });
                }
                ShardHostOrder::ClosePort(from, id) => {
                    self.calls.remove(&(from, id)).iter().for_each(AbortHandle::abort)
                }
                ShardHostOrder::Subscribers(key, count) => {
                    self.instances.get(&key).into_iter().for_each(|instance| instance.publisher.set_subscribers(count));
                }
                ShardHostOrder::NextToken(grant) => self.request_token(grant),
                ShardHostOrder::Respond(to, responses) => self.port.send(to, ShardFrame::Responses(responses)),
            }
        }
    }

    /// Asks the cluster for the next fencing token of a grant. An error ends the host, as for every other request.
    fn request_token(&mut self, grant: Fence) {
        let (member, (sender, receiver)) = (self.member.clone(), oneshot::channel::<Fence>());
        self.requests.spawn(async move {
            if let Some(token) = member.next_token(grant).await? {
                let _ = sender.send(token);
            }
            Ok(())
        });
        let event = move |token| HostingEvent::Input(ShardHostInput::Token { grant, token });
        self.pending.push(async move { receiver.await.ok().map(event) }.boxed());
    }

    /// Starts an instance with this fencing token. `depth` is the call depth of the messages that cause the start.
    fn start(&mut self, key: Arc<str>, token: Fence, depth: u8) {
        let cx = (ActorCx::new(&self.member, key.clone(), token), self.published.publisher());
        let (instance, end) = match ShardedInstance::start(&*self.code, &self.member, cx, depth) {
            Ok(started) => started,
            Err(why) => {
                return self
                    .pending
                    .push(async move { Some(HostingEvent::Ended(key, InstanceEnd::Failed(why))) }.boxed());
            }
        };
        let (started_key, ended_key) = (key.clone(), key.clone());
        self.pending.push(instance.started().map(|id| Some(HostingEvent::Started(started_key, id))).boxed());
        self.pending.push(end.map(|end| Some(HostingEvent::Ended(ended_key, end))).boxed());
        self.reporter.started();
        self.instances.insert(key, instance);
    }

    /// Gives a message to an instance. Adds futures for the message's outcome and, if it is a call, for its reply.
    fn pass(&mut self, key: Arc<str>, &Passed { from, ref message, timeout, depth }: &Passed) {
        let Some(instance) = self.instances.get_mut(&key) else { return };
        // A call cannot be taken back out of a mailbox, so it stays with the host while the instance is busy.
        if message.is_call
            && self.ready.as_ref() != Some(&key)
            && let Some(ready) = instance.busy_until(&*self.code)
        {
            return self.pending.push(ready.map(|id| Some(HostingEvent::Ready(key, id))).boxed());
        }
        let ((finished, reply), id) = (instance.pass(&*self.code, message, (timeout, depth)), message.id);
        if let Some((reply, call)) = reply.map(abortable) {
            // An earlier instance may have left this call untaken.
            self.calls.insert((from, id), call).iter().for_each(AbortHandle::abort);
            self.pending.push(reply.map(move |outcome| Some(HostingEvent::Replied(from, id, outcome.ok()?))).boxed());
        }
        self.pending.push(finished.map(|()| Some(HostingEvent::Finished(key))).boxed());
    }
}

impl Drop for ShardHostDriver {
    fn drop(&mut self) {
        self.abort();
    }
}

/// Waits for the next future that resolves, regardless of Tokio's budget for the task.
///
/// Once a task has used up that budget, every channel reports that it is not ready. The set would then poll all its
/// woken futures in vain, and again in each later turn of the task, so a backlog would take quadratic time.
fn next_event(pending: &mut PendingEvents) -> impl Future<Output = Option<Option<HostingEvent>>> {
    unconstrained(pending.next())
}

/// The most events that the host takes before it attends to its other inputs and sends its responses.
const EVENTS_MAX: usize = 256;

/// The time to wait for replies after the last actor has stopped.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn each_event_of_a_backlog_takes_one_poll() {
        static POLLS: AtomicUsize = AtomicUsize::new(0);
        let ready_event = |_| {
            let (sender, mut receiver) = oneshot::channel();
            assert!(sender.send(HostingEvent::Finished("room".into())).is_ok());
            let counted = poll_fn(move |cx| {
                POLLS.fetch_add(1, Ordering::Relaxed);
                receiver.poll_unpin(cx).map(Result::ok)
            });
            counted.boxed()
        };
        let mut pending = PendingEvents::from_iter((0..10_000).map(ready_event));
        while next_event(&mut pending).await.is_some() {}
        assert_eq!(POLLS.load(Ordering::Relaxed), 10_000);
    }
}
