//! One sender and one host, step by step.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;

use super::cluster::{Cluster, SETTINGS, TIMEOUT, address, placement};
use crate::sharding::*;
use crate::types::{Fence, Nanos, NodeId, SessionId};
use tenure_state::{ShardAction, shard_of};

pub(super) struct Script {
    pub(super) now: Nanos,
    pub(super) cluster: Cluster,
    pub(super) session: SessionId,
    pub(super) host: ShardHost,
    pub(super) sender: ShardSender,
}

impl Script {
    pub(super) fn new(settings: HostSettings) -> Self {
        let (now, mut cluster) = (Nanos(0), Cluster::default());
        let session = cluster.join();
        let mut script =
            Self { now, cluster, session, host: ShardHost::new(settings, now), sender: ShardSender::new(0) };
        script.show_holding();
        script.show_placement();
        script
    }

    pub(super) fn show_holding(&mut self) -> Vec<ShardHostOrder> {
        self.tell_host(ShardHostInput::Holding(self.cluster.set().members[0].holding.clone()))
    }

    pub(super) fn show_placement(&mut self) -> Vec<SenderOrder> {
        self.tell_sender(SenderInput::Placed(placement(&self.cluster.set())))
    }

    /// Lets the cluster apply a change of the host's session, and shows the host the result.
    pub(super) fn change(&mut self, action: ShardAction) -> Vec<ShardHostOrder> {
        self.cluster.change(self.session, action);
        self.show_holding()
    }

    pub(super) fn submit(&mut self, key: &str, len: usize, call_depth: Option<u8>) -> Vec<SenderOrder> {
        let (submission, mut orders) =
            (MessageToSend { body: vec![0; len].into(), call_depth, timeout: TIMEOUT }, Vec::new());
        self.sender.submit(self.now, &key.into(), submission, &mut orders);
        orders
    }

    pub(super) fn batch(&mut self, key: &str) -> Batch {
        sent(self.submit(key, 0, None)).0
    }

    /// Returns a batch of casts, and calls where `calls` has true.
    pub(super) fn long_batch(&mut self, key: &str, calls: &[bool]) -> Batch {
        let first = self.batch(key);
        calls.iter().for_each(|is_call| assert_eq!(self.submit(key, 0, is_call.then_some(0)), []));
        sent(self.respond(Response::Handled(first.id))).0
    }

    pub(super) fn deliver(&mut self, batch: &Batch) -> Vec<ShardHostOrder> {
        self.deliver_nested(batch, 0)
    }

    pub(super) fn deliver_nested(&mut self, batch: &Batch, depth: u8) -> Vec<ShardHostOrder> {
        let callers = Callers { depth, ..Callers::default() };
        self.tell_host(ShardHostInput::Request(SENDER, Request::DeliverWith(batch.clone(), callers)))
    }

    /// Delivers a batch to a new actor, which takes the first message.
    pub(super) fn begin(&mut self, batch: &Batch) {
        assert_eq!(self.deliver(batch), [start(batch, batch.fence, 0)]);
        assert_eq!(self.tell_host(ShardHostInput::Started(batch.key.clone())), [pass(batch, 0)]);
    }

    pub(super) fn finish(&mut self, key: &str, outcome: MessageOutcome) -> Vec<ShardHostOrder> {
        self.tell_host(ShardHostInput::Finished(key.into(), outcome))
    }

    pub(super) fn fail(&mut self, key: &str) -> Vec<ShardHostOrder> {
        self.tell_host(ShardHostInput::Stopped(key.into(), InstanceEnd::Failed("no database".into())))
    }

    /// Takes the next token of a grant from the cluster, and gives it to the host.
    pub(super) fn give_token(&mut self, grant: Fence) -> Vec<ShardHostOrder> {
        let token = self.cluster.next_token(self.session, grant).expect("the host holds the grant");
        self.tell_host(ShardHostInput::Token { grant, token })
    }

