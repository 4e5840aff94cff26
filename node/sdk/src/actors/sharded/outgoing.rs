//! Drives the sender of one kind of sharded actor, which all clones of a client share.
//!
//! Callers step the sender themselves, under a lock, so a message reaches its link without a detour through a task.
//! One task handles the responses, the timers and the changes of the placement.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use actors::Throttle;
use actors::router::{Deliveries, Delivery, Port};
use bytes::Bytes;
use protocol::sharding::{CAST_TIMEOUT, Endpoint, Failure, Frame, Placement, Sender, SenderInput, SenderOrder};
use protocol::state::{SetId, ShardSet};
use protocol::{Nanos, SessionId};
use tokio::sync::{Notify, oneshot};

use super::Sharded;
use crate::actors::plain::envelope;
use crate::client::{Client, ClientInternals as _};
use crate::coordination::shards::look;
use crate::error::Error;

/// The outgoing messages for one kind.
pub(super) struct Outgoing {
    set: SetId,
    version: u32,
    port: Port,
    state: Mutex<State>,
    /// Notified when messages have left the buffers.
    progress: Notify,
    /// Notified when the sender has its first deadline after a time without messages.
    awake: Notify,
}

#[derive(Default)]
struct State {
    sender: Sender,
    callers: HashMap<u64, Caller>,
    /// The reason why no message can be sent any more.
    end: Option<Error>,
    dropped: u64,
    drop_log: Throttle,
    /// The time from which messages have waited for a first host, or of the last warning about that.
    without_host_since: Option<Nanos>,
}

/// The receiver of the outcome of a call.
pub(super) enum Caller {
    /// The port of a ractor call, which can only be dropped if the call fails.
    Port(envelope::Port),
    Waiting(oneshot::Sender<Result<Bytes, Failure>>),
}

impl Outgoing {
    /// Returns the sender, and the work that drives it.
    pub(super) fn new(client: &Client, kind: &Sharded) -> Result<(Arc<Self>, impl Future<Output = ()> + use<>), Error> {
        let (set, version) = (kind.set(), kind.settings.version);
        set.check()?;
        // Sessions, whose ids are the ports of hosts, count up from zero.
        let port = rand::random_range(1 << 63..=u64::MAX);
        let (port, deliveries) = client.backend().router().ok_or_else(no_links)?.open(port);
        let state = Mutex::new(State { sender: Sender::new(version), ..State::default() });
        let outgoing = Arc::new(Self { set, version, port, state, progress: Notify::new(), awake: Notify::new() });
        Ok((outgoing.clone(), outgoing.run(client.detached(), deliveries)))
    }

    pub(super) fn has_room(&self, key: &str) -> bool {
        self.lock().sender.has_room(key)
    }

    /// Waits until the buffers can take a message for this key.
    pub(super) async fn room(&self, key: &str) {
        self.until(|sender| sender.has_room(key)).await;
    }

    /// Waits until the messages for this key, or for all keys, are handled or have failed.
    pub(super) async fn flush(&self, key: Option<&str>) {
        self.until(|sender| !sender.has_messages(key)).await;
    }

    /// Waits like [`flush`](Self::flush) for all keys, but not for a kind without hosts.
    pub(super) async fn flush_if_hosted(&self) {
        self.until(|sender| !sender.has_messages(None) || sender.has_no_host()).await;
    }

    /// Logs a warning if messages are left.
    pub(super) fn warn_of_rest(&self) {
        if self.lock().sender.has_messages(None) {
            tracing::warn!(
                kind = &*self.set.name,
                "this node stops with messages that sharded actors have not handled"
            );
        }
    }

    /// Accepts a message. It fails if it cannot be sent within the timeout.
    pub(super) fn submit(
        &self,
        key: &Arc<str>,
        body: Bytes,
        caller: Option<Caller>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let (mut state, mut orders) = (self.lock(), Vec::new());
        state.end.clone().map_or(Ok(()), Err)?;
        if state.sender.next_deadline().is_none() {
            self.awake.notify_one();
        }
        let id = state.sender.submit(actors::now(), key, (body, caller.is_some()), timeout.min(WAIT_MAX), &mut orders);
        state.callers.extend(caller.map(|caller| (id, caller)));
        self.carry_out(&mut state, orders);
        Ok(())
    }

