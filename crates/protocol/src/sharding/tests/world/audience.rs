//! Runs of the simulated cluster in which actors publish events to subscribers, and callers stop waiting.
//!
//! Subscribers come and go in several processes, some of which die. Some subscribers are slow, and the events of one
//! key are so large that they overflow the buffers. A further process makes calls with short timeouts, and calls whose
//! ports the actors keep until it cancels them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;

use super::super::cluster::placement;
use super::super::laws::{Law, check};
use super::{Faults, World};
use crate::sharding::*;
use crate::types::{NodeId, SessionId};
use crate::version::Version;

/// The subscribers and the impatient caller, with their histories.
#[derive(Default)]
pub(super) struct Audience {
    /// The subscribing processes by their ports.
    processes: BTreeMap<u64, Subscriptions>,
    subscribers: BTreeMap<(u64, SubscriberId), Subscriber>,
    /// The number of events and of instances that each key has had.
    published: BTreeMap<Arc<str>, usize>,
    starts: BTreeMap<Arc<str>, usize>,
    caller: ShardSender,
    /// The times at which its calls time out, in milliseconds.
    deadlines: BTreeMap<u64, u64>,
    /// The calls that the actors do not answer, and the keys of the ones that are not cancelled yet.
    unanswered: BTreeSet<u64>,
    uncancelled: BTreeMap<u64, Arc<str>>,
    open_ports: BTreeSet<u64>,
    has_bad_links: bool,
    counts: AudienceCounts,
}

/// The things that have happened in a run.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct AudienceCounts {
    pub(in super::super) events: usize,
    pub(in super::super) gaps: usize,
    pub(in super::super) closed_ports: usize,
}

struct Subscriber {
    key: Arc<str>,
    is_slow: bool,
    /// True if it may have something to read.
    is_awake: bool,
    /// The number of the first event that it must still get, or a gap for it. `None` until it has subscribed.
    due: Option<usize>,
    /// The number after the last event that it has got.
    read: usize,
    /// The number of its gaps, plus the instances before its request.
    gaps: usize,
}

/// Runs ten simulated seconds with faults. Then all subscribers must catch up, and get a further event.
pub(in super::super) fn simulate_audience(seed: u64, faults: Faults) -> Result<AudienceCounts, Law> {
    let mut world = World::new(seed, faults);
    world.audience.has_bad_links = faults == Faults::All;
    world.step_audience(CALLER, SenderInput::Version(Version::V12))?;
    (0..2).try_for_each(|_| world.add_process())?;
    while world.ms < 10_000 {
        world.change_hosts();
        world.act()?;
        world.advance_audience()?;
    }

    world.faults = Faults::None;
    Vec::from_iter(world.audience.uncancelled.keys().copied()).into_iter().try_for_each(|id| world.cancel(id))?;
    // A host also closes the ports of a silent sender, but only after ten seconds.
    world.await_law(5_000, |world| {
        check(world.audience.has_bad_links || world.audience.open_ports.is_empty(), Law::ClosedPorts)
    })?;
    world.await_law(RECOVERY_MS, World::has_recovered)?;
    (0..TOPICS).try_for_each(|key| world.publish_event(key))?;
    world.await_law(RECOVERY_MS, World::has_recovered)?;

    Vec::from_iter(world.audience.subscribers.keys().copied()).into_iter().try_for_each(|id| world.unsubscribe(id))?;
    world.await_law(RECOVERY_MS, |world| {
        let Audience { processes, caller, open_ports, .. } = &world.audience;
        let are_idle = processes.values().all(|it| it.next_deadline().is_none()) && caller.next_deadline().is_none();
        check(are_idle && world.is_quiet() && (world.audience.has_bad_links || open_ports.is_empty()), Law::AllEnds)
    })?;
    Ok(world.audience.counts)
}

impl Audience {
    pub(super) fn has(endpoint: Endpoint) -> bool {
        endpoint.port >= CALLER
    }

