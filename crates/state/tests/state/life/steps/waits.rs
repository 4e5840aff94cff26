//! Tasks that sleep or pause: their snapshots, their successors, their dates and their counts.

use super::*;
use tenure_state::bounds::STEP_PAUSE;

#[test]
fn a_sleeper_with_a_limit_and_a_deadline_survives_a_snapshot() {
    let mut world = limited();
    let live = world.begin(TaskPlan { deadline: Some(When::In(60 * SECOND)), ..under(&["one"]) });
    world.sleep(live, When::In(SECOND));
    world.reload();
    let (other, fence) = world.begin(under(&["one"]));
    world.pass(SECOND);
    world.reload();
    assert!(!world.is_asleep(live.0) && !world.state.is_queued(live.0));
    world.finish(other, fence, done(""));
    assert!(world.state.is_queued(live.0));
}

#[test]
fn a_paused_task_survives_a_snapshot_as_a_problem_of_its_kind() {
    let mut world = limited();
    let [first, second] = [(); 2].map(|()| {
        let (id, fence) = world.start();
        world.finish(id, fence, Outcome::Suspended(Suspension::pause("charge", "unreadable")));
        id
    });
    world.reload();
    let paused = |world: &World, prefix: &str| {
        Vec::from_iter(world.state.stalls(prefix).paused.iter().map(|it| (it.tasks, it.example)))
    };
    assert_eq!((paused(&world, "a"), paused(&world, "b")), (vec![(2, first)], vec![]));
    assert_eq!(world.details(first).pause.unwrap().why, "unreadable");

    world.cancel(first);
    assert_eq!(paused(&world, ""), [(1, second)]);
    world.pass(STEP_PAUSE);
    world.grant_next(second);
    assert_eq!(paused(&world, ""), []);
}

#[test]
fn sleepers_wake_in_a_restored_cluster() {
    let mut world = limited();
    let [sleeper, receiver, parent] = [(); 3].map(|()| world.start());
    world.sleep(sleeper, When::In(SECOND));
    world.step(receiver.0, "go", StepAction::AwaitSignal { fence: receiver.1, until: When::In(60 * SECOND) });
    world.suspend(receiver, "go");
    let child = world.spawn(parent, 1)[0];
    world.suspend(parent, "pack");

    world.succeed_from(world.state.clone());
    let all = [sleeper.0, receiver.0, parent.0];
    assert_eq!(all.map(|id| world.is_asleep(id)), [true; 3]);
    world.pass(SECOND);
    world.step(receiver.0, "go", StepAction::Signal("yes".into()));
    let (_, fence) = world.grant_next(child);
    world.finish(child, fence, done(""));
    assert_eq!(all.map(|id| world.state.is_queued(id)), [true; 3]);
}

#[test]
fn a_sleep_until_a_date_follows_a_corrected_clock_and_another_one_does_not() {
    let mut world = limited();
    let [dated, timed] = [(); 2].map(|()| world.start());
    let hour = Duration::from_millis(HOUR);
    world.sleep(dated, When::At(UnixTime(DATE + HOUR)));
    world.sleep(timed, When::In(hour));
    let left = |world: &World| [dated.0, timed.0].map(|id| world.steps(id)[0].until.unwrap().since(world.now));
    assert_eq!(left(&world), [hour, hour]);

    world.tell(DATE - HOUR);
    world.reload();
    assert_eq!(left(&world), [2 * hour, hour]);
    world.tell(DATE + HOUR);
    world.pass(Duration::ZERO);
    assert_eq!([dated.0, timed.0].map(|id| world.is_asleep(id)), [false, true]);
}

#[test]
fn the_deadline_of_a_sleeper_ends_it_and_undoes_its_steps() {
    let mut world = limited();
    let (id, fence) = world.begin(TaskPlan { deadline: Some(When::In(SECOND)), ..under(&["one"]) });
    world.step(id, "charge", undoing(fence, task()));
    world.sleep((id, fence), When::In(2 * SECOND));
    world.pass(SECOND);
    assert_eq!(world.state.task_stage(id), Some(TaskStage::Failed));
    assert!(world.steps(id)[0].undone_by.is_some());

    world.pass(SECOND);
    world.reload();
    assert_eq!(world.steps(id)[1].outcome, None, "the wait of an ended task is not decided");
}

#[test]
fn a_suspension_without_a_wait_neither_spins_nor_lasts_for_ever() {
    let mut world = limited();
    let [unknown, incomplete] = [(); 2].map(|()| world.start());
    world.step(incomplete.0, "pack", children(incomplete.1, part(2, 1, 1)));
    for live in [unknown, incomplete] {
        world.suspend(live, "pack");
        assert_eq!(world.view(live.0).state, TaskState::Pending { not_before: world.now + STEP_PAUSE });
        assert!(world.state.is_queued(live.0));
    }
}

#[test]
fn only_the_attempt_after_a_suspension_is_no_retry() {
    let mut world = limited();
    let live = world.start();
    world.sleep(live, When::In(Duration::ZERO));
    let (id, fence) = world.grant_next(live.0);
    assert!(world.state.has_woken(id));
    world.release(id, fence, ReleaseCause::Evidence);
    world.grant_next(id);
    assert!(!world.state.has_woken(id));
    world.reload();
    assert_eq!(world.state.stats().suspensions, 1);
}

#[test]
fn a_stored_step_makes_up_for_the_deaths_of_workers() {
    let mut world = limited();
    let mut live = world.start();
    for number in 0..2 * bounds::MAX_DEATHS {
        world.release(live.0, live.1, ReleaseCause::Evidence);
        live = world.grant_next(live.0);
        assert_eq!(world.details(live.0).deaths, 1);
        world.store(live, &number.to_string());
    }
}

#[test]
fn the_first_step_detaches_a_task_from_its_submitter() {
    let mut world = limited();
    let mut attached = TaskDefinition::from(task());
    attached.options.attached_to = Some(world.client);
    world.client(Operation::submit(vec![attached]));
    let live = world.grant_next(TaskId(1));
    world.store(live, "a");
    let Options { attached_to, is_detached, facts, .. } = world.details(live.0).definition.options;
    assert_eq!((attached_to, is_detached, facts.has_steps), (None, true, true));
}
