//! The sender of messages to the sharded actors of one kind.
//!
//! Suppose that a program sends three messages to the actor with the key `cart-7`:
//!
//! 1. `submit` appends each message to the key's *lane*, its buffer in this process.
//! 2. `send_next_batch` looks up the key's host in the *placement*, the table of the shards' holders, and sends it the
//!    first message as a batch. The other two wait in the lane while that batch is in flight.
//! 3. The host reports what became of the batch. `on_response` passes the report to `settle`, which ends (*settles*)
//!    the batch, and sends the other two messages as the next one.
//!
//! If the host returns messages unhandled, or the shard has no usable host, the key is *stalled*. Its messages wait
//! until `retry_stalled` runs, after a short delay or with a new placement.
//!
//! Requests and responses can be lost. So four times per second, `review` asks the hosts about the batches and calls
//! that are still unanswered, and fails the messages that have waited too long. If a host stays silent, the sender
//! *gives it up*: its batches fail with an unknown outcome.
//!
//! A *call* is a message whose sender waits for a reply, and a *cast* is one without a reply. The *depth* of a call is
//! the number of actors' handlers that wait for it, so a depth above zero means that a handler has made the call. Such
//! calls get special treatment, because a shard cannot move until its running handlers have finished.
//!
//! Messages, batches and questions to hosts take their ids from one counter, so a greater id means a later creation.
//!
//! # Invariants
//!
//! * A key has at most one batch in flight.
//! * Every call ends with one [`SenderOrder::Replied`] or [`SenderOrder::Failed`].
//! * Every other message is handled, or ends with one [`SenderOrder::Failed`].
//! * A host that was given up gets no batch until it responds again, so its silence costs one batch for each key.
//! * The buffered and unsettled messages take at most [`HANDLER_CAPACITY`].

mod callers;
mod handover;
mod lane;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::callers::HostClock;
use self::lane::{Buffered, KeyLane, LaneTotals};
use super::message::{Batch, Callers, DeliveryFailure, Endpoint, Message, Request, Response};
use super::placement::{ShardOwner, ShardPlacement};
use crate::mutants::{Bug, is_on};
use crate::sorting::CollectTree as _;
use crate::types::{Nanos, NodeId};
use crate::version::Version;

/// The sender. Its driver calls [`ShardSender::step`] with [`SenderInput::Tick`] at [`ShardSender::next_deadline`].
#[derive(Debug, Default)]
pub struct ShardSender {
    /// The version of the application's message type.
    version: u32,
    cluster_version: Option<Version>,
    placement: Option<ShardPlacement>,
    clocks: BTreeMap<Endpoint, HostClock>,
    last_id: u64,
    /// The keys that have messages.
    lanes: BTreeMap<Arc<str>, KeyLane>,
    /// The hosts that owe a response.
    hosts: BTreeMap<Endpoint, OwedResponses>,
    /// The keys whose batch was refused, or whose shard has no holder.
    stalled: BTreeSet<Arc<str>>,
    totals: LaneTotals,
    /// The time at which the stalled keys are tried again.
    retry_at: Option<Nanos>,
    review_at: Option<Nanos>,
    /// The last id at the time of the last review. Later requests are too young to be asked about.
    last_id_at_review: u64,
    /// True from [`SenderInput::Hurry`] on.
    is_shutdown_urgent: bool,
}

/// A message that a sender shall deliver.
#[derive(Debug)]
pub struct MessageToSend {
    /// The encoded message.
    pub body: Bytes,
    /// The [depth](Callers::depth) of a call. `None` if the message is no call.
    pub call_depth: Option<u8>,
    /// The time after which the message fails if it has not reached its actor.
    pub timeout: Duration,
}

/// An input of a [`ShardSender`].
#[derive(Debug)]
pub enum SenderInput {
    /// The holders of the shards have changed.
    Placed(ShardPlacement),
    /// The cluster refuses to name the holders. The waiting messages fail with [`DeliveryFailure::Expired`].
    Refused,
    /// A host has responded.
    Responses(Endpoint, Vec<Response>),
    /// The link to a node has ended, so frames may be lost.
    Disconnected(NodeId),
    /// The node is running out of time to shut down. From now on, the calls of handlers fail if no host takes them, so
    /// that these handlers can finish before they are killed.
    Hurry,
    /// The cluster has reached this version.
    Version(Version),
    /// The caller of the call with this key and this id has stopped waiting. The call still gets an outcome.
    Cancel(Arc<str>, u64),
    /// Time has passed.
    Tick,
}

