//! A simulated cluster: the real state places the shards, and real senders and hosts exchange frames over a bad network.
//!
//! The actors are models that take a random time for each message and for their stop. A host learns of its grants late,
//! and so does a sender. A frozen host does nothing, and ends with its session, as the guard of a real one ensures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::dice::Dice;
use crate::sharding::*;
use crate::state::{
    Answer, ClientEnd, Command, Operation, Query, SetId, SetPurpose, ShardAction, ShardOperation, ShardQuery, ShardSet,
    State,
};
use crate::types::{ClusterTime, Nanos, NodeId, Seq, SessionId};

/// A promise of sharded actors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Law {
    OneInstance,
    InOrder,
    AtMostOnce,
    /// A message that fails as "not sent" was not handled.
    HonestFailures,
    /// In the end, each call has had one outcome, the buffers are empty, and all actors have stopped.
    AllEnds,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Faults {
    /// Hosts only join and drain.
    None,
    /// Hosts also die and freeze, actors fail, and frames are lost, bounced and reordered.
    All,
}

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) submitted: usize,
    pub(super) handled: usize,
    pub(super) failed: usize,
}

/// Runs ten simulated seconds of traffic, and then waits until all is quiet.
pub(super) fn simulate(seed: u64, faults: Faults) -> Result<Counts, Law> {
    let mut world = World::new(seed, faults);
    while world.ms < 10_000 {
        world.act();
        world.advance()?;
    }
    world.faults = Faults::None;
    while !world.is_quiet() {
        world.advance()?;
        check(world.ms < 100_000, Law::AllEnds)?;
    }
    Ok(Counts { handled: world.handled.len(), ..world.counts })
}

/// The state of a cluster with one set of shards.
#[derive(Default)]
pub(super) struct Cluster {
    state: State,
    seq: Seq,
}

struct World {
    dice: Dice,
    faults: Faults,
    ms: u64,
    cluster: Cluster,
    hosts: BTreeMap<SessionId, Process>,
    senders: [Sender; 2],
    /// The events by their time, and then in the order of their creation.
    events: BTreeMap<(u64, u64), Event>,
    created: u64,
    /// The messages that actors have handled, each by its sender and id.
    handled: BTreeSet<(u64, u64)>,
    unsent: BTreeSet<(u64, u64)>,
    open_calls: BTreeSet<(u64, u64)>,
    /// The last message of each sender that each key has handled.
    last: BTreeMap<(u64, Arc<str>), u64>,
    counts: Counts,
}

struct Process {
    host: Host,
    /// The running actors, each with the time at which its mailbox will be empty.
    actors: BTreeMap<Arc<str>, u64>,
    frozen_until: u64,
}

enum Event {
    Frame { from: Endpoint, to: Endpoint, frame: Frame },
    Placement(usize, ShardSet),
    Input(SessionId, HostInput),
    Handle(SessionId, Endpoint, Batch),
    Release(SessionId, ShardAction),
    Expire(SessionId),
}

impl World {
    fn new(seed: u64, faults: Faults) -> Self {
        let mut world = Self {
            dice: Dice(seed),
            faults,
            ms: 0,
            cluster: Cluster::default(),
            hosts: BTreeMap::new(),
            senders: [Sender::new(0), Sender::new(0)],
            events: BTreeMap::new(),
            created: 0,
            handled: BTreeSet::new(),
            unsent: BTreeSet::new(),
            open_calls: BTreeSet::new(),
            last: BTreeMap::new(),
            counts: Counts::default(),
        };
        world.join();
        world
    }

