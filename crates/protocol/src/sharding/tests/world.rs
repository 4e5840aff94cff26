//! A simulated cluster: the real state places the shards, and real senders and hosts exchange frames over a bad
//! network.
//!
//! The actors are models that take a random time for their start, each message and their stop. Some handlers call
//! another key. A host learns of its grants late, and so does a sender. A frozen host does nothing, and ends with its
//! session, as the guard of a real one ensures.

mod audience;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::audience::Audience;
pub(super) use self::audience::simulate_audience;
use super::cluster::{Cluster, SETTINGS, address, placement};
use super::laws::{Law, Ledger, MessageId, check};
use crate::dice::Dice;
use crate::mutants::{Bug, is_on};
use crate::sharding::*;
use crate::types::{Fence, Nanos, NodeId, SessionId};
use tenure_state::{ActorFailure, ShardAction, ShardSet, shard_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Faults {
    /// Hosts only join and drain.
    None,
    /// Starts and handlers also fail, and actors stop themselves.
    Actors,
    /// Hosts also die and freeze, and frames are lost, bounced and reordered.
    All,
}

/// The fates of the messages that were accepted before the shutdown.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) accepted: usize,
    pub(super) handled: usize,
    pub(super) failed: usize,
}

/// Runs ten simulated seconds of traffic, shuts all nodes down together, and waits until all is quiet.
pub(super) fn simulate(seed: u64, faults: Faults) -> Result<Counts, Law> {
    let is_upgraded_late = faults == Faults::All && seed.is_multiple_of(4);
    simulate_from(seed, faults, if is_upgraded_late { 5_000 } else { 0 })
}

/// Does the same as [`simulate`] in a cluster that reaches version 12, and so hands shards over, at this time.
pub(super) fn simulate_from(seed: u64, faults: Faults, upgraded_at_ms: u64) -> Result<Counts, Law> {
    let mut world = World { upgraded_at_ms, ..World::new(seed, faults) };
    while world.ms < 10_000 {
        world.submit_any()?;
        world.change_hosts();
        world.advance()?;
    }
    let marked = world.shut_down()?;
    while !world.is_quiet() {
        world.advance()?;
    }
    let Ledger { accepted, handled, failed, .. } = &world.ledger;
    world.ledger.check_ended(accepted)?;
    let count = |fate: &BTreeSet<_>| marked.intersection(fate).count();
    Ok(Counts { accepted: marked.len(), handled: count(handled), failed: count(failed) })
}

struct World {
    dice: Dice,
    faults: Faults,
    /// True if messages may fail that no actor has seen.
    excuses_failures: bool,
    upgraded_at_ms: u64,
    /// The revoked grants, each with its holder, its shard and the time of its revocation.
    revoked: BTreeMap<Fence, (SessionId, u32, u64)>,
    ms: u64,
    cluster: Cluster,
    hosts: BTreeMap<SessionId, Process>,
    senders: [ShardSender; 2],
    /// The events by their time, and then in the order of their creation.
    events: BTreeMap<(u64, u64), Event>,
    created: u64,
    /// The handlers that wait for these calls.
    callers: BTreeMap<MessageId, InstanceId>,
    ledger: Ledger,
    audience: Audience,
}

struct Process {
    host: ShardHost,
    instances: BTreeMap<Arc<str>, Instance>,
    frozen_until: u64,
    phase: Phase,
}

/// The progress of a host's shutdown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// It refuses new work, and finishes the work that it has.
    Quiescing,
    /// It has finished that work, and gives up its shards.
    Quiesced,
    /// It takes new work again, because its handlers were too slow, and gives up its shards.
    Reopened,
}

struct Instance {
    number: u64,
    token: Fence,
    subscribers: usize,
    /// The message that it is handling.
    message: Option<Passed>,
}

#[derive(Clone)]
struct InstanceId {
    session: SessionId,
    key: Arc<str>,
    number: u64,
}

enum Event {
    Frame { from: Endpoint, to: Endpoint, frame: ShardFrame },
    Placement(usize, ShardSet),
    Input(SessionId, ShardHostInput),
    Actor(InstanceId, ActorEvent),
    Release(SessionId, ShardAction),
    NextToken(SessionId, Fence),
    Expire(SessionId),
}

enum ActorEvent {
    Start,
    /// The handler calls another key, or else returns.
    Work,
    Return,
    End(InstanceEnd),
}