    pub(super) fn wait(&mut self, duration: Duration) -> Vec<ShardHostOrder> {
        self.now = self.now + duration;
        self.tell_host(ShardHostInput::Tick)
    }

    /// Lets time pass for the sender, and returns its orders.
    pub(super) fn review_for(&mut self, duration: Duration) -> Vec<SenderOrder> {
        let (end, mut orders) = (self.now + duration, Vec::new());
        while let Some(due) = self.sender.next_deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            orders.extend(self.tell_sender(SenderInput::Tick));
        }
        orders
    }

    pub(super) fn respond(&mut self, response: Response) -> Vec<SenderOrder> {
        self.tell_sender(SenderInput::Responses(address(self.session), vec![response]))
    }

    pub(super) fn tell_host(&mut self, input: ShardHostInput) -> Vec<ShardHostOrder> {
        self.host.step(self.now, input);
        self.host.take_orders()
    }

    pub(super) fn tell_sender(&mut self, input: SenderInput) -> Vec<SenderOrder> {
        let mut orders = Vec::new();
        self.sender.step(self.now, input, &mut orders);
        orders
    }
}

/// Returns the batch that the last order sends.
pub(super) fn sent(mut orders: Vec<SenderOrder>) -> (Batch, Callers) {
    match orders.pop() {
        Some(SenderOrder::Send(_, Request::DeliverWith(batch, callers))) => (batch, callers),
        other => panic!("no batch: {other:?}"),
    }
}

pub(super) fn start(batch: &Batch, token: Fence, depth: u8) -> ShardHostOrder {
    ShardHostOrder::Start { key: batch.key.clone(), token, depth }
}

pub(super) fn pass(batch: &Batch, index: usize) -> ShardHostOrder {
    ShardHostOrder::Pass(
        batch.key.clone(),
        Passed { from: SENDER, message: batch.messages[index].clone(), timeout: None, depth: 0 },
    )
}

pub(super) fn response(response: Response) -> ShardHostOrder {
    ShardHostOrder::Respond(SENDER, vec![response])
}

#[test]
fn h15_a_shard_is_released_after_its_actors_have_finished_one_message_and_stopped() {
    let mut script = Script::new(SETTINGS);
    let batch = script.long_batch("a", &[false; 3]);
    let Batch { id, fence, .. } = batch;
    script.begin(&batch);
    let [handover, ShardHostOrder::Release(empty)] = &script.change(ShardAction::Drain)[..] else { panic!("no move") };
    assert!(*handover == ShardHostOrder::HandOver(vec![fence]) && !empty.contains(&fence));
    assert_eq!(script.deliver(&Batch { id: id + 1, ..batch }), [response(Response::Retry(id + 1))]);
    let returned = response(Response::Settled { batch: id, done: 1, failed: Vec::new(), is_moving: true });
    assert_eq!(script.finish("a", MessageOutcome::Handled), [ShardHostOrder::Stop("a".into()), returned]);
    assert_eq!(
        script.tell_host(ShardHostInput::Stopped("a".into(), InstanceEnd::Orderly)),
        [ShardHostOrder::Release(vec![fence])]
    );
}

#[test]
fn h16_a_batch_that_its_question_has_overtaken_is_refused() {
    let mut script = Script::new(SETTINGS);
    let late = script.batch("a");
    let asked = script.tell_sender(SenderInput::Disconnected(address(script.session).node)).pop();
    let Some(SenderOrder::Send(_, question)) = asked else { panic!("no question: {asked:?}") };
    let unknown = Response::Unknown { question: late.id + 1, ids: vec![late.id] };
    assert_eq!(script.tell_host(ShardHostInput::Request(SENDER, question)), [response(unknown)]);
    assert_eq!(script.deliver(&late), [response(Response::Retry(late.id))]);
}

#[test]
fn h16_a_batch_waits_for_an_earlier_one_that_its_sender_has_given_up() {
    let mut script = Script::new(SETTINGS);
    let abandoned = script.long_batch("a", &[false; 2]);
    script.begin(&abandoned);
    script.respond(Response::Unknown { question: abandoned.id + 1, ids: vec![abandoned.id] });
    let next = script.batch("a");
    assert_eq!(script.deliver(&next), [response(Response::Retry(next.id))]);
}

