//! The host of the sharded actors of one kind, for the life of one session.
//!
//! The host receives messages, and tells its driver, through *orders*, which actors to start, feed and stop. This file
//! handles the shards and the admission of messages. `actor` decides what happens to each key. Suppose that the key
//! `cart-7` belongs to shard 3:
//!
//! 1. The cluster grants shard 3 to this session. `on_holding` finds the grant in the session's *holding*, the list of
//!    all its grants. A grant is identified by its `Fence`.
//! 2. A batch of messages for `cart-7` arrives. `on_batch` checks it with `admit`, and queues it at the key's actor.
//!    The batch is *unsettled* until its sender has been told what became of its messages.
//! 3. Every such change of an actor goes through `update`. It lets the actor take its next step, for example to start
//!    an *instance*, which is one run of the actor.
//! 4. The cluster wants to move the shard. `revoke` stops its actors, and *hands it over*, so that the next host gets a
//!    grant immediately. `on_vacate` tells the senders which keys may start there. The shard is released when its last
//!    key has gone. Without a next host, it accepts only calls that running handlers may be waiting for. It recognises
//!    them by their *depth*, the number of handlers that wait for a call.
//!
//! Each instance gets a fencing token from its shard. The token is *spent* when an instance that had it has failed,
//! because the successor needs a greater one. The host then asks the cluster for the next token of the shard's grant,
//! and starts no instance in that shard until the token arrives. The running instances keep their tokens, which stay
//! valid as long as the grant.
//!
//! The host *quiesces* before its node shuts down: it lets the running handlers finish, and returns all other work to
//! the other nodes. Working off their batches could take minutes, because each nested call waits behind the messages
//! that pile up at its sender meanwhile.
//!
//! # Invariants
//!
//! * An instance starts only under a grant that the host has not released, and only when the key's previous instance
//!   has ended.
//! * An instance that has not stopped within the stop timeout is killed, so no actor holds up its shard forever.
//! * The unsettled batches take at most [`ACTOR_BYTES`] for one actor, and for all actors [`TOTAL_BYTES`] plus twice
//!   `RESERVE_BYTES`.

mod actor;
mod feeds;
mod queue;
mod responses;
mod shard;
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use self::actor::{HostContext, HostedActor};
use self::feeds::Feeds;
use self::queue::{Arrival, QueuedBatch, is_in_doubt};
use self::responses::{REVIEW, Responses};
use self::shard::HostedShard;
pub use self::types::*;
use super::message::{Batch, Callers, DeliveryFailure, Endpoint, Request, Response};
use crate::hosting::{GrantEvent, Grants};
use crate::mutants::{Bug, is_on};
use crate::sorting::CollectTree as _;
use crate::types::{Fence, Nanos, NodeId};
use tenure_state::{Holding, shard_of};

/// The host. Its driver passes all waiting inputs to [`ShardHost::step`], and then takes all orders. When the session
/// ends, the driver kills the actors, passes [`ShardHostInput::Abort`] and drops the host.
#[derive(Debug)]
pub struct ShardHost {
    settings: HostSettings,
    /// The grants in the latest holding.
    known_grants: Grants,
    shards: BTreeMap<Fence, HostedShard>,
    actors: BTreeMap<Arc<str>, HostedActor>,
    /// The keys without an instance. They wait for a new fencing token, or for the end of the pause after a failed
    /// start.
    waiting: BTreeSet<Arc<str>>,
    responses: Responses,
    feeds: Feeds,
    /// The id of this node, between [`ShardHostInput::Quiesce`] and [`ShardHostInput::Reopen`].
    quiescing_node: Option<NodeId>,
    /// True once the host gives up all its shards, including those that it is granted later.
    is_closed: bool,
    /// True once the actors are being killed. The host forgets them, although they may not have ended yet.
    is_aborted: bool,
    /// The size of all unsettled batches.
    bytes: usize,
    /// The time of the next *sweep*, the periodic search for actors that are idle, stuck or too slow to stop.
    sweep_at: Nanos,
    /// The time at which the `waiting` keys are tried again.
    retry_at: Option<Nanos>,
    /// The time of the next search for silent senders and subscribers, while there are any.
    review_at: Option<Nanos>,
    /// The time at which the latest events are sent.
    events_at: Option<Nanos>,
    /// One of the actors that made no progress at the last sweep.
    trouble: Option<(Arc<str>, Trouble)>,
    orders: Vec<ShardHostOrder>,
    /// The grants that the next order releases.
    released: Vec<Fence>,
}

