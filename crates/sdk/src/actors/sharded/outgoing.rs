//! Drives the sender of one kind of sharded actor, which all clones of a client share. The *sender* is the state
//! machine `ShardSender`, which buffers messages and routes each one to the host of its key.
//!
//! Callers step the sender themselves, under a lock, so a lone message reaches its link without passing through a task.
//! One task handles the responses, the timers and the changes of the placement. It runs on the runtime of the client's
//! links, and ends only with them. While several messages are in flight, that task also sends the frames. No frame
//! could leave before its thread wakes up anyway, and the batches that arrive until then share frames.
//!
//! A *cast* is a message without a reply. The *placement* says which node holds each shard. The *depth* of a call is
//! the number of handlers that wait for it in a chain of nested calls.
//!
//! There are two kinds of *port*. The router's `Port` is the address at which this sender exchanges frames with hosts.
//! A *reply port* is ractor's channel for the reply to one call.
//!
//! A message takes this path: `submit` gives it to the sender, which returns *orders*, such as a frame to send or an
//! outcome to deliver, and `carry_out` executes them. `endpoint::receive` passes the responses to the sender.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use metrics::{Counter, Gauge};
use parking_lot::Mutex;
use tenure_actors::Throttle;
use tenure_actors::router::{Deliveries, Port};
use tenure_protocol::Nanos;
use tenure_protocol::sharding::{
    CAST_TIMEOUT, DeliveryFailure, MessageToSend, SenderInput, SenderOrder, ShardFrame, ShardPlacement, ShardSender,
    UnsentFrames,
};
use tenure_protocol::version::Version;
use tenure_state::{ActorFailure, KindSettings, SetId};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use super::{Sharded, endpoint, placement};
use crate::actors::mismatch;
use crate::actors::plain::envelope;
use crate::client::Client;
use crate::error::Error;

/// The outgoing messages for one kind.
pub(super) struct OutgoingMessages {
    /// The set of shards over which the keys of this kind are spread.
    set: SetId,
    /// The version of the kind, as this program declares it. A host with another version may refuse its messages.
    version: u32,
    port: Port,
    state: Mutex<OutgoingState>,
    /// Notified when messages have left the buffers.
    buffer_drained: Notify,
    /// Notified when the sender has an earlier deadline, or frames to send.
    step_due: Notify,
    buffered_metric: Gauge,
    dropped_metric: Counter,
}

#[derive(Default)]
struct OutgoingState {
    sender: ShardSender,
    /// The frames for other nodes that the next step sends.
    unsent: UnsentFrames,
    /// The receivers of the calls in progress, by the id that the sender has given each message.
    callers: HashMap<u64, OutcomeReceiver>,
    /// True if the links have ended, so that no message can be sent any more.
    has_ended: bool,
    /// The reason why the cluster does not name the hosts at the moment.
    refusal: Option<Error>,
    /// The number of buffered messages that this sender has added to the metric.
    reported_messages: usize,
    /// The number of messages that have failed without an error for the code that has sent them.
    dropped: u64,
    /// The keys whose dropped messages were logged in the present interval of `drop_log`.
    logged_keys: HashSet<Box<str>>,
    /// Divides time into the intervals for `logged_keys`.
    drop_log: Throttle,
    /// Allows one warning per interval about calls without a response.
    timeout_log: Throttle,
    /// The time from which messages have waited for a first host, or of the last warning about that.
    without_host_since: Option<Nanos>,
}

/// The receiver of the outcome of a call.
pub(super) enum OutcomeReceiver {
    /// The reply port of a ractor call to this key, which can only be dropped if the call fails.
    Port(Arc<str>, envelope::EncodedReplyPort),
    /// A caller that waits for the reply or for the reason of the failure.
    Waiting(oneshot::Sender<Result<Bytes, DeliveryFailure>>),
}