impl World {
    fn new(seed: u64, faults: Faults) -> Self {
        let mut world = Self {
            dice: Dice(seed),
            faults,
            excuses_failures: faults == Faults::All,
            upgraded_at_ms: 0,
            revoked: BTreeMap::new(),
            ms: 0,
            cluster: Cluster::default(),
            hosts: BTreeMap::new(),
            senders: [ShardSender::new(0), ShardSender::new(0)],
            events: BTreeMap::new(),
            created: 0,
            callers: BTreeMap::new(),
            ledger: Ledger::default(),
            audience: Audience::default(),
        };
        world.join();
        world
    }

    fn submit_any(&mut self) -> Result<(), Law> {
        let (key, is_call) = (self.dice.below(KEYS), self.dice.below(2) == 0);
        self.submit(key, is_call.then_some(0)).map(drop)
    }

    fn submit(&mut self, key: u64, call_depth: Option<u8>) -> Result<MessageId, Law> {
        let (index, now, mut orders) = (self.dice.below(2) as usize, self.now(), Vec::new());
        let submission = MessageToSend { body: Bytes::new(), call_depth, timeout: MESSAGE_TIMEOUT };
        let id = (index, self.senders[index].submit(now, &key.to_string().into(), submission, &mut orders));
        self.ledger.on_accepted(id, call_depth.is_some());
        self.obey_sender(index, orders).map(|()| id)
    }

    fn change_hosts(&mut self) {
        let sessions = Vec::from_iter(self.hosts.keys().copied());
        let session = sessions[self.dice.below(sessions.len() as u64) as usize];
        match (self.dice.below(400), self.faults) {
            (0..=2, _) if sessions.len() < 4 => self.join(),
            (3..=4, _) => {
                self.join();
                self.quiesce(session);
                self.after(REFUSAL_MAX_MS, Event::Input(session, ShardHostInput::Reopen));
            }
            (5, Faults::All) => {
                self.join();
                self.hosts.remove(&session);
                self.after(300, Event::Expire(session));
            }
            (6, Faults::All) => {
                let is_too_long = self.dice.below(2) == 0;
                self.process(session).frozen_until = self.ms + if is_too_long { 3000 } else { 700 };
                if is_too_long {
                    self.join();
                    self.at(self.ms + 2000, Event::Expire(session));
                }
            }
            _ => {}
        }
    }

    /// Does what `Node::shutdown` does, on all nodes: delivers the buffered messages although more arrive, lets the
    /// handlers finish, and only then gives up the shards. Returns those messages.
    fn shut_down(&mut self) -> Result<BTreeSet<MessageId>, Law> {
        self.faults = Faults::None;
        let marked = self.ledger.accepted.clone();
        self.senders.iter_mut().for_each(ShardSender::mark);
        while self.senders.iter().any(ShardSender::has_marked_messages) {
            self.submit_any()?;
            self.advance()?;
        }
        self.ledger.check_ended(&marked)?;
        self.excuses_failures = true;
        Vec::from_iter(self.hosts.keys().copied()).into_iter().for_each(|session| self.quiesce(session));
        let deadline = self.now() + SETTINGS.stop_timeout;
        while self.hosts.values().any(|it| matches!(it.phase, Phase::Serving | Phase::Quiescing)) {
            check(self.now() < deadline, Law::BoundedMoves)?;
            self.submit_any()?;
            self.advance()?;
        }
        Ok(marked)
    }

    fn quiesce(&mut self, session: SessionId) {
        self.at(self.ms, Event::Input(session, ShardHostInput::Quiesce(address(session).node)));
    }

    /// Steps a host, and begins to drain it when it has quiesced.
    fn step_and_drain(&mut self, session: SessionId, input: ShardHostInput) {
        let now = self.now();
        let process = self.process(session);
        process.phase = match (&input, process.phase) {
            (ShardHostInput::Quiesce(_), Phase::Serving) => Phase::Quiescing,
            (ShardHostInput::Reopen, Phase::Quiesced) => Phase::Reopened,
            (_, phase) => phase,
        };
        let is_reopened = matches!(input, ShardHostInput::Reopen);
        process.host.step(now, input);
        if process.phase == Phase::Quiescing && process.host.has_quiesced() {
            process.phase = if is_reopened { Phase::Reopened } else { Phase::Quiesced };
            self.change(session, ShardAction::Drain);
        }
    }