#[test]
fn h17_only_messages_that_the_actor_has_not_seen_are_sent_again() {
    let mut script = Script::new(SETTINGS);
    let first = script.long_batch("a", &[false; 2]);
    assert_eq!(script.respond(Response::Settled { batch: first.id, done: 1, failed: Vec::new(), is_moving: true }), []);
    let (second, _) = sent(script.show_placement());
    assert_eq!(second.messages, first.messages[1..]);
    let lost = script.respond(Response::Unknown { question: second.id + 1, ids: vec![second.id] });
    assert_eq!(lost, [SenderOrder::Failed(first.messages[1].id, "a".into(), DeliveryFailure::Unknown)]);
    assert_eq!(script.sender.messages(), 0);
}

#[test]
fn h18_a_failure_costs_one_message_and_the_next_instance_has_a_greater_token() {
    let mut script = Script::new(SETTINGS);
    let batch = script.long_batch("a", &[false; 2]);
    script.begin(&batch);
    assert_eq!(script.finish("a", MessageOutcome::Interrupted), []);
    assert_eq!(script.fail("a"), [ShardHostOrder::NextToken(batch.fence)]);
    let [ShardHostOrder::Start { token: second, .. }] = script.give_token(batch.fence)[..] else { panic!("no start") };
    assert!(second > batch.fence);
    assert_eq!(script.tell_host(ShardHostInput::Started("a".into())), [pass(&batch, 1)]);
    let failed = vec![(batch.messages[0].id, DeliveryFailure::Unknown)];
    assert_eq!(
        script.finish("a", MessageOutcome::Handled),
        [response(Response::Settled { batch: batch.id, done: 2, failed, is_moving: false })]
    );
}

#[test]
fn h19_the_tokens_of_all_instances_are_held_until_their_shard_is_released() {
    let mut script = Script::new(SETTINGS);
    let batch = script.long_batch("a", &[false; 4]);
    script.begin(&batch);
    let mut tokens = vec![batch.fence];
    for _ in 0..3 {
        script.finish("a", MessageOutcome::Interrupted);
        assert_eq!(script.fail("a"), [ShardHostOrder::NextToken(batch.fence)]);
        assert_eq!(script.show_holding(), [], "a newer holding is not a token");
        let [ShardHostOrder::Start { token, .. }] = script.give_token(batch.fence)[..] else { panic!("no start") };
        script.tell_host(ShardHostInput::Started("a".into()));
        tokens.push(token);
    }
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    assert!(tokens.iter().all(|token| script.cluster.is_held(*token)));
    script.change(ShardAction::Release(vec![batch.fence]));
    assert!(!tokens.iter().any(|token| script.cluster.is_held(*token)));
}

#[test]
fn h19_before_version_11_the_instance_after_a_failure_has_the_token_of_its_grant() {
    let mut script = Script::new(SETTINGS);
    let batch = script.long_batch("a", &[false; 3]);
    let grant = batch.fence;
    script.begin(&batch);
    for _ in 0..2 {
        script.finish("a", MessageOutcome::Interrupted);
        assert_eq!(script.fail("a"), [ShardHostOrder::NextToken(grant)]);
        assert_eq!(script.tell_host(ShardHostInput::Token { grant, token: grant }), [start(&batch, grant, 0)]);
        script.tell_host(ShardHostInput::Started("a".into()));
    }
}

#[test]
fn h18_a_failed_start_fails_the_calls_and_keeps_the_casts() {
    let mut script = Script::new(SETTINGS);
    let batch = script.long_batch("a", &[false, true, false]);
    script.deliver(&batch);
    let [ShardHostOrder::NextToken(_), ShardHostOrder::Respond(_, responses)] = &script.fail("a")[..] else {
        panic!("no response")
    };
    let told = script.tell_sender(SenderInput::Responses(address(script.session), responses.clone()));
    assert_eq!(
        told,
        [SenderOrder::Failed(batch.messages[1].id, "a".into(), DeliveryFailure::NotStarted("no database".into()))]
    );
    assert_eq!(sent(script.show_placement()).0.messages, [0, 2].map(|index| batch.messages[index].clone()));
}