/// Ends the sender when its task is dropped, which a runtime does when it shuts down.
struct EndSenderOnDrop(Arc<OutgoingMessages>);

impl OutgoingMessages {
    /// Returns the sender, and the task that drives it.
    pub(super) fn start(client: &Client, kind: &Sharded) -> Result<(Arc<Self>, JoinSet<()>), Error> {
        let (set, version) = (kind.set(), kind.settings.version);
        set.check()?;
        let (port, deliveries, runtime) = endpoint::open(client)?;
        let labels = [("kind", set.name.to_string())];
        let outgoing = Arc::new(Self {
            set,
            version,
            port,
            state: Mutex::new(OutgoingState { sender: ShardSender::new(version), ..OutgoingState::default() }),
            buffer_drained: Notify::new(),
            step_due: Notify::new(),
            buffered_metric: metrics::gauge!("tenure_sharded_buffered_messages", &labels),
            dropped_metric: metrics::counter!("tenure_sharded_dropped_total", &labels),
        });
        let mut task = JoinSet::new();
        task.spawn_on(EndSenderOnDrop(outgoing.clone()).run(client.detached(), deliveries), &runtime);
        Ok((outgoing, task))
    }

    pub(super) fn has_room(&self, key: &str, depth: u8) -> bool {
        self.state.lock().sender.has_room(key, depth)
    }

    /// Waits until the buffers can take a message for this key.
    pub(super) async fn wait_for_capacity(&self, key: &str, depth: u8) {
        self.wait_until(|sender| sender.has_room(key, depth)).await;
    }

    /// Waits like [`wait_for_capacity`](Self::wait_for_capacity), and until the hosts are known. Returns an error if a
    /// message could not be delivered, because a cast has no caller to tell later.
    pub(super) async fn admit_cast(&self, key: &str, depth: u8) -> Result<(), Error> {
        let is_decided = |state: &OutgoingState| {
            let OutgoingState { sender, refusal, .. } = state;
            refusal.is_some()
                || sender.check_version().is_err()
                || (!sender.awaits_placement() && sender.has_room(key, depth))
        };
        self.wait_for_state(is_decided).await;
        let state = self.state.lock();
        state.refusal.clone().map_or(Ok(()), Err)?;
        state.sender.check_version().map_err(|why| self.explain(&state, key, why, Duration::ZERO))
    }

    /// Waits until the messages for this key, or for all keys, are handled or have failed.
    pub(super) async fn flush(&self, key: Option<&str>) {
        self.wait_until(|sender| key.map_or(sender.messages() == 0, |key| !sender.has_messages_for(key))).await;
    }

    /// Waits like [`flush`](Self::flush) for all keys, but not for a kind without hosts.
    pub(super) async fn flush_if_hosted(&self) {
        self.wait_until(|sender| sender.messages() == 0 || sender.has_no_host()).await;
    }

    /// Waits like `flush_if_hosted`, but only for the messages that are buffered at this moment.
    pub(super) async fn flush_present(&self) {
        self.state.lock().sender.mark();
        self.wait_until(|sender| !sender.has_marked_messages() || sender.has_no_host()).await;
    }

    /// Makes the calls of handlers fail if no host takes them, so that they do not hold up a shutdown.
    pub(super) fn hurry(&self) {
        self.step([SenderInput::Hurry]);
    }

    /// Logs a warning if messages are left.
    pub(super) fn warn_of_rest(&self) {
        let (kind, count) = (&*self.set.name, self.state.lock().sender.messages());
        if count > 0 {
            tracing::warn!(kind, count, "this node stops with messages that sharded actors may not have handled");
        }
    }