    fn advance(&mut self) -> Result<(), Law> {
        self.ms += STEP_MS;
        check(self.ms < RUN_MAX_MS, Law::AllEnds)?;
        while let Some(due) = self.events.first_entry().filter(|due| due.key().0 <= self.ms) {
            let event = due.remove();
            self.happen(event)?;
        }
        for session in Vec::from_iter(self.hosts.keys().copied()) {
            if self.process(session).frozen_until <= self.ms {
                self.step_host(session, ShardHostInput::Tick)?;
            }
        }
        (0..2).try_for_each(|index| self.step_sender(index, SenderInput::Tick))
    }

    fn happen(&mut self, event: Event) -> Result<(), Law> {
        let session = match &event {
            Event::Frame { to, frame: ShardFrame::Request(_), .. } => Some(SessionId(to.port)),
            Event::Input(session, _) | Event::Actor(InstanceId { session, .. }, _) => Some(*session),
            _ => None,
        };
        match (session.map(|session| self.hosts.get(&session).map(|it| it.frozen_until)), event) {
            (Some(Some(thaw)), event) if thaw > self.ms => self.at(thaw, event),
            (Some(None), Event::Frame { from, to, frame }) => self.bounce(from, to, frame),
            (Some(None), _) => {}
            (_, Event::Frame { from, to, frame: ShardFrame::Request(request) }) => {
                self.step_host(SessionId(to.port), ShardHostInput::Request(from, request))?;
            }
            (_, Event::Frame { from, to, frame: ShardFrame::Responses(responses) }) if Audience::has(to) => {
                self.step_audience(to.port, SenderInput::Responses(from, responses))?;
            }
            (_, Event::Frame { from, to, frame: ShardFrame::Responses(responses) }) => {
                self.step_sender(to.port as usize, SenderInput::Responses(from, responses))?;
            }
            (_, Event::Frame { frame: ShardFrame::Batches(_), .. }) => unreachable!("each request has its own frame"),
            (_, Event::Placement(index, set)) => {
                self.step_sender(index, SenderInput::Placed(placement(&set)))?;
                self.place_audience(index, &placement(&set))?;
            }
            (_, Event::Input(session, input)) => self.step_host(session, input)?,
            (_, Event::Actor(id, event)) => self.step_actor(id, event)?,
            (_, Event::Release(session, action)) => self.change(session, action),
            (_, Event::NextToken(session, grant)) => {
                if let Some(token) = self.cluster.next_token(session, grant) {
                    self.after(40, Event::Input(session, ShardHostInput::Token { grant, token }));
                }
                self.publish();
            }
            (_, Event::Expire(session)) => {
                self.hosts.remove(&session);
                self.cluster.end(session);
                self.publish();
            }
        }
        Ok(())
    }

    fn step_actor(&mut self, id: InstanceId, event: ActorEvent) -> Result<(), Law> {
        let (session, key) = (id.session, id.key.clone());
        let instances = &mut self.process(session).instances;
        let Some(instance) = instances.get_mut(&key).filter(|it| it.number == id.number) else { return Ok(()) };
        let depth = instance.message.as_ref().map(|passed| passed.depth);
        match event {
            ActorEvent::Start | ActorEvent::Return if self.is_unlucky(Faults::Actors, 40) => {
                self.step_actor(id, ActorEvent::End(InstanceEnd::Failed("on purpose".into())))
            }
            ActorEvent::Start => self.step_host(session, ShardHostInput::Started(key)),
            ActorEvent::Work => {
                // A key calls only greater keys, because a cycle of calls could never be answered.
                let own: u64 = key.parse().expect("keys are numbers");
                let callee = own + 1 + self.dice.below(2 * KEYS);
                if callee >= KEYS {
                    return self.step_actor(id, ActorEvent::Return);
                }
                let call = self.submit(callee, depth.map(|depth| depth.saturating_add(1)))?;
                self.callers.insert(call, id);
                Ok(())
            }
            ActorEvent::Return => self.finish_message(&id, MessageOutcome::Handled),
            ActorEvent::End(end) => {
                self.finish_message(&id, MessageOutcome::Interrupted)?;
                let ended = self.process(session).instances.remove(&key).expect("the actor runs");
                check(self.cluster.is_held(ended.token) || is_on(Bug::ReleasesRunningActors), Law::HeldTokens)?;
                self.ledger.on_stopped(&key, end == InstanceEnd::Orderly);
                self.step_host(session, ShardHostInput::Stopped(key, end))
            }
        }
    }

