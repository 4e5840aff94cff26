//! The simulation of subscribers and impatient callers, and scripts for subscriptions.

use std::mem;
use std::time::Duration;

use bytes::Bytes;

use super::cluster::{SETTINGS, address, placement};
use super::laws::Law;
use super::scripts::{SENDER, Script};
use super::world::{Faults, simulate_audience};
use crate::coverage::sized;
use crate::mutants::{self, Bug};
use crate::sharding::*;

#[test]
fn no_seed_breaks_a_law() {
    for (faults, seeds) in
        [(Faults::None, sized(10, 500)), (Faults::Actors, sized(10, 500)), (Faults::All, sized(30, 2000))]
    {
        let (mut events, mut gaps, mut closed_ports) = (0, 0, 0);
        for seed in 0..seeds {
            let run = simulate_audience(seed, faults);
            let counts = run.unwrap_or_else(|law| panic!("seed {seed} breaks {law:?} with {faults:?}"));
            (events, gaps, closed_ports) =
                (events + counts.events, gaps + counts.gaps, closed_ports + counts.closed_ports);
        }
        assert!(events > gaps && gaps > 0 && closed_ports > 0, "{events} events, {gaps} gaps, {closed_ports} ports");
    }
}

#[test]
fn every_deliberate_bug_breaks_its_law() {
    for (bug, faults, law) in [
        (Bug::HidesLostEvents, Faults::All, Law::EventsOrGap),
        (Bug::ResumesWithoutGap, Faults::None, Law::EventsOrGap),
        (Bug::BeginsLateCalls, Faults::All, Law::NoLateCall),
    ] {
        mutants::set(Some(bug));
        assert!((0..200).any(|seed| simulate_audience(seed, faults).err() == Some(law)), "{bug:?} was not found");
    }
}

/// One host with the actor `a`, and one subscribing process. Starts succeed immediately.
struct Stage {
    script: Script,
    process: Subscriptions,
    /// True while the host's responses are lost.
    is_lossy: bool,
    /// The number of subscribers as the actor knows it, the starts and stops of the actor, and the events that were sent.
    subscribers: usize,
    starts: usize,
    stops: usize,
    sent_events: usize,
    /// The outcomes of the subscriptions.
    outcomes: Vec<SubscriberOrder>,
}

impl Stage {
    fn new(version: u32) -> Self {
        let (script, process) = (Script::new(SETTINGS), Subscriptions::new(version));
        let (subscribers, starts, stops, sent_events, outcomes) = Default::default();
        let mut stage = Self { script, process, is_lossy: false, subscribers, starts, stops, sent_events, outcomes };
        stage.tell_process(SenderInput::Placed(placement(&stage.script.cluster.set())));
        stage
    }

    fn request(&mut self) -> SubscriberId {
        let mut orders = Vec::new();
        let id = self.process.subscribe(self.script.now, &"a".into(), 0, &mut orders);
        self.obey(orders);
        id
    }

    fn subscribe(&mut self) -> SubscriberId {
        let id = self.request();
        assert_eq!(mem::take(&mut self.outcomes), [SubscriberOrder::Subscribed(id)]);
        id
    }

    fn unsubscribe(&mut self, id: SubscriberId) {
        let mut orders = Vec::new();
        self.process.unsubscribe(self.script.now, &"a".into(), id, &mut orders);
        self.obey(orders);
    }

    /// Publishes an event of this length, and waits until it has left.
    fn publish(&mut self, len: usize) {
        self.tell_host(ShardHostInput::Published("a".into(), Some(Bytes::from(vec![0; len]))));
        self.wait_ms(1);
    }

    /// Returns the lengths of the events that a subscriber can read, with `None` for a gap.
    fn read(&mut self, id: SubscriberId) -> Vec<Option<usize>> {
        let items = std::iter::from_fn(|| self.process.read("a", id));
        items.map(|next| if let Next::Event(body) = next { Some(body.len()) } else { None }).collect()
    }

    fn wait_ms(&mut self, ms: u64) {
        for _ in 0..ms {
            self.script.now = self.script.now + Duration::from_millis(1);
            self.tell_host(ShardHostInput::Tick);
            self.tell_process(SenderInput::Tick);
        }
    }

    fn tell_host(&mut self, input: ShardHostInput) {
        for order in self.script.tell_host(input) {
            match order {
                ShardHostOrder::Start { key, .. } => {
                    self.starts += 1;
                    self.tell_host(ShardHostInput::Started(key));
                }
                ShardHostOrder::Stop(_) => self.stops += 1,
                ShardHostOrder::Subscribers(_, count) => self.subscribers = count,
                ShardHostOrder::Respond(_, responses) => {
                    self.sent_events += responses.iter().filter(|it| matches!(it, Response::Event { .. })).count();
                    if !self.is_lossy {
                        self.tell_process(SenderInput::Responses(address(self.script.session), responses));
                    }
                }
                other => panic!("unexpected: {other:?}"),
            }
        }
    }

