//! Tests of undo records: what runs after each way in which an attempt can end.

use std::assert_matches;

use super::*;
use tenure_state::types::{Attempt, Fence};

const SECOND: Duration = Duration::from_secs(1);

fn add(world: &mut World, task: TaskId, fence: Fence, undo: TaskSpec) -> Answer {
    world.client(Operation::Undo { task, fence, by: Box::new(undo) })
}

/// Starts the first attempt of a task, and adds the undo records `first` and `second`.
fn charged(world: &mut World, spec: TaskSpec) -> (TaskId, Fence) {
    let task = world.submit(spec);
    let fence = world.assign(task, 1);
    for kind in ["first", "second"] {
        assert_eq!(add(world, task, fence, TaskSpec::new(kind, "")), Answer::Ok);
    }
    (task, fence)
}

/// Lets time pass, while the worker renews its session and the master proposes expiries.
fn pass(world: &mut World, span: Duration) {
    world.advance(span);
    world.apply(Command::Renew { sessions: vec![world.worker] });
    world.expire();
}

/// Returns the only task that the master can grant for the first time, and its kind.
fn ready(world: &World) -> Option<(TaskId, String)> {
    let waiting: Vec<TaskId> = world.state.waiting_tasks().ids().collect();
    assert!(waiting.len() <= 1, "one undo task follows the other: {waiting:?}");
    waiting.first().map(|&task| (task, world.view(task).kind))
}

/// Runs the undo task that must be next, and returns its id.
fn undo(world: &mut World, kind: &str, outcome: Outcome) -> TaskId {
    let (task, found) = ready(world).expect("an undo task is ready");
    assert_eq!(found, kind);
    let fence = world.assign(task, 1);
    assert_eq!(world.finish(task, fence, outcome), Answer::Ok);
    task
}

fn undo_all(world: &mut World) {
    undo(world, "second", done(""));
    undo(world, "first", done(""));
    assert_eq!(ready(world), None);
}

/// Returns the state that a snapshot image of this one restores.
fn restored(state: &State) -> State {
    let mut restore = ImageRestorer::default();
    state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    restore.finish().unwrap()
}

#[test]
fn a_recorded_result_removes_the_undo_records() {
    let mut world = World::with_worker();
    let (task, fence) = charged(&mut world, TaskSpec::new("a", ""));
    assert_eq!(world.finish(task, fence, done("out")), Answer::Ok);
    pass(&mut world, 60 * SECOND);
    assert_eq!(ready(&world), None);
    assert_eq!(world.state.parts().tasks.undo_bytes(), 0);
}

#[test]
fn the_next_attempt_waits_until_the_last_one_is_undone_in_reverse_order() {
    let mut world = World::with_worker();
    let (task, fence) = charged(&mut world, TaskSpec { backoff: Duration::ZERO, ..TaskSpec::new("a", "") });
    world.finish(task, fence, failed("no", true));
    let (second, _) = ready(&world).unwrap();
    let plan = world.details(task).plan.unwrap();
    assert_eq!((plan.after, plan.any_end), (vec![second], true));
    assert_eq!(undo(&mut world, "second", failed("for good", false)), second);
    assert_matches!(world.assign_raw(task, 2, world.worker), Answer::Refused(Refused::Conflict { .. }));
    undo(&mut world, "first", done(""));
    assert!(world.changes.iter().any(|change| matches!(change, ClusterChange::Undone(live) if live.id == task)));
    assert_eq!(world.details(task).plan, None);
    let fence = world.assign(task, 2);
    assert_eq!(world.finish(task, fence, done("out")), Answer::Ok);
    assert_eq!(ready(&world), None, "the second attempt has recorded nothing");
}

#[test]
fn an_undo_task_is_retried_before_the_next_one_follows() {
    let mut world = World::with_worker();
    let task = world.submit(TaskSpec::new("a", ""));
    let fence = world.assign(task, 1);
    for kind in ["first", "second"] {
        add(&mut world, task, fence, TaskSpec { backoff: Duration::ZERO, ..TaskSpec::new(kind, "") });
    }
    world.finish(task, fence, failed("no", false));
    let second = undo(&mut world, "second", failed("not yet", true));
    assert_eq!(ready(&world), None);
    let fence = world.assign(second, 2);
    world.finish(second, fence, done(""));
    undo(&mut world, "first", done(""));
}

/// A way in which an attempt ends without a result.
type End = fn(&mut World, TaskId, Fence);

