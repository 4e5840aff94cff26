//! The records that followers keep (D30).

use super::*;
use tenure_state::bounds::{MIN_KEEP, Quota};

fn brief() -> TaskSpec {
    TaskSpec { keep: MIN_KEEP, ..task() }
}

fn run(world: &mut World, spec: TaskSpec, outcome: Outcome) -> TaskId {
    let id = world.submit(spec);
    let fence = world.assign(id, 1);
    world.finish(id, fence, outcome);
    id
}

fn follow(world: &mut World, first: TaskId) -> TaskId {
    world.submit_with(task(), TaskPlan { after: [first].into(), any_end: true, ..TaskPlan::default() })
}

/// Returns true if a record outlasts its time and a snapshot.
fn stays(world: &mut World, task: TaskId) -> bool {
    world.reload();
    world.advance(MIN_KEEP);
    world.expire();
    world.state.task_stage(task).is_some()
}

#[test]
fn a_result_outlasts_all_attempts_of_all_followers() {
    let mut world = World::dated();
    let first = run(&mut world, brief(), done("1"));
    let [follower, other] = [first; 2].map(|first| follow(&mut world, first));
    world.cancel(other);
    for (number, outcome) in [(1, failed("no", true)), (2, done("2"))] {
        assert!(stays(&mut world, first));
        let fence = world.assign(follower, number);
        let all = Purge { filter: TaskFilter::default(), after: TaskId(0), before: None, reason: String::new() };
        world.client(Operation::RemoveEnded(all));
        assert!(stays(&mut world, first));
        world.finish(follower, fence, outcome);
    }
    assert!(!stays(&mut world, first));
}

#[test]
fn an_old_cluster_pins_nothing() {
    let mut world = World::with_version(Version(7));
    let first = run(&mut world, brief(), done("1"));
    follow(&mut world, first);
    assert!(!stays(&mut world, first));
}

#[test]
fn other_records_give_way_in_the_place_of_a_pinned_one() {
    let mut world = World::dated();
    let [first, second] = ["1", "2"].map(|output| run(&mut world, task(), done(output)));
    let next = |world: &World| world.state.parts().tasks.next_to_evict(Quota(0), 0);
    let follower = follow(&mut world, first);
    world.client(Operation::Acknowledge(vec![first, second]));
    assert_eq!(next(&world), Some(second));
    follow(&mut world, second);
    world.expire();
    assert_eq!(next(&world), None);
    assert!(!world.details(first).is_acknowledged, "its node must keep the file of its output");
    world.cancel(follower);
    assert!(stays(&mut world, first), "its own time has not passed");
    assert_eq!(next(&world), Some(first));
}

#[test]
fn a_pinned_member_outlasts_its_job() {
    let mut world = World::dated();
    let on_job = |action| Operation::Job(JobRef::new("j", None), action);
    world.client(on_job(JobAction::Open(Box::new(NewJob::new()))));
    world.client(on_job(JobAction::Add { first: 1, tasks: vec![JobTask::new(brief().into(), "")] }));
    let member = TaskId(1);
    let (follower, fence) = (follow(&mut world, member), world.assign(member, 1));
    world.finish(member, fence, done("1"));
    world.client(on_job(JobAction::Remove));
    assert!(stays(&mut world, member));
    world.cancel(follower);
    assert!(!stays(&mut world, member));
}

#[test]
fn the_replay_of_a_pinned_task_outlasts_it_in_version_8() {
    let mut world = World::with_version(Version::V8);
    let dead = run(&mut world, brief(), failed("no", false));
    let followers = [dead; 2].map(|dead| follow(&mut world, dead));
    let replay = run(&mut world, TaskSpec { once_key: Some(replay_key("a", dead)), ..brief() }, done("1"));
    for follower in followers {
        assert!(stays(&mut world, replay));
        world.cancel(follower);
    }
    assert!(!stays(&mut world, replay) && !stays(&mut world, dead));
}
