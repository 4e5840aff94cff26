//! Tests of attempts that are suspended at a step.

use tenure_state::{Remedy, StepAction, Suspension, When, WorkerOffer};

use super::*;

fn report(bench: &mut Bench, task: TaskId, outcome: Outcome) {
    let (node, held) = bench.grant(task);
    bench.hear(node, ToMaster::Finish { task, fence: held.fence, outcome });
    bench.settle();
}

fn suspended() -> Outcome {
    Outcome::Suspended(Suspension::Wait("go".into()))
}

/// Returns a cluster with one slot.
fn with_one_slot() -> Bench {
    let mut bench = Bench::new();
    let offer = WorkerOffer { slots: 1, kinds: [echo().kind].into(), ..WorkerOffer::default() };
    bench.hello_offering(B, Offer::from(offer), &[]);
    bench.settle();
    bench
}

#[test]
fn a_paused_task_is_placed_at_once_after_a_remedy() {
    let mut bench = with_one_slot();
    let task = bench.submit(echo());
    bench.settle();
    report(&mut bench, task, Outcome::Suspended(Suspension::hold("", "why")));
    assert!(!bench.is_granted(task));

    bench.operate(Operation::Remedy { task, remedy: Remedy::Retry });
    bench.settle();
    assert_eq!(bench.grant(task).1.attempt.number, 2);
}

#[test]
fn a_sleeper_leaves_its_slot_and_is_placed_when_it_wakes() {
    let mut bench = with_one_slot();
    let [sleeper, other] = [(); 2].map(|()| bench.submit(echo()));
    bench.settle();

    let step = |action| Operation::Step { task: sleeper, name: "go".into(), action };
    let fence = bench.grant(sleeper).1.fence;
    bench.operate(step(StepAction::AwaitSignal { fence, until: When::In(Duration::from_mins(1)) }));
    report(&mut bench, sleeper, suspended());
    report(&mut bench, other, done());
    assert!(!bench.is_granted(sleeper));

    bench.operate(step(StepAction::Signal("yes".into())));
    bench.settle();
    assert_eq!(bench.grant(sleeper).1.attempt.number, 2);
}