#[test]
fn every_end_without_a_result_is_undone() {
    let ends: [(&str, End); 6] = [
        ("failed for good", |world, task, fence| drop(world.finish(task, fence, failed("no", false)))),
        ("timed out", |world, task, fence| drop(world.release(task, fence, ReleaseCause::TimedOut))),
        ("its worker died", |world, task, fence| drop(world.release(task, fence, ReleaseCause::Evidence))),
        ("not held", |world, task, fence| drop(world.release(task, fence, ReleaseCause::NotHeld))),
        ("cancelled", |world, task, _| drop(world.client(Operation::Cancel { task, reason: String::new() }))),
        ("the session of its worker ended", |world, _, _| world.worker = world.open(1, 2)),
    ];
    for (name, end) in ends {
        let mut world = World::with_worker();
        let (task, fence) = charged(&mut world, TaskSpec::new("a", ""));
        end(&mut world, task, fence);
        let may_still_run = ["timed out", "its worker died", "not held", "cancelled"].contains(&name);
        assert_eq!(ready(&world).is_none(), may_still_run, "{name}: the worker may run it for a moment");
        assert_eq!(restored(&world.state), world.state, "{name}");
        world.state = restored(&world.state);
        world.master(MasterCommand::Stopped { task, fence });
        (0..20).for_each(|_| pass(&mut world, SECOND));
        undo_all(&mut world);
        let refused = add(&mut world, task, fence, TaskSpec::new("late", ""));
        assert_matches!(refused, Answer::Refused(Refused::NotHeld { .. }), "{name}: {refused:?}");
    }
}

#[test]
fn a_lost_task_that_runs_at_most_once_is_undone() {
    let mut world = World::with_worker();
    let (task, fence) = charged(&mut world, once("a"));
    world.release(task, fence, ReleaseCause::NotHeld);
    assert_matches!(world.view(task).state, TaskState::Lost { .. });
    world.master(MasterCommand::Stopped { task, fence });
    world.expire();
    undo_all(&mut world);
}

#[test]
fn a_task_that_misses_its_deadline_is_undone() {
    let mut world = World::with_worker();
    let plan = TaskPlan { deadline: Some(When::In(SECOND)), ..TaskPlan::default() };
    let plans = [(0, plan)].into();
    world.client(Operation::SubmitPlanned { tasks: vec![TaskSpec::new("a", "")], plans });
    let task = TaskId(1);
    let fence = world.assign(task, 1);
    add(&mut world, task, fence, TaskSpec::new("first", ""));
    pass(&mut world, SECOND);
    assert_matches!(world.view(task).state, TaskState::Failed { .. });
    world.master(MasterCommand::Stopped { task, fence });
    world.expire();
    undo(&mut world, "first", done(""));
}

#[test]
fn a_task_that_is_purged_while_it_is_undone_stays_ended_and_the_rest_runs() {
    let mut world = World::with_worker();
    let (task, fence) = charged(&mut world, TaskSpec::new("a", ""));
    world.finish(task, fence, failed("no", true));
    let filter = TaskFilter { kind: Some("a".into()), ..TaskFilter::default() };
    let purge = Purge { filter, after: TaskId(0), before: None, reason: String::new() };
    assert_matches!(world.client(Operation::Purge(purge)), Answer::Purged { count: 1, .. });
    pass(&mut world, 2 * SECOND);
    undo_all(&mut world);
    assert_matches!(world.view(task).state, TaskState::Cancelled { .. });
}

#[test]
fn a_purged_undo_task_does_not_hold_back_the_rest() {
    let mut world = World::with_worker();
    let (task, fence) = charged(&mut world, TaskSpec { backoff: Duration::ZERO, ..TaskSpec::new("a", "") });
    world.finish(task, fence, failed("no", true));
    let (second, _) = ready(&world).unwrap();
    world.client(Operation::Cancel { task: second, reason: String::new() });
    undo(&mut world, "first", done(""));
    assert_eq!(world.assign_raw(task, 2, world.worker), Answer::Ok);
}

