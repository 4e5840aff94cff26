//! Attempts that are stopping (D14), their checkpoints (D15), and the removal of finished tasks.

use std::assert_matches;

use super::*;

fn cancel(world: &mut World, task: TaskId) {
    assert_matches!(world.client(Operation::Cancel { task, reason: String::new() }), Answer::Task(_));
}

fn checkpoint(world: &mut World, task: TaskId, fence: Fence) -> bool {
    let report = AttemptReport::Checkpoint("row 1".into());
    world.client(Operation::Report { task, fence, report }) == Answer::Ok
}

fn remove_ended(world: &mut World) -> Answer {
    let purge = Purge { filter: TaskFilter::default(), after: TaskId(0), before: None, reason: String::new() };
    world.client(Operation::RemoveEnded(purge))
}

#[test]
fn the_key_the_followers_and_the_undo_task_of_a_cancelled_task_wait_for_its_stop() {
    let mut world = World::dated();
    let (first, second) = (world.submit_with(task(), keyed()), world.submit_with(task(), keyed()));
    let fence = world.assign(first, 1);
    world.client(Operation::Undo { task: first, fence, by: Box::new(task()) });
    cancel(&mut world, first);
    let follower = world.submit_with(task(), TaskPlan { after: [first].into(), any_end: true, ..TaskPlan::default() });
    world.master(MasterCommand::Stopped { task: first, fence: Fence(fence.0 + 1) });
    world.expire();
    world.reload();
    let waiting = [second, follower, follower.next()];
    assert_eq!(waiting.map(|task| world.state.is_queued(task)), [false; 3]);

    world.master(MasterCommand::Stopped { task: first, fence });
    world.expire();
    assert_eq!(waiting.map(|task| world.state.is_queued(task)), [true; 3]);
}

#[test]
fn the_record_of_a_stopping_task_stays_until_the_session_of_its_worker_ends() {
    let mut world = World::dated();
    let first = world.submit_with(TaskSpec { keep: Duration::ZERO, ..task() }, keyed());
    let second = world.submit_with(task(), keyed());
    world.assign(first, 1);
    cancel(&mut world, first);
    world.advance(Duration::from_secs(500));
    world.expire();
    assert_eq!(remove_ended(&mut world), Answer::Purged { count: 0, next: None });
    assert!(world.state.task_stage(first).is_some() && !world.state.is_queued(second));

    world.offer(2, &["a"]);
    world.advance(Duration::from_secs(101));
    world.expire();
    world.expire();
    assert!(world.state.task_stage(first).is_none() && world.state.is_queued(second));
}

#[test]
fn the_next_attempt_waits_for_the_stop_and_the_last_checkpoint_counts() {
    let mut world = World::dated();
    let id = world.submit(TaskSpec { backoff: Duration::ZERO, ..task() });
    let fence = world.assign(id, 1);
    world.release(id, fence, ReleaseCause::TimedOut);
    world.reload();
    assert_matches!(world.assign_raw(id, 2, world.worker), Answer::Refused(_));
    assert!(checkpoint(&mut world, id, fence));

    world.master(MasterCommand::Stopped { task: id, fence });
    assert!(!checkpoint(&mut world, id, fence));
    let next = world.assign(id, 2);
    assert!(!checkpoint(&mut world, id, fence) && checkpoint(&mut world, id, next));
}

#[test]
fn evidence_moves_a_task_at_once_only_if_it_has_no_permits() {
    for (plan, moves) in [(TaskPlan::default(), true), (keyed(), false)] {
        let mut world = World::dated();
        let id = world.submit_with(task(), plan);
        let fence = world.assign(id, 1);
        world.release(id, fence, ReleaseCause::Evidence);
        assert_eq!(world.assign_raw(id, 2, world.worker) == Answer::Ok, moves);
        world.master(MasterCommand::Stopped { task: id, fence });
        assert_eq!(world.assign_raw(id, 2, world.worker) == Answer::Ok, !moves);
    }
}

#[test]
fn ended_tasks_are_removed_except_dead_ones_and_their_replays() {
    let mut world = World::with_version(Version::V8);
    let end = |world: &mut World, spec, outcome| {
        let id = world.submit(spec);
        let fence = world.assign(id, 1);
        world.finish(id, fence, outcome);
        id
    };
    let (plain, dead) = (end(&mut world, task(), done("")), end(&mut world, task(), failed("no", false)));
    let replay = end(&mut world, TaskSpec { once_key: Some(replay_key("a", dead)), ..task() }, done(""));
    let waiting = world.submit(task());
    assert_eq!(remove_ended(&mut world), Answer::Purged { count: 1, next: None });
    assert_eq!(
        [plain, dead, replay, waiting].map(|id| world.state.task_stage(id).is_some()),
        [false, true, true, true]
    );
}

#[test]
fn a_dead_task_remembers_the_tasks_that_it_still_waited_for() {
    let mut world = World::dated();
    let (failing, slow) = (world.submit(task()), world.submit(task()));
    let id = world.submit_with(task(), TaskPlan { after: [failing, slow].into(), ..TaskPlan::default() });
    cancel(&mut world, failing);
    world.expire();
    world.reload();
    let unmet = |world: &World| world.part_of(id, TaskPart::View)?.unmet;
    assert_eq!(unmet(&world).unwrap().after, [failing, slow]);
    world.client(Operation::ForgetTasks(vec![id]));
    assert_eq!(unmet(&world), None);
}
