//! The edges of races and of the queue of signals.

use super::*;
use tenure_state::bounds::{KEPT_SIGNAL_IDS, MAX_QUEUED_SIGNALS, MAX_SOURCES, MAX_STEP_VALUE, MAX_STEP_VALUES};

#[test]
fn the_sources_of_a_race_are_few_and_distinct() {
    let mut world = limited();
    let (id, fence) = world.start();
    let many = Vec::from_iter((0..=MAX_SOURCES).map(|number| number.to_string()));
    let many = Vec::from_iter(many.iter().map(String::as_str));
    for of in [&many[..], &[], &["a", "a"], &["race"], &[""]] {
        assert_eq!(world.refusal_code(id, "race", racing(fence, of)), RefusalCode::STEP_SOURCES);
    }
    world.step(id, "race", racing(fence, &many[1..]));
    assert_eq!(world.refusal_code(id, "race", StepAction::Signal("yes".into())), RefusalCode::STEP_KIND);
}

#[test]
fn a_wait_that_is_due_leaves_a_signal_to_the_next_one() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "late", racing(fence, &["item"]));
    world.advance(SECOND);
    world.queue_item(id, "tea");
    assert_eq!(world.take_item((id, fence), "next").unwrap(), "tea");
}

#[test]
fn a_full_queue_accepts_repetitions_and_ends_with_its_record() {
    let mut world = limited();
    let empty = world.state.parts().tasks.bytes();
    let (id, session) = (world.submit(task()), world.register(60 * SECOND));
    for number in 0..MAX_QUEUED_SIGNALS {
        world.write_unchecked(session, Operation::Step { task: id, name: "item".into(), action: sending(number, "") });
    }
    assert_eq!(world.refusal_code(id, "other", sending("more", "")), RefusalCode::MANY_SIGNALS);
    world.queue_item(id, "0");
    let found = world.details(id);
    assert_eq!((found.steps, found.queued_signals as usize), (0, MAX_QUEUED_SIGNALS));

    let (_, fence) = world.grant_next(id);
    world.finish(id, fence, failed("no", false));
    assert_eq!(world.client(Operation::ForgetTasks(vec![id])), Answer::Count(1));
    world.reload();
    world.pass(Duration::ZERO);
    assert_eq!(world.state.parts().tasks.bytes(), empty);
}

#[test]
fn a_signal_stays_queued_if_the_steps_have_no_room_for_it() {
    let mut world = limited();
    let (id, fence) = world.start();
    let (large, count) = (Bytes::from(vec![7; MAX_STEP_VALUE + 1]), MAX_STEP_VALUES / MAX_STEP_VALUE);
    assert_eq!(world.refusal_code(id, "item", sending("", "")), RefusalCode::STEP_NAME);
    assert_eq!(world.refusal_code(id, "item", sending(0, large.clone())), RefusalCode::LARGE_STEP);
    for number in 0..count {
        assert_eq!(world.try_step(id, "item", sending(number, large.slice(1..))), Answer::Ok);
    }
    assert_eq!(world.refusal_code(id, "item", sending(count, "1")), RefusalCode::MANY_SIGNALS);

    world.store((id, fence), "small");
    for number in 1..count {
        assert!(world.take_item((id, fence), &number.to_string()).is_some());
    }
    assert_eq!(world.refusal_code(id, "last", racing(fence, &["item"])), RefusalCode::LARGE_STEPS);
    let live = world.begin_round((id, fence), "");
    assert!(world.take_item(live, "last").is_some());
}

#[test]
fn races_rests_and_queues_go_on_in_a_restored_cluster() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.queue_item(id, "tea");
    world.step(id, "mail", retrying(fence, 1, SECOND));
    world.step(id, "race", racing(fence, &["vote"]));
    world.finish(id, fence, Outcome::Suspended(Suspension::any(vec!["mail".into(), "race".into()])));
    world.succeed_from(world.state.clone());
    assert!(world.is_asleep(id));
    assert_eq!(world.details(id).also_awaited, ["race"]);

    world.step(id, "vote", StepAction::Signal("yes".into()));
    let live = world.grant_next(id);
    assert_eq!(world.take_item(live, "next").unwrap(), "tea");
}

