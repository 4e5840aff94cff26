//! The losers that a step keeps of its race (W28).

use state::bounds::MAX_LOSERS;
use state::{NewSteps, StepCursor};

use super::*;

fn winning(fence: Fence, losers: &[&str]) -> StepAction {
    StepAction::Win { fence, losers: losers.iter().map(|name| (*name).to_owned()).collect(), is_open: false }
}

fn read(world: &World, id: TaskId, known: StepCursor) -> NewSteps {
    NewSteps::try_from(world.state.query(&Query::NewSteps(StepQuery::new(id), known))).unwrap()
}

#[test]
fn a_finished_step_collects_a_bounded_number_of_losers() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.step(id, "limit", StepAction::Sleep { fence, until: When::In(SECOND) });
    assert!(world.step(id, "limit", winning(fence, &["quote"])).losers.is_empty());
    world.store(live, "quote");
    world.step(id, "quote", winning(fence, &["limit"]));
    assert_eq!(world.step(id, "quote", winning(fence, &["limit", "other"])).losers, ["limit", "other"]);

    let losers = Vec::from_iter((0..MAX_LOSERS).map(|number| number.to_string()));
    assert_eq!(world.step(id, "quote", StepAction::Win { fence, losers, is_open: true }).losers.len(), MAX_LOSERS);
}

#[test]
fn a_win_makes_a_worker_read_only_the_winner_again() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.store(live, "first");
    world.store(live, "quote");
    let cursor = read(&world, id, StepCursor::default()).cursor;
    world.step(id, "quote", winning(fence, &["limit"]));
    world.store(live, "record");
    let new = read(&world, id, cursor);
    assert!(new.is_partial);
    assert_eq!(Vec::from_iter(new.page.steps.iter().map(|step| step.name.as_str())), ["quote", "record"]);
    assert!(read(&world, id, new.cursor).page.steps.is_empty());
}

#[test]
fn a_race_becomes_open_without_a_new_loser() {
    let mut world = limited();
    let live @ (id, fence) = world.start();
    world.store(live, "quote");
    let opening = |losers| StepAction::Win { fence, losers, is_open: true };
    assert!(!world.step(id, "quote", opening(Vec::new())).is_open_race);
    assert!(!world.step(id, "quote", winning(fence, &["limit"])).is_open_race);
    world.store(live, "record");
    let cursor = read(&world, id, StepCursor::default()).cursor;

    assert!(world.step(id, "quote", opening(vec!["limit".into()])).is_open_race);
    assert!(read(&world, id, cursor).page.steps.iter().any(|step| step.is_open_race));
    assert!(world.step(id, "quote", winning(fence, &["other"])).is_open_race);
}