    /// Ends the handler of an instance, if one runs.
    fn finish_message(&mut self, id: &InstanceId, outcome: MessageOutcome) -> Result<(), Law> {
        let Some(Passed { from, message, .. }) = self.instance(id.session, &id.key).message.take() else {
            return Ok(());
        };
        if message.is_call && !self.audience.keeps_port(from, message.id) {
            let failure = DeliveryFailure::Actor(ActorFailure::Failed("on purpose".into()));
            let reply = if outcome == MessageOutcome::Handled { Ok(Bytes::new()) } else { Err(failure) };
            self.after(10, Event::Input(id.session, ShardHostInput::Replied(from, message.id, reply)));
        }
        self.step_host(id.session, ShardHostInput::Finished(id.key.clone(), outcome))
    }

    fn step_host(&mut self, session: SessionId, input: ShardHostInput) -> Result<(), Law> {
        self.step_and_drain(session, input);
        for order in self.process(session).host.take_orders() {
            self.observe(session, &order)?;
            match order {
                ShardHostOrder::Start { key, token, .. } => {
                    check(self.hosts.values().all(|it| !it.instances.contains_key(&key)), Law::OneInstance)?;
                    self.ledger.on_started(&key, token)?;
                    let number = self.created;
                    self.process(session)
                        .instances
                        .insert(key.clone(), Instance { number, token, subscribers: 0, message: None });
                    self.tell_actor(10, session, key, ActorEvent::Start);
                }
                // The actor has stopped itself, and the message was still in its mailbox.
                ShardHostOrder::Pass(key, _) if self.is_unlucky(Faults::Actors, 50) => {
                    self.tell_actor(10, session, key, ActorEvent::End(InstanceEnd::Orderly));
                }
                ShardHostOrder::Pass(key, passed) => {
                    check(
                        passed.depth > 0 || self.process(session).phase != Phase::Quiesced,
                        Law::QuietAfterQuiescing,
                    )?;
                    self.ledger.on_handled(&key, (passed.from.port as usize, passed.message.id))?;
                    self.check_move(session, &key)?;
                    self.audience.on_taken(&passed);
                    self.instance(session, &key).message = Some(passed);
                    self.tell_actor(20, session, key, ActorEvent::Work);
                }
                ShardHostOrder::Stop(key) => self.tell_actor(150, session, key, ActorEvent::End(InstanceEnd::Orderly)),
                ShardHostOrder::Kill(key) => {
                    self.tell_actor(10, session, key, ActorEvent::End(InstanceEnd::Failed("killed".into())))
                }
                ShardHostOrder::Warn(..) | ShardHostOrder::ClosePort(..) | ShardHostOrder::Subscribers(..) => {}
                ShardHostOrder::NextToken(grant) => self.after(20, Event::NextToken(session, grant)),
                ShardHostOrder::HandOver(_) if self.ms < self.upgraded_at_ms => {}
                ShardHostOrder::HandOver(fences) => {
                    self.after(20, Event::Release(session, ShardAction::HandOver(fences)))
                }
                ShardHostOrder::Release(fences) => {
                    self.after(20, Event::Release(session, ShardAction::Release(fences)))
                }
                ShardHostOrder::Respond(to, responses) => {
                    self.send(address(session), to, ShardFrame::Responses(responses))
                }
            }
        }
        Ok(())
    }

    /// Checks that the handler that an instance begins does not prolong a move.
    fn check_move(&mut self, session: SessionId, key: &str) -> Result<(), Law> {
        let (shard, token) = (shard_of(key.as_bytes(), SETTINGS.shards), self.instance(session, key).token);
        let mut overdue =
            self.revoked.iter().filter(|(_, it)| (it.0, it.1) == (session, shard) && self.ms - it.2 > MOVE_MAX_MS);
        let is_late = overdue.any(|(grant, _)| self.cluster.grant_of(shard, token) == Some(*grant));
        check(!is_late || self.excuses_failures || self.ms < self.upgraded_at_ms, Law::BoundedMoves)
    }

    fn step_sender(&mut self, index: usize, input: SenderInput) -> Result<(), Law> {
        let (now, mut orders) = (self.now(), Vec::new());
        self.senders[index].step(now, input, &mut orders);
        self.obey_sender(index, orders)
    }

