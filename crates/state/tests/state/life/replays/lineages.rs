//! The links from tasks to their successors, and the keys that follow them.

use super::*;

/// Returns the task that the key names, and true if it has a record.
fn named(world: &World) -> Option<(TaskId, bool)> {
    let Answer::Found { tasks, next, .. } = world.state.query(&Query::NewestWithKey("nightly".into())) else {
        panic!("no search")
    };
    tasks.first().map(|view| (view.id, true)).or(next.map(|id| (id, false)))
}

#[test]
fn a_key_names_the_last_task_of_its_newest_work() {
    let mut world = newest();
    assert_eq!(named(&world), None);
    let first = world.submit_dead(nightly());
    assert_eq!(named(&world), Some((first, true)));
    let second = world.successor(first);
    assert_eq!(named(&world), Some((second, true)));

    world.kill(second);
    world.client(Operation::ForgetTasks(vec![first]));
    let third = world.successor(second);
    world.reload();
    assert_eq!(named(&world), Some((third, true)));
    world.end_with(third, done(""));
    world.idle(STANDARD_KEEP);
    assert_eq!(named(&world), Some((third, false)));
    let next = world.submit(nightly());
    assert_eq!(named(&world), Some((next, true)));
}

#[test]
fn a_task_is_dead_again_only_if_all_its_replays_were_cancelled() {
    for has_run in [false, true] {
        let mut world = newest();
        let first = world.submit_dead(task());
        let second = world.successor(first);
        if has_run {
            world.kill(second);
        }
        world.client(Operation::Purge(all_tasks()));
        world.successor(second);
        world.client(Operation::ForgetTasks(vec![second]));
        world.client(Operation::Purge(all_tasks()));
        world.idle(MIN_KEEP);
        assert_eq!(world.details(first).replay.is_some(), has_run);
    }
}

#[test]
fn a_submission_under_a_freed_key_has_no_older_origin_than_a_task_that_it_needs() {
    let mut world = newest();
    world.submit_dead(nightly());
    world.idle(STANDARD_KEEP);
    let after = [world.submit_dead(task())].into();
    let second = world.submit_with(nightly(), TaskPlan { after, ..TaskPlan::default() });
    world.expire();
    world.successor(TaskId(2));
    let replay = world.successor(second);
    assert_eq!(world.details(replay).definition.options.facts.origin.unwrap().task, second);
}

#[test]
fn the_follower_of_a_member_waits_for_its_last_retry() {
    let mut world = with_job();
    let follower = world.submit_follower(&[TaskId(1)]);
    for member in [1, 3] {
        world.kill(TaskId(member));
        world.idle(STANDARD_KEEP);
        world.retry_job(all_failures());
    }
    let replay = world.successor(follower);
    assert_eq!(world.details(replay).plan.unwrap().after, [TaskId(4)]);
}

#[test]
fn the_replays_of_version_8_become_successors() {
    let mut world = World::with_version(Version::V8);
    let [first, second, third] = [world.submit_dead(nightly()), TaskId(2), TaskId(3)];
    world.submit_replay(first);
    world.kill(second);
    world.submit_replay(second);
    world.reload();
    assert!(world.state.cost(&Command::Raise { version: Version::V9 }) > 3, "it visits all once keys");
    world.upgrade();
    world.reload();
    assert_eq!(named(&world), Some((third, true)));
    assert_eq!(world.details(third).definition.options.facts.origin.unwrap().task, first);

    world.end_with(third, done(""));
    world.idle(STANDARD_KEEP);
    assert_eq!([first, second].map(|dead| world.successor(dead)), [second, third]);
    assert_eq!(world.submit_replay(second), Answer::Submitted(vec![Submitted { task: third, fresh: false }]));
}

#[test]
fn a_task_and_its_replay_name_the_followers_that_are_still_dead() {
    let mut world = newest();
    let dead = world.submit_dead(task());
    let near = world.submit_follower(&[dead]);
    let far = world.submit_follower(&[near]);
    let replay = world.successor(dead);
    world.reload();
    for task in [dead, replay] {
        assert_eq!(world.details(task).dead_followers, [near, far]);
    }
    world.successor(near);
    assert_eq!(world.details(dead).dead_followers, []);
}

#[test]
fn a_replay_that_dies_after_a_new_submission_of_its_key_is_not_repeated() {
    let mut world = newest();
    let first = world.submit_dead(nightly());
    let replay = world.successor(first);
    world.idle(STANDARD_KEEP);
    let next = world.submit(nightly());
    world.end_with(next, done(""));
    world.kill(replay);
    world.idle(STANDARD_KEEP);
    world.reload();
    assert_eq!(world.successor(replay), next);
}
