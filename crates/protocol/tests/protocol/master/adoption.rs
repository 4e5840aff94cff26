//! Tests of the time for which a master waits for attempts that survive outages.

use tenure_state::{TaskDefinition, WorkerOffer};

use super::*;

#[test]
fn the_wait_for_a_survivor_follows_the_profile_and_the_number_of_workers() {
    for (profile, nodes, seconds) in [(LAN, 2, 10), (Profile::WAN, 2, 30), (LAN, 4_096, 26)] {
        let (mut bench, task) = with_survivor(nodes);
        bench.mastership = Mastership::new(OWN, profile);
        bench.begin(2);
        bench.wait(Duration::from_mins(1));
        for second in 0..=seconds + 1 {
            bench.evidence(B);
            bench.settle();
            assert_eq!(bench.is_granted(task), second <= seconds, "{nodes} nodes, after {second} s");
            bench.wait(Duration::from_secs(1));
        }
    }
}

#[test]
fn a_session_that_is_due_at_the_instant_of_an_expiry_is_prolonged() {
    let (mut bench, task) = with_survivor(3);
    bench.wait(MS * 100);
    bench.commit(&[Command::Renew { sessions: vec![bench.session(B)] }]);
    bench.wait(LAN.session);
    bench.settle();
    assert_eq!(bench.state.master_view(bench.epoch).nodes.len(), 1);
    assert!(bench.is_granted(task));
}

/// Creates a cluster of this size, in which only B has a slot and runs a task that survives outages.
fn with_survivor(nodes: u64) -> (Bench, TaskId) {
    let mut bench = Bench::new();
    for node in (2..=nodes).map(NodeId) {
        let (slots, kinds) = (u32::from(node == B), ["echo".to_owned()].into());
        bench.link_up(node);
        bench.hello_offering(node, Offer::from(WorkerOffer { slots, kinds, ..WorkerOffer::default() }), &[]);
        bench.settle();
    }
    let mut task = TaskDefinition::from(TaskSpec { timeout: Duration::from_mins(10), ..echo() });
    task.options.survive_outage = Duration::from_mins(10);
    let Answer::Submitted(submitted) = bench.operate(Operation::submit(vec![task])) else { panic!("it was refused") };
    bench.settle();
    (bench, submitted[0].task)
}