    /// Notes that an actor has begun a message.
    pub(super) fn on_taken(&mut self, Passed { from, message, .. }: &Passed) {
        self.open_ports.extend(self.keeps_port(*from, message.id).then_some(message.id));
    }

    pub(super) fn keeps_port(&self, from: Endpoint, id: u64) -> bool {
        from.port == CALLER && self.unanswered.contains(&id)
    }
}

impl World {
    /// Lets a subscriber, an actor or a caller do something at random.
    fn act(&mut self) -> Result<(), Law> {
        let key = self.dice.below(TOPICS);
        match self.dice.below(400) {
            0..=11 => self.subscribe(key),
            12..=17 => self.any_of(|it| it.subscribers.keys().copied().collect(), Self::unsubscribe),
            18..=199 => self.publish_event(key),
            200 => (0..50).try_for_each(|_| self.publish_event(LARGE_TOPIC)),
            201..=220 => self.call(key, false),
            221..=230 => self.call(key, true),
            231..=240 => self.any_of(|it| it.uncancelled.keys().copied().collect(), Self::cancel),
            241..=280 => self.submit_any(),
            281 if self.is_unlucky(Faults::All, 4) => {
                self.any_of(|it| it.processes.keys().copied().collect(), Self::replace_process)
            }
            _ => Ok(()),
        }
    }

    fn any_of<T: Copy>(
        &mut self,
        all: fn(&Audience) -> Vec<T>,
        act: impl FnOnce(&mut Self, T) -> Result<(), Law>,
    ) -> Result<(), Law> {
        let all = all(&self.audience);
        if all.is_empty() {
            return Ok(());
        }
        let chosen = all[self.dice.below(all.len() as u64) as usize];
        act(self, chosen)
    }

    fn add_process(&mut self) -> Result<(), Law> {
        let port = self.audience.processes.keys().last().unwrap_or(&CALLER) + 1;
        self.audience.processes.insert(port, Subscriptions::new(0));
        self.step_audience(port, SenderInput::Placed(placement(&self.cluster.set())))
    }

    /// Kills a subscribing process, and starts another one.
    fn replace_process(&mut self, port: u64) -> Result<(), Law> {
        self.add_process()?;
        self.audience.processes.remove(&port);
        self.audience.subscribers.retain(|(own, _), _| *own != port);
        Ok(())
    }

    fn subscribe(&mut self, key: u64) -> Result<(), Law> {
        self.any_of(
            |it| it.processes.keys().copied().collect(),
            |world, port| {
                let (key, now, mut orders) = (Arc::<str>::from(key.to_string()), world.now(), Vec::new());
                let id = world.subscriptions(port).subscribe(now, &key, 0, &mut orders);
                let (is_slow, gaps) = (world.dice.below(4) == 0, *world.audience.starts.get(&key).unwrap_or(&0));
                let subscriber = Subscriber { key, is_slow, is_awake: true, due: None, read: 0, gaps };
                world.audience.subscribers.insert((port, id), subscriber);
                world.obey_subscriptions(port, orders)
            },
        )
    }

    fn unsubscribe(&mut self, (port, id): (u64, SubscriberId)) -> Result<(), Law> {
        let Subscriber { key, .. } = self.audience.subscribers.remove(&(port, id)).expect("it has subscribed");
        let (now, mut orders) = (self.now(), Vec::new());
        self.subscriptions(port).unsubscribe(now, &key, id, &mut orders);
        self.obey_subscriptions(port, orders)
    }