#[test]
fn h18_an_actor_that_is_stopped_before_its_first_message_has_not_failed_to_start() {
    let mut script = Script::new(SETTINGS);
    let returned = script.batch("a");
    script.deliver(&returned);
    script.tell_host(ShardHostInput::Quiesce(NodeId(SENDER.node.0 + 1)));
    script.tell_host(ShardHostInput::Started("a".into()));
    assert_eq!(script.wait(SETTINGS.idle_timeout), [ShardHostOrder::Stop("a".into())]);

    script.respond(Response::Retry(returned.id));
    script.submit("a", 0, Some(1));
    let batch = sent(script.show_placement()).0;
    assert_eq!(script.deliver_nested(&batch, 1), []);
    let stopped = ShardHostInput::Stopped("a".into(), InstanceEnd::Orderly);
    assert_eq!(script.tell_host(stopped), [start(&batch, batch.fence, 1)]);
}

#[test]
fn h20_a_shard_that_moves_takes_the_calls_that_are_deeper_than_a_running_handler() {
    let mut script = Script::new(SETTINGS);
    let shard = |key: &str| shard_of(key.as_bytes(), SETTINGS.shards);
    let neighbour = (0..).map(|number| format!("k{number}")).find(|key| shard(key) == shard("a")).expect("a key");
    let (outer, inner) = (script.batch("a"), script.batch(&neighbour));
    script.begin(&outer);
    script.change(ShardAction::Drain);
    assert_eq!(script.deliver(&inner), [response(Response::Retry(inner.id))]);
    assert_eq!(script.deliver_nested(&Batch { id: inner.id + 1, ..inner.clone() }, 1), [start(&inner, inner.fence, 1)]);
}

/// Begins a message for the key `a`, and hands its shard over. Returns that grant, another key of it and the next host.
fn handing_over() -> (Script, Fence, String, Endpoint) {
    let mut script = Script::new(SETTINGS);
    let shard = |key: &str| shard_of(key.as_bytes(), SETTINGS.shards);
    let neighbour = (0..).map(|number| format!("k{number}")).find(|key| shard(key) == shard("a")).expect("a key");
    let running = script.batch("a");
    script.begin(&running);
    script.respond(Response::Handled(running.id));
    let next = script.cluster.join();
    assert!(script.change(ShardAction::Drain).contains(&ShardHostOrder::HandOver(vec![running.fence])));
    script.change(ShardAction::HandOver(vec![running.fence]));
    script.show_placement();
    (script, running.fence, neighbour, address(next))
}

/// Gives the host the sender's request to vacate a key, and returns what the sender does after the response.
fn vacate(script: &mut Script, mut orders: Vec<SenderOrder>) -> Vec<SenderOrder> {
    let Some(SenderOrder::Send(to, request @ Request::Vacate { .. })) = orders.pop() else { panic!("no request") };
    assert_eq!((to, orders), (address(script.session), Vec::new()));
    let responded = script.tell_host(ShardHostInput::Request(SENDER, request)).pop();
    let Some(ShardHostOrder::Respond(_, responses)) = responded else { panic!("no response") };
    script.tell_sender(SenderInput::Responses(to, responses))
}

