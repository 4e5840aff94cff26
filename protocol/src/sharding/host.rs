//! The host of the sharded actors of one kind, for the life of one session.
//!
//! # Invariants
//!
//! * An actor starts only under a grant that is not revoked, and only when the key's previous actor has stopped.
//! * An actor is told to stop only when it has handled all batches that were passed to it. If it has not stopped
//!   within the stop timeout, it is killed, so no actor holds up its key or its shard for ever.
//! * The unhandled batches take at most [`ACTOR_BYTES`] for one actor, and [`TOTAL_BYTES`] in all.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::message::{Batch, Endpoint, Failure, Request, Response};
use crate::hosting::{GrantEvent, Grants};
use crate::mutants::{Bug, is_on};
use crate::state::{Holding, shard_of};
use crate::types::{Fence, Nanos};

/// The host. Its driver passes all waiting inputs to [`Host::step`], and then takes all orders. When the session ends,
/// the driver kills the actors and drops the host.
#[derive(Debug)]
pub struct Host {
    settings: HostSettings,
    seen: Grants,
    grants: BTreeMap<Fence, Grant>,
    actors: BTreeMap<Arc<str>, Actor>,
    senders: BTreeMap<Endpoint, Correspondent>,
    starts: u64,
    is_closed: bool,
    bytes: usize,
    sweep_at: Nanos,
    orders: Vec<HostOrder>,
    released: Vec<Fence>,
    responses: BTreeMap<Endpoint, Vec<Response>>,
}

/// The settings of a kind of sharded actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostSettings {
    /// The number of shards.
    pub shards: u32,
    /// The version of the message type.
    pub version: u32,
    /// The time without messages after which an actor is stopped.
    pub idle_timeout: Duration,
    /// The time that an actor has to stop, from the revocation of its shard or from the order to stop.
    pub stop_timeout: Duration,
    /// The most actors on one host.
    pub max_actors: usize,
}

/// An input of a [`Host`].
#[derive(Debug)]
pub enum HostInput {
    /// The grants of the session, as the cluster has them.
    Holding(Holding),
    /// Stop all actors and start no more, whatever the cluster says.
    Close,
    /// A sender has sent a request.
    Request(Endpoint, Request),
    /// The actor has handled this batch.
    Handled(Endpoint, u64),
    /// The actor has ended with this batch.
    Interrupted(Endpoint, u64),
    /// This batch was not passed on, or not taken, because its actor was ending or did not start.
    Returned(Endpoint, Batch),
    /// This call has its outcome.
    Replied(Endpoint, u64, Result<Bytes, Failure>),
    /// The actor with this key has ended, on order or because it has failed.
    Stopped(Arc<str>),
    /// Time has passed.
    Tick,
}

/// An order of a [`Host`] to its driver.
#[derive(Debug, PartialEq, Eq)]
pub enum HostOrder {
    /// Start the actor with this key.
    Start(Arc<str>, Fence),
    /// Put a batch into the mailbox of its actor.
    Pass(Endpoint, Batch),
    /// Stop the actor with this key.
    Stop(Arc<str>),
    /// Kill the actor with this key.
    Kill(Arc<str>),
    /// Report the actor with this key if it is still starting. This comes once for each start.
    CheckStart(Arc<str>),
    /// Tell the cluster that the work under these grants has stopped.
    Release(Vec<Fence>),
    /// Send responses to a sender.
    Respond(Endpoint, Vec<Response>),
}

#[derive(Debug)]
struct Grant {
    shard: u32,
    is_revoked: bool,
    actors: usize,
}

#[derive(Debug)]
struct Actor {
    /// The count of starts on this host when it started.
    number: u64,
    fence: Fence,
    /// The size of its unhandled batches.
    bytes: usize,
    last_used: Nanos,
    /// The time of its start, until that is checked.
    starting_since: Option<Nanos>,
    /// The time from which on its stop timeout counts.
    doomed_since: Option<Nanos>,
    is_stopping: bool,
}