    /// Accepts a message with the port that ractor has given it, if it is a call.
    pub(super) fn cast(&self, key: &Arc<str>, body: Bytes, port: Option<envelope::Port>) -> Result<(), Error> {
        let timeout = port.as_ref().map_or(CAST_TIMEOUT, |port| port.get_timeout().unwrap_or(WAIT_MAX));
        self.submit(key, body, port.map(Caller::Port), timeout)
    }

    /// Counts a message whose sender cannot be told of its failure. The log gets one of them each second.
    pub(super) fn note_dropped(&self, why: impl FnOnce() -> Error) {
        self.count_dropped(&mut self.lock(), why);
    }

    fn count_dropped(&self, state: &mut State, why: impl FnOnce() -> Error) {
        state.dropped += 1;
        if state.drop_log.is_due(Instant::now(), DROP_LOG_INTERVAL) {
            let (kind, count) = (&*self.set.name, state.dropped);
            tracing::warn!(kind, why = %why(), count, "a message for a sharded actor is dropped");
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// Returns the error for a message that has failed after this time.
    pub(super) fn error(&self, failure: Failure, waited: Duration) -> Error {
        let Self { set: SetId { name, .. }, version, .. } = self;
        match failure {
            Failure::NoHost => Error::NoHost(name.to_string()),
            Failure::Expired => Error::ActorUnavailable { waited },
            Failure::Unknown => Error::NoReply { waited },
            Failure::OtherVersion { host } => Error::Actor(envelope::other_version(*version, host)),
            Failure::TooManyActors { limit } => {
                Error::Quota(format!("a host runs {limit} actors of the kind `{name}` already; raise `max_actors`"))
            }
            Failure::Actor(why) => Error::Actor(why),
        }
    }

    async fn until(&self, is_met: impl Fn(&Sender) -> bool) {
        let is_over = || {
            let state = self.lock();
            state.end.is_some() || is_met(&state.sender)
        };
        while !is_over() {
            let progress = self.progress.notified();
            if !is_over() {
                progress.await;
            }
        }
    }

    async fn run(self: Arc<Self>, client: Client, deliveries: Deliveries) {
        let why = tokio::select! {
            Err(why) = self.follow_placement(&client) => why,
            () = self.receive(deliveries) => Error::Invalid("the node of this client has stopped".into()),
        };
        let mut state = self.lock();
        (state.end, state.sender) = (Some(why), Sender::default());
        state.callers.clear();
        self.progress.notify_waiters();
    }

    async fn receive(&self, mut deliveries: Deliveries) {
        let (mut timer, mut deadline) = (pin!(tokio::time::sleep(Duration::ZERO)), None);
        let mut arrived = Vec::new();
        loop {
            tokio::select! {
                count = deliveries.recv_many(&mut arrived, 256) => if count == 0 {
                    return;
                },
                () = &mut timer, if deadline.is_some() => {
                    deadline = None;
                    self.step([SenderInput::Tick]);
                }
                () = self.awake.notified() => {}
            }
            let next = self.step(arrived.drain(..).filter_map(|delivery| match delivery {
                Delivery::Frame(from, Frame::Responses(responses), _) => Some(SenderInput::Responses(from, responses)),
                Delivery::Frame(_, Frame::Request(_), _) => None,
                Delivery::Disconnected(node) => Some(SenderInput::Disconnected(node)),
            }));
            if let Some(next) = next.filter(|next| deadline != Some(*next)) {
                timer.set(tokio::time::sleep(next.since(actors::now())));
            }
            deadline = next;
        }
    }

    async fn follow_placement(&self, client: &Client) -> Result<Infallible, Error> {
        let (mut known, mut hosts) = (None, BTreeMap::new());
        loop {
            match self.look(client, known, &mut hosts).await {
                Ok(set) => {
                    known = Some(set.revision);
                    self.step([SenderInput::Placed(Placement::of(&set, |session| *hosts.get(&session)?))]);
                }
                Err(why) if why.is_retryable() => tokio::time::sleep(PAUSE).await,
                Err(why) => return Err(why),
            }
        }
    }

    /// Waits for a change of the set, and looks up the nodes of its new holders.
    async fn look(
        &self,
        client: &Client,
        known: Option<protocol::Revision>,
        hosts: &mut BTreeMap<SessionId, Option<Endpoint>>,
    ) -> Result<ShardSet, Error> {
        let set = look(client, &self.set, known).await?;
        let holders = set.members.iter().filter(|member| !member.holding.grants.is_empty());
        let holders = Vec::from_iter(holders.map(|member| member.session));
        hosts.retain(|session, _| holders.contains(session));
        let new = holders.into_iter().filter(|session| !hosts.contains_key(session));
        let found = futures_util::future::try_join_all(new.map(|session| host_of(client, session))).await?;
        hosts.extend(found);
        Ok(set)
    }

    /// Passes inputs to the sender, and returns its next deadline.
    fn step(&self, inputs: impl IntoIterator<Item = SenderInput>) -> Option<Nanos> {
        let (mut state, mut orders, now) = (self.lock(), Vec::new(), actors::now());
        inputs.into_iter().for_each(|input| state.sender.step(now, input, &mut orders));
        self.carry_out(&mut state, orders);
        self.progress.notify_waiters();
        self.warn_of_missing_host(&mut state, now);
        state.sender.next_deadline()
    }

    fn warn_of_missing_host(&self, state: &mut State, now: Nanos) {
        if !state.sender.has_no_host() || !state.sender.has_messages(None) {
            state.without_host_since = None;
        } else if now.since(*state.without_host_since.get_or_insert(now)) >= NO_HOST_LOG_INTERVAL {
            state.without_host_since = Some(now);
            tracing::warn!(kind = &*self.set.name, "messages wait, because no node hosts sharded actors of this kind");
        }
    }

    /// The caller holds the lock, so requests leave in the order of their ids.
    fn carry_out(&self, state: &mut State, orders: Vec<SenderOrder>) {
        for order in orders {
            let (id, outcome) = match order {
                SenderOrder::Send(to, request) => {
                    self.port.send(to, Frame::Request(request));
                    continue;
                }
                SenderOrder::Replied(id, reply) => (id, Ok(reply)),
                SenderOrder::Failed(id, why) => (id, Err(why)),
            };
            // A caller that has stopped waiting needs no outcome.
            match (state.callers.remove(&id), outcome) {
                (Some(Caller::Waiting(caller)), outcome) => drop(caller.send(outcome)),
                (Some(Caller::Port(port)), Ok(reply)) => drop(port.send(reply.into())),
                (_, Err(why)) => self.count_dropped(state, || self.error(why, CAST_TIMEOUT)),
                (None, Ok(_)) => {}
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the address of the host with this session. A member that is no node, or that has just left, has none.
async fn host_of(client: &Client, session: SessionId) -> Result<(SessionId, Option<Endpoint>), Error> {
    let found = client.sessions(SessionId(session.0 - 1), 1).await?.into_iter().find(|view| view.id == session);
    Ok((session, found.and_then(|view| view.about.host).map(|host| Endpoint { node: host.node, port: session.0 })))
}

pub(in crate::actors) fn no_links() -> Error {
    Error::Denied("sharded actors need the secret of the cluster, which this client or worker does not have".into())
}

/// The longest wait for a reply.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// The pause after a failed read of the placement.
const PAUSE: Duration = Duration::from_millis(100);

const DROP_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A kind briefly has no host whenever an application starts, which deserves no warning.
const NO_HOST_LOG_INTERVAL: Duration = Duration::from_secs(10);
