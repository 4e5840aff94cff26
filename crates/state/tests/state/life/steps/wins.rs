//! The losers that a step keeps of its race.

use tenure_state::bounds::MAX_LOSERS;
use tenure_state::{NewSteps, StepCursor};

use super::*;

fn winning(fence: Fence, losers: &[&str]) -> StepAction {
    StepAction::Win { fence, losers: losers.iter().map(|name| (*name).to_owned()).collect(), is_open: false }
}

fn read(world: &World, id: TaskId, known: StepCursor) -> NewSteps {
    NewSteps::try_from(world.state.query(&Query::NewSteps(StepQuery::new(id), known))).unwrap()
}

/// Starts a task whose steps `quote` and `offer` have each won an open race against `limit`.
fn with_two_races(world: &mut World) -> Live {
    let live @ (id, fence) = world.start();
    for name in ["quote", "offer"] {
        world.store(live, name);
        world.step(id, name, StepAction::Win { fence, losers: vec!["limit".into()], is_open: true });
    }
    live
}

/// Returns the names of the steps that have won such a race, and checks that no other step has a part of one.
fn winners(world: &World, id: TaskId) -> Vec<String> {
    let (won, others): (Vec<_>, Vec<_>) = world.steps(id).into_iter().partition(|step| step.losers == ["limit"]);
    assert!(won.iter().all(|step| step.is_open_race));
    assert!(others.iter().all(|step| step.losers.is_empty() && !step.is_open_race && step.won_after == 0));
    won.into_iter().map(|step| step.name).collect()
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

#[test]
fn a_replay_inherits_the_losers_only_with_their_winner() {
    let mut world = limited();
    let (id, fence) = with_two_races(&mut world);
    world.finish(id, fence, failed("no", false));
    let first = world.replay(id);
    assert_eq!(winners(&world, first), ["quote", "offer"]);

    let (_, fence) = world.grant_next(first);
    world.finish(first, fence, failed("no", false));
    let second = world.replay_from(first, "offer");
    let live = world.grant_next(second);
    world.store(live, "offer");
    assert_eq!(winners(&world, second), ["quote"]);
}

#[test]
fn a_winner_that_an_operator_runs_again_has_no_losers() {
    let mut world = limited();
    let (id, fence) = with_two_races(&mut world);
    world.finish(id, fence, Outcome::Suspended(Suspension::hold("quote", "why")));
    let rerun = Operation::Remedy { task: id, remedy: Remedy::Rerun { step: "quote".into() } };
    assert_eq!(world.client(rerun), Answer::Ok);
    let live = world.grant_next(id);
    world.store(live, "quote");
    assert_eq!(winners(&world, id), ["offer"]);
}

/// Starts a task that passes the sleep `rest`, and whose step `quote` then beats four others. Afterwards, the sleep
/// `limit` and the wait `veto` elapse, the step `rival` finishes, and the wait `offer` gets its signal.
fn with_late_losers(world: &mut World) -> Live {
    let live @ (id, fence) = world.start();
    world.step(id, "rest", StepAction::Sleep { fence, until: When::In(Duration::ZERO) });
    world.step(id, "limit", StepAction::Sleep { fence, until: When::In(SECOND) });
    world.step(id, "veto", racing(fence, &["no"]));
    world.step(id, "offer", racing(fence, &["item"]));
    world.store(live, "quote");
    world.step(id, "quote", winning(fence, &["limit", "veto", "offer", "rival"]));
    world.queue_item(id, "tea");
    for name in ["limit", "veto"] {
        world.try_step(id, name, StepAction::Skip);
    }
    world.store(live, "rival");
    assert_eq!(ended(world, id), ["rest", "limit", "veto", "offer", "quote", "rival"]);
    live
}

fn ended(world: &World, id: TaskId) -> Vec<String> {
    world.steps(id).into_iter().filter(|step| step.outcome.is_some()).map(|step| step.name).collect()
}

#[test]
fn a_replay_restarts_only_the_timers_that_have_lost_to_a_repeated_step() {
    let mut world = limited();
    let (id, fence) = with_late_losers(&mut world);
    world.finish(id, fence, failed("no", false));
    let first = world.replay(id);
    assert_eq!(ended(&world, first), ["rest", "limit", "veto", "offer", "quote", "rival"]);

    let (_, fence) = world.grant_next(first);
    world.finish(first, fence, failed("no", false));
    let second = world.replay_from(first, "quote");
    assert_eq!(ended(&world, second), ["rest", "offer"]);
}

#[test]
fn a_rerun_restarts_only_the_timers_that_have_lost_to_its_step() {
    let mut world = limited();
    let (id, fence) = with_late_losers(&mut world);
    world.finish(id, fence, Outcome::Suspended(Suspension::hold("quote", "why")));
    let rerun = Operation::Remedy { task: id, remedy: Remedy::Rerun { step: "quote".into() } };
    assert_eq!(world.client(rerun), Answer::Ok);
    assert_eq!(ended(&world, id), ["rest", "offer", "rival"]);
    let (_, fence) = world.grant_next(id);
    assert_eq!(world.step(id, "limit", StepAction::Sleep { fence, until: When::In(SECOND) }).outcome, None);
}

#[test]
fn a_deadline_that_a_repeated_wait_has_beaten_starts_again_unless_it_has_won_a_kept_wait() {
    for (first_repeated, kept) in [("answer", &[][..]), ("pay", &["end", "answer", "second answer"][..])] {
        let mut world = limited();
        let live @ (id, fence) = world.start();
        world.step(id, "end", StepAction::Sleep { fence, until: When::In(SECOND) });
        world.queue_item(id, "yes");
        world.step(id, "answer", racing(fence, &["item", "end"]));
        world.try_step(id, "end", StepAction::Skip);
        world.step(id, "second answer", racing(fence, &["item", "end"]));
        world.store(live, "pay");
        world.step(id, "pay", winning(fence, &["end"]));
        world.finish(id, fence, failed("no", false));
        let replay = world.replay_from(id, first_repeated);
        assert_eq!(ended(&world, replay), kept);
    }
}

/// Starts a task whose child `pack` fails, and so wins the wait `answer` against the sleep `end`, which then elapses.
fn with_failed_winner(world: &mut World) -> Live {
    let live @ (id, fence) = world.start();
    let child = world.spawn(live, 1)[0];
    world.step(id, "end", StepAction::Sleep { fence, until: When::In(SECOND) });
    world.step(id, "answer", racing(fence, &["pack", "end", "item"]));
    let (_, child_fence) = world.grant_next(child);
    world.finish(child, child_fence, failed("no", false));
    world.try_step(id, "end", StepAction::Skip);
    live
}

#[test]
fn a_wait_is_decided_again_if_the_failure_of_its_winner_has_ended_the_task() {
    for later_steps in [&[][..], &["alert"][..]] {
        let mut world = limited();
        let live @ (id, fence) = with_failed_winner(&mut world);
        later_steps.iter().for_each(|name| world.store(live, name));
        world.step(id, "pack", StepAction::Blame { fence });
        world.finish(id, fence, failed("no", false));
        let replay = world.replay(id);
        assert_eq!(ended(&world, replay), later_steps);

        let live @ (_, fence) = world.grant_next(replay);
        world.spawn(live, 1);
        world.step(replay, "end", StepAction::Sleep { fence, until: When::In(SECOND) });
        world.queue_item(replay, "withdraw");
        assert_eq!(world.step(replay, "answer", racing(fence, &["pack", "end", "item"])).winner.unwrap(), "item");
    }
}

#[test]
fn a_wait_keeps_a_winner_whose_failure_the_task_has_handled() {
    for (named, kept) in
        [(&[][..], &["pack", "end", "answer", "alert"][..]), (&["pack"][..], &["end", "answer", "alert"][..])]
    {
        let mut world = limited();
        let live @ (id, fence) = with_failed_winner(&mut world);
        world.store(live, "alert");
        world.finish(id, fence, failed("no", false));
        let mut request = tenure_state::Replay::new(vec![id], [task().kind].into(), tenure_state::ReplayChoice::Named);
        request.kept_steps.extend(named.iter().map(|name| (*name).to_owned()));
        world.client(Operation::Replay(Box::new(request)));
        assert_eq!(ended(&world, world.submitted()[0]), kept);
    }
}

#[test]
fn a_wait_keeps_its_winner_if_a_loser_has_won_a_later_wait() {
    let mut world = limited();
    let (id, fence) = with_failed_winner(&mut world);
    world.step(id, "second answer", racing(fence, &["item", "end"]));
    world.step(id, "pack", StepAction::Blame { fence });
    world.finish(id, fence, failed("no", false));
    let replay = world.replay(id);
    assert_eq!(ended(&world, replay), ["end", "answer", "second answer"]);
}