/// An order of a [`ShardSender`] to its driver.
#[derive(Debug, PartialEq, Eq)]
pub enum SenderOrder {
    /// Send a request to a host.
    Send(Endpoint, Request),
    /// The call with this id has its reply.
    Replied(u64, Bytes),
    /// The message with this id, for this key, has failed.
    Failed(u64, Arc<str>, DeliveryFailure),
}

/// The responses that one host owes.
#[derive(Debug, Default)]
struct OwedResponses {
    batches: BTreeMap<u64, BatchInFlight>,
    calls: BTreeMap<u64, ActorCall>,
    /// The reviews since its last response. A count, unlike a time, stands still while this process is frozen.
    silent_reviews: u32,
    /// True if it has been silent for so long that its batches were given up.
    is_given_up: bool,
}

#[derive(Debug)]
struct BatchInFlight {
    key: Arc<str>,
    messages: Vec<Buffered>,
}

#[derive(Debug)]
struct ActorCall {
    key: Arc<str>,
    batch: u64,
    deadline: Nanos,
    is_cancelled: bool,
}

type SenderOrders = Vec<SenderOrder>;

impl ShardSender {
    /// Returns a sender whose message type has this version.
    #[must_use]
    pub fn new(version: u32) -> Self {
        Self { version, ..Self::default() }
    }

    /// Returns true if the buffers can take another message for this key, sent from this [depth](Callers::depth).
    #[must_use]
    pub fn has_room(&self, key: &str, depth: u8) -> bool {
        let (own, all) = (self.lanes.get(key).map_or(0, |lane| lane.bytes), self.totals.bytes);
        let capacity = if depth == 0 { CAPACITY } else { HANDLER_CAPACITY };
        // `all` includes `own`, so the key's bytes count twice. One key can therefore fill at most half of the
        // capacity. Even if the capacity is used up, a key with few messages may use its small reserve.
        own + all < capacity || (own < KEY_RESERVE && all < TOTAL_BYTES)
    }

    /// Returns true if messages for this key are buffered or unsettled.
    #[must_use]
    pub fn has_messages_for(&self, key: &str) -> bool {
        self.lanes.contains_key(key)
    }

    /// Returns the number of messages that are buffered or unsettled.
    #[must_use]
    pub fn messages(&self) -> usize {
        self.totals.messages
    }

    /// Returns the number of buffered or unsettled messages that are not calls.
    #[must_use]
    pub fn casts(&self) -> usize {
        let in_flight = self.hosts.values().flat_map(|owed| owed.batches.values()).flat_map(|it| &it.messages);
        in_flight.chain(self.lanes.values().flat_map(|lane| &lane.waiting)).filter(|it| !it.message.is_call).count()
    }

    /// Marks the present messages. A shutdown waits for those, and not for the messages that keep arriving.
    pub fn mark(&mut self) {
        (self.totals.mark, self.totals.marked_messages) = (self.last_id, self.totals.messages);
    }

    /// Returns true if a marked message is still buffered or unsettled.
    #[must_use]
    pub fn has_marked_messages(&self) -> bool {
        self.totals.marked_messages > 0
    }

    /// Returns true if the kind is known to have no host.
    #[must_use]
    pub fn has_no_host(&self) -> bool {
        self.placement.as_ref().is_some_and(ShardPlacement::is_empty)
    }

    /// Returns true if the sender has no placement yet, so that [`check_version`](Self::check_version) cannot tell
    /// anything. An urgent shutdown does not wait for one.
    #[must_use]
    pub fn awaits_placement(&self) -> bool {
        self.placement.is_none() && !self.is_shutdown_urgent
    }

    /// Checks that the hosts can read this sender's messages, as far as the placement tells.
    ///
    /// # Errors
    ///
    /// [`DeliveryFailure::OtherVersion`], with which the hosts would reject a message.
    pub fn check_version(&self) -> Result<(), DeliveryFailure> {
        let other =
            self.placement.as_ref().and_then(|placement| placement.version).filter(|host| *host != self.version);
        other.map_or(Ok(()), |host| Err(DeliveryFailure::OtherVersion { host }))
    }

