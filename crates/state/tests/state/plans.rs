//! Tests of plans: starts, deadlines, and tasks that wait for the end of others.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use super::*;
use tenure_state::types::{Attempt, Fence, UnixTime};

const SECOND: Duration = Duration::from_secs(1);

/// A date in the year 2026.
const DATE: UnixTime = UnixTime(1_780_000_000_000);

fn try_planned(world: &mut World, plan: TaskPlan) -> Answer {
    let (tasks, plans) = (vec![TaskSpec::new("a", "")], BTreeMap::from([(0, plan)]));
    world.client(Operation::SubmitPlanned { tasks, plans })
}

fn planned(world: &mut World, plan: TaskPlan) -> TaskId {
    match try_planned(world, plan) {
        Answer::Submitted(tasks) => tasks[0].task,
        other => panic!("not submitted: {other:?}"),
    }
}

/// Submits a task that waits for others.
fn after(world: &mut World, tasks: &[TaskId], any_end: bool) -> TaskId {
    planned(world, TaskPlan { after: tasks.iter().copied().collect(), any_end, ..TaskPlan::default() })
}

/// Lets time pass, while the worker renews its session and the master proposes expiries.
fn pass(world: &mut World, span: Duration) {
    world.advance(span);
    world.apply(Command::Renew { sessions: vec![world.worker] });
    world.expire();
}

/// Returns true if the master can grant the first attempt of this task.
fn is_ready(world: &World, task: TaskId) -> bool {
    world.state.waiting_tasks().ids().any(|ready| ready == task)
}

fn failure(world: &World, task: TaskId) -> String {
    match world.view(task).state {
        TaskState::Failed { message, .. } => message,
        other => panic!("{task} has not failed: {other:?}"),
    }
}

fn why(answer: Answer) -> String {
    match answer {
        Answer::Refused(Refused::Invalid(why)) => why,
        other => panic!("not refused: {other:?}"),
    }
}

/// Returns the state that a snapshot image of this one restores.
fn restored(state: &State) -> State {
    let mut restore = ImageRestorer::default();
    state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    restore.finish().unwrap()
}

fn run(world: &mut World, task: TaskId, outcome: Outcome) {
    let fence = world.assign(task, 1);
    assert_eq!(world.finish(task, fence, outcome), Answer::Ok);
}

#[test]
fn a_task_starts_when_its_time_has_come_and_not_earlier() {
    let mut world = World::with_worker();
    let task = planned(&mut world, TaskPlan { start: Some(When::In(2 * SECOND)), ..TaskPlan::default() });
    assert_eq!(world.state.next_expiry(), world.now + 2 * SECOND, "the master learns when it has to act");
    pass(&mut world, Duration::from_millis(1_999));
    assert!(!is_ready(&world, task));
    let refused = world.assign_raw(task, 1, world.worker);
    assert_matches!(refused, Answer::Refused(Refused::Conflict { .. }));
    pass(&mut world, Duration::from_millis(1));
    assert!(world.changes.contains(&ClusterChange::Due(task)));
    assert!(is_ready(&world, task));
    run(&mut world, task, done("out"));
}

#[test]
fn a_date_is_kept_although_the_clock_of_the_cluster_stood_still() {
    let mut world = World::with_worker();
    let tomorrow = UnixTime(DATE.0 + 24 * 3_600_000);
    let task = planned(&mut world, TaskPlan { start: Some(When::At(tomorrow)), ..TaskPlan::default() });
    pass(&mut world, SECOND);
    assert!(!is_ready(&world, task), "nobody has told the date");
    world.apply(Command::Date(DATE));
    pass(&mut world, SECOND);
    assert!(!is_ready(&world, task));
    // The whole cluster was off for a day.
    world.apply(Command::Date(tomorrow));
    pass(&mut world, Duration::ZERO);
    assert!(is_ready(&world, task));
}

