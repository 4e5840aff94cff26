//! Tests of offers that change.

use super::*;

#[test]
fn an_offer_that_changes_back_replaces_the_one_in_flight() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    bench.hello(B, 0, &[]);
    bench.hello(B, 1, &[]);
    bench.settle();
    assert_eq!(recorded_slots(&bench, B), 1);
}

#[test]
fn an_offer_from_an_earlier_link_is_corrected_when_the_log_applies_it() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    bench.hello(B, 0, &[]);
    bench.link_down(B);
    bench.link_up(B);
    bench.hello(B, 1, &[]);
    bench.settle();
    assert_eq!(recorded_slots(&bench, B), 1);
}

#[test]
fn an_offer_that_found_no_room_is_recorded_after_the_next_renewal() {
    let mut bench = Bench::with_workers(&[(B, 0)]);
    for newcomer in (100..).map(NodeId).take(UNDER_WAY_MAX) {
        bench.link_up(newcomer);
        bench.hello(newcomer, 0, &[]);
    }
    bench.hello(B, 1, &[]);
    bench.settle();
    assert_eq!(recorded_slots(&bench, B), 0);
    bench.renew(B, &[], 0);
    bench.settle();
    assert_eq!(recorded_slots(&bench, B), 1);
}

#[test]
fn a_worker_whose_renewal_is_applied_late_gets_the_task_that_came_meanwhile() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    bench.wait(LAN.session - LAN.renewal);
    bench.renew(B, &[], 0);
    bench.wait(LAN.heartbeat);
    let mut changes = Vec::new();
    for command in bench.proposed() {
        bench.state.apply(time(bench.now), &command, &mut changes);
    }
    bench.wait(LAN.renewal);
    let task = bench.submit(TaskSpec::new("echo", ""));
    let waiting = bench.state.waiting_tasks();
    bench.step(Input::Applied { epoch: bench.epoch, time: time(bench.now), waiting: Box::new(waiting), changes });
    bench.settle();
    assert_eq!(bench.dispatched(), [(B, task)]);
}

fn recorded_slots(bench: &Bench, node: NodeId) -> u32 {
    let sessions = bench.state.master_view(bench.epoch).nodes;
    sessions.iter().find(|session| session.node == node).expect("the node has a session").offer.slots
}