    /// Lets the instance of a key publish an event, if it runs. The event's length tells its number.
    fn publish_event(&mut self, topic: u64) -> Result<(), Law> {
        static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; MESSAGE_MAX].into());
        let key = Arc::<str>::from(topic.to_string());
        let host = self.hosts.iter().find(|(_, it)| it.instances.contains_key(&key) && it.frozen_until <= self.ms);
        let Some((&session, _)) = host else { return Ok(()) };
        let count = self.audience.published.entry(key.clone()).or_default();
        let body = ZEROS.slice(..*count + if topic == LARGE_TOPIC { LARGE_BYTES } else { 0 });
        *count += 1;
        self.step_host(session, ShardHostInput::Published(key, Some(body)))
    }

    fn call(&mut self, key: u64, is_unanswered: bool) -> Result<(), Law> {
        let timeout_ms = if is_unanswered { 60_000 } else { 20 + self.dice.below(600) };
        let call =
            MessageToSend { body: Bytes::new(), call_depth: Some(0), timeout: Duration::from_millis(timeout_ms) };
        let (key, now, mut orders) = (Arc::<str>::from(key.to_string()), self.now(), Vec::new());
        let id = self.audience.caller.submit(now, &key, call, &mut orders);
        self.audience.deadlines.insert(id, self.ms + timeout_ms);
        if is_unanswered {
            self.audience.unanswered.insert(id);
            self.audience.uncancelled.insert(id, key);
        }
        self.obey_caller(orders);
        Ok(())
    }

    fn cancel(&mut self, id: u64) -> Result<(), Law> {
        let key = self.audience.uncancelled.remove(&id).expect("the call is open");
        self.step_audience(CALLER, SenderInput::Cancel(key, id))
    }

    /// Checks an order of a host, and notes its effect.
    pub(super) fn observe(&mut self, session: SessionId, order: &ShardHostOrder) -> Result<(), Law> {
        match order {
            ShardHostOrder::Start { key, .. } => *self.audience.starts.entry(key.clone()).or_default() += 1,
            ShardHostOrder::Subscribers(key, count) => self.instance(session, key).subscribers = *count,
            ShardHostOrder::Stop(key) => {
                let is_wanted = self.instance(session, key).subscribers > 0;
                check(!is_wanted || self.process(session).host.is_moving(key), Law::LiveSubscriptions)?;
            }
            ShardHostOrder::Pass(_, Passed { from, message, .. }) if from.port == CALLER => {
                check(self.ms < self.audience.deadlines[&message.id], Law::NoLateCall)?;
            }
            ShardHostOrder::ClosePort(from, id) if from.port == CALLER => {
                self.audience.counts.closed_ports += usize::from(self.audience.open_ports.remove(id));
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn place_audience(&mut self, index: usize, placement: &ShardPlacement) -> Result<(), Law> {
        let ports = self.audience_ports().into_iter().filter(|port| port % 2 == index as u64);
        Vec::from_iter(ports)
            .into_iter()
            .try_for_each(|port| self.step_audience(port, SenderInput::Placed(placement.clone())))
    }

    pub(super) fn step_audience(&mut self, port: u64, input: SenderInput) -> Result<(), Law> {
        let now = self.now();
        if let Some(process) = self.audience.processes.get_mut(&port) {
            let mut orders = Vec::new();
            process.step(now, input, &mut orders);
            self.obey_subscriptions(port, orders)?;
        } else if port == CALLER {
            let mut orders = Vec::new();
            self.audience.caller.step(now, input, &mut orders);
            self.obey_caller(orders);
        }
        Ok(())
    }

    fn obey_caller(&mut self, orders: Vec<SenderOrder>) {
        for order in orders {
            if let SenderOrder::Send(to, request) = order {
                self.send(endpoint(CALLER), to, ShardFrame::Request(request));
            }
        }
    }

    fn obey_subscriptions(&mut self, port: u64, orders: Vec<SubscriberOrder>) -> Result<(), Law> {
        for order in orders {
            let Audience { subscribers, published, .. } = &mut self.audience;
            match order {
                SubscriberOrder::Send(to, request) => self.send(endpoint(port), to, ShardFrame::Request(request)),
                SubscriberOrder::Subscribed(id) => {
                    let subscriber = subscribers.get_mut(&(port, id)).expect("it has not left");
                    subscriber.due = Some(*published.get(&subscriber.key).unwrap_or(&0));
                }
                SubscriberOrder::Failed(id, why) => {
                    let is_new = subscribers.remove(&(port, id)).expect("it has not left").due.is_none();
                    check(is_new && matches!(why, DeliveryFailure::NotStarted(_)), Law::LiveSubscriptions)?;
                }
                SubscriberOrder::Wake(id) => subscribers.get_mut(&(port, id)).expect("it has not left").is_awake = true,
            }
        }
        Ok(())
    }

    fn advance_audience(&mut self) -> Result<(), Law> {
        self.advance()?;
        self.audience_ports().into_iter().try_for_each(|port| self.step_audience(port, SenderInput::Tick))?;
        let do_slow_ones_read = self.ms.is_multiple_of(2000);
        let Audience { processes, subscribers, published, starts, has_bad_links, counts, .. } = &mut self.audience;
        for ((port, id), subscriber) in subscribers {
            let Subscriber { key, is_slow, is_awake, due: Some(due), read, gaps } = subscriber else { continue };
            while *is_awake && (!*is_slow || do_slow_ones_read) {
                match processes.get_mut(port).expect("the process runs").read(key, *id) {
                    Some(Next::Event(body)) => {
                        let number = body.len() % LARGE_BYTES;
                        check((*read..=*due).contains(&number), Law::EventsOrGap)?;
                        (*read, *due) = (number + 1, (*due).max(number + 1));
                        counts.events += 1;
                    }
                    Some(Next::Gap) => {
                        (*due, *gaps) = (*published.get(key).unwrap_or(&0), *gaps + 1);
                        let may_overflow = key.parse::<u64>() == Ok(LARGE_TOPIC);
                        check(*has_bad_links || may_overflow || *gaps <= starts[&*key], Law::NoNeedlessGap)?;
                        counts.gaps += 1;
                    }
                    None => *is_awake = false,
                }
            }
        }
        Ok(())
    }

    /// Checks that the actors run and know their subscribers, and that these have missed no event unawares.
    fn has_recovered(&self) -> Result<(), Law> {
        let Audience { subscribers, published, .. } = &self.audience;
        for key in (0..TOPICS).map(|topic| topic.to_string()) {
            let own = Vec::from_iter(subscribers.values().filter(|it| *it.key == *key));
            let instance = self.hosts.values().find_map(|process| process.instances.get(&*key));
            let is_counted = instance.map_or(0, |instance| instance.subscribers) == own.len();
            check(is_counted && own.iter().all(|it| it.due.is_some()), Law::LiveSubscriptions)?;
            check(own.iter().all(|it| it.due == Some(*published.get(&*key).unwrap_or(&0))), Law::EventsOrGap)?;
        }
        Ok(())
    }

    /// Lets time pass until a law holds, for at most `max_ms`.
    fn await_law(&mut self, max_ms: u64, law: fn(&Self) -> Result<(), Law>) -> Result<(), Law> {
        let end = self.ms + max_ms;
        while self.ms < end && law(self).is_err() {
            self.advance_audience()?;
        }
        law(self)
    }

    fn audience_ports(&self) -> Vec<u64> {
        self.audience.processes.keys().copied().chain([CALLER]).collect()
    }

    fn subscriptions(&mut self, port: u64) -> &mut Subscriptions {
        self.audience.processes.get_mut(&port).expect("the process runs")
    }
}

fn endpoint(port: u64) -> Endpoint {
    Endpoint { node: NodeId(0), port }
}

/// The port of the impatient caller. The ordinary senders have lower ports, and the subscribing processes higher ones.
const CALLER: u64 = 100;

/// The number of keys that publish.
const TOPICS: u64 = 6;

/// The key with large events, and their least size in bytes.
const LARGE_TOPIC: u64 = 0;
const LARGE_BYTES: usize = MESSAGE_MAX / 2;

/// The time within which all must be well after the last fault.
const RECOVERY_MS: u64 = 30_000;