#[test]
fn h20_a_key_moves_when_its_own_actor_has_stopped() {
    let (mut script, grant, neighbour, next) = handing_over();
    let asked = script.submit(&neighbour, 0, None);
    let moved = vacate(&mut script, asked);
    assert_matches!(moved[..], [SenderOrder::Send(to, _)] if to == next);
    let (batch, _) = sent(moved);
    assert!(batch.fence > grant);
    let stale = Batch { fence: grant, ..batch };
    assert_eq!(script.deliver_nested(&stale, 1), [response(Response::Retry(stale.id))], "the key may run elsewhere");

    let asked = script.submit("a", 0, None);
    assert_eq!(vacate(&mut script, asked), []);
    script.finish("a", MessageOutcome::Handled);
    let asked = script.show_placement();
    assert_eq!(vacate(&mut script, asked), [], "the actor is still stopping");
    script.tell_host(ShardHostInput::Stopped("a".into(), InstanceEnd::Orderly));
    let asked = script.show_placement();
    assert_matches!(vacate(&mut script, asked)[..], [SenderOrder::Send(to, _)] if to == next);
}

#[test]
fn h20_a_host_that_kills_its_actors_vacates_no_key() {
    let (mut script, ..) = handing_over();
    script.tell_host(ShardHostInput::Abort);
    let asked = script.submit("a", 0, None);
    assert_eq!(vacate(&mut script, asked), []);
}

#[test]
fn h20_a_call_from_a_handler_gets_deeper_while_it_is_refused() {
    let mut script = Script::new(SETTINGS);
    let (mut batch, _) = sent(script.submit("a", 0, Some(1)));
    for (millis, depth) in [(250, 1), (250, 2), (500, 3)] {
        script.respond(Response::Retry(batch.id));
        script.now = script.now + Duration::from_millis(millis);
        let (again, callers) = sent(script.show_placement());
        assert_eq!(callers.depth, depth);
        batch = again;
    }
}

#[test]
fn the_pause_after_a_failed_start_grows() {
    let mut script = Script::new(SETTINGS);
    let mut batch = script.batch("a");
    script.deliver(&batch);
    for pause_ms in [250, 500, 1000, 2000, 4000, 4000] {
        script.fail("a");
        script.give_token(batch.fence);
        batch.id += 1;
        assert_eq!(script.deliver(&batch), []);
        let starts =
            |orders: Vec<ShardHostOrder>| orders.iter().any(|order| matches!(order, ShardHostOrder::Start { .. }));
        assert!(!starts(script.wait(Duration::from_millis(pause_ms - 100))));
        assert!(starts(script.wait(Duration::from_millis(100))));
    }
    assert_eq!(script.host.trouble(), Some(&("a".into(), Trouble::FailingStarts("no database".into()))));
}

#[test]
fn a_slow_start_or_handler_is_reported_once_and_until_it_has_ended() {
    let mut script = Script::new(SETTINGS);
    let (starting, handling) = (script.batch("a"), script.batch("b"));
    script.deliver(&starting);
    script.begin(&handling);
    let warnings = vec![
        ShardHostOrder::Warn("a".into(), Trouble::SlowStart),
        ShardHostOrder::Warn("b".into(), Trouble::SlowHandler),
    ];
    for (seconds, orders) in [(9, vec![]), (1, warnings), (60, vec![])] {
        assert_eq!(script.wait(Duration::from_secs(seconds)), orders);
    }
    script.tell_host(ShardHostInput::Started("a".into()));
    script.wait(Duration::from_secs(1));
    assert_eq!(script.host.trouble(), Some(&("b".into(), Trouble::SlowHandler)));
    script.finish("b", MessageOutcome::Handled);
    script.wait(Duration::from_secs(1));
    assert_eq!(script.host.trouble(), None);
}

#[test]
fn an_actor_that_holds_up_its_shard_is_killed_after_the_stop_timeout() {
    let mut script = Script::new(SETTINGS);
    let stuck = script.batch("a");
    script.begin(&stuck);
    script.change(ShardAction::Drain);
    assert_eq!(script.wait(SETTINGS.stop_timeout / 2), [ShardHostOrder::Warn("a".into(), Trouble::SlowHandler)]);
    assert_eq!(script.wait(SETTINGS.stop_timeout / 2), [ShardHostOrder::Kill("a".into())]);
}

