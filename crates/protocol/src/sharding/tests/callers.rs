//! Scripts for callers that stop waiting.

use std::assert_matches;
use std::time::Duration;

use super::cluster::{SETTINGS, TIMEOUT, address};
use super::scripts::{SENDER, Script, response};
use crate::sharding::*;
use crate::version::Version;
use tenure_state::{ActorFailure, ShardAction};

impl Script {
    fn upgraded() -> Self {
        let mut script = Self::new(HostSettings { idle_timeout: Duration::MAX, ..SETTINGS });
        script.tell_sender(SenderInput::Version(Version::V12));
        script
    }

    /// Gives the host the requests among these orders.
    fn forward(&mut self, orders: Vec<SenderOrder>) -> Vec<ShardHostOrder> {
        let requests = orders.into_iter().filter_map(|order| match order {
            SenderOrder::Send(_, request) => Some(request),
            _ => None,
        });
        requests.flat_map(|request| self.tell_host(ShardHostInput::Request(SENDER, request))).collect()
    }

    /// Gives the sender the responses among these orders.
    fn back(&mut self, orders: Vec<ShardHostOrder>) -> Vec<SenderOrder> {
        let responses = orders.into_iter().filter_map(|order| match order {
            ShardHostOrder::Respond(_, responses) => Some(responses),
            _ => None,
        });
        let host = address(self.session);
        responses.flat_map(|responses| self.tell_sender(SenderInput::Responses(host, responses))).collect()
    }

    /// Makes a call whose port the actor `a` keeps, and returns its id.
    fn park(&mut self) -> u64 {
        let call = self.submit("a", 0, Some(0));
        self.forward(call);
        let passed = self.tell_host(ShardHostInput::Started("a".into()));
        let [ShardHostOrder::Pass(_, Passed { message, .. })] = &passed[..] else { panic!("not passed: {passed:?}") };
        let handled = self.finish("a", MessageOutcome::Handled);
        self.back(handled);
        message.id
    }

    fn cancel(&mut self, id: u64) -> Vec<SenderOrder> {
        self.tell_sender(SenderInput::Cancel("a".into(), id))
    }
}

#[test]
fn h22_a_call_that_has_timed_out_on_its_way_is_not_begun() {
    let mut script = Script::upgraded();
    let call = script.submit("a", 0, Some(0));
    script.now = script.now + TIMEOUT;
    let returned = script.forward(call);
    assert_eq!(returned, [ShardHostOrder::Respond(SENDER, vec![Response::Retry(2), Response::Clock(TIMEOUT)])]);
    assert_eq!(script.back(returned), [SenderOrder::Failed(1, "a".into(), DeliveryFailure::Expired)]);
}

#[test]
fn h22_a_call_in_doubt_is_sent_again_immediately_with_the_reading_of_the_host() {
    let mut script = Script::upgraded();
    script.now = script.now + 100 * TIMEOUT;
    let call = script.submit("a", 0, Some(0));
    let returned = script.forward(call);
    assert_eq!(script.back(returned), []);
    let again = script.tell_sender(SenderInput::Tick);
    assert_matches!(script.forward(again)[..], [ShardHostOrder::Start { .. }]);
}

#[test]
fn h22_the_time_of_travel_counts_while_a_call_waits_at_its_host() {
    let mut script = Script::upgraded();
    let call = script.submit("a", 0, Some(0));
    script.now = script.now + TIMEOUT / 2;
    assert_matches!(script.forward(call)[..], [ShardHostOrder::Start { .. }, _]);
    script.now = script.now + TIMEOUT / 2;
    assert_eq!(script.tell_host(ShardHostInput::Started("a".into())), [response(Response::Retry(2))]);
}

#[test]
fn h22_a_postponed_call_is_passed_again_only_if_its_caller_still_waits() {
    let mut script = Script::upgraded();
    let call = script.submit("a", 0, Some(0));
    script.forward(call);
    let passed = script.tell_host(ShardHostInput::Started("a".into()));
    assert_eq!(script.finish("a", MessageOutcome::Postponed), passed);
    script.now = script.now + TIMEOUT;
    let expired = script.finish("a", MessageOutcome::Postponed);
    assert_matches!(expired[..], [ShardHostOrder::Respond(..)]);
    assert_eq!(script.back(expired), [SenderOrder::Failed(1, "a".into(), DeliveryFailure::Expired)]);
}

#[test]
fn h22_a_cancellation_is_repeated_until_it_has_closed_the_port() {
    let mut script = Script::upgraded();
    let id = script.park();
    assert_matches!(script.cancel(id)[..], [SenderOrder::Send(_, Request::Cancel { .. })]);
    let repeated = script.review_for(Duration::from_millis(250));
    let closed = script.forward(repeated);
    assert_eq!(closed[0], ShardHostOrder::ClosePort(SENDER, id));
    assert_eq!(script.back(closed), [SenderOrder::Failed(id, "a".into(), DeliveryFailure::Unknown)]);
    assert_eq!(script.review_for(TIMEOUT), []);
}

#[test]
fn h22_a_cancelled_call_is_not_begun() {
    let mut script = Script::upgraded();
    let at_host = script.submit("a", 0, Some(0));
    script.forward(at_host);
    assert_eq!(script.submit("a", 0, Some(0)), []);
    assert_eq!(script.cancel(3), [SenderOrder::Failed(3, "a".into(), DeliveryFailure::Expired)]);
    let cancel = script.cancel(1);
    script.forward(cancel);
    let settled = script.tell_host(ShardHostInput::Started("a".into()));
    assert_matches!(settled[..], [ShardHostOrder::Respond(..)]);
    assert_eq!(script.back(settled), [SenderOrder::Failed(1, "a".into(), DeliveryFailure::Expired)]);
    assert_eq!(script.sender.messages(), 0);
}

#[test]
fn h22_a_cancelled_call_is_not_sent_again() {
    let mut script = Script::upgraded();
    script.submit("a", 0, Some(0));
    script.cancel(1);
    assert_eq!(script.respond(Response::Retry(2)), [SenderOrder::Failed(1, "a".into(), DeliveryFailure::Expired)]);
}

#[test]
fn h22_the_ports_of_a_silent_sender_close() {
    let mut script = Script::upgraded();
    let id = script.park();
    (0..10).for_each(|_| assert_eq!(script.wait(Duration::from_secs(1)), []));
    assert_eq!(script.wait(Duration::from_secs(1)), [ShardHostOrder::ClosePort(SENDER, id)]);
}

#[test]
fn a_sender_below_version_12_cancels_nothing_at_its_host() {
    let mut script = Script::new(SETTINGS);
    let id = script.park();
    assert_eq!(script.cancel(id), []);
}

#[test]
fn only_a_sender_at_version_12_is_told_of_a_move_by_name() {
    let older = DeliveryFailure::Actor(ActorFailure::Failed("the actor has moved".into()));
    for (mut script, told) in [(Script::upgraded(), DeliveryFailure::Moved), (Script::new(SETTINGS), older)] {
        let id = script.park();
        assert!(!script.host.is_moving("a"));
        script.change(ShardAction::Drain);
        assert!(script.host.is_moving("a"));
        let reply = script.tell_host(ShardHostInput::Replied(SENDER, id, Err(DeliveryFailure::Moved)));
        assert_eq!(reply, [response(Response::Reply(id, Err(told)))]);
    }
}
