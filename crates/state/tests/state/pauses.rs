//! Tests of the orders to start no attempts.

use std::assert_matches;

use super::*;
use tenure_state::types::UnixTime;

fn order(world: &mut World, operation: PauseOperation) {
    assert_eq!(world.client(Operation::Pause(operation)), Answer::Ok);
}

fn pause(kind: &str) -> PauseOperation {
    PauseOperation::PauseKind(kind.into())
}

fn drain(kind: &str) -> PauseOperation {
    PauseOperation::DrainKind(kind.into())
}

fn resume(kind: &str) -> PauseOperation {
    PauseOperation::ResumeKind(kind.into())
}

fn kinds(world: &World, after: Option<&str>, limit: u32) -> Vec<KindView> {
    match world.state.query(&Query::Kinds { after: after.map(str::to_owned), limit }) {
        Answer::Kinds(kinds) => kinds,
        other => panic!("no kinds: {other:?}"),
    }
}

#[test]
fn no_attempt_of_a_paused_kind_is_granted_and_running_ones_go_on() {
    let mut world = World::with_worker();
    let [running, waiting, other] = ["a", "a", "b"].map(|kind| world.submit(TaskSpec::new(kind, "")));
    let fence = world.assign(running, 1);
    order(&mut world, pause("a"));
    assert_eq!(world.assign_raw(waiting, 1, world.worker), conflict(Revision(0)));
    assert_eq!(
        world.changes,
        [ClusterChange::Void { task: Some(waiting), released: None }],
        "the master decides again"
    );
    world.assign(other, 1);
    assert_eq!(world.finish(running, fence, failed("no", true)), Answer::Ok);
    world.advance(Duration::from_mins(1));
    assert_eq!(world.assign_raw(running, 2, world.worker), conflict(Revision(0)), "a retry is an attempt, too");
    let late = world.submit(TaskSpec::new("a", ""));
    order(&mut world, resume("a"));
    for (task, number) in [(waiting, 1), (running, 2), (late, 1)] {
        world.assign(task, number);
    }
}

#[test]
fn a_draining_kind_accepts_no_new_tasks_and_finishes_the_others() {
    let mut world = World::with_worker();
    let known = TaskSpec { once_key: Some("k".into()), ..TaskSpec::new("a", "") };
    let task = world.submit(known.clone());
    order(&mut world, drain("a"));
    let refused = world.client(Operation::Submit(vec![TaskSpec::new("b", ""), TaskSpec::new("a", "")]));
    assert_matches!(
        &refused, Answer::Refused(Refused::Invalid(why)) if why.contains("`a` is draining")
    );
    assert_eq!(world.summary().pending, 1, "all or none");
    assert_eq!(world.submit_all(vec![known]), [Submitted { task, fresh: false }]);
    let fence = world.assign(task, 1);
    world.finish(task, fence, done("x"));
    order(&mut world, pause("a"));
    world.submit(TaskSpec::new("a", ""));
}

#[test]
fn a_schedule_skips_the_dates_on_which_its_kind_is_draining() {
    let mut world = World::new();
    let (timing, task) = (Timing::Every(Duration::from_mins(1)), TaskSpec::new("a", ""));
    let schedule = Box::new(Schedule {
        timing,
        task,
        overlap: Overlap::Parallel,
        missed: Missed::Once,
        limits: TaskLimits::default(),
    });
    let (name, first, next) = (String::from("s"), UnixTime(60_000), UnixTime(120_000));
    let operation = ScheduleOperation::Set { name: name.clone(), schedule, next: first };
    assert_eq!(world.client(Operation::Schedule(operation)), Answer::Ok);
    order(&mut world, drain("a"));
    let run = world.client(Operation::Schedule(ScheduleOperation::Run(name)));
    assert_matches!(run, Answer::Refused(Refused::Invalid(_)));
    world.apply(Command::Date(first));
    world.apply(world.state.due_dates(first, |_, _, _| None).into());
    let schedule = schedule_in(&world.state, "s").unwrap();
    assert_eq!((schedule.skipped, schedule.next), (1, next));
}

#[test]
fn a_drained_worker_gets_no_attempts_even_after_a_restart() {
    let mut world = World::with_worker();
    let tasks = [0, 1].map(|_| world.submit(TaskSpec::new("a", "")));
    world.assign(tasks[0], 1);
    order(&mut world, PauseOperation::DrainWorker(NodeId(1)));
    assert_eq!(world.assign_raw(tasks[1], 1, world.worker), conflict(Revision(0)));
    let other = world.open(2, 1);
    assert_eq!(world.assign_raw(tasks[1], 1, other), Answer::Ok);
    world.worker = world.open(1, 2);
    assert_eq!(world.assign_raw(tasks[0], 2, world.worker), conflict(Revision(0)));
    order(&mut world, PauseOperation::ResumeWorker(NodeId(1)));
    world.assign(tasks[0], 2);
}

#[test]
fn kinds_are_listed_with_their_unfinished_tasks_and_pauses() {
    let mut world = World::with_worker();
    let [task, ..] = ["b", "b", "a"].map(|kind| world.submit(TaskSpec::new(kind, "")));
    let fence = world.assign(task, 1);
    order(&mut world, pause("c"));
    let view = |kind: &str, pause, pending, assigned| KindView { kind: kind.into(), pause, pending, assigned };
    let all = [view("a", None, 1, 0), view("b", None, 1, 1), view("c", Some(KindPause::Paused), 0, 0)];
    assert_eq!(kinds(&world, None, 9), all);
    assert_eq!(kinds(&world, Some("a"), 1), all[1..2]);
    assert_eq!(kinds(&world, Some("c"), 9), []);
    world.finish(task, fence, done(""));
    order(&mut world, resume("c"));
    assert_eq!(kinds(&world, None, 9), [view("a", None, 1, 0), view("b", None, 1, 0)]);
}

#[test]
fn the_number_of_pauses_is_limited() {
    let mut world = World::new();
    for number in 0..bounds::MAX_PAUSED {
        order(&mut world, pause(&number.to_string()));
    }
    assert_matches!(world.client(Operation::Pause(pause("more"))), Answer::Refused(Refused::Quota(_)));
    order(&mut world, drain("7"));
    assert_matches!(world.client(Operation::Pause(pause(""))), Answer::Refused(Refused::Invalid(_)));
    // Nodes without a session give their places to others.
    let mut pauses = Pauses::default();
    for node in 0..=bounds::MAX_NODES as u64 {
        pauses.execute(&PauseOperation::DrainWorker(NodeId(node)), |node| node.0 < 10).unwrap();
    }
    assert_eq!(pauses.view().workers.len(), 11);
}