    /// Submits a message, and sometimes changes the hosts.
    fn act(&mut self) {
        let (index, key, is_call) = (self.dice.below(2) as usize, self.dice.below(12), self.dice.below(2) == 0);
        let (now, mut orders) = (self.now(), Vec::new());
        let key = key.to_string().into();
        let id = self.senders[index].submit(now, &key, (Bytes::new(), is_call), TIMEOUT, &mut orders);
        self.counts.submitted += 1;
        self.open_calls.extend(is_call.then_some((index as u64, id)));
        self.obey_sender(index, orders).expect("a new message does not fail");

        let sessions = Vec::from_iter(self.hosts.keys().copied());
        let session = sessions[self.dice.below(sessions.len() as u64) as usize];
        match (self.dice.below(400), self.faults) {
            (0..=2, _) if sessions.len() < 4 => self.join(),
            (3..=4, _) => {
                self.join();
                self.change(session, ShardAction::Drain);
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

    fn advance(&mut self) -> Result<(), Law> {
        self.ms += STEP_MS;
        while let Some(due) = self.events.first_entry().filter(|due| due.key().0 <= self.ms) {
            let event = due.remove();
            self.happen(event)?;
        }
        for session in Vec::from_iter(self.hosts.keys().copied()) {
            if self.process(session).frozen_until <= self.ms {
                self.step_host(session, HostInput::Tick)?;
            }
        }
        (0..2).try_for_each(|index| self.step_sender(index, SenderInput::Tick))
    }

    fn happen(&mut self, event: Event) -> Result<(), Law> {
        let session = match &event {
            Event::Frame { to, frame: Frame::Request(_), .. } => Some(SessionId(to.port)),
            Event::Input(session, _) | Event::Handle(session, ..) => Some(*session),
            _ => None,
        };
        match (session.map(|session| self.hosts.get(&session).map(|it| it.frozen_until)), event) {
            (Some(Some(thaw)), event) if thaw > self.ms => self.at(thaw, event),
            (Some(None), Event::Frame { from, to, frame }) => self.bounce(from, to, frame),
            (Some(None), _) => {}
            (_, Event::Frame { from, to, frame: Frame::Request(request) }) => {
                self.step_host(SessionId(to.port), HostInput::Request(from, request))?;
            }
            (_, Event::Frame { from, to, frame: Frame::Responses(responses) }) => {
                self.step_sender(to.port as usize, SenderInput::Responses(from, responses))?;
            }
            (_, Event::Placement(index, set)) => self.step_sender(index, SenderInput::Placed(placement(&set)))?,
            (_, Event::Input(session, input)) => {
                if let HostInput::Stopped(key) = &input {
                    self.process(session).actors.remove(key);
                }
                self.step_host(session, input)?;
            }
            (_, Event::Handle(session, from, batch)) => self.handle(session, from, batch)?,
            (_, Event::Release(session, action)) => self.change(session, action),
            (_, Event::Expire(session)) => {
                self.hosts.remove(&session);
                self.cluster.end(session);
                self.publish();
            }
        }
        Ok(())
    }

    /// Lets an actor handle a batch.
    fn handle(&mut self, session: SessionId, from: Endpoint, batch: Batch) -> Result<(), Law> {
        for Message { id, is_call, .. } in batch.messages {
            check(self.handled.insert((from.port, id)), Law::AtMostOnce)?;
            check(self.last.insert((from.port, batch.key.clone()), id) < Some(id), Law::InOrder)?;
            check(!self.unsent.contains(&(from.port, id)), Law::HonestFailures)?;
            if is_call {
                self.after(20, Event::Input(session, HostInput::Replied(from, id, Ok(Bytes::new()))));
            }
        }
        self.step_host(session, HostInput::Handled(from, batch.id))
    }

    fn step_host(&mut self, session: SessionId, input: HostInput) -> Result<(), Law> {
        let now = self.now();
        self.process(session).host.step(now, input);
        for order in self.process(session).host.take_orders() {
            match order {
                HostOrder::Start(key, _) => {
                    check(self.hosts.values().all(|it| !it.actors.contains_key(&key)), Law::OneInstance)?;
                    self.process(session).actors.insert(key, 0);
                }
                HostOrder::Pass(from, batch) if self.is_unlucky(50) => {
                    self.at(self.ms, Event::Input(session, HostInput::Returned(from, batch)));
                }
                HostOrder::Pass(from, batch) => {
                    let (ms, work) = (self.ms, self.dice.below(30));
                    let done = self.process(session).actors.get_mut(&batch.key).expect("the actor runs");
                    *done = ms.max(*done) + work;
                    let done = *done;
                    self.at(done, Event::Handle(session, from, batch));
                }
                HostOrder::Stop(key) => self.after(150, Event::Input(session, HostInput::Stopped(key))),
                HostOrder::CheckStart(_) => {}
                HostOrder::Kill(key) => unreachable!("the actor {key} has had time to stop"),
                HostOrder::Release(fences) => self.after(20, Event::Release(session, ShardAction::Release(fences))),
                HostOrder::Respond(to, responses) => self.send(address(session), to, Frame::Responses(responses)),
            }
        }
        Ok(())
    }

    fn step_sender(&mut self, index: usize, input: SenderInput) -> Result<(), Law> {
        let (now, mut orders) = (self.now(), Vec::new());
        self.senders[index].step(now, input, &mut orders);
        self.obey_sender(index, orders)
    }

    fn obey_sender(&mut self, index: usize, orders: Vec<SenderOrder>) -> Result<(), Law> {
        let from = Endpoint { node: NodeId(0), port: index as u64 };
        for order in orders {
            match order {
                SenderOrder::Send(to, request) => self.send(from, to, Frame::Request(request)),
                SenderOrder::Replied(id, _) => check(self.open_calls.remove(&(from.port, id)), Law::AllEnds)?,
                SenderOrder::Failed(id, why) => {
                    self.counts.failed += 1;
                    self.open_calls.remove(&(from.port, id));
                    if why != Failure::Unknown {
                        check(!self.handled.contains(&(from.port, id)), Law::HonestFailures)?;
                        self.unsent.insert((from.port, id));
                    }
                }
            }
        }
        Ok(())
    }

    fn send(&mut self, from: Endpoint, to: Endpoint, frame: Frame) {
        if self.is_unlucky(100) {
            self.bounce(from, to, frame);
        } else if self.is_unlucky(100) {
            self.after(1500, Event::Frame { from, to, frame });
        } else if !self.is_unlucky(100) {
            self.at(self.ms + STEP_MS, Event::Frame { from, to, frame });
        }
    }

    fn bounce(&mut self, from: Endpoint, to: Endpoint, frame: Frame) {
        if let Some(frame) = frame.bounce() {
            self.at(self.ms + STEP_MS, Event::Frame { from: to, to: from, frame });
        }
    }

    fn join(&mut self) {
        let (session, host) = (self.cluster.join(), Host::new(SETTINGS, self.now()));
        self.hosts.insert(session, Process { host, actors: BTreeMap::new(), frozen_until: 0 });
        self.publish();
    }

    fn change(&mut self, session: SessionId, action: ShardAction) {
        self.cluster.change(session, action);
        self.publish();
    }

    /// Tells the hosts and the senders about the shards, each after a delay of its own.
    fn publish(&mut self) {
        let set = self.cluster.set();
        for member in &set.members {
            self.after(40, Event::Input(member.session, HostInput::Holding(member.holding.clone())));
        }
        for (index, delay) in [STEP_MS, 60].into_iter().enumerate() {
            self.at(self.ms + delay, Event::Placement(index, set.clone()));
        }
    }

    fn is_quiet(&self) -> bool {
        self.open_calls.is_empty()
            && self.senders.iter().all(|sender| sender.next_deadline().is_none())
            && self.hosts.values().all(|it| it.host.actors() == 0 && !it.host.owes_responses())
    }

    /// Returns true once in `times`, if there are faults.
    fn is_unlucky(&mut self, times: u64) -> bool {
        self.faults == Faults::All && self.dice.below(times) == 0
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

    fn now(&self) -> Nanos {
        Nanos(0) + Duration::from_millis(self.ms)
    }
}

impl Cluster {
    /// Opens a session, and makes it a member.
    pub(super) fn join(&mut self) -> SessionId {
        let Answer::Registered(session) = self.apply(&Command::Register { ttl: TIMEOUT }) else { panic!("no session") };
        self.change(session, ShardAction::Join { count: SETTINGS.shards, value: "".into(), version: 0 });
        session
    }

    pub(super) fn change(&mut self, session: SessionId, action: ShardAction) {
        self.execute(session, Operation::Shards(ShardOperation { set: rooms(), session, action }));
    }

    pub(super) fn set(&self) -> ShardSet {
        self.state.query(&Query::Shards(ShardQuery::Set { set: rooms(), known: None })).try_into().expect("a set")
    }

    fn end(&mut self, session: SessionId) {
        self.execute(session, Operation::EndSession { session, cause: ClientEnd::Killed });
    }

    fn execute(&mut self, session: SessionId, operation: Operation) {
        self.seq = self.seq.next();
        self.apply(&Command::Client { session, seq: self.seq, first_incomplete: self.seq, operation });
    }

    fn apply(&mut self, command: &Command) -> Answer {
        self.state.apply(ClusterTime(0), command, &mut Vec::new())
    }
}

pub(super) fn placement(set: &ShardSet) -> Placement {
    Placement::of(set, |session| Some(address(session)))
}

pub(super) fn address(session: SessionId) -> Endpoint {
    Endpoint { node: NodeId(session.0), port: session.0 }
}

fn rooms() -> SetId {
    SetId::new(SetPurpose::Application, "rooms")
}

fn check(holds: bool, law: Law) -> Result<(), Law> {
    if holds { Ok(()) } else { Err(law) }
}

pub(super) const SETTINGS: HostSettings = HostSettings {
    shards: 4,
    version: 0,
    idle_timeout: Duration::from_millis(200),
    stop_timeout: TIMEOUT,
    max_actors: 100,
};

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

const STEP_MS: u64 = 5;