impl ShardHost {
    /// Returns a host without shards.
    #[must_use]
    pub fn new(settings: HostSettings, now: Nanos) -> Self {
        Self {
            settings,
            known_grants: Grants::default(),
            shards: BTreeMap::new(),
            actors: BTreeMap::new(),
            waiting: BTreeSet::new(),
            responses: Responses::default(),
            feeds: Feeds::default(),
            quiescing_node: None,
            is_closed: false,
            is_aborted: false,
            bytes: 0,
            sweep_at: now,
            retry_at: None,
            review_at: None,
            events_at: None,
            trouble: None,
            orders: Vec::new(),
            released: Vec::new(),
        }
    }

    /// Handles one input.
    pub fn step(&mut self, now: Nanos, input: ShardHostInput) {
        match input {
            ShardHostInput::Holding(holding) => self.on_holding(now, &holding),
            ShardHostInput::Token { grant, token } => self.on_token(now, grant, token),
            ShardHostInput::Quiesce(node) => {
                self.quiescing_node = Some(node);
                self.update_all(now, |_, _| {});
            }
            ShardHostInput::Reopen => self.quiescing_node = None,
            ShardHostInput::Close => self.close(now),
            ShardHostInput::Abort => {
                (self.is_closed, self.is_aborted) = (true, true);
                self.feeds.end_all(&mut self.responses);
                self.shards.values_mut().for_each(|shard| shard.revoked_at = shard.revoked_at.or(Some(now)));
                self.update_all(now, HostedActor::abort);
            }
            ShardHostInput::Request(from, Request::Deliver(batch)) => {
                self.responses.send(from, Response::Retry(batch.id))
            }
            ShardHostInput::Request(from, Request::DeliverWith(batch, callers)) => {
                self.on_batch(now, from, batch, callers, Arrival::Messages(Duration::ZERO));
            }
            ShardHostInput::Request(from, Request::DeliverTimed(batch, callers, left_after)) => {
                self.on_timed_batch(now, from, batch, callers, left_after);
            }
            ShardHostInput::Request(from, Request::Subscribe(batch, callers)) => {
                self.on_batch(now, from, batch, callers, Arrival::Subscriptions);
            }
            ShardHostInput::Request(from, Request::Renew { id, feeds }) => {
                self.feeds.renew((from, id), feeds, &mut self.responses, &mut self.orders);
            }
            ShardHostInput::Request(from, Request::Cancel { id, calls }) => {
                self.responses.cancel(from, &calls, &mut self.orders);
                self.on_question(now, from, id, calls);
            }
            ShardHostInput::Request(from, Request::Ask { id, open }) => self.on_question(now, from, id, open),
            ShardHostInput::Request(from, Request::Vacate { id, grant, key }) => {
                self.on_vacate(now, from, id, grant, &key)
            }
            ShardHostInput::Started(key) => self.update(now, &key, HostedActor::on_started),
            ShardHostInput::Finished(key, outcome) => {
                self.update(now, &key, |actor, cx| actor.on_finished(outcome, cx))
            }
            ShardHostInput::Replied(from, id, outcome) => {
                let Some(key) = self.responses.close(from, id) else { return };
                self.actors.entry(key).and_modify(|actor| actor.last_used = now);
                self.responses.reply(from, id, outcome);
            }
            ShardHostInput::Stopped(key, end) => {
                self.feeds.end(&key, &mut self.responses);
                self.update(now, &key, |actor, cx| actor.on_stopped(end, cx));
            }
            ShardHostInput::Published(key, event) => {
                self.feeds.publish(&key, event.as_ref(), &mut self.responses);
                self.events_at.get_or_insert(now + EVENT_DELAY);
            }
            ShardHostInput::Tick => {
                if self.events_at.take_if(|at| *at <= now).is_some() {
                    self.responses.release_held();
                }
                if self.review_at.is_some_and(|at| at <= now) {
                    self.responses.review(&mut self.orders);
                    self.feeds.review(&mut self.orders);
                    self.review_at = (self.owes_responses() || !self.feeds.is_empty()).then(|| now + REVIEW);
                }
                if self.retry_at.is_some_and(|at| at <= now) {
                    self.start_waiting(now);
                }
                if self.sweep_at <= now {
                    self.sweep(now);
                }
            }
        }
    }