#[test]
fn undo_records_are_checked_limited_and_added_once() {
    let mut world = World::with_worker();
    let task = world.submit(TaskSpec::new("a", ""));
    let fence = world.assign(task, 1);
    let numbered = |number: u32| TaskSpec::new("undo", number.to_string());
    for number in (0..bounds::MAX_UNDO).chain([7]) {
        assert_eq!(add(&mut world, task, fence, numbered(number)), Answer::Ok);
    }
    let with_key = TaskSpec { once_key: Some("key".into()), ..TaskSpec::new("undo", "") };
    for spec in [numbered(bounds::MAX_UNDO), TaskSpec::new("", ""), with_key] {
        let refused = add(&mut world, task, fence, spec);
        assert_matches!(refused, Answer::Refused(Refused::Invalid(_)));
    }
    let refused = add(&mut world, task, Fence(fence.0 - 1), numbered(0));
    assert_eq!(refused, Answer::Refused(Refused::NotHeld { current: fence }));
    world.finish(task, fence, failed("no", false));
    let (last, _) = ready(&world).unwrap();
    let fence = world.assign(last, 1);
    let nested = add(&mut world, last, fence, numbered(0));
    assert_matches!(nested, Answer::Refused(Refused::Invalid(_)));
}

#[test]
fn an_undo_task_takes_no_more_room_than_its_record() {
    for version in [Version::FIRST, Version::V3, Version::NEWEST] {
        let mut world = World::with_worker_at(version);
        for size in [0, 4_000, 100_000] {
            let task = world.submit(TaskSpec::new("a", ""));
            let fence = world.assign(task, 1);
            add(&mut world, task, fence, TaskSpec::new(format!("undo{size}"), vec![7; size]));
            let before = world.state.bytes();
            world.finish(task, fence, failed("no", false));
            assert!(world.state.bytes() <= before, "{size} bytes in version {version}");
            undo(&mut world, &format!("undo{size}"), done(""));
        }
    }
}

#[test]
fn an_undo_task_that_starts_later_takes_no_more_room_than_its_record_either() {
    let mut world = World::with_worker();
    let task = world.submit(TaskSpec::new("a", vec![7; 100_000]));
    let fence = world.assign(task, 1);
    add(&mut world, task, fence, TaskSpec::new("undo", vec![7; 100_000]));
    let before = world.state.bytes();
    world.client(Operation::Cancel { task, reason: String::new() });
    assert!(world.state.bytes() <= before, "{} bytes, and {before} before", world.state.bytes());
}

#[test]
fn a_new_master_learns_when_the_next_attempt_may_follow() {
    let mut world = World::with_worker();
    let (task, fence) = charged(&mut world, TaskSpec { backoff: Duration::ZERO, ..TaskSpec::new("a", "") });
    world.finish(task, fence, failed("no", true));
    let view = world.state.master_view(tenure_state::types::Epoch(2));
    let returned: Vec<LiveTask> = view.returned.collect();
    assert_eq!((returned[0].id, returned[0].not_before), (task, ClusterTime::NEVER));
    undo_all(&mut world);
    let attempt = Attempt { task, number: 2 };
    assert_eq!(world.master(MasterCommand::Assign { attempt, session: world.worker }), Answer::Ok);
}

#[test]
fn a_task_under_a_limit_lines_up_again_when_its_attempt_is_undone() {
    let mut world = World::new();
    world.worker = world.offer(1, &["a", "b"]);
    let limit = Limit { at_once: Some(1), rate: None };
    world.client(Operation::Limit(LimitOperation::Set { name: "till".into(), limit }));
    let limits = TaskLimits { names: ["till".to_owned()].into(), one_per: None };
    let plan = TaskPlan { limits, ..TaskPlan::default() };
    let specs = vec![TaskSpec { backoff: Duration::ZERO, ..TaskSpec::new("a", "") }, TaskSpec::new("b", "")];
    world.client(Operation::SubmitPlanned { tasks: specs, plans: [(0, plan.clone()), (1, plan)].into() });
    let (task, next) = (TaskId(1), TaskId(2));
    let fence = world.assign(task, 1);
    add(&mut world, task, fence, TaskSpec::new("first", ""));
    world.finish(task, fence, failed("no", true));
    let waiting: Vec<TaskId> = world.state.waiting_tasks().ids().collect();
    assert!(waiting.contains(&next), "the permit is free while the attempt is undone: {waiting:?}");
    let by = waiting.into_iter().find(|waiting| *waiting != next).expect("an undo task is ready");
    let fence = world.assign(by, 1);
    world.finish(by, fence, done(""));
    assert!(!world.changes.iter().any(|change| matches!(change, ClusterChange::Undone(_))), "its limit holds it back");
    let fence = world.assign(next, 1);
    world.finish(next, fence, done(""));
    assert!(world.changes.iter().any(|change| matches!(change, ClusterChange::Readmitted(live) if live.id == task)));
    world.assign(task, 2);
    assert_eq!(restored(&world.state), world.state);
}