    /// Accepts a message, and returns its id. The caller has checked [`has_room`](Self::has_room).
    pub fn submit(&mut self, now: Nanos, key: &Arc<str>, submission: MessageToSend, orders: &mut SenderOrders) -> u64 {
        let (id, MessageToSend { body, call_depth, timeout }) = (self.next_id(), submission);
        let (message, depth) = (Message { id, is_call: call_depth.is_some(), body }, call_depth.unwrap_or(0));
        let lane = self.lanes.entry(key.clone()).or_insert_with(|| KeyLane::new(key.clone()));
        lane.bytes += message.size();
        self.totals.bytes += message.size();
        self.totals.messages += 1;
        // The lane counts the calls that handlers have made (`nested_calls`), and notes since when they have waited
        // without progress. It derives the depth of its next batch from both.
        if depth > 0 {
            if lane.nested_calls.is_empty() {
                lane.nested_since = now;
            }
            *lane.nested_calls.entry(depth).or_default() += 1;
        }
        lane.waiting.push_back(Buffered { message, depth, deadline: now + timeout });
        self.review_at.get_or_insert(now + REVIEW);
        if !self.stalled.contains(key) {
            self.send_next_batch(now, key, orders);
        } else if depth > 0 {
            // A moving shard refuses ordinary messages, but may accept a batch with a handler's call. So try again.
            self.retry_at.get_or_insert(now + RETRY);
        }
        id
    }

    /// Handles one input.
    pub fn step(&mut self, now: Nanos, input: SenderInput, orders: &mut SenderOrders) {
        match input {
            SenderInput::Placed(placement) => {
                // A host that is missing from the new placement may have died, so ask it without waiting for a review.
                self.ask(|host| !placement.hosts.contains(host), self.last_id, orders);
                self.clocks.retain(|host, _| placement.hosts.contains(host));
                self.placement = Some(placement);
                self.retry_stalled(now, orders);
            }
            SenderInput::Refused => {
                self.placement = None;
                self.fail_waiting(&DeliveryFailure::Expired, |_, _| true, orders);
            }
            SenderInput::Responses(host, responses) => {
                responses.into_iter().for_each(|response| self.on_response(now, host, response, orders));
            }
            SenderInput::Disconnected(node) => self.ask(|host| host.node == node, self.last_id, orders),
            SenderInput::Hurry => self.is_shutdown_urgent = true,
            SenderInput::Version(version) => self.cluster_version = Some(version),
            SenderInput::Cancel(key, id) => self.cancel(&key, id, orders),
            SenderInput::Tick => {
                if self.retry_at.is_some_and(|at| at <= now) {
                    self.retry_stalled(now, orders);
                }
                if self.review_at.is_some_and(|at| at <= now) {
                    self.review(now, orders);
                }
            }
        }
    }

