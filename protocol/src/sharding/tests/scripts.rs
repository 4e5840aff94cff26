//! One sender and one host, step by step.

use std::sync::Arc;

use bytes::Bytes;

use super::world::{Cluster, SETTINGS, TIMEOUT, address, placement};
use crate::sharding::*;
use crate::state::ShardAction;
use crate::types::{Nanos, NodeId, SessionId};

struct Script {
    cluster: Cluster,
    session: SessionId,
    host: Host,
    sender: Sender,
}

impl Script {
    fn new(settings: HostSettings) -> Self {
        let mut cluster = Cluster::default();
        let session = cluster.join();
        let mut script = Self { cluster, session, host: Host::new(settings, NOW), sender: Sender::new(0) };
        script.show_holding();
        script.tell_sender(SenderInput::Placed(placement(&script.cluster.set())));
        script
    }

    fn show_holding(&mut self) -> Vec<HostOrder> {
        self.tell_host(HostInput::Holding(self.cluster.set().members[0].holding.clone()))
    }

    fn submit(&mut self, key: &str, len: usize) -> Vec<SenderOrder> {
        let mut orders = Vec::new();
        self.sender.submit(NOW, &key.into(), (Bytes::from(vec![0; len]), false), TIMEOUT, &mut orders);
        orders
    }

    fn batch(&mut self, key: &str) -> Batch {
        match self.submit(key, 0).pop() {
            Some(SenderOrder::Send(_, Request::Deliver(batch))) => batch,
            other => panic!("no batch: {other:?}"),
        }
    }

    fn deliver(&mut self, batch: &Batch) -> Vec<HostOrder> {
        self.tell_host(HostInput::Request(SENDER, Request::Deliver(batch.clone())))
    }

    fn respond(&mut self, response: Response) -> Vec<SenderOrder> {
        self.tell_sender(SenderInput::Responses(address(self.session), vec![response]))
    }

    fn tell_host(&mut self, input: HostInput) -> Vec<HostOrder> {
        self.host.step(NOW, input);
        self.host.take_orders()
    }

    fn tell_sender(&mut self, input: SenderInput) -> Vec<SenderOrder> {
        let mut orders = Vec::new();
        self.sender.step(NOW, input, &mut orders);
        orders
    }
}

fn response(response: Response) -> HostOrder {
    HostOrder::Respond(SENDER, vec![response])
}

#[test]
fn h15_a_shard_is_released_after_its_actors_have_handled_their_batches_and_stopped() {
    let (mut script, key) = (Script::new(SETTINGS), Arc::<str>::from("a"));
    let batch = script.batch("a");
    let Batch { id, fence, .. } = batch;
    assert_eq!(script.deliver(&batch), [HostOrder::Start(key.clone(), fence), HostOrder::Pass(SENDER, batch.clone())]);
    script.cluster.change(script.session, ShardAction::Drain);
    assert!(matches!(&script.show_holding()[..], [HostOrder::Release(empty)] if !empty.contains(&fence)));
    assert_eq!(script.deliver(&Batch { id: id + 1, ..batch }), [response(Response::Retry(id + 1))]);
    let handled = script.tell_host(HostInput::Handled(SENDER, id));
    assert_eq!(handled, [HostOrder::Stop(key.clone()), response(Response::Handled(id))]);
    assert_eq!(script.tell_host(HostInput::Stopped(key)), [HostOrder::Release(vec![fence])]);
}

#[test]
fn h16_a_batch_that_its_question_has_overtaken_is_refused() {
    let mut script = Script::new(SETTINGS);
    let late = script.batch("a");
    let asked = script.tell_sender(SenderInput::Disconnected(address(script.session).node)).pop();
    let Some(SenderOrder::Send(_, question)) = asked else { panic!("no question: {asked:?}") };
    let unknown = Response::Unknown { question: late.id + 1, ids: vec![late.id] };
    assert_eq!(script.tell_host(HostInput::Request(SENDER, question)), [response(unknown)]);
    assert_eq!(script.deliver(&late), [response(Response::Retry(late.id))]);
}