    fn tell_process(&mut self, input: SenderInput) {
        let mut orders = Vec::new();
        self.process.step(self.script.now, input, &mut orders);
        self.obey(orders);
    }

    fn obey(&mut self, orders: Vec<SubscriberOrder>) {
        for order in orders {
            match order {
                SubscriberOrder::Send(_, request) => self.tell_host(ShardHostInput::Request(SENDER, request)),
                SubscriberOrder::Wake(_) => {}
                outcome => self.outcomes.push(outcome),
            }
        }
    }
}

#[test]
fn h23_an_event_is_sent_once_for_all_later_readers_of_a_process() {
    let mut stage = Stage::new(0);
    let first = stage.subscribe();
    stage.tell_host(ShardHostInput::Published("a".into(), Some(Bytes::new())));
    let second = stage.subscribe();
    stage.publish(1);
    assert_eq!((stage.read(first), stage.read(second)), (vec![Some(0), Some(1)], vec![Some(1)]));
    assert_eq!((stage.subscribers, stage.sent_events), (2, 2));
}

#[test]
fn h23_a_lost_event_is_a_gap_even_if_it_is_the_last() {
    let mut stage = Stage::new(0);
    let id = stage.subscribe();
    for (len, is_lost) in [(1, false), (2, true), (3, false), (4, true)] {
        stage.is_lossy = is_lost;
        stage.publish(len);
    }
    assert_eq!(stage.read(id), [Some(1), None, Some(3)]);
    stage.is_lossy = false;
    stage.wait_ms(1000);
    assert_eq!(stage.read(id), [None]);
}

#[test]
fn h23_the_gap_after_an_instance_comes_when_the_next_one_is_subscribed() {
    let mut stage = Stage::new(0);
    let id = stage.subscribe();
    stage.tell_host(ShardHostInput::Published("a".into(), Some(Bytes::new())));
    stage.tell_host(ShardHostInput::Stopped("a".into(), InstanceEnd::Orderly));
    assert_eq!((stage.read(id), stage.starts), (vec![Some(0)], 1));
    stage.wait_ms(250);
    stage.publish(1);
    assert_eq!((stage.read(id), stage.starts), (vec![None, Some(1)], 2));
}

#[test]
fn h23_a_slow_subscriber_gets_a_gap_and_the_others_get_all_events() {
    let mut stage = Stage::new(0);
    let (slow, fast) = (stage.subscribe(), stage.subscribe());
    for _ in 0..40 {
        stage.publish(MESSAGE_MAX);
        assert_eq!(stage.read(fast), [Some(MESSAGE_MAX)]);
    }
    assert_eq!(stage.read(slow), [None]);
    stage.publish(1);
    assert_eq!(stage.read(slow), [Some(1)]);
}

#[test]
fn h23_a_process_that_confirms_nothing_gets_one_window_and_then_a_gap() {
    let mut stage = Stage::new(0);
    let id = stage.subscribe();
    stage.is_lossy = true;
    (0..40).for_each(|_| stage.publish(MESSAGE_MAX));
    assert_eq!(stage.sent_events, 16);
    stage.is_lossy = false;
    stage.wait_ms(2000);
    stage.publish(1);
    assert_eq!(stage.read(id), [None, Some(1)]);
}

#[test]
fn an_actor_runs_as_long_as_it_has_subscribers() {
    let mut stage = Stage::new(0);
    let ids = [stage.subscribe(), stage.subscribe()];
    for (id, left) in ids.into_iter().zip([1, 0]) {
        stage.wait_ms(15_000);
        stage.unsubscribe(id);
        assert_eq!((stage.subscribers, stage.starts, stage.stops), (left, 1, 0));
    }
    stage.wait_ms(1000);
    assert_eq!((stage.stops, stage.process.next_deadline()), (1, None));
}

#[test]
fn the_subscribers_of_a_silent_process_end() {
    let mut stage = Stage::new(0);
    stage.subscribe();
    (0..10).for_each(|_| assert_eq!(stage.script.wait(Duration::from_secs(1)), []));
    assert_eq!(stage.script.wait(Duration::from_secs(1))[0], ShardHostOrder::Subscribers("a".into(), 0));
}

#[test]
fn a_subscriber_with_another_version_is_refused() {
    let mut stage = Stage::new(1);
    let id = stage.request();
    assert_eq!(stage.outcomes, [SubscriberOrder::Failed(id, DeliveryFailure::OtherVersion { host: 0 })]);
    stage.wait_ms(1000);
    assert_eq!((stage.starts, stage.process.next_deadline()), (0, None));
}