    fn obey_sender(&mut self, index: usize, orders: Vec<SenderOrder>) -> Result<(), Law> {
        let from = Endpoint { node: NodeId(0), port: index as u64 };
        for order in orders {
            let id = match order {
                SenderOrder::Send(to, request) => {
                    self.send(from, to, ShardFrame::Request(request));
                    continue;
                }
                SenderOrder::Replied(id, _) => self.ledger.on_replied((index, id)).map(|()| id),
                SenderOrder::Failed(id, _, why) => {
                    self.ledger.on_failed((index, id), &why, self.excuses_failures).map(|()| id)
                }
            }?;
            if let Some(caller) = self.callers.remove(&(index, id)) {
                self.at(self.ms, Event::Actor(caller, ActorEvent::Return));
            }
        }
        Ok(())
    }

    fn send(&mut self, from: Endpoint, to: Endpoint, frame: ShardFrame) {
        if self.is_unlucky(Faults::All, 100) {
            self.bounce(from, to, frame);
        } else if self.is_unlucky(Faults::All, 100) {
            self.after(1500, Event::Frame { from, to, frame });
        } else if !self.is_unlucky(Faults::All, 100) {
            self.at(self.ms + STEP_MS, Event::Frame { from, to, frame });
        }
    }

    fn bounce(&mut self, from: Endpoint, to: Endpoint, frame: ShardFrame) {
        if let Some(frame) = frame.bounce() {
            self.at(self.ms + STEP_MS, Event::Frame { from: to, to: from, frame });
        }
    }

    fn join(&mut self) {
        let (session, host) = (self.cluster.join(), ShardHost::new(SETTINGS, self.now()));
        self.hosts
            .insert(session, Process { host, instances: BTreeMap::new(), frozen_until: 0, phase: Phase::Serving });
        self.publish();
    }

    fn change(&mut self, session: SessionId, action: ShardAction) {
        self.cluster.change(session, action);
        self.publish();
    }

    /// Tells the hosts and the senders about the shards, each after a delay of its own.
    fn publish(&mut self) {
        let set = self.cluster.set();
        let since = |fence: Fence| self.revoked.get(&fence).map_or(self.ms, |known| known.2);
        let revoked = set.grants().filter(|(_, grant)| grant.is_revoked);
        self.revoked = revoked.map(|(member, it)| (it.fence, (member.session, it.shard, since(it.fence)))).collect();
        for member in &set.members {
            self.after(40, Event::Input(member.session, ShardHostInput::Holding(member.holding.clone())));
        }
        for (index, delay) in [STEP_MS, 60].into_iter().enumerate() {
            self.at(self.ms + delay, Event::Placement(index, set.clone()));
        }
    }

    fn is_quiet(&self) -> bool {
        self.ledger.open_calls.is_empty()
            && self.senders.iter().all(|sender| sender.next_deadline().is_none())
            && self.hosts.values().all(|it| it.host.actors() == 0 && !it.host.owes_responses())
    }

    /// Returns true once in `times`, if this run has such faults.
    fn is_unlucky(&mut self, faults: Faults, times: u64) -> bool {
        self.faults >= faults && self.dice.below(times) == 0
    }

    /// Schedules an event of the present instance of a key.
    fn tell_actor(&mut self, max_ms: u64, session: SessionId, key: Arc<str>, event: ActorEvent) {
        let number = self.instance(session, &key).number;
        self.after(max_ms, Event::Actor(InstanceId { session, key, number }, event));
    }

    /// Schedules an event after a random time of up to `max_ms`.
    fn after(&mut self, max_ms: u64, event: Event) {
        let delay = self.dice.below(max_ms);
        self.at(self.ms + delay, event);
    }

    fn at(&mut self, ms: u64, event: Event) {
        self.created += 1;
        self.events.insert((ms, self.created), event);
    }

    fn process(&mut self, session: SessionId) -> &mut Process {
        self.hosts.get_mut(&session).expect("the host is alive")
    }

    fn instance(&mut self, session: SessionId, key: &str) -> &mut Instance {
        self.process(session).instances.get_mut(key).expect("the actor runs")
    }

    fn now(&self) -> Nanos {
        Nanos(0) + Duration::from_millis(self.ms)
    }
}

const KEYS: u64 = 40;
const STEP_MS: u64 = 5;

/// The longest time for which a host refuses new work while other hosts continue.
const REFUSAL_MAX_MS: u64 = 2000;

/// The time after its revocation within which a shard has begun its last handler. It covers the delays of the model.
const MOVE_MAX_MS: u64 = 1_000;

/// The model's actors are nearly saturated, so the backlog of a fault can take minutes to handle. The casts that are
/// left after the shutdown then wait for another minute.
const RUN_MAX_MS: u64 = 400_000;

/// Shorter than the stop timeout, so that shards that block each other show as failed calls.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(25);