    /// Buffers a message, and returns its id. For a call, `call` has the receiver of its outcome and its depth. The
    /// message fails later if it cannot be sent within `timeout`.
    pub(super) fn submit(
        &self,
        key: &Arc<str>,
        body: Bytes,
        call: Option<(OutcomeReceiver, u8)>,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let (mut state, mut orders) = (self.state.lock(), Vec::new());
        if state.has_ended {
            return Err(endpoint::links_ended());
        }
        let (caller, call_depth) = call.unzip();
        let deadline_before = state.sender.next_deadline();
        let submission = MessageToSend { body, call_depth, timeout: timeout.min(WAIT_MAX) };
        let id = state.sender.submit(tenure_actors::now(), key, submission, &mut orders);
        state.callers.extend(caller.map(|caller| (id, caller)));
        self.carry_out(&mut state, orders);
        if state.sender.messages() == 1 {
            self.send_frames(&mut state);
        }
        if !state.unsent.is_empty() || state.sender.next_deadline() != deadline_before {
            self.step_due.notify_one();
        }
        Ok(id)
    }

    /// Buffers a message that was sent through ractor. Despite the name, it may be a call: ractor sends a call as a
    /// cast that contains a reply port, which is then in `port`.
    pub(super) fn cast(
        &self,
        key: &Arc<str>,
        body: Bytes,
        port: Option<envelope::EncodedReplyPort>,
        depth: u8,
    ) -> Result<(), Error> {
        let timeout = port.as_ref().map_or(CAST_TIMEOUT, |port| port.get_timeout().unwrap_or(WAIT_MAX));
        self.submit(key, body, port.map(|port| (OutcomeReceiver::Port(key.clone(), port), depth)), timeout).map(drop)
    }

    /// Counts a failed message for which no caller can be given an error. The log names each key at most once per
    /// second.
    pub(super) fn note_dropped(&self, key: &str, why: &Error) {
        self.count_dropped(&mut self.state.lock(), key, why);
    }

    /// Counts one for a mailbox that ractor has discarded with an unknown number of messages.
    pub(super) fn count_possible_loss(&self) {
        self.state.lock().dropped += 1;
        self.dropped_metric.increment(1);
    }

    fn count_dropped(&self, state: &mut OutgoingState, key: &str, why: &Error) {
        state.dropped += 1;
        self.dropped_metric.increment(1);
        if state.drop_log.is_due(Instant::now(), LOG_INTERVAL) {
            state.logged_keys.clear();
        }
        if state.logged_keys.len() < LOGGED_KEYS_MAX && state.logged_keys.insert(key.into()) {
            let (kind, dropped_in_all) = (&*self.set.name, state.dropped);
            match why {
                Error::NoReply { .. } => tracing::warn!(
                    kind,
                    ?key,
                    dropped_in_all,
                    "a message for a sharded actor may be lost, because the actor, its host or the link to it has ended"
                ),
                why => tracing::warn!(kind, ?key, %why, dropped_in_all, "a message for a sharded actor is dropped"),
            }
        }
    }

    pub(super) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    /// Returns the error for a caller whose message has failed after this time.
    pub(super) fn error(&self, key: &str, failure: DeliveryFailure, waited: Duration) -> Error {
        let mut state = self.state.lock();
        let error = self.explain(&state, key, failure, waited);
        // These variants have no field for the key.
        let lacks_key = matches!(error, Error::ActorUnavailable { .. } | Error::NoReply { .. });
        if lacks_key && state.timeout_log.is_due(Instant::now(), LOG_INTERVAL) {
            tracing::warn!(kind = &*self.set.name, ?key, ?waited, "a sharded actor has not responded");
        }
        error
    }

