//! Tests of signals that start tasks, beside plain submissions with the same key.

use std::assert_matches;

use tenure_state::SignalWithStart;

use super::*;

fn keyed(kind: &str) -> TaskSpec {
    TaskSpec { kind: kind.into(), once_key: Some("ada".into()), ..task() }
}

fn send(world: &mut World, spec: TaskSpec, id: &str) -> Answer {
    let request = SignalWithStart::new(spec.into(), "item".into(), id.into(), "tea".into());
    world.client(Operation::SignalWithStart(Box::new(request)))
}

fn only(answer: Answer) -> (TaskId, bool) {
    let submitted = Vec::<Submitted>::try_from(answer).unwrap()[0];
    (submitted.task, submitted.fresh)
}

#[test]
fn a_submission_and_a_signal_find_the_task_that_the_other_has_started() {
    let (mut world, spec) = (limited(), keyed(&task().kind));
    let (first, _) = only(world.client(Operation::Submit(vec![spec.clone()])));
    assert_eq!(only(send(&mut world, spec.clone(), "1")), (first, false));

    let live = world.grant_next(first);
    let (_, fence) = world.begin_round(live, "a later round");
    world.finish(first, fence, Outcome::done(""));
    let second = world.submitted()[0];
    assert_eq!(world.input_of(second), spec.payload, "the next task begins with the input of the request");
    assert_eq!(only(send(&mut world, spec.clone(), "2")), (second, false));

    world.pass(2 * spec.keep);
    world.client = world.register(SECOND);
    assert_eq!(only(world.client(Operation::Submit(vec![spec]))), (second, false));
}

#[test]
fn a_refused_signal_starts_nothing() {
    let mut world = limited();
    let refused = |answer: Answer| matches!(answer, Answer::Refused(_));
    assert!(refused(send(&mut world, task(), "1")), "it has no key");
    assert!(refused(send(&mut world, keyed("cart"), "")), "the id is invalid");
    let once = TaskSpec { delivery: Delivery::AtMostOnce, retries: 0, ..keyed("cart") };
    assert!(refused(send(&mut world, once, "1")), "it could never wait");
    assert_eq!(world.state.parts().tasks.page(TaskId(0), 10), []);

    let (cart, _) = only(send(&mut world, keyed("cart"), "1"));
    assert!(refused(send(&mut world, keyed("carts"), "2")), "the key has another kind");
    assert_eq!(world.details(cart).queued_signals, 1);

    world.cancel(cart);
    let (corrected, _) = only(send(&mut world, keyed("carts"), "1"));
    assert_eq!(world.details(corrected).queued_signals, 1, "a cancellation frees the key and the id");
}

#[test]
fn a_new_submission_does_not_supersede_a_dead_task_with_signals() {
    let mut world = limited();
    let reported = |world: &World| {
        let answer = world.state.query(&Query::UndeliveredSignals { prefix: String::new() });
        Vec::from_iter(
            Vec::<tenure_state::UndeliveredSignals>::try_from(answer).unwrap().into_iter().map(|it| it.example),
        )
    };
    let spec = keyed(&task().kind);
    let (dead, _) = only(send(&mut world, spec.clone(), "1"));
    let (_, fence) = world.grant_next(dead);
    world.finish(dead, fence, failed("no", false));
    assert_eq!(reported(&world), [dead]);
    let answer = world.client(Operation::Submit(vec![spec]));
    let code = tenure_state::RefusalCode::KEY_WITH_SIGNALS;
    assert_matches!(&answer, Answer::Refused(tenure_state::Refused::Coded(why)) if why.code == code);
    assert_eq!(world.details(dead).replay, None);
    assert_eq!(reported(&world), [dead]);
}

#[test]
fn a_replay_recognises_the_signals_of_the_later_tasks_of_its_key() {
    let (mut world, spec) = (limited(), keyed(&task().kind));
    let mut tasks = Vec::new();
    for (signal, outcome) in [("1", failed("no", false)), ("2", done("")), ("3", done(""))] {
        let (id, _) = only(send(&mut world, spec.clone(), signal));
        let live = world.grant_next(id);
        world.take_item(live, "next");
        world.finish(id, live.1, outcome);
        tasks.push(id);
    }
    let replay = world.replay(tasks[0]);
    world.reload();
    for signal in ["1", "2", "3"] {
        assert_eq!(only(send(&mut world, spec.clone(), signal)), (replay, false));
    }
    assert_eq!(world.details(replay).queued_signals, 0);

    let (_, fence) = world.grant_next(replay);
    world.finish(replay, fence, failed("no", false));
    let again = world.replay_from(replay, "next");
    world.reload();
    assert_eq!(world.details(again).queued_signals, 1, "the signal of an inherited wait can still return");
}
