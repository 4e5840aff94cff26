//! The sender of messages to the sharded actors of one kind.
//!
//! # Invariants
//!
//! * A key has at most one batch in flight.
//! * Every call ends with one [`SenderOrder::Replied`] or [`SenderOrder::Failed`].
//! * The buffered and unconfirmed messages take at most [`KEY_BYTES`] for one key, and [`TOTAL_BYTES`] in all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::message::{Batch, Endpoint, Failure, Message, OVERHEAD, Request, Response};
use crate::mutants::{Bug, is_on};
use crate::state::{ShardSet, shard_of};
use crate::types::{Fence, Nanos, NodeId, SessionId};

/// The sender. Its driver calls [`Sender::step`] with [`SenderInput::Tick`] at [`Sender::next_deadline`].
#[derive(Debug, Default)]
pub struct Sender {
    version: u32,
    placement: Option<Placement>,
    last_id: u64,
    /// The keys that have messages.
    lanes: BTreeMap<Arc<str>, Lane>,
    /// The hosts that owe a response.
    hosts: BTreeMap<Endpoint, Debts>,
    /// The keys whose batch was refused, or whose shard has no holder.
    stalled: BTreeSet<Arc<str>>,
    bytes: usize,
    retry_at: Option<Nanos>,
    review_at: Option<Nanos>,
    /// The last id at the time of the last review. Later requests are too young to be asked about.
    reviewed: u64,
}

/// The holders of the shards, as a sender knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The holder of each shard. `None` while the shard is moving. Empty if the kind has no host.
    holders: Vec<Option<Holder>>,
    /// All hosts that have a shard, including those that are giving it up.
    hosts: BTreeSet<Endpoint>,
}

/// The holder of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Holder {
    host: Endpoint,
    fence: Fence,
}

/// An input of a [`Sender`].
#[derive(Debug)]
pub enum SenderInput {
    /// The holders of the shards have changed.
    Placed(Placement),
    /// A host has responded.
    Responses(Endpoint, Vec<Response>),
    /// The link to a node has ended, so frames may be lost.
    Disconnected(NodeId),
    /// Time has passed.
    Tick,
}

/// An order of a [`Sender`] to its driver.
#[derive(Debug, PartialEq, Eq)]
pub enum SenderOrder {
    /// Send a request to a host.
    Send(Endpoint, Request),
    /// The call with this id has its reply.
    Replied(u64, Bytes),
    /// The message with this id has failed.
    Failed(u64, Failure),
}

/// The messages for one key.
#[derive(Debug)]
struct Lane {
    waiting: VecDeque<Buffered>,
    is_in_flight: bool,
    /// The size of the waiting messages and of those in flight.
    bytes: usize,
    /// The number of messages in the next batch. It follows the speed of the actor.
    batch_len: usize,
    /// The time at which its last batch ended.
    landed: Option<Nanos>,
}

#[derive(Debug)]
struct Buffered {
    message: Message,
    deadline: Nanos,
}

/// The responses that one host owes.
#[derive(Debug, Default)]
struct Debts {
    batches: BTreeMap<u64, Flight>,
    calls: BTreeMap<u64, Call>,
    /// The reviews since its last response. A count, unlike a time, stands still while this process is frozen.
    silent_reviews: u32,
}

#[derive(Debug)]
struct Flight {
    key: Arc<str>,
    messages: Vec<Buffered>,
    sent: Nanos,
}

#[derive(Debug)]
struct Call {
    batch: u64,
    deadline: Nanos,
}

type Orders = Vec<SenderOrder>;

impl Sender {
    /// Returns a sender whose message type has this version.
    #[must_use]
    pub fn new(version: u32) -> Self {
        Self { version, ..Self::default() }
    }

    /// Returns true if the buffers can take another message for this key.
    #[must_use]
    pub fn has_room(&self, key: &str) -> bool {
        self.bytes < TOTAL_BYTES && self.lanes.get(key).is_none_or(|lane| lane.bytes < KEY_BYTES)
    }

    /// Returns true if messages for this key, or for any key, are buffered or unconfirmed.
    #[must_use]
    pub fn has_messages(&self, key: Option<&str>) -> bool {
        key.map_or(!self.lanes.is_empty(), |key| self.lanes.contains_key(key))
    }