    fn explain(&self, state: &OutgoingState, key: &str, failure: DeliveryFailure, waited: Duration) -> Error {
        let Self { set: SetId { name, .. }, version, .. } = self;
        let named = |why: &str| format!("{why} (kind `{}`, key `{}`)", name.escape_debug(), key.escape_debug());
        let actor = |failure| match failure {
            ActorFailure::Failed(why) => Error::Actor(ActorFailure::Unanswered(named(&why))),
            ActorFailure::UnreadableMessage(why) => Error::Actor(ActorFailure::UnreadableMessage(named(&why))),
            other => Error::Actor(other),
        };
        match failure {
            DeliveryFailure::NoHost => Error::NoHost(name.to_string()),
            DeliveryFailure::Expired => state.refusal.clone().unwrap_or(Error::ActorUnavailable { waited }),
            DeliveryFailure::Unknown => Error::NoReply { waited },
            DeliveryFailure::OtherVersion { host } => actor(envelope::other_version(*version, host)),
            DeliveryFailure::TooManyActors { limit } => {
                Error::Quota(named(&format!("a host runs {limit} actors already; raise `max_actors`")))
            }
            DeliveryFailure::Actor(why) => actor(why),
            DeliveryFailure::Moved => Error::ActorMoved,
            DeliveryFailure::NotStarted(why) => {
                Error::Actor(ActorFailure::Failed(named(&format!("the actor has failed to start: {why}"))))
            }
        }
    }

    /// Waits until the sender meets a condition, or has ended.
    async fn wait_until(&self, is_met: impl Fn(&ShardSender) -> bool) {
        self.wait_for_state(|state| is_met(&state.sender)).await;
    }

    async fn wait_for_state(&self, is_met: impl Fn(&OutgoingState) -> bool) {
        let is_done = || {
            let state = self.state.lock();
            state.has_ended || is_met(&state)
        };
        while !is_done() {
            // Check again after subscribing, or a notification between the check and the wait would be missed.
            let progress = self.buffer_drained.notified();
            if !is_done() {
                progress.await;
            }
        }
    }

    /// Cancels a call whose caller has stopped waiting.
    pub(super) fn cancel(&self, key: Arc<str>, id: u64) {
        self.step([SenderInput::Cancel(key, id)]);
    }

    /// Tells the sender when the cluster has reached the version that has cancellations and timed batches.
    async fn follow_version(&self, client: &Client) -> ! {
        while client.require_version(Version::V12).await.is_err() {
            tokio::time::sleep(VERSION_INTERVAL).await;
        }
        self.step([SenderInput::Version(Version::V12)]);
        std::future::pending().await
    }

    /// Tells the sender which nodes hold the shards, or that the cluster has refused to say so.
    fn place(&self, placement: Result<ShardPlacement, Error>) {
        self.state.lock().refusal = placement.as_ref().err().cloned();
        self.step([placement.map_or(SenderInput::Refused, SenderInput::Placed)]);
    }

    /// Passes inputs to the sender, and returns its next deadline.
    fn step(&self, inputs: impl IntoIterator<Item = SenderInput>) -> Option<Nanos> {
        let (mut state, mut orders, now) = (self.state.lock(), Vec::new(), tenure_actors::now());
        for input in inputs {
            if matches!(input, SenderInput::Tick) {
                state.cancel_closed_ports(now, &mut orders);
            }
            state.sender.step(now, input, &mut orders);
        }
        self.carry_out(&mut state, orders);
        self.send_frames(&mut state);
        self.buffer_drained.notify_waiters();
        self.warn_of_missing_host(&mut state, now);
        state.sender.next_deadline()
    }

    fn warn_of_missing_host(&self, state: &mut OutgoingState, now: Nanos) {
        if !state.sender.has_no_host() || state.sender.messages() == 0 {
            state.without_host_since = None;
        } else if now.since(*state.without_host_since.get_or_insert(now)) >= NO_HOST_LOG_INTERVAL {
            state.without_host_since = Some(now);
            tracing::warn!(kind = &*self.set.name, "messages wait, because no node hosts sharded actors of this kind");
        }
    }