    /// Returns the time of the next [`SenderInput::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Nanos> {
        self.retry_at.into_iter().chain(self.review_at).min()
    }

    /// Sends the next batch for a key, if it has one and none is in flight.
    fn send_next_batch(&mut self, now: Nanos, key: &Arc<str>, orders: &mut SenderOrders) {
        if self.ask_to_vacate(key, orders) {
            return;
        }
        let Some(lane) = self.lanes.get_mut(key).filter(|lane| !lane.is_in_flight) else { return };
        if lane.waiting.is_empty() {
            self.lanes.remove(key);
            return;
        }

        // Find the host. While a shard moves, the depth of the batch decides whether its old host may get the batch.
        let (placement, depth) = (self.placement.as_ref(), lane.depth(now));
        let responds = |holder: &ShardOwner| self.hosts.get(&holder.host).is_none_or(|owed| !owed.is_given_up);
        let Some(ShardOwner { host, fence, .. }) = placement.and_then(|it| it.holder(key, depth)).filter(responds)
        else {
            self.stalled.insert(key.clone());
            return;
        };

        let messages = lane.take_batch(BATCH_LEN);

        // Record the responses that the host owes: one for the batch, and a reply for each call in it.
        let id = self.next_id();
        let (owed, mut timeouts) = (self.hosts.entry(host).or_default(), Vec::new());
        for call in messages.iter().filter(|it| it.message.is_call) {
            owed.calls.insert(
                call.message.id,
                ActorCall { key: key.clone(), batch: id, deadline: call.deadline, is_cancelled: false },
            );
            timeouts.push(call.deadline.since(now));
        }
        let copies = messages.iter().map(|it| it.message.clone()).collect();
        owed.batches.insert(id, BatchInFlight { key: key.clone(), messages });
        let batch = Batch { id, fence, version: self.version, key: key.clone(), messages: copies };
        orders.push(SenderOrder::Send(host, self.delivery(now, host, batch, Callers { depth, timeouts })));
    }

    fn on_response(&mut self, now: Nanos, host: Endpoint, response: Response, orders: &mut SenderOrders) {
        let Some(owed) = self.hosts.get_mut(&host) else { return };
        owed.silent_reviews = 0;
        // If the host was given up, its keys are stalled. It responds again, so retry them immediately.
        if mem::take(&mut owed.is_given_up) {
            self.retry_at.get_or_insert(now);
        }
        match response {
            // The actor has handled the whole batch.
            Response::Handled(id) => self.settle(now, (host, id), ALL_DONE, |_| None, orders),
            // The batch has not reached the actor, and may be sent again.
            Response::Retry(id) => self.settle(now, (host, id), NONE_DONE, |_| None, orders),
            // The host has taken the first `done` messages, and names those that have failed.
            Response::Settled { batch, done, failed, is_moving } => {
                // A shard that is moving counts as progress, which keeps the casts in the lane from expiring.
                let flight = owed.batches.get(&batch).filter(|_| is_moving);
                if let Some(lane) = flight.and_then(|flight| self.lanes.get_mut(&flight.key)) {
                    lane.progressed = Some(now);
                }
                let mut failed: BTreeMap<_, _> = failed.into_iter().collect_tree();
                self.settle(now, (host, batch), done as usize, |message| failed.remove(&message.id), orders);
            }
            Response::Vacated(id, grant) => self.on_vacated(now, host, id, grant, orders),
            Response::Clock(reading) => self.on_clock(now, host, reading),
            Response::Interrupted(_) | Response::Event { .. } | Response::Renewed { .. } | Response::Ended(_) => {}
            // The batch has not reached the actor, and must not be sent again, so all its messages fail.
            Response::Rejected(id, why) => self.settle(now, (host, id), ALL_DONE, |_| Some(why.clone()), orders),
            Response::Reply(id, outcome) => {
                if let Some(ActorCall { key, .. }) = owed.calls.remove(&id) {
                    orders.push(match outcome {
                        Ok(reply) => SenderOrder::Replied(id, reply),
                        Err(why) => SenderOrder::Failed(id, key, why),
                    });
                }
            }
            Response::Unknown { question, mut ids } => {
                // The host does not know these ids. But a call that it refused may have been sent again after we asked,
                // in a batch with a greater id than our question. Such a call is not given up.
                ids.retain(|id| owed.calls.get(id).is_none_or(|call| call.batch < question));
                self.give_up(now, host, ids, orders);
            }
        }
    }

    /// Ends batches and calls whose outcome will never be known.
    fn give_up(&mut self, now: Nanos, host: Endpoint, ids: Vec<u64>, orders: &mut SenderOrders) {
        for id in ids {
            let Some(owed) = self.hosts.get_mut(&host) else { return };
            if let Some(ActorCall { key, .. }) = owed.calls.remove(&id) {
                orders.push(SenderOrder::Failed(id, key, DeliveryFailure::Unknown));
            } else if is_on(Bug::RepeatsLostBatches) {
                self.settle(now, (host, id), NONE_DONE, |_| None, orders);
            } else {
                self.settle(now, (host, id), ALL_DONE, |_| Some(DeliveryFailure::Unknown), orders);
            }
        }
    }

    /// Ends a batch in flight. The first `done` messages have reached the actor, and the others go back to their lane.
    /// But a message for which `failure` returns a reason fails, whatever its position.
    fn settle(
        &mut self,
        now: Nanos,
        (host, batch): (Endpoint, u64),
        done: usize,
        mut failure: impl FnMut(&Message) -> Option<DeliveryFailure>,
        orders: &mut SenderOrders,
    ) {
        let Some(owed) = self.hosts.get_mut(&host) else { return };
        let Some(BatchInFlight { key, messages }) = owed.batches.remove(&batch) else { return };
        let lane = self.lanes.get_mut(&key).expect("a key with a batch in flight has a lane");

        // A request to vacate has no messages. If it ends here, it has not succeeded, and is repeated after a delay.
        let is_vacating = messages.is_empty();

        // Each message either returns to the lane, or leaves the buffers.
        let mut returned = Vec::new();
        for (position, buffered) in messages.into_iter().enumerate() {
            let (Message { id, is_call, .. }, why) = (&buffered.message, failure(&buffered.message));
            let has_reached_actor = position < done && why.is_none();
            // A cancelled call is not sent again.
            let is_cancelled = !has_reached_actor && owed.calls.get(id).is_some_and(|call| call.is_cancelled);
            let why = why.or(is_cancelled.then_some(DeliveryFailure::Expired));
            // Any other message must be sent again or reported as failed. If it is a call, the host owes no reply any
            // more, so it is removed from `owed.calls`. If it is missing there, its caller already has an outcome, and
            // must not get a second one.
            let needs_outcome = !has_reached_actor && (!is_call || owed.calls.remove(id).is_some());
            if needs_outcome && why.is_none() {
                returned.push(buffered);
                continue;
            }
            orders.extend(why.filter(|_| needs_outcome).map(|why| SenderOrder::Failed(*id, key.clone(), why)));
            lane.remove(&buffered, &mut self.totals);
            // Note the progress. It keeps waiting casts from expiring, and restarts the wait of the handlers' calls.
            if has_reached_actor || !is_call {
                (lane.progressed, lane.nested_since) = (Some(now), now);
            }
        }
        lane.is_in_flight = false;
        if returned.is_empty() && !is_vacating {
            return self.send_next_batch(now, &key, orders);
        }

        // Put the returned messages back at the front, in their order, and stall the key.
        returned.into_iter().rev().for_each(|message| lane.waiting.push_front(message));
        // Expire the returned messages here. While an actor cannot start, its messages are at the host nearly all the
        // time, and a review expires only those in the lane.
        if lane.waiting.front().is_some_and(|first| lane.has_expired(first, now)) {
            lane.fail_waiting(
                &DeliveryFailure::Expired,
                |lane, it| lane.has_expired(it, now),
                &mut self.totals,
                orders,
            );
        }
        self.stalled.insert(key);
        self.retry_at.get_or_insert(now + RETRY);
    }

    /// Tries again to send a batch for each stalled key. A key that still has no usable host stalls again.
    fn retry_stalled(&mut self, now: Nanos, orders: &mut SenderOrders) {
        self.retry_at = None;
        mem::take(&mut self.stalled).iter().for_each(|key| self.send_next_batch(now, key, orders));
    }

    /// Asks the selected hosts about their unanswered batches and calls, up to the batch id `last`. A host responds
    /// with the ids that it is not working on. A host that was given up is always asked, to see whether it is back.
    fn ask(&mut self, is_asked: impl Fn(&Endpoint) -> bool, last: u64, orders: &mut SenderOrders) {
        for (host, owed) in self.hosts.iter().filter(|(host, _)| is_asked(host)) {
            let open = owed.open(last);
            if !open.is_empty() || owed.is_given_up {
                self.last_id += 1;
                orders.push(SenderOrder::Send(*host, Request::Ask { id: self.last_id, open }));
            }
        }
    }

    /// Fails the messages that have waited too long, gives up on silent hosts, and asks the hosts about the remaining
    /// batches.
    fn review(&mut self, now: Nanos, orders: &mut SenderOrders) {
        self.expire_waiting(now, orders);

        // Forget the hosts that owe nothing. A host that was given up is remembered while it holds shards, so that it
        // gets no further batch.
        let holders = self.placement.as_ref().map(|placement| placement.hosts.clone()).unwrap_or_default();
        self.hosts.retain(|host, owed| {
            !owed.batches.is_empty() || !owed.calls.is_empty() || (owed.is_given_up && holders.contains(host))
        });

        // A host that was silent for too long loses all that was sent before the last review. At the other hosts, only
        // the overdue calls fail.
        for host in Vec::from_iter(self.hosts.keys().copied()) {
            let owed = self.hosts.get_mut(&host).expect("it was just listed");
            owed.silent_reviews = owed.silent_reviews.saturating_add(1);
            let limit = if holders.contains(&host) { SILENT_HOLDER } else { SILENT_FORMER_HOLDER };
            owed.is_given_up |= owed.silent_reviews > limit;
            let ids = if owed.is_given_up { owed.open(self.last_id_at_review) } else { owed.overdue_calls(now) };
            self.give_up(now, host, ids, orders);
        }

        self.repeat_cancels(orders);
        self.ask(|_| true, self.last_id_at_review, orders);
        self.last_id_at_review = self.last_id;
        self.review_at = (!self.lanes.is_empty() || !self.hosts.is_empty()).then(|| now + REVIEW);
    }

    /// Fails the buffered messages that have expired. In an urgent shutdown, it also fails the calls of handlers,
    /// unless their key has a batch in flight. The move of a shard counts as progress, so its casts wait longer.
    fn expire_waiting(&mut self, now: Nanos, orders: &mut SenderOrders) {
        let is_moving = |lane: &&mut KeyLane| self.placement.as_ref().is_some_and(|it| it.is_moving(&lane.key));
        self.lanes.values_mut().filter(is_moving).for_each(|lane| lane.progressed = Some(now));
        let why = if self.has_no_host() { DeliveryFailure::NoHost } else { DeliveryFailure::Expired };
        let is_shutdown_urgent = self.is_shutdown_urgent;
        let blocks_shutdown =
            |lane: &KeyLane, buffered: &Buffered| is_shutdown_urgent && buffered.depth > 0 && !lane.is_in_flight;
        self.fail_waiting(&why, |lane, it| lane.has_expired(it, now) || blocks_shutdown(lane, it), orders);
    }

    /// Fails the messages that match and are not in flight.
    fn fail_waiting(
        &mut self,
        why: &DeliveryFailure,
        matches: impl Fn(&KeyLane, &Buffered) -> bool,
        orders: &mut SenderOrders,
    ) {
        self.lanes.retain(|key, lane| {
            lane.fail_waiting(why, &matches, &mut self.totals, orders);
            let is_empty = lane.waiting.is_empty() && !lane.is_in_flight;
            if is_empty {
                self.stalled.remove(key);
            }
            !is_empty
        });
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl OwedResponses {
    /// Returns the ids of the batches up to `last` that are unsettled, and of their unanswered calls.
    fn open(&self, last: u64) -> Vec<u64> {
        let calls = self.calls.iter().filter(|(_, call)| call.batch <= last).map(|(id, _)| *id);
        self.batches.range(..=last).map(|(id, _)| *id).chain(calls).take(ASKED_MAX).collect()
    }

    /// Returns the calls whose deadline has passed. One in an unsettled batch stays, because it may be sent again.
    fn overdue_calls(&self, now: Nanos) -> Vec<u64> {
        let is_overdue = |call: &ActorCall| call.deadline <= now && !self.batches.contains_key(&call.batch);
        self.calls.iter().filter(|(_, call)| is_overdue(call)).map(|(id, _)| *id).collect()
    }
}

/// The values of `done` in `settle` for a batch that the host has taken as a whole, or not at all.
const ALL_DONE: usize = usize::MAX;
const NONE_DONE: usize = 0;

/// The capacity of the buffers, in bytes. A key may use no more than remains free, so one key takes at most half.
const CAPACITY: usize = 64 << 20;

/// The buffer space that a key may always use, in bytes, so that stuck keys do not block the others.
const KEY_RESERVE: usize = 64 << 10;

/// The size of all messages at which not even these reserves are available, in bytes.
const TOTAL_BYTES: usize = 2 * CAPACITY;

/// The capacity for the messages of handlers, in bytes. Other senders cannot fill it. Otherwise, handlers would wait
/// for space that only they can free.
const HANDLER_CAPACITY: usize = 3 * CAPACITY;

/// The most messages in a batch. The crash of a host loses them.
const BATCH_LEN: usize = 64;

/// The most ids in one request. The others follow when these have ended.
const ASKED_MAX: usize = 16_384;

/// The delay before a refused batch is sent again, unless the placement changes earlier.
const RETRY: Duration = Duration::from_millis(25);

/// The interval of the reviews.
const REVIEW: Duration = Duration::from_millis(250);

/// The reviews after which a silent host is given up: ten seconds while it holds shards, and one second otherwise.
const SILENT_HOLDER: u32 = 40;
const SILENT_FORMER_HOLDER: u32 = 4;