    /// Returns true if the kind is known to have no host.
    #[must_use]
    pub fn has_no_host(&self) -> bool {
        self.placement.as_ref().is_some_and(|placement| placement.holders.is_empty())
    }

    /// Accepts a message, and returns its id. The caller has checked [`has_room`](Self::has_room).
    pub fn submit(
        &mut self,
        now: Nanos,
        key: &Arc<str>,
        (body, is_call): (Bytes, bool),
        timeout: Duration,
        orders: &mut Orders,
    ) -> u64 {
        let id = self.next_id();
        let message = Message { id, is_call, body };
        let new =
            || Lane { waiting: VecDeque::new(), is_in_flight: false, bytes: 0, batch_len: BATCH_FIRST, landed: None };
        let lane = self.lanes.entry(key.clone()).or_insert_with(new);
        lane.bytes += message.size();
        self.bytes += message.size();
        lane.waiting.push_back(Buffered { message, deadline: now + timeout });
        self.review_at.get_or_insert(now + REVIEW);
        if !self.stalled.contains(key) {
            self.advance(now, key, orders);
        }
        id
    }

    /// Handles one input.
    pub fn step(&mut self, now: Nanos, input: SenderInput, orders: &mut Orders) {
        match input {
            SenderInput::Placed(placement) => {
                self.ask(|host| !placement.hosts.contains(host), self.last_id, orders);
                self.placement = Some(placement);
                self.retry(now, orders);
            }
            SenderInput::Responses(host, responses) => {
                responses.into_iter().for_each(|response| self.on_response(now, host, response, orders));
            }
            SenderInput::Disconnected(node) => self.ask(|host| host.node == node, self.last_id, orders),
            SenderInput::Tick => {
                if self.retry_at.is_some_and(|at| at <= now) {
                    self.retry(now, orders);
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
    fn advance(&mut self, now: Nanos, key: &Arc<str>, orders: &mut Orders) {
        let Some(lane) = self.lanes.get_mut(key).filter(|lane| !lane.is_in_flight) else { return };
        if lane.waiting.is_empty() {
            self.lanes.remove(key);
            return;
        }
        let Some(Holder { host, fence }) = self.placement.as_ref().and_then(|placement| placement.holder(key)) else {
            self.stalled.insert(key.clone());
            return;
        };
        let messages = lane.take_batch();
        let id = self.next_id();
        let debts = self.hosts.entry(host).or_default();
        for call in messages.iter().filter(|it| it.message.is_call) {
            debts.calls.insert(call.message.id, Call { batch: id, deadline: call.deadline });
        }
        let copies = messages.iter().map(|it| it.message.clone()).collect();
        debts.batches.insert(id, Flight { key: key.clone(), messages, sent: now });
        let batch = Batch { id, fence, version: self.version, key: key.clone(), messages: copies };
        orders.push(SenderOrder::Send(host, Request::Deliver(batch)));
    }

    fn on_response(&mut self, now: Nanos, host: Endpoint, response: Response, orders: &mut Orders) {
        let Some(debts) = self.hosts.get_mut(&host) else { return };
        debts.silent_reviews = 0;
        match response {
            Response::Handled(id) => {
                if let Some(flight) = debts.batches.remove(&id) {
                    self.land(now, flight, orders);
                }
            }
            Response::Interrupted(id) => {
                if let Some(flight) = debts.batches.remove(&id) {
                    let casts = flight.messages.iter().filter(|it| !it.message.is_call);
                    orders.extend(casts.map(|cast| SenderOrder::Failed(cast.message.id, Failure::Unknown)));
                    // An actor that keeps failing should take as few messages with it as possible.
                    self.lanes.entry(flight.key.clone()).and_modify(|lane| lane.batch_len = 0);
                    self.land(now, flight, orders);
                }
            }
            Response::Retry(id) => {
                if let Some(flight) = debts.withdraw(id) {
                    self.put_back(now, flight);
                }
            }
            Response::Rejected(id, why) => self.fail(now, host, id, &why, orders),
            Response::Reply(id, outcome) => {
                if debts.calls.remove(&id).is_some() {
                    orders.push(match outcome {
                        Ok(reply) => SenderOrder::Replied(id, reply),
                        Err(why) => SenderOrder::Failed(id, why),
                    });
                }
            }
            Response::Unknown { question, mut ids } => {
                // A call that was refused may have been sent again since the question.
                ids.retain(|id| debts.calls.get(id).is_none_or(|call| call.batch < question));
                self.give_up(now, host, ids, orders);
            }
        }
    }

    /// Ends batches and calls whose outcome will never be known.
    fn give_up(&mut self, now: Nanos, host: Endpoint, ids: Vec<u64>, orders: &mut Orders) {
        for id in ids {
            let Some(debts) = self.hosts.get_mut(&host) else { return };
            if debts.calls.remove(&id).is_some() {
                orders.push(SenderOrder::Failed(id, Failure::Unknown));
            } else if !is_on(Bug::RepeatsLostBatches) {
                self.fail(now, host, id, &Failure::Unknown, orders);
            } else if let Some(flight) = debts.withdraw(id) {
                self.put_back(now, flight);
            }
        }
    }

    /// Fails the messages of a batch in flight, except for the calls that have ended already.
    fn fail(&mut self, now: Nanos, host: Endpoint, batch: u64, why: &Failure, orders: &mut Orders) {
        let Some(debts) = self.hosts.get_mut(&host) else { return };
        let Some(flight) = debts.batches.remove(&batch) else { return };
        for Buffered { message, .. } in &flight.messages {
            if !message.is_call || debts.calls.remove(&message.id).is_some() {
                orders.push(SenderOrder::Failed(message.id, why.clone()));
            }
        }
        self.land(now, flight, orders);
    }

    /// Frees the space of a batch that is not in flight any more, and sends the next one.
    fn land(&mut self, now: Nanos, Flight { key, messages, sent }: Flight, orders: &mut Orders) {
        let lane = self.lanes.get_mut(&key).expect("a key with a batch in flight has a lane");
        let size: usize = messages.iter().map(|it| it.message.size()).sum();
        let batch_len = if now.since(sent) < BATCH_TIME { lane.batch_len * 2 } else { messages.len() / 2 };
        (lane.is_in_flight, lane.batch_len, lane.landed) = (false, batch_len.clamp(1, BATCH_MAX), Some(now));
        lane.bytes -= size;
        self.bytes -= size;
        self.advance(now, &key, orders);
    }

    /// Returns a refused batch to the front of its lane.
    fn put_back(&mut self, now: Nanos, Flight { key, messages, .. }: Flight) {
        let lane = self.lanes.get_mut(&key).expect("a key with a batch in flight has a lane");
        lane.is_in_flight = false;
        messages.into_iter().rev().for_each(|message| lane.waiting.push_front(message));
        self.stalled.insert(key);
        self.retry_at.get_or_insert(now + RETRY);
    }

    fn retry(&mut self, now: Nanos, orders: &mut Orders) {
        self.retry_at = None;
        mem::take(&mut self.stalled).iter().for_each(|key| self.advance(now, key, orders));
    }

    /// Asks these hosts about all that was sent to them up to the id `last`.
    fn ask(&mut self, is_asked: impl Fn(&Endpoint) -> bool, last: u64, orders: &mut Orders) {
        for (host, debts) in self.hosts.iter().filter(|(host, _)| is_asked(host)) {
            let open = debts.open(last);
            if !open.is_empty() {
                self.last_id += 1;
                orders.push(SenderOrder::Send(*host, Request::Ask { id: self.last_id, open }));
            }
        }
    }

    /// Ends what has waited too long, and asks about the rest.
    fn review(&mut self, now: Nanos, orders: &mut Orders) {
        self.expire_waiting(now, orders);
        self.hosts.retain(|_, debts| !debts.batches.is_empty() || !debts.calls.is_empty());
        for host in Vec::from_iter(self.hosts.keys().copied()) {
            let has_shards = self.placement.as_ref().is_some_and(|placement| placement.hosts.contains(&host));
            let debts = self.hosts.get_mut(&host).expect("it was just listed");
            debts.silent_reviews += 1;
            let is_silent = debts.silent_reviews > if has_shards { SILENT_HOLDER } else { SILENT_FORMER_HOLDER };
            let ids = if is_silent { debts.open(self.reviewed) } else { debts.overdue_calls(now) };
            self.give_up(now, host, ids, orders);
        }
        self.ask(|_| true, self.reviewed, orders);
        self.reviewed = self.last_id;
        self.review_at = (!self.lanes.is_empty() || !self.hosts.is_empty()).then(|| now + REVIEW);
    }

    fn expire_waiting(&mut self, now: Nanos, orders: &mut Orders) {
        let why = if self.has_no_host() { Failure::NoHost } else { Failure::Expired };
        self.lanes.retain(|key, lane| {
            let is_moving = lane.is_in_flight || lane.landed.is_some_and(|at| now.since(at) < CAST_TIMEOUT);
            lane.waiting.retain(|Buffered { message, deadline }| {
                let has_expired = *deadline <= now && (message.is_call || !is_moving);
                if has_expired {
                    lane.bytes -= message.size();
                    self.bytes -= message.size();
                    orders.push(SenderOrder::Failed(message.id, why.clone()));
                }
                !has_expired
            });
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

impl Placement {
    /// Returns the placement in a set of shards. `host_of` returns the address of a member, if it has one.
    #[must_use]
    pub fn of(set: &ShardSet, host_of: impl Fn(SessionId) -> Option<Endpoint>) -> Self {
        let mut placement = Self { holders: vec![None; set.count as usize], hosts: BTreeSet::new() };
        for (member, grant) in set.grants() {
            let Some(host) = host_of(member.session) else { continue };
            placement.hosts.insert(host);
            if let Some(holder) = placement.holders.get_mut(grant.shard as usize).filter(|_| !grant.is_revoked) {
                *holder = Some(Holder { host, fence: grant.fence });
            }
        }
        placement
    }

    fn holder(&self, key: &str) -> Option<Holder> {
        *self.holders.get(shard_of(key.as_bytes(), self.holders.len() as u32) as usize)?
    }
}

impl Lane {
    fn take_batch(&mut self) -> Vec<Buffered> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < self.batch_len
            && bytes < BATCH_BYTES
            && let Some(next) = self.waiting.pop_front()
        {
            bytes += next.message.size();
            batch.push(next);
        }
        self.is_in_flight = true;
        batch
    }
}

impl Debts {
    /// Returns the ids of the batches up to `last` that are unconfirmed, and of their unanswered calls.
    fn open(&self, last: u64) -> Vec<u64> {
        let calls = self.calls.iter().filter(|(_, call)| call.batch <= last).map(|(id, _)| *id);
        self.batches.range(..=last).map(|(id, _)| *id).chain(calls).take(ASKED_MAX).collect()
    }

    /// Returns the calls whose deadline has passed. One in an unconfirmed batch stays, because it may be sent again.
    fn overdue_calls(&self, now: Nanos) -> Vec<u64> {
        let is_overdue = |call: &Call| call.deadline <= now && !self.batches.contains_key(&call.batch);
        self.calls.iter().filter(|(_, call)| is_overdue(call)).map(|(id, _)| *id).collect()
    }

    /// Takes back a batch that has not reached its actor.
    fn withdraw(&mut self, batch: u64) -> Option<Flight> {
        let flight = self.batches.remove(&batch)?;
        for Buffered { message, .. } in &flight.messages {
            self.calls.remove(&message.id);
        }
        Some(flight)
    }
}

/// The time for which a message without a caller waits for an actor that makes no progress. Behind a backlog that is
/// being handled, it waits without a limit.
pub const CAST_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of the messages for one key from which on the sender takes no more, in bytes.
const KEY_BYTES: usize = 32 << 20;

/// The same limit for all keys together.
const TOTAL_BYTES: usize = 64 << 20;

/// The number of messages in the first batch for a key, and in the longest one.
const BATCH_FIRST: usize = 8;
const BATCH_MAX: usize = 256;

/// The size from which on a batch takes no further message, in bytes.
const BATCH_BYTES: usize = BATCH_MAX * OVERHEAD * 2;

/// The time that an actor should take for a batch. A move of its shard waits for the batch, and a crash loses it.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// The most ids in one question. The others follow when these have ended.
const ASKED_MAX: usize = 16_384;

/// The delay before a refused batch is sent again, unless the placement changes earlier.
const RETRY: Duration = Duration::from_millis(25);

/// The interval of the reviews.
const REVIEW: Duration = Duration::from_millis(250);

/// The reviews after which a silent host is given up: ten seconds while it holds shards, and else one.
const SILENT_HOLDER: u32 = 40;
const SILENT_FORMER_HOLDER: u32 = 4;