#[test]
fn a_replay_keeps_the_queue_and_continues_the_round_even_after_an_undo() {
    for is_undone in [false, true] {
        let mut world = limited();
        let live = world.start();
        let (id, fence) = world.begin_round(live, "newest");
        world.queue_item(id, "tea");
        world.queue_item(id, "cups");
        world.take_item((id, fence), "a");
        world.step(id, "charge", if is_undone { undoing(fence, task()) } else { storing(fence, "") });
        world.finish(id, fence, failed("no", false));
        if is_undone {
            world.cancel(world.submitted()[0]);
        }
        let replay = world.replay(id);
        world.reload();
        assert_eq!(world.input_of(replay), "newest");
        assert_eq!(world.details(replay).definition.options.facts.restarts, 1);
        let live = world.grant_next(replay);
        let taken = ["a", "b"].map(|name| world.take_item(live, name));
        assert_eq!(taken, ["tea", "cups"].map(|item| Some(Bytes::from(item))));
    }
}

#[test]
fn a_loop_that_takes_signals_and_restarts_does_not_grow() {
    let mut world = limited();
    let (id, session) = (world.submit(task()), world.register(60 * SECOND));
    let mut sizes = Vec::new();
    for number in 1..=10_000 {
        let attempt = Attempt { task: id, number };
        world.apply_unchecked(&Command::Master(MasterCommand::Assign { attempt, session: world.worker }));
        let fence = world.state.parts().tasks.running_fence(id).unwrap();
        let item = sending(format!("{number:05}"), "tea");
        for (name, action) in [("item", item), ("next", racing(fence, &["item"])), ("pack", storing(fence, "box"))] {
            world.write_unchecked(session, Operation::Step { task: id, name: name.into(), action });
        }
        if [10, 2 * KEPT_SIGNAL_IDS as u32, 10_000].contains(&number) {
            world.reload();
            sizes.push((
                Vec::from_iter(world.steps(id).iter().map(StepRecord::size)),
                world.state.parts().tasks.bytes(),
            ));
        }
        let outcome = restarting(Restart::new(Bytes::new()));
        world.apply_unchecked(&Command::Master(MasterCommand::Finish { task: id, fence, outcome }));
    }
    assert_eq!(sizes[0].0, sizes[2].0);
    // The ids of taken signals grow until their bound.
    assert_eq!(sizes[1], sizes[2]);
}

#[test]
fn the_earlier_timer_wins_if_one_entry_has_ended_both() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "long", StepAction::Sleep { fence, until: When::In(2 * SECOND) });
    world.step(id, "short", StepAction::Sleep { fence, until: When::In(SECOND) });
    world.advance(3 * SECOND);
    world.pass(Duration::ZERO);
    assert_eq!(world.step(id, "race", racing(fence, &["long", "short"])).winner.unwrap(), "short");
}

#[test]
fn a_replay_from_a_race_takes_its_signals_again_in_their_order() {
    let mut world = limited();
    let mut live = world.start();
    let items = ["tea", "cups", "milk", "jam"];
    items.into_iter().for_each(|item| world.queue_item(live.0, item));
    for first in ["b", "a"] {
        assert_eq!(["a", "b", "c"].map(|name| world.take_item(live, name).unwrap()), items[..3]);
        world.finish(live.0, live.1, failed("no", false));
        let replay = world.replay_from(live.0, first);
        world.reload();
        live = world.grant_next(replay);
    }
    world.queue_item(live.0, "tea");
    assert_eq!(["a", "b", "c", "d"].map(|name| world.take_item(live, name).unwrap()), items);
    assert_eq!(world.details(live.0).queued_signals, 0);
}