#[test]
fn h15_a_call_that_a_moving_shard_takes_late_gets_the_whole_stop_timeout() {
    let mut script = Script::new(SETTINGS);
    let shard = |key: &str| shard_of(key.as_bytes(), SETTINGS.shards);
    let neighbour = (0..).map(|number| format!("k{number}")).find(|key| shard(key) == shard("a")).expect("a key");
    let (stuck, late) = (script.batch("a"), script.batch(&neighbour));
    script.begin(&stuck);
    script.change(ShardAction::Drain);
    let half = SETTINGS.stop_timeout / 2;
    script.wait(half);
    assert_eq!(script.deliver_nested(&late, 1), [start(&late, late.fence, 1)]);
    script.tell_host(ShardHostInput::Started(late.key.clone()));

    let (orders, kill) = (script.wait(half), ShardHostOrder::Kill(late.key));
    assert!(orders.contains(&ShardHostOrder::Kill("a".into())) && !orders.contains(&kill), "{orders:?}");
    assert!(script.wait(half).contains(&kill));
}

#[test]
fn stuck_actors_fill_only_their_own_buffers() {
    let mut script = Script::new(SETTINGS);
    for key in (0..20).map(|number| format!("stuck-{number}")) {
        let mut batches = 0;
        while script.sender.has_room(&key, 0) {
            batches += script.submit(&key, MESSAGE_MAX, None).len();
        }
        assert_eq!(batches, 1, "the other messages wait until the first batch is settled");
    }
    assert!(script.sender.has_room("other", 0));
    assert_eq!(script.batch("other").messages.len(), 1);
}

#[test]
fn a_sender_that_was_refused_fails_its_waiting_messages_and_continues() {
    let mut script = Script::new(SETTINGS);
    script.tell_sender(SenderInput::Refused);
    assert_eq!(script.submit("a", 0, None), []);
    assert_matches!(
        script.tell_sender(SenderInput::Refused)[..],
        [SenderOrder::Failed(_, _, DeliveryFailure::Expired)]
    );
    script.show_placement();
    assert_eq!(script.batch("a").messages, [Message { id: 2, is_call: false, body: Bytes::new() }]);
}

#[test]
fn a_host_rejects_another_version_and_actors_beyond_its_limit() {
    let mut script = Script::new(HostSettings { version: 2, max_actors: 1, ..SETTINGS });
    let [old, first, second] = ["a", "b", "c"].map(|key| script.batch(key));
    assert_eq!(script.deliver(&old), [response(Response::Rejected(old.id, DeliveryFailure::OtherVersion { host: 2 }))]);
    script.begin(&Batch { version: 2, ..first });
    let too_many = Response::Rejected(second.id, DeliveryFailure::TooManyActors { limit: 1 });
    assert_eq!(script.deliver(&Batch { version: 2, ..second }), [response(too_many)]);
}

pub(super) const SENDER: Endpoint = Endpoint { node: NodeId(0), port: 0 };

#[test]
fn a_silent_host_costs_one_batch_and_gets_the_next_when_it_responds() {
    let mut script = Script::new(SETTINGS);
    let lost = script.batch("a");
    assert_eq!(script.submit("a", 0, None), []);
    let mut orders = script.review_for(Duration::from_secs(20));
    let Some(SenderOrder::Send(_, Request::Ask { id: question, .. })) = orders.pop() else { panic!("no probe") };
    orders.retain(|order| !matches!(order, SenderOrder::Send(_, Request::Ask { .. })));
    assert_eq!(orders, [SenderOrder::Failed(lost.messages[0].id, lost.key, DeliveryFailure::Unknown)]);

    script.respond(Response::Unknown { question, ids: Vec::new() });
    assert_eq!(sent(script.tell_sender(SenderInput::Tick)).0.messages.len(), 1);
}

#[test]
fn the_wait_at_a_host_and_for_a_move_does_not_count_against_a_message() {
    let mut script = Script::new(SETTINGS);
    let batch = script.batch("a");
    script.now = script.now + 2 * CAST_TIMEOUT;
    // The message comes back before the sender has heard of the move.
    assert_eq!(script.respond(Response::Settled { batch: batch.id, done: 0, failed: Vec::new(), is_moving: true }), []);
    script.change(ShardAction::Drain);
    assert_eq!(script.show_placement(), []);
    assert_eq!((script.review_for(2 * CAST_TIMEOUT), script.sender.messages()), (Vec::new(), 1));
}