    /// Returns the orders that follow from the inputs so far.
    pub fn take_orders(&mut self) -> Vec<ShardHostOrder> {
        self.responses.flush(&mut self.orders);
        if !self.released.is_empty() {
            self.orders.push(ShardHostOrder::Release(mem::take(&mut self.released)));
        }
        mem::take(&mut self.orders)
    }

    /// Returns the time of the next [`ShardHostInput::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        [self.retry_at, self.review_at, self.events_at].into_iter().flatten().fold(self.sweep_at, Nanos::min)
    }

    /// Returns the number of keys that have an instance, or wait for one.
    #[must_use]
    pub fn actors(&self) -> usize {
        self.actors.len()
    }

    /// Returns true if the actor with this key has to stop, because it moves to another host.
    #[must_use]
    pub fn is_moving(&self, key: &str) -> bool {
        self.actors.get(key).is_some_and(|actor| self.shards[&actor.grant].revoked_at.is_some())
    }

    /// Returns true if a sender waits for a response.
    #[must_use]
    pub fn owes_responses(&self) -> bool {
        self.responses.any_is_open()
    }

    /// Returns true if the host has no batch left of the sort that it refuses after `ShardHostInput::Quiesce`: a batch
    /// from another node for which no handler waits.
    #[must_use]
    pub fn has_quiesced(&self) -> bool {
        let mut batches = self.actors.values().flat_map(HostedActor::batches);
        !batches.any(|batch| is_new_work(self.quiescing_node, batch.from, batch.depth))
    }

    /// Returns one of the actors that make no progress.
    #[must_use]
    pub fn trouble(&self) -> Option<&(Arc<str>, Trouble)> {
        self.trouble.as_ref()
    }

    fn on_holding(&mut self, now: Nanos, holding: &Holding) {
        let mut revoked = BTreeSet::new();
        for event in self.known_grants.update(holding) {
            match event {
                GrantEvent::Granted(grant) => {
                    self.shards.insert(grant.fence, HostedShard::new(grant.shard, grant.fence));
                    revoked.extend(self.is_closed.then_some(grant.fence));
                }
                // A grant ends without its release if another client releases it in the name of this session.
                GrantEvent::Revoked(grant) | GrantEvent::Ended(grant) => revoked.extend([grant.fence]),
            }
        }
        self.revoke(now, &revoked);
    }

    fn on_token(&mut self, now: Nanos, grant: Fence, token: Fence) {
        let Some(shard) = self.shards.get_mut(&grant) else { return };
        (shard.token, shard.is_token_spent) = (token, false);
        self.start_waiting(now);
    }

    fn close(&mut self, now: Nanos) {
        self.is_closed = true;
        self.revoke(now, &self.shards.keys().copied().collect_tree());
    }

    /// Begins to give up these shards. Each is released as soon as it has no keys left.
    fn revoke(&mut self, now: Nanos, grants: &BTreeSet<Fence>) {
        if grants.is_empty() {
            return;
        }
        for (_, shard) in self.shards.iter_mut().filter(|(grant, _)| grants.contains(grant)) {
            shard.revoked_at.get_or_insert(now);
        }
        let keys = self.actors.iter().filter(|(_, actor)| grants.contains(&actor.grant)).map(|(key, _)| key.clone());
        // Even without a change, `update` lets each actor react to the revocation.
        Vec::from_iter(keys).iter().for_each(|key| self.update(now, key, |_, _| {}));
        grants.iter().for_each(|grant| self.release_if_empty(*grant));
        let occupied = Vec::from_iter(grants.iter().copied().filter(|grant| self.shards.contains_key(grant)));
        if !occupied.is_empty() && !self.is_closed && !is_on(Bug::MovesWholeShards) {
            self.orders.push(ShardHostOrder::HandOver(occupied));
        }
    }

    /// Tells a sender whether a key may start at the later holder of its shard. The shard starts no further instance.
    fn on_vacate(&mut self, now: Nanos, from: Endpoint, id: u64, grant: Fence, key: &Arc<str>) {
        self.shards.entry(grant).and_modify(|shard| shard.has_successor = true);
        // A key that only waits for an instance returns its batches, and is forgotten.
        self.update(now, key, |_, _| {});
        let may_run = self.is_aborted || self.actors.get(key).is_some_and(|actor| actor.grant == grant);
        self.responses.send(from, if may_run { Response::Retry(id) } else { Response::Vacated(id, grant) });
    }

    fn release_if_empty(&mut self, grant: Fence) {
        let Some(shard) = self.shards.get(&grant).filter(|shard| shard.revoked_at.is_some()) else { return };
        if shard.keys == 0 {
            self.shards.remove(&grant);
            self.released.push(grant);
        } else if is_on(Bug::ReleasesRunningActors) {
            self.released.push(grant);
        }
    }

    /// Handles a batch that has left its sender after this host's clock showed `left_after`.
    fn on_timed_batch(&mut self, now: Nanos, from: Endpoint, batch: Batch, callers: Callers, left_after: Duration) {
        let clock = now.since(Nanos(0));
        let travel = if is_on(Bug::BeginsLateCalls) { Duration::ZERO } else { clock.saturating_sub(left_after) };
        // The sender gets a new reading long before the age of its last one puts calls in doubt.
        let needs_reading = callers.timeouts.iter().any(|timeout| *timeout / 8 < travel);
        let first_timeout = callers.timeouts.first().filter(|_| batch.messages.first().is_some_and(|it| it.is_call));
        if first_timeout.is_some_and(|timeout| is_in_doubt(*timeout, travel)) {
            self.responses.send(from, Response::Retry(batch.id));
        } else {
            self.responses.note_v12(from);
            self.on_batch(now, from, batch, callers, Arrival::Messages(travel));
        }
        if needs_reading {
            self.responses.send(from, Response::Clock(clock));
        }
    }

    /// Queues a batch, or refuses it. `callers` has the depth and the timeouts of the calls that wait for it.
    fn on_batch(&mut self, now: Nanos, from: Endpoint, batch: Batch, callers: Callers, arrival: Arrival) {
        self.review_at.get_or_insert(now + REVIEW);
        // A batch must not run if a later request has overtaken it, because its sender may have given it up and sent
        // later messages. If the sender still wants the batch, the refusal makes it send the batch again.
        let is_overtaken = !self.responses.note_request(now, from, batch.id);
        let depth = callers.depth;
        match if is_overtaken { Err(Response::Retry(batch.id)) } else { self.admit(now, from, &batch, depth) } {
            Ok(()) => {
                let (key, batch) = (batch.key.clone(), QueuedBatch::new(now, from, batch, callers, arrival));
                self.update(now, &key, |actor, cx| actor.enqueue(batch, cx));
            }
            Err(refusal) => self.responses.send(from, refusal),
        }
    }

    /// Makes sure that the host knows the key of a batch and has buffer space for the batch, or returns the refusal.
    fn admit(&mut self, now: Nanos, from: Endpoint, batch: &Batch, depth: u8) -> Result<(), Response> {
        let HostSettings { shards, version, max_actors, .. } = self.settings;
        let number = shard_of(batch.key.as_bytes(), shards);
        // `update` would return new work too, but the checks below could reject it first, although another host may
        // soon take it.
        let may_accept = self.has_room_for(batch) && !is_refused(self.quiescing_node, from, depth);

        // The sender must have named a grant of this host for the key's shard. If that shard is revoked, `takes` also
        // requires the batch to be deeper than one of the shard's running handlers, because only then can such a
        // handler be waiting for it. `None` leaves no handler out of that comparison. A refused sender tries again.
        let shard =
            self.shards.get_mut(&batch.fence).filter(|shard| shard.number == number && shard.takes(depth, None));
        let shard = shard.filter(|_| may_accept).ok_or(Response::Retry(batch.id))?;
        if batch.version != version {
            return Err(Response::Rejected(batch.id, DeliveryFailure::OtherVersion { host: version }));
        }

        match self.actors.get(&batch.key) {
            // A known key must run under the same grant, have buffer space, and hold no other batch of this sender.
            Some(actor) if actor.grant == batch.fence && actor.bytes < ACTOR_BYTES && !actor.has_batch_of(from) => {
                Ok(())
            }
            Some(_) => Err(Response::Retry(batch.id)),
            None if self.actors.len() >= max_actors => {
                Err(Response::Rejected(batch.id, DeliveryFailure::TooManyActors { limit: max_actors as u64 }))
            }
            None => {
                shard.keys += 1;
                self.actors.insert(batch.key.clone(), HostedActor::new(now, batch.fence));
                Ok(())
            }
        }
    }

    /// Returns true if the batch fits into the buffer. Actors that hang can fill `TOTAL_BYTES`. So that they do not
    /// block the other keys, a key without unsettled batches may exceed that limit by one reserve, or by two reserves
    /// if its batch is small.
    fn has_room_for(&self, batch: &Batch) -> bool {
        let has_no_backlog = || self.actors.get(&batch.key).is_none_or(|actor| actor.bytes == 0);
        let reserves = || if batch.size() <= SMALL_BATCH_BYTES { 2 } else { 1 };
        self.bytes < TOTAL_BYTES || (has_no_backlog() && self.bytes < TOTAL_BYTES + reserves() * RESERVE_BYTES)
    }

    /// Tells a sender which of its batches and calls the host does not know. A waiting sender asks four times per
    /// second, so expired calls need no timer.
    fn on_question(&mut self, now: Nanos, from: Endpoint, question: u64, mut ids: Vec<u64>) {
        // From now on, an older batch of this sender counts as overtaken, so a batch that is reported as unknown cannot
        // run later.
        self.responses.note_request(now, from, question);
        // `key_of` finds the actor of an id that the host still has to respond to. All other ids are unknown.
        let keys = ids.iter().filter_map(|id| self.responses.key_of(from, *id)).cloned().collect_tree::<BTreeSet<_>>();
        ids.retain(|id| self.responses.key_of(from, *id).is_none());
        self.responses.send(from, Response::Unknown { question, ids });
        for key in keys {
            self.update(now, &key, |actor, cx| {
                // An actor is not idle while a caller waits for it.
                actor.last_used = now;
                actor.expire_calls(cx);
            });
        }
    }

    /// Changes an actor, lets it take its next step, and updates what the host keeps about it.
    fn update(&mut self, now: Nanos, key: &Arc<str>, change: impl FnOnce(&mut HostedActor, &mut HostContext<'_>)) {
        let Some(actor) = self.actors.get_mut(key) else { return };
        let (grant, bytes_before) = (actor.grant, actor.bytes);
        let shard = self.shards.get_mut(&grant).expect("a shard is kept as long as its keys");
        let (was_spent, responses, orders) = (shard.is_token_spent, &mut self.responses, &mut self.orders);
        let cx =
            &mut HostContext { now, key, settings: &self.settings, shard, responses, feeds: &mut self.feeds, orders };
        change(actor, cx);
        if self.quiescing_node.is_some() {
            actor.settle_if(cx, |batch, _| is_refused(self.quiescing_node, batch.from, batch.depth));
        }
        // If the change has spent the shard's token, ask for the next one. A revoked shard needs it, too, because its
        // handlers may still call its other keys.
        if cx.shard.is_token_spent && !was_spent && !self.is_closed {
            cx.orders.push(ShardHostOrder::NextToken(grant));
        }
        actor.advance(cx);

        // Update the buffer size. Then forget a key that has nothing left to do, or note if it waits for an instance.
        self.bytes = self.bytes - bytes_before + actor.bytes;
        if actor.is_finished(cx) {
            cx.shard.keys -= 1;
            self.actors.remove(key);
            self.waiting.remove(key);
            self.release_if_empty(grant);
        } else if actor.has_instance() {
            self.waiting.remove(key);
        } else {
            self.waiting.insert(key.clone());
            let retry_at = actor.retry_at().filter(|at| *at > now).map(|at| at.max(now + RETRY_MIN));
            self.retry_at = self.retry_at.into_iter().chain(retry_at).min();
        }
    }

    fn update_all(&mut self, now: Nanos, change: impl Fn(&mut HostedActor, &mut HostContext<'_>)) {
        Vec::from_iter(self.actors.keys().cloned()).iter().for_each(|key| self.update(now, key, &change));
    }

    /// Lets every key without an instance try to start one. `update` puts those that cannot back into `waiting`.
    fn start_waiting(&mut self, now: Nanos) {
        self.retry_at = None;
        mem::take(&mut self.waiting).iter().for_each(|key| self.update(now, key, |_, _| {}));
    }

    fn sweep(&mut self, now: Nanos) {
        let Self { settings, shards, responses, feeds, orders, .. } = self;
        for (key, actor) in &mut self.actors {
            let shard = shards.get_mut(&actor.grant).expect("a shard is kept as long as its keys");
            // An actor is not idle while it has subscribers.
            if feeds.has_subscribers(key) {
                actor.last_used = now;
            }
            actor.sweep(&mut HostContext { now, key, settings, shard, responses, feeds, orders });
        }
        self.trouble = self.actors.iter().find_map(|(key, actor)| actor.trouble(now).map(|it| (key.clone(), it)));
        self.responses.forget_silent_senders(now);
        let HostSettings { idle_timeout, stop_timeout, .. } = self.settings;
        self.sweep_at = now + (idle_timeout.min(stop_timeout) / 4).clamp(SWEEP_MIN, SWEEP_MAX);
    }
}

/// Returns true if a host returns such a batch to its sender, whether the batch is arriving or already queued.
fn is_refused(quiescing_node: Option<NodeId>, from: Endpoint, depth: u8) -> bool {
    is_new_work(quiescing_node, from, depth) && !is_on(Bug::TakesWorkWhileQuiescing)
}

/// Returns true if a host is quiescing, and such a batch does not belong to work that is in progress: it comes from
/// another node, and no handler waits for it.
fn is_new_work(quiescing_node: Option<NodeId>, from: Endpoint, depth: u8) -> bool {
    depth == 0 && quiescing_node.is_some_and(|own_node| own_node != from.node)
}

/// The size of one actor's unsettled batches at which it gets no more, in bytes.
const ACTOR_BYTES: usize = 4 << 20;

/// The same limit for all actors together.
const TOTAL_BYTES: usize = 64 << 20;

/// The size of each of two reserves beyond that, for actors without a backlog. Only small batches get the second one.
const RESERVE_BYTES: usize = 32 << 20;
const SMALL_BATCH_BYTES: usize = 64 << 10;

/// The time for which an event waits. A burst of events then shares frames and wakes each subscriber once, and the reply
/// to the call that has published the event does not compete with these subscribers for a CPU.
const EVENT_DELAY: Duration = Duration::from_millis(1);

/// The shortest interval between two searches for keys whose pause has ended.
const RETRY_MIN: Duration = Duration::from_millis(50);

/// The shortest and the longest interval between two searches for idle actors.
const SWEEP_MIN: Duration = Duration::from_millis(10);
const SWEEP_MAX: Duration = Duration::from_secs(5);