#[test]
fn a_task_that_has_not_ended_by_its_deadline_fails() {
    let mut world = World::with_worker();
    let plan = || TaskPlan { deadline: Some(When::In(2 * SECOND)), ..TaskPlan::default() };
    let (waiting, running) = (planned(&mut world, plan()), planned(&mut world, plan()));
    let fence = world.assign(running, 1);
    pass(&mut world, 2 * SECOND);
    let attempt = Attempt { task: running, number: 1 };
    for (task, fence) in [(waiting, None), (running, Some((NodeId(1), attempt, fence)))] {
        assert!(failure(&world, task).contains("deadline"));
        assert!(world.changes.contains(&ClusterChange::Ended { task, fence, by_worker: false }));
    }
    assert_matches!(world.finish(running, fence, done("late")), Answer::Refused(_));
    assert!(failure(&world, running).contains("deadline"), "the late result changes nothing");
}

#[test]
fn the_deadline_counts_at_the_start_and_at_the_commit_even_if_nothing_has_expired_yet() {
    let mut world = World::with_worker();
    let plan = || TaskPlan { deadline: Some(When::In(SECOND)), ..TaskPlan::default() };
    let (waiting, running) = (planned(&mut world, plan()), planned(&mut world, plan()));
    let fence = world.assign(running, 1);
    world.advance(SECOND);
    assert_matches!(world.assign_raw(waiting, 1, world.worker), Answer::Refused(_));
    let effects = vec![TaskEffect::Add { counter: "n".into(), by: 1 }];
    world.finish(running, fence, Outcome::Done { output: Bytes::new(), effects });
    assert!(failure(&world, running).contains("deadline"));
    let Answer::Counted(counted) = world.state.query(&Query::Counter("n".into())) else { panic!("no counter") };
    assert_eq!(counted.value, 0, "a late result has no effects");
}

#[test]
fn every_way_to_end_counts_for_a_task_that_waits_for_any_end() {
    let mut world = World::with_worker();
    let once = world.submit(TaskSpec { delivery: Delivery::AtMostOnce, retries: 0, ..TaskSpec::new("a", "") });
    let [success, failure, cancelled] = [0; 3].map(|_| world.submit(TaskSpec::new("a", "")));
    let expired = planned(&mut world, TaskPlan { deadline: Some(When::In(SECOND)), ..TaskPlan::default() });
    let purged = world.submit(TaskSpec::new("purged", ""));
    let all = [once, success, failure, cancelled, expired, purged];
    let follower = after(&mut world, &all, true);
    let fence = world.assign(once, 1);
    world.release(once, fence, ReleaseCause::NotHeld);
    run(&mut world, success, done("out"));
    run(&mut world, failure, failed("no", false));
    world.client(Operation::Cancel { task: cancelled, reason: String::new() });
    let filter = TaskFilter { kind: Some("purged".into()), ..TaskFilter::default() };
    let purge = Purge { filter, after: TaskId(0), before: None, reason: String::new() };
    assert_matches!(world.client(Operation::Purge(purge)), Answer::Purged { count: 1, .. });
    world.expire();
    assert!(!is_ready(&world, follower), "one of them has not ended");
    let plan = world.details(follower).plan.unwrap();
    assert_eq!(plan.after, [expired]);
    pass(&mut world, SECOND);
    // The deadline has ended the last one, and the follower is told in the same step.
    assert!(is_ready(&world, follower));
    assert_eq!(world.details(follower).plan, None, "a fulfilled plan takes no room");
}

#[test]
fn a_task_that_needs_results_fails_if_there_is_none_and_so_do_those_behind_it() {
    let mut world = World::with_worker();
    let [one, two] = [0; 2].map(|_| world.submit(TaskSpec::new("a", "")));
    let first = after(&mut world, &[one, two], false);
    let (second, cleanup) = (after(&mut world, &[first], false), after(&mut world, &[first], true));
    run(&mut world, one, done("out"));
    world.expire();
    assert!(!is_ready(&world, first));
    run(&mut world, two, failed("no", false));
    world.expire();
    assert!(failure(&world, first).contains(&two.to_string()));
    assert!(failure(&world, second).contains(&first.to_string()));
    assert!(is_ready(&world, cleanup));
}