/// The state of the exchange with one sender.
#[derive(Debug, Default)]
struct Correspondent {
    /// The highest id of its batches and questions.
    highest: u64,
    /// Its unhandled batches and unanswered calls.
    open: BTreeMap<u64, Work>,
    last_heard: Nanos,
}

#[derive(Debug)]
struct Work {
    key: Arc<str>,
    /// The size of a batch. Zero for a call.
    bytes: usize,
    /// The number of the actor. A later actor with the same key has nothing to do with this work.
    actor: u64,
}

impl Host {
    /// Returns a host without shards.
    #[must_use]
    pub fn new(settings: HostSettings, now: Nanos) -> Self {
        Self {
            settings,
            seen: Grants::default(),
            grants: BTreeMap::new(),
            actors: BTreeMap::new(),
            senders: BTreeMap::new(),
            starts: 0,
            is_closed: false,
            bytes: 0,
            sweep_at: now,
            orders: Vec::new(),
            released: Vec::new(),
            responses: BTreeMap::new(),
        }
    }

    /// Handles one input.
    pub fn step(&mut self, now: Nanos, input: HostInput) {
        match input {
            HostInput::Holding(holding) => {
                self.seen.update(&holding).into_iter().for_each(|event| self.on_grant(event));
                self.wind_down(now);
            }
            HostInput::Close => {
                self.is_closed = true;
                self.wind_down(now);
            }
            HostInput::Request(from, request) => self.on_request(now, from, request),
            HostInput::Handled(from, id) => self.finish(now, from, id, Some(Response::Handled(id))),
            HostInput::Interrupted(from, id) => self.finish(now, from, id, Some(Response::Interrupted(id))),
            HostInput::Returned(from, batch) => {
                batch.messages.iter().for_each(|message| self.finish(now, from, message.id, None));
                self.finish(now, from, batch.id, Some(Response::Retry(batch.id)));
            }
            HostInput::Replied(from, id, outcome) => self.finish(now, from, id, Some(Response::Reply(id, outcome))),
            HostInput::Stopped(key) => self.on_stopped(&key),
            HostInput::Tick if self.sweep_at <= now => self.sweep(now),
            HostInput::Tick => {}
        }
    }

    /// Returns the orders that follow from the inputs so far. Responses to one sender share frames.
    pub fn take_orders(&mut self) -> Vec<HostOrder> {
        for (to, responses) in mem::take(&mut self.responses) {
            let (mut frame, mut bytes) = (Vec::new(), 0);
            for response in responses {
                if bytes >= FRAME_BYTES {
                    self.orders.push(HostOrder::Respond(to, mem::take(&mut frame)));
                    bytes = 0;
                }
                bytes += response.size();
                frame.push(response);
            }
            self.orders.push(HostOrder::Respond(to, frame));
        }
        if !self.released.is_empty() {
            self.orders.push(HostOrder::Release(mem::take(&mut self.released)));
        }
        mem::take(&mut self.orders)
    }