    /// Carries out the sender's orders. The caller holds the lock, so requests leave in the order of their ids.
    fn carry_out(&self, state: &mut OutgoingState, orders: Vec<SenderOrder>) {
        for order in orders {
            // A caller that has stopped waiting needs no outcome.
            match order {
                // A host in this process needs no link, so the thread of the links need not wake up for it.
                SenderOrder::Send(to, request) if to.node == self.port.node() => {
                    self.port.send(to, ShardFrame::Request(request));
                }
                SenderOrder::Send(to, request) => state.unsent.push(to, request),
                SenderOrder::Replied(id, reply) => match state.callers.remove(&id) {
                    Some(OutcomeReceiver::Waiting(caller)) => drop(caller.send(Ok(reply))),
                    Some(OutcomeReceiver::Port(_, port)) => drop(port.send(reply.into())),
                    None => {}
                },
                SenderOrder::Failed(id, key, why) => match state.callers.remove(&id) {
                    Some(OutcomeReceiver::Waiting(caller)) => drop(caller.send(Err(why))),
                    // A cast has no caller, and a reply port cannot carry an error. So the failure is only logged.
                    _ => {
                        let why = self.explain(state, &key, why, CAST_TIMEOUT);
                        self.count_dropped(state, &key, &why);
                    }
                },
            }
        }
        self.update_metric(state);
    }

    fn send_frames(&self, state: &mut OutgoingState) {
        state.unsent.flush(|to, frame| self.port.send(to, frame));
    }

    /// Updates the gauge of buffered messages by the difference, because several clients of a process may share it.
    fn update_metric(&self, state: &mut OutgoingState) {
        let previous = std::mem::replace(&mut state.reported_messages, state.sender.messages());
        self.buffered_metric.increment(state.reported_messages as f64 - previous as f64);
    }
}

impl OutgoingState {
    /// Cancels the ractor calls whose callers have stopped waiting. Their ports offer no way to wait for that.
    fn cancel_closed_ports(&mut self, now: Nanos, orders: &mut Vec<SenderOrder>) {
        for (id, caller) in &self.callers {
            if let OutcomeReceiver::Port(key, port) = caller
                && port.is_closed()
            {
                self.sender.step(now, SenderInput::Cancel(key.clone(), *id), orders);
            }
        }
    }
}

impl EndSenderOnDrop {
    /// Runs the task of the sender: follows the placement, and receives responses, until the links end.
    async fn run(self, client: Client, deliveries: Deliveries) {
        let outgoing = &*self.0;
        let settings = KindSettings { version: outgoing.version, host: None };
        let has_other_version = || outgoing.state.lock().sender.check_version().is_err();
        tokio::select! {
            never = mismatch::report(client.clone(), outgoing.set.clone(), settings, has_other_version) => match never {},
            never = placement::follow(&client, &outgoing.set, |placement| outgoing.place(placement)) => match never {},
            never = outgoing.follow_version(&client) => match never {},
            () = endpoint::receive(deliveries, &outgoing.step_due, |inputs| outgoing.step(inputs)) => {}
        }
    }
}

impl Drop for EndSenderOnDrop {
    fn drop(&mut self) {
        let (outgoing, mut state) = (&self.0, self.0.state.lock());
        outgoing.send_frames(&mut state);
        // The buffered casts count as dropped. The callers notice the end when their channels are dropped.
        let casts = std::mem::take(&mut state.sender).casts() as u64;
        (state.has_ended, state.dropped) = (true, state.dropped + casts);
        state.callers.clear();
        outgoing.dropped_metric.increment(casts);
        outgoing.update_metric(&mut state);
        outgoing.buffer_drained.notify_waiters();
    }
}

/// The interval at which a sender checks the version of a cluster that is being upgraded.
const VERSION_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait for a reply.
const WAIT_MAX: Duration = Duration::from_hours(1);

/// The interval between two lines of the log about dropped messages, and about calls without a response.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The number of keys whose dropped messages are logged in one such interval.
const LOGGED_KEYS_MAX: usize = 20;

/// A kind briefly has no host whenever an application starts, which deserves no warning.
const NO_HOST_LOG_INTERVAL: Duration = Duration::from_secs(10);