#[test]
fn h17_only_a_refused_batch_is_sent_again() {
    let mut script = Script::new(SETTINGS);
    let first = script.batch("a");
    assert_eq!(script.respond(Response::Retry(first.id)), []);
    let again = script.tell_sender(SenderInput::Placed(placement(&script.cluster.set())));
    let [SenderOrder::Send(_, Request::Deliver(second))] = &again[..] else { panic!("not sent again: {again:?}") };
    assert_eq!(second.messages, first.messages);
    let lost = script.respond(Response::Unknown { question: second.id + 1, ids: vec![second.id] });
    assert_eq!(lost, [SenderOrder::Failed(first.messages[0].id, Failure::Unknown)]);
    assert!(!script.sender.has_messages(None));
}

#[test]
fn the_start_of_an_actor_is_checked_once() {
    let mut script = Script::new(SETTINGS);
    let first = script.batch("a");
    script.deliver(&first);
    for (seconds, orders) in [(1, vec![]), (60, vec![HostOrder::CheckStart("a".into())]), (120, vec![])] {
        script.host.step(NOW + std::time::Duration::from_secs(seconds), HostInput::Tick);
        assert_eq!(script.host.take_orders(), orders);
    }
}

#[test]
fn an_actor_that_holds_up_its_shard_is_killed_after_the_stop_timeout() {
    let mut script = Script::new(SETTINGS);
    let stuck = script.batch("a");
    script.deliver(&stuck);
    script.cluster.change(script.session, ShardAction::Drain);
    script.show_holding();
    for (waited, orders) in
        [(SETTINGS.stop_timeout / 2, vec![]), (SETTINGS.stop_timeout, vec![HostOrder::Kill("a".into())])]
    {
        script.host.step(NOW + waited, HostInput::Tick);
        let mut given = script.host.take_orders();
        given.retain(|order| !matches!(order, HostOrder::CheckStart(_)));
        assert_eq!(given, orders);
    }
}

#[test]
fn an_actor_that_fails_takes_one_batch_with_it_and_then_single_messages() {
    let mut script = Script::new(SETTINGS);
    let first = script.batch("a");
    (0..20).for_each(|_| assert_eq!(script.submit("a", 0), []));
    let orders = script.respond(Response::Interrupted(first.id));
    let [lost, SenderOrder::Send(_, Request::Deliver(next))] = &orders[..] else { panic!("{orders:?}") };
    assert_eq!((lost, next.messages.len()), (&SenderOrder::Failed(first.messages[0].id, Failure::Unknown), 1));
}

#[test]
fn a_slow_actor_fills_only_its_own_buffer() {
    let mut script = Script::new(SETTINGS);
    let mut sent = 0;
    while script.sender.has_room("slow") {
        sent += script.submit("slow", MESSAGE_MAX).len();
    }
    assert_eq!(sent, 1, "the other messages wait for the confirmation of the first");
    assert!(script.sender.has_room("other"));
    assert_eq!(script.batch("other").messages.len(), 1);
}

#[test]
fn a_host_rejects_another_version_and_actors_beyond_its_limit() {
    let mut script = Script::new(HostSettings { version: 2, max_actors: 1, ..SETTINGS });
    let [old, first, second] = ["a", "b", "c"].map(|key| script.batch(key));
    assert_eq!(script.deliver(&old), [response(Response::Rejected(old.id, Failure::OtherVersion { host: 2 }))]);
    assert_eq!(script.deliver(&Batch { version: 2, ..first }).len(), 2);
    let too_many = Response::Rejected(second.id, Failure::TooManyActors { limit: 1 });
    assert_eq!(script.deliver(&Batch { version: 2, ..second }), [response(too_many)]);
}

const SENDER: Endpoint = Endpoint { node: NodeId(0), port: 0 };
const NOW: Nanos = Nanos(0);