#[test]
fn ended_and_forgotten_tasks_hold_nothing_back() {
    let mut world = World::with_worker();
    let task = world.submit(TaskSpec { keep: Duration::ZERO, ..TaskSpec::new("a", "") });
    run(&mut world, task, done("out"));
    let follower = after(&mut world, &[task], false);
    world.expire();
    assert!(is_ready(&world, follower));
    // The record stays while a task depends on it.
    run(&mut world, follower, done("out"));
    pass(&mut world, bounds::MIN_KEEP);
    assert_eq!(world.state.task_state(task), None);
    let late = after(&mut world, &[task], true);
    assert!(is_ready(&world, late));
    let plan = TaskPlan { after: [task].into(), ..TaskPlan::default() };
    assert!(why(try_planned(&mut world, plan)).contains("unknown if it was successful"));
}

#[test]
fn a_dead_task_that_was_dropped_holds_nothing_back() {
    let mut world = World::with_worker();
    let dead = world.submit(TaskSpec::new("a", ""));
    let (follower, cleanup) = (after(&mut world, &[dead], false), after(&mut world, &[dead], true));
    run(&mut world, dead, failed("no", false));
    assert_eq!(world.client(Operation::ForgetTasks(vec![dead])), Answer::Count(1));
    assert_eq!(restored(&world.state), world.state, "a new node knows that the followers have not been told");
    world.expire();
    assert!(failure(&world, follower).contains(&dead.to_string()));
    assert!(is_ready(&world, cleanup));
}

#[test]
fn a_task_that_is_held_back_can_be_cancelled_and_purged() {
    let mut world = World::new();
    let plan = || TaskPlan { start: Some(When::In(SECOND)), ..TaskPlan::default() };
    let [cancelled, _purged] = [0; 2].map(|_| planned(&mut world, plan()));
    world.client(Operation::Cancel { task: cancelled, reason: String::new() });
    let purge = Purge { filter: TaskFilter::default(), after: TaskId(0), before: None, reason: String::new() };
    assert_matches!(world.client(Operation::Purge(purge)), Answer::Purged { count: 1, .. });
    world.advance(SECOND);
    world.expire();
    assert!(world.state.waiting_tasks().is_empty());
}

#[test]
fn plans_that_cannot_be_fulfilled_are_refused() {
    let mut world = World::new();
    let next = TaskId(1);
    let itself = TaskPlan { after: [next].into(), any_end: true, ..TaskPlan::default() };
    assert!(why(try_planned(&mut world, itself)).contains("t1 does not exist"), "so there are no cycles");
    let many = world.submit_all(vec![TaskSpec::new("a", ""); bounds::MAX_AFTER + 1]);
    let all: BTreeSet<TaskId> = many.iter().map(|submitted| submitted.task).collect();
    assert!(why(try_planned(&mut world, TaskPlan { after: all, ..TaskPlan::default() })).contains("1000 are allowed"));
    let (tasks, plans) = (vec![TaskSpec::new("a", "")], BTreeMap::from([(1, TaskPlan::default())]));
    assert!(why(world.client(Operation::SubmitPlanned { tasks, plans })).contains("task 1"));
}

#[test]
fn a_once_key_leads_to_the_first_task_whatever_the_plan() {
    let mut world = World::new();
    let submit = |world: &mut World, plan: TaskPlan| {
        let spec = TaskSpec { once_key: Some("nightly".into()), ..TaskSpec::new("a", "") };
        world.client(Operation::SubmitPlanned { tasks: vec![spec], plans: BTreeMap::from([(0, plan)]) })
    };
    submit(&mut world, TaskPlan { start: Some(When::In(SECOND)), ..TaskPlan::default() });
    let again = submit(&mut world, TaskPlan { after: [TaskId(99)].into(), ..TaskPlan::default() });
    assert_eq!(again, Answer::Submitted(vec![Submitted { task: TaskId(1), fresh: false }]));
    assert!(!is_ready(&world, TaskId(1)));
}

