//! The end of a task with steps: its closing, and the removal of its rows.

use super::*;

fn everything() -> Purge {
    Purge { filter: TaskFilter::default(), after: TaskId(0), before: None, reason: String::new() }
}

#[test]
fn a_closing_task_survives_snapshots_and_no_client_removes_it() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, task()));
    let child = world.spawn((id, fence), 1)[0];
    world.suspend((id, fence), "pack");
    let (_, fence) = world.grant_next(child);
    world.cancel(id);
    let stays = |world: &mut World| {
        world.reload();
        world.client(Operation::Acknowledge(vec![id]));
        assert_eq!(world.client(Operation::RemoveEnded(everything())), Answer::Purged { count: 0, next: None });
        assert!(world.details(id).is_closing);
    };
    stays(&mut world);
    world.pass(Duration::ZERO);
    stays(&mut world);
    world.master(MasterCommand::Stopped { task: child, fence });
    let by = world.submitted()[0];
    stays(&mut world);

    let (_, fence) = world.grant_next(by);
    world.finish(by, fence, done(""));
    assert_eq!(world.client(Operation::RemoveEnded(everything())), Answer::Purged { count: 2, next: None });
}

#[test]
fn the_undo_task_of_a_step_is_known_as_one_and_has_no_steps() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, task()));
    world.finish(id, fence, failed("no", false));
    let by = world.steps(id)[0].undone_by.unwrap();
    world.reload();
    let options = world.details(by).definition.options;
    assert!(options.facts.undoes_step && !options.facts.has_steps);
}

#[test]
fn the_rows_of_a_removed_task_survive_a_snapshot_and_then_leave_nothing() {
    let mut world = limited();
    let empty = world.state.parts().tasks.bytes();
    let (id, fence) = world.start();
    world.store((id, fence), "a");
    world.step(id, "rest", StepAction::Sleep { fence, until: When::In(60 * SECOND) });
    let child = world.spawn((id, fence), 1)[0];
    let live = world.grant_next(child);
    world.store(live, "a");
    world.finish(child, live.1, done(""));
    world.finish(id, fence, failed("no", false));

    assert_eq!(world.client(Operation::ForgetTasks(vec![id, child])), Answer::Count(1));
    assert_eq!(world.state.query(&Query::Steps(StepQuery::new(id))), Answer::Refused(Refused::NotFound));
    while world.state.next_expiry() <= world.now {
        world.reload();
        world.expire();
    }
    assert_eq!((world.state.task_stage(child), world.state.parts().tasks.bytes()), (None, empty));
}

#[test]
fn a_purge_passes_over_a_sleeper_and_a_purged_child_wakes_its_parent() {
    let mut world = limited();
    let [sleeper, parent] = [(); 2].map(|()| world.start());
    world.sleep(sleeper, When::In(60 * SECOND));
    world.spawn(parent, 2);
    world.suspend(parent, "pack");
    assert_eq!(world.client(Operation::Purge(everything())), Answer::Purged { count: 2, next: None });
    assert_eq!(world.steps(parent.0)[0].outcome, Some(StepOutcome::Joined { failed: 2 }));
    assert!(world.is_asleep(sleeper.0) && world.state.is_queued(parent.0));
}

#[test]
fn evidence_is_no_proof_of_a_stop_below_an_undo_task() {
    for has_undo in [false, true] {
        let mut world = limited();
        let (id, fence) = world.start();
        if has_undo {
            world.step(id, "charge", undoing(fence, task()));
        }
        let child = world.spawn((id, fence), 1)[0];
        for (id, fence) in [world.grant_next(child), (id, fence)] {
            world.release(id, fence, ReleaseCause::Evidence);
            assert_eq!(world.details(id).stopping.is_some(), has_undo);
        }
    }
}

#[test]
fn the_undo_records_of_the_last_attempt_come_before_those_of_the_steps() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, TaskSpec::new("of the step", "")));
    world.client(Operation::AddUndo { task: id, fence, by: Box::new(TaskSpec::new("of the attempt", "").into()) });
    world.finish(id, fence, failed("no", false));
    for kind in ["of the attempt", "of the step"] {
        let by = world.submitted()[0];
        assert_eq!(world.view(by).kind, kind);
        world.reload();
        world.cancel(by);
    }
    assert!(!world.details(id).is_closing);
}

#[test]
fn the_next_undo_task_waits_for_the_children_of_the_last_one() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "first", undoing(fence, task()));
    world.step(id, "second", undoing(fence, task()));
    world.finish(id, fence, failed("no", false));
    let by = world.grant_next(world.submitted()[0]);
    let child = world.spawn(by, 1)[0];
    let (_, fence) = world.grant_next(child);
    world.finish(by.0, by.1, failed("no", false));
    world.pass(Duration::ZERO);
    world.reload();
    assert_eq!(world.steps(id)[0].undone_by, None);
    world.master(MasterCommand::Stopped { task: child, fence });
    assert!(world.steps(id)[0].undone_by.is_some());
}

#[test]
fn a_purge_passes_over_the_undo_task_of_a_step_and_the_step_shows_its_failure() {
    let mut world = limited();
    let (id, fence) = world.start();
    world.step(id, "charge", undoing(fence, task()));
    world.step(id, "ship", undoing(fence, task()));
    world.finish(id, fence, failed("no", false));
    for outcome in [failed("no", false), done("")] {
        let by = world.submitted()[0];
        assert_eq!(world.client(Operation::Purge(everything())), Answer::Purged { count: 0, next: None });
        let (_, fence) = world.grant_next(by);
        world.finish(by, fence, outcome);
    }
    assert_eq!(world.steps(id).iter().map(|step| step.has_failed_undo).collect::<Vec<_>>(), [false, true]);
    world.replay(world.steps(id)[1].undone_by.unwrap());
    assert_eq!(world.client(Operation::Purge(everything())), Answer::Purged { count: 0, next: None });
}