#[test]
fn handlers_have_room_when_other_senders_have_filled_the_buffers() {
    let mut script = Script::new(SETTINGS);
    for key in ["a", "b", "c"] {
        while script.sender.has_room(key, 0) {
            script.submit(key, MESSAGE_MAX, None);
        }
    }
    assert!(["a", "b", "c"].iter().all(|key| script.sender.has_room(key, 1)));
}

#[test]
fn a_quiescing_host_finishes_its_work_and_takes_only_calls_of_handlers() {
    let mut script = Script::new(SETTINGS);
    let [running, new, nested] = ["a", "b", "c"].map(|key| script.batch(key));
    script.begin(&running);
    script.tell_host(ShardHostInput::Quiesce(NodeId(SENDER.node.0 + 1)));
    assert_eq!(script.deliver(&new), [ShardHostOrder::Respond(SENDER, vec![Response::Retry(new.id)])]);
    assert_eq!(script.deliver_nested(&nested, 1), [start(&nested, nested.fence, 1)]);
    assert!(!script.host.has_quiesced());
    script.finish("a", MessageOutcome::Handled);
    assert!(script.host.has_quiesced());
    script.tell_host(ShardHostInput::Reopen);
    let later = script.batch("d");
    assert_eq!(script.deliver(&later), [start(&later, later.fence, 0)]);
}

#[test]
fn a_quiescing_host_returns_a_batch_that_it_would_otherwise_reject() {
    let mut script = Script::new(HostSettings { max_actors: 1, ..SETTINGS });
    let [running, new] = ["a", "b"].map(|key| script.batch(key));
    script.begin(&running);
    script.tell_host(ShardHostInput::Quiesce(NodeId(SENDER.node.0 + 1)));
    assert_eq!(script.deliver(&new), [response(Response::Retry(new.id))]);
}

#[test]
fn a_quiescing_host_returns_the_messages_that_it_has_not_begun() {
    let mut script = Script::new(SETTINGS);
    let (running, waiting) = (script.long_batch("a", &[false; 3]), script.batch("b"));
    script.begin(&running);
    assert_eq!(script.deliver(&waiting), [start(&waiting, waiting.fence, 0)]);
    let quiesce = ShardHostInput::Quiesce(NodeId(SENDER.node.0 + 1));
    assert_eq!(script.tell_host(quiesce), [response(Response::Retry(waiting.id))]);
    let settled = Response::Settled { batch: running.id, done: 1, failed: vec![], is_moving: false };
    assert_eq!(script.finish("a", MessageOutcome::Handled), [response(settled)]);
    assert!(script.host.has_quiesced());
}

#[test]
fn a_hurried_sender_fails_the_calls_of_handlers_that_no_host_takes() {
    let mut script = Script::new(SETTINGS);
    script.tell_sender(SenderInput::Placed(ShardPlacement::default()));
    for depth in [None, Some(0), Some(1)] {
        script.submit("a", 0, depth);
    }
    script.tell_sender(SenderInput::Hurry);
    assert_eq!(
        script.review_for(Duration::from_millis(300)),
        [SenderOrder::Failed(3, "a".into(), DeliveryFailure::NoHost)]
    );
}

#[test]
fn actors_that_hang_leave_a_reserve_at_their_host() {
    let mut script = Script::new(HostSettings { max_actors: 1_000, ..SETTINGS });
    let mut is_taken = |key: &str, len| {
        let batch = sent(script.submit(key, len, None)).0;
        matches!(script.deliver(&batch)[..], [ShardHostOrder::Start { .. }])
    };
    assert_eq!((0..100).take_while(|key| is_taken(&key.to_string(), MESSAGE_MAX)).count(), 96);
    assert!(is_taken("healthy", 1_000));
}
