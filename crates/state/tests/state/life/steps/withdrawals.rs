//! The edges of withdrawn waits.

use std::assert_matches;

use super::*;

impl World {
    fn withdraw(&mut self, (id, fence): Live, name: &str, is_cancelled: bool) -> StepRecord {
        self.step(id, name, StepAction::Withdraw { fence, is_cancelled, requeued_as: Some("again".into()) })
    }

    fn unreceived(&self, id: TaskId) -> Vec<String> {
        self.steps(id).into_iter().filter(|step| step.is_unreceived).map(|step| step.name).collect()
    }
}

#[test]
fn a_signal_that_an_older_worker_has_queued_again_does_not_return() {
    let mut world = limited();
    let live = world.start();
    world.queue_item(live.0, "tea");
    world.take_item(live, "loser");
    world.try_step(live.0, "item", sending("again", "tea"));
    assert!(world.withdraw(live, "loser", true).outcome.is_some());
    assert_eq!(world.details(live.0).queued_signals, 1);
}

#[test]
fn a_suspension_at_a_wait_shows_that_another_branch_has_not_received_its_signal() {
    let mut world = limited();
    let live @ (id, _) = world.start();
    world.take_item(live, "next");
    world.queue_item(id, "tea");
    world.store(live, "beside");
    assert_eq!(world.unreceived(id), [""; 0]);
    world.suspend(live, "next");
    assert_eq!(world.unreceived(id), ["next"]);
}

#[test]
fn a_signal_stays_received_when_the_wait_that_followed_is_withdrawn() {
    let mut world = limited();
    let live = world.start();
    world.queue_item(live.0, "tea");
    world.take_item(live, "first");
    world.take_item(live, "second");
    world.withdraw(live, "second", false);
    assert!(world.withdraw(live, "first", false).outcome.is_some());
}

#[test]
fn a_signal_that_a_failed_attempt_may_have_used_does_not_return() {
    let mut world = limited();
    let live @ (id, _) = world.start();
    world.take_item(live, "next");
    world.suspend(live, "next");
    world.queue_item(id, "tea");
    let (_, fence) = world.grant_next(id);
    assert_eq!(world.unreceived(id), ["next"]);
    world.finish(id, fence, failed("no", false));
    let replay = world.replay(id);
    let live = world.grant_next(replay);
    assert_eq!(world.unreceived(replay), [""; 0]);
    assert!(world.withdraw(live, "next", false).outcome.is_some());
}

#[test]
fn a_signal_is_received_when_its_attempt_is_suspended_at_another_step() {
    let mut world = limited();
    let live @ (id, _) = world.start();
    world.store(live, "before");
    world.queue_item(id, "tea");
    world.take_item(live, "next");
    world.suspend(live, "before");
    let live = world.grant_next(id);
    assert!(world.withdraw(live, "next", false).outcome.is_some());
}

#[test]
fn a_replay_returns_a_signal_that_no_attempt_of_its_original_has_seen() {
    let mut world = limited();
    let live @ (id, _) = world.start();
    world.take_item(live, "next");
    world.suspend(live, "next");
    world.queue_item(id, "tea");
    world.cancel(id);
    let again = world.replay(id);
    world.grant_next(again);
    assert_eq!(world.unreceived(again), ["next"]);
}

#[test]
fn any_signal_wakes_a_task_that_waits_for_another() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.step(id, "approval", StepAction::AwaitSignal { fence, until: When::In(SECOND) });
    world.suspend(live, "approval");
    world.step(id, "approve", StepAction::Signal("yes".into()));
    assert!(!world.is_asleep(id));
}

#[test]
fn the_number_of_a_withdrawn_end_is_not_used_again() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.queue_item(id, "tea");
    world.take_item(live, "next");
    world.withdraw(live, "next", false);
    world.reload();
    assert_eq!(world.step(id, "later", storing(fence, "")).end_order, 2);
}

#[test]
fn a_withdrawn_wait_takes_no_signal_that_has_arrived_after_its_timeout() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.take_item(live, "next");
    world.step(id, "approval", StepAction::AwaitSignal { fence, until: When::In(SECOND) });
    world.withdraw(live, "next", false);
    world.withdraw(live, "approval", false);
    world.advance(2 * SECOND);
    world.queue_item(id, "tea");
    assert_eq!(world.take_item(live, "next"), None);
    assert_eq!(world.details(id).queued_signals, 1);
    assert_matches!(world.try_step(id, "approval", StepAction::Signal("yes".into())), Answer::Refused(_));
}

#[test]
fn a_task_does_not_sleep_for_ever_at_a_withdrawn_wait() {
    let mut world = limited();
    let live = world.start();
    world.take_item(live, "next");
    world.withdraw(live, "next", false);
    world.suspend(live, "next");
    assert!(!world.is_asleep(live.0));
}