#[test]
fn a_closing_task_holds_up_its_key_and_its_followers_but_not_the_children_of_its_undo_task() {
    let mut world = limited();
    let mut plan = under(&["one"]);
    plan.limits.one_per = keyed().limits.one_per;
    let (id, fence) = world.begin(plan.clone());
    let following = || TaskPlan { after: [id].into(), any_end: true, ..TaskPlan::default() };
    let next = world.submit_with(TaskSpec { priority: i32::MAX, ..task() }, keyed());
    let early = world.submit_with(task(), following());
    world.step(id, "charge", undoing(fence, task()));
    world.cancel(id);
    world.master(MasterCommand::Stopped { task: id, fence });
    let by = world.submitted()[0];
    let late = world.submit_with(task(), following());
    let check = |world: &mut World, is_free: bool| {
        world.reload();
        world.pass(Duration::ZERO);
        assert_eq!([next, early, late].map(|task| world.state.is_queued(task)), [is_free; 3]);
    };
    check(&mut world, false);

    let live = world.grant_next(by);
    let tasks = vec![JobTask::new(TaskDefinition::new(task(), plan), "")];
    world.step(by, "pack", children(live.1, NewChildren::new(1, 1, tasks)));
    let child = world.submitted()[0];
    world.suspend(live, "pack");
    for task in [child, by] {
        check(&mut world, false);
        let (_, fence) = world.grant_next(task);
        world.finish(task, fence, done(""));
    }
    check(&mut world, true);
}

#[test]
fn the_undo_task_of_a_sleeper_waits_for_the_holder_of_its_key() {
    let mut world = limited();
    let (id, fence) = world.begin(keyed());
    world.step(id, "charge", undoing(fence, task()));
    world.sleep((id, fence), When::In(60 * SECOND));
    let (holder, fence) = world.begin(keyed());
    let next = world.submit_with(task(), keyed());
    world.cancel(id);
    let by = world.submitted()[0];
    world.reload();
    assert!(!world.state.is_queued(by));
    world.finish(holder, fence, done(""));
    assert_eq!([by, next].map(|task| world.state.is_queued(task)), [true, false]);
}

#[test]
fn a_failed_undo_task_lasts_as_long_as_its_task_and_is_reported_until_a_replay_is_done() {
    let mut world = limited();
    let keep = 100_000 * SECOND;
    let id = world.submit_with(TaskSpec { keep, ..task() }, TaskPlan::default());
    let (_, fence) = world.grant_next(id);
    world.step(id, "charge", undoing(fence, task()));
    world.finish(id, fence, failed("no", false));
    for _ in 0..2 {
        let (by, fence) = world.grant_next(world.submitted()[0]);
        world.finish(by, fence, failed("no", false));
        world.reload();
        let found = world.state.parts().tasks.details(&[by], TaskPart::Input, world.state.time()).remove(0).unwrap();
        assert_eq!(found.definition.spec.keep, keep);
        world.client(Operation::submit(vec![found.definition.into_replay(by)]));
        assert!(world.steps(id)[0].has_failed_undo);
    }
    let (replay, fence) = world.grant_next(world.submitted()[0]);
    assert_eq!(world.steps(id)[0].failed_undo(), Some(replay));
    let earlier = (id.next().0..replay.0).map(TaskId).collect();
    assert_eq!(world.client(Operation::ForgetTasks(earlier)), Answer::Count(2));
    world.finish(replay, fence, done(""));
    assert!(!world.steps(id)[0].has_failed_undo);
}

#[test]
fn a_cancelled_undo_task_outlasts_a_purge_and_can_be_replayed_before_its_stop() {
    for is_running in [false, true] {
        let mut world = limited();
        let (id, fence) = world.start();
        world.step(id, "charge", undoing(fence, task()));
        world.finish(id, fence, failed("no", false));
        let by = world.submitted()[0];
        let fence = is_running.then(|| world.grant_next(by).1);
        world.cancel(by);
        assert_eq!(world.client(Operation::RemoveEnded(everything())), Answer::Purged { count: 0, next: None });
        let replay = world.replay(by);
        let (_, granted) = world.grant_next(replay);
        world.finish(replay, granted, done(""));
        if let Some(fence) = fence {
            world.master(MasterCommand::Stopped { task: by, fence });
        }
        world.reload();
        assert!(!world.steps(id)[0].has_failed_undo);
    }
}

#[test]
fn the_undo_task_of_a_step_tries_for_hours_unless_it_has_chosen_its_retries() {
    for (spec, attempts, hours) in [(task(), 101, 7), (TaskSpec { retries: 1, ..task() }, 2, 0)] {
        let mut world = limited();
        let (id, fence) = world.start();
        world.step(id, "charge", undoing(fence, spec));
        world.finish(id, fence, failed("no", false));
        let (by, began) = (world.submitted()[0], world.now);
        for _ in 0..attempts {
            let TaskState::Pending { not_before } = world.view(by).state else { panic!("it has given up") };
            world.now = world.now.max(not_before);
            world.apply(Command::Renew { sessions: vec![world.worker] });
            let (_, fence) = world.grant_next(by);
            world.finish(by, fence, failed("no", true));
        }
        assert_eq!(world.state.task_stage(by), Some(TaskStage::Failed));
        assert_eq!(world.now.since(began).as_secs() / 3600, hours);
    }
}