    /// Returns the time of the next [`HostInput::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        self.sweep_at
    }

    /// Returns the number of actors that have not stopped.
    #[must_use]
    pub fn actors(&self) -> usize {
        self.actors.len()
    }

    /// Returns true if a sender waits for a response.
    #[must_use]
    pub fn owes_responses(&self) -> bool {
        self.senders.values().any(|sender| !sender.open.is_empty())
    }

    fn on_grant(&mut self, event: GrantEvent) {
        match event {
            GrantEvent::Granted(grant) => {
                self.grants.insert(grant.fence, Grant { shard: grant.shard, is_revoked: false, actors: 0 });
            }
            // A grant ends without its release if another client releases it in the name of this session.
            GrantEvent::Revoked(grant) | GrantEvent::Ended(grant) => {
                self.grants.entry(grant.fence).and_modify(|grant| grant.is_revoked = true);
            }
        }
    }

    /// Stops the actors of revoked grants that have nothing left to handle, and releases the grants without actors.
    fn wind_down(&mut self, now: Nanos) {
        self.grants.values_mut().for_each(|grant| grant.is_revoked |= self.is_closed);
        let revoked: BTreeSet<Fence> =
            self.grants.iter().filter(|(_, grant)| grant.is_revoked).map(|(fence, _)| *fence).collect();
        if !revoked.is_empty() {
            for (key, actor) in self.actors.iter_mut().filter(|(_, actor)| revoked.contains(&actor.fence)) {
                actor.stop_if_drained(now, key, &mut self.orders);
            }
        }
        revoked.into_iter().for_each(|fence| self.release_if_empty(fence));
    }

    fn release_if_empty(&mut self, fence: Fence) {
        let Some(grant) = self.grants.get(&fence).filter(|grant| grant.is_revoked) else { return };
        if grant.actors == 0 {
            self.grants.remove(&fence);
            self.released.push(fence);
        } else if is_on(Bug::ReleasesRunningActors) {
            self.released.push(fence);
        }
    }

    fn on_request(&mut self, now: Nanos, from: Endpoint, request: Request) {
        let sender = self.senders.entry(from).or_default();
        sender.last_heard = now;
        match request {
            Request::Deliver(batch) if batch.id > sender.highest || is_on(Bug::AcceptsLateBatches) => {
                sender.highest = batch.id;
                match self.admit(now, &batch) {
                    Ok(()) => self.pass(from, batch),
                    Err(refusal) => self.respond(from, refusal),
                }
            }
            // The sender may have given this batch up and sent later messages. If not, it sends the batch again.
            Request::Deliver(late) => self.respond(from, Response::Retry(late.id)),
            Request::Ask { id, mut open } => {
                sender.highest = sender.highest.max(id);
                // An actor is not idle while a caller waits for it.
                for work in open.iter().filter_map(|id| sender.open.get(id)) {
                    self.actors.entry(work.key.clone()).and_modify(|actor| actor.last_used = now);
                }
                open.retain(|id| !sender.open.contains_key(id));
                self.respond(from, Response::Unknown { question: id, ids: open });
            }
        }
    }

    /// Makes sure that the actor of a batch runs and can take it, or returns the refusal.
    fn admit(&mut self, now: Nanos, batch: &Batch) -> Result<(), Response> {
        let HostSettings { shards, version, max_actors, .. } = self.settings;
        let shard = shard_of(batch.key.as_bytes(), shards);
        let grant = self.grants.get_mut(&batch.fence).filter(|grant| grant.shard == shard && !grant.is_revoked);
        let grant = grant.filter(|_| self.bytes < TOTAL_BYTES).ok_or(Response::Retry(batch.id))?;
        if batch.version != version {
            return Err(Response::Rejected(batch.id, Failure::OtherVersion { host: version }));
        }
        match self.actors.get(&batch.key) {
            Some(actor) if actor.fence == batch.fence && !actor.is_stopping && actor.bytes < ACTOR_BYTES => Ok(()),
            Some(_) => Err(Response::Retry(batch.id)),
            None if self.actors.len() >= max_actors => {
                Err(Response::Rejected(batch.id, Failure::TooManyActors { limit: max_actors as u64 }))
            }
            None => {
                grant.actors += 1;
                self.starts += 1;
                let (number, fence) = (self.starts, batch.fence);
                let (last_used, starting_since) = (now, Some(now));
                let actor = Actor {
                    number,
                    fence,
                    bytes: 0,
                    last_used,
                    starting_since,
                    doomed_since: None,
                    is_stopping: false,
                };
                self.actors.insert(batch.key.clone(), actor);
                self.orders.push(HostOrder::Start(batch.key.clone(), batch.fence));
                Ok(())
            }
        }
    }

    fn pass(&mut self, from: Endpoint, batch: Batch) {
        let actor = self.actors.get_mut(&batch.key).expect("the batch was admitted");
        let sender = self.senders.get_mut(&from).expect("the sender was just heard");
        let calls = batch.messages.iter().filter(|message| message.is_call).map(|call| (call.id, 0));
        for (id, bytes) in [(batch.id, batch.size().max(1))].into_iter().chain(calls) {
            sender.open.entry(id).or_insert_with(|| {
                actor.bytes += bytes;
                self.bytes += bytes;
                Work { key: batch.key.clone(), bytes, actor: actor.number }
            });
        }
        self.orders.push(HostOrder::Pass(from, batch));
    }

    /// Ends the work on a batch or a call.
    fn finish(&mut self, now: Nanos, from: Endpoint, id: u64, response: Option<Response>) {
        let Some(work) = self.senders.get_mut(&from).and_then(|sender| sender.open.remove(&id)) else { return };
        self.bytes -= work.bytes;
        if let Some(actor) = self.actors.get_mut(&work.key).filter(|actor| actor.number == work.actor) {
            (actor.bytes, actor.last_used) = (actor.bytes - work.bytes, now);
            if self.grants.get(&actor.fence).is_none_or(|grant| grant.is_revoked) {
                actor.stop_if_drained(now, &work.key, &mut self.orders);
            }
        }
        response.into_iter().for_each(|response| self.respond(from, response));
    }

    fn on_stopped(&mut self, key: &Arc<str>) {
        let Some(actor) = self.actors.remove(key) else { return };
        self.grants.entry(actor.fence).and_modify(|grant| grant.actors -= 1);
        self.release_if_empty(actor.fence);
    }

    /// Stops the idle actors, kills those that do not stop, and forgets the senders that are long gone.
    fn sweep(&mut self, now: Nanos) {
        let HostSettings { idle_timeout, stop_timeout, .. } = self.settings;
        for (key, actor) in &mut self.actors {
            if actor.starting_since.take_if(|since| now.since(*since) >= SLOW_START).is_some() {
                self.orders.push(HostOrder::CheckStart(key.clone()));
            }
            if actor.doomed_since.is_some_and(|since| now.since(since) >= stop_timeout) {
                self.orders.push(HostOrder::Kill(key.clone()));
            } else if actor.bytes == 0 && now.since(actor.last_used) >= idle_timeout {
                actor.stop_if_drained(now, key, &mut self.orders);
            }
        }
        self.senders.retain(|_, sender| !sender.open.is_empty() || now.since(sender.last_heard) < SENDER_MEMORY);
        self.sweep_at = now + (idle_timeout.min(stop_timeout) / 4).clamp(SWEEP_MIN, SWEEP_MAX);
    }

    fn respond(&mut self, to: Endpoint, response: Response) {
        self.responses.entry(to).or_default().push(response);
    }
}

impl Actor {
    fn stop_if_drained(&mut self, now: Nanos, key: &Arc<str>, orders: &mut Vec<HostOrder>) {
        self.doomed_since.get_or_insert(now);
        if self.bytes == 0 && !mem::replace(&mut self.is_stopping, true) {
            orders.push(HostOrder::Stop(key.clone()));
        }
    }
}

/// The time after its start from which an actor that is still starting is reported.
const SLOW_START: Duration = Duration::from_secs(10);

/// The size of the unhandled batches of one actor from which on it gets no more, in bytes.
const ACTOR_BYTES: usize = 4 << 20;

/// The same limit for all actors together.
const TOTAL_BYTES: usize = 64 << 20;

/// The size from which on a frame takes no further response, in bytes.
const FRAME_BYTES: usize = 128 << 10;

/// The time for which the highest id of a silent sender is kept. No frame travels that long: a link that carries
/// nothing for ten seconds is closed, and the frames that wait for it are dropped.
const SENDER_MEMORY: Duration = Duration::from_secs(600);

/// The shortest and the longest interval between two searches for idle actors.
const SWEEP_MIN: Duration = Duration::from_millis(10);
const SWEEP_MAX: Duration = Duration::from_secs(5);