#[test]
fn one_step_releases_a_limited_number_and_the_master_hears_of_the_rest() {
    // The checks of `World` would visit all tasks after each command.
    let (mut state, mut changes) = (State::default(), Vec::new());
    let now = ClusterTime(1_000);
    state.apply(now, &Command::Register { ttl: Duration::from_mins(1) }, &mut changes);
    let tasks = vec![TaskSpec::new("a", ""); 5_000];
    let plan = TaskPlan { start: Some(When::In(SECOND)), ..TaskPlan::default() };
    let plans = (0..5_000).map(|place| (place, plan.clone())).collect();
    let operation = Operation::SubmitPlanned { tasks, plans };
    let (session, seq) = (SessionId(1), Seq(1));
    state.apply(now, &Command::Client { session, seq, first_incomplete: seq, operation }, &mut changes);
    let now = now + SECOND;
    let mut steps = Vec::new();
    while state.next_expiry() <= now {
        changes.clear();
        state.apply(now, &Command::Expire { before: now }, &mut changes);
        steps.push(changes.iter().filter(|change| matches!(change, ClusterChange::Due(_))).count());
    }
    assert_eq!(steps, [2_048, 2_048, 904]);
    assert_eq!(state.waiting_tasks().len(), 5_000);
}

#[test]
fn one_step_ends_fewer_tasks_if_each_waits_for_many() {
    // The checks of `World` would visit all tasks after each command.
    let (mut state, now, mut seq) = (State::default(), ClusterTime(1_000), Seq(0));
    state.apply(now, &Command::Register { ttl: Duration::from_mins(1) }, &mut Vec::new());
    let mut ask = |state: &mut State, operation| {
        seq = seq.next();
        let command = Command::Client { session: SessionId(1), seq, first_incomplete: seq, operation };
        state.apply(now, &command, &mut Vec::new())
    };
    ask(&mut state, Operation::Submit(vec![TaskSpec::new("a", ""); bounds::MAX_AFTER]));
    let last = TaskId(bounds::MAX_AFTER as u64);
    let after = (1..=last.0).map(TaskId).collect();
    let plan = TaskPlan { deadline: Some(When::In(SECOND)), after, ..TaskPlan::default() };
    for _ in 0..3 {
        let (tasks, plans) = (vec![TaskSpec::new("a", ""); 8], (0..8).map(|place| (place, plan.clone())).collect());
        assert_matches!(ask(&mut state, Operation::SubmitPlanned { tasks, plans }), Answer::Submitted(_));
    }

    let (mut purged, mut after, mut counts) = (state.clone(), Some(last), Vec::new());
    while let Some(begin) = after {
        let purge = Purge { filter: TaskFilter::default(), after: begin, before: None, reason: String::new() };
        let answer = ask(&mut purged, Operation::Purge(purge));
        let Answer::Purged { count, next } = answer else { panic!("not purged: {answer:?}") };
        counts.push(count);
        after = next;
    }
    assert_eq!(counts, [9, 9, 6]);

    let (now, mut counts) = (now + SECOND, Vec::new());
    while state.next_expiry() <= now {
        let mut changes = Vec::new();
        state.apply(now, &Command::Expire { before: now }, &mut changes);
        counts.push(changes.iter().filter(|change| matches!(change, ClusterChange::Ended { .. })).count());
    }
    assert_eq!(counts, [9, 9, 6]);
}

#[test]
fn a_new_node_continues_with_the_plans_of_a_snapshot() {
    let mut world = World::with_worker();
    world.apply(Command::Date(DATE));
    let first = world.submit(TaskSpec::new("a", ""));
    let start = Some(When::At(UnixTime(DATE.0 + 1_000)));
    let follower = planned(&mut world, TaskPlan { start, after: [first].into(), ..TaskPlan::default() });
    // The end of the first task is in the snapshot, and its follower has not been told.
    run(&mut world, first, done("out"));
    let restored = restored(&world.state);
    assert_eq!(restored, world.state);
    world.state = restored;
    world.expire();
    assert!(!is_ready(&world, follower), "its time has not come");
    pass(&mut world, SECOND);
    assert!(is_ready(&world, follower));
    let fence: Fence = world.assign(follower, 1);
    world.release(follower, fence, ReleaseCause::NotHeld);
    assert_eq!(world.assign_raw(follower, 2, world.worker), Answer::Ok, "a plan is fulfilled once");
}
