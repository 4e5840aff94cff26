//! Tests of schedules under the rules of version 3, in which clients proposed the ticks. `life/dates` has the present
//! rules.

use super::*;
use state::types::UnixTime;

const MINUTE: Duration = Duration::from_secs(60);

/// The first tick of the schedules here.
const FIRST: UnixTime = UnixTime(1_780_000_000_000);

/// Returns the date of a tick of a schedule with an interval of one minute.
fn tick(number: u64) -> UnixTime {
    UnixTime(FIRST.0 + number * 60_000)
}

fn schedule(overlap: Overlap, missed: Missed) -> Schedule {
    let (timing, task) = (Timing::Every(MINUTE), TaskSpec::new("report", ""));
    Schedule { timing, task, overlap, missed, limits: TaskLimits::default() }
}

/// Sets the schedule `report`.
fn set(world: &mut World, schedule: Schedule, next: UnixTime) {
    let set = ScheduleOperation::Set { name: "report".into(), schedule: Box::new(schedule), next };
    assert_eq!(order(world, set), Answer::Ok);
}

fn order(world: &mut World, operation: ScheduleOperation) -> Answer {
    world.client(Operation::Schedule(operation))
}

/// Returns a state with a worker and the schedule `report`.
fn world(overlap: Overlap, missed: Missed) -> World {
    let mut world = World::with_worker_at(Version::V3);
    set(&mut world, schedule(overlap, missed), FIRST);
    world
}

fn view(world: &World) -> ScheduleDetails {
    schedule_in(&world.state, "report").unwrap()
}

/// Returns the proposal of a node at this date.
fn proposal(world: &World, now: UnixTime) -> Option<ScheduleOperation> {
    due_ticks(&world.state, "report", now)
}

/// Lets a node propose the ticks that are due at this date. Returns the new tasks.
fn follow(world: &mut World, now: UnixTime) -> Vec<TaskId> {
    let Some(proposal) = proposal(world, now) else { return Vec::new() };
    match order(world, proposal) {
        Answer::Submitted(tasks) => tasks.into_iter().map(|submitted| submitted.task).collect(),
        other => panic!("not submitted: {other:?}"),
    }
}

#[test]
fn each_tick_submits_one_task_however_often_it_is_proposed() {
    let mut world = world(Overlap::Parallel, Missed::Once);
    assert_eq!(proposal(&world, UnixTime(FIRST.0 - 1)), None);
    // Two nodes take themselves for the master, and their clocks differ.
    let (one, other) = (proposal(&world, FIRST).unwrap(), proposal(&world, tick(1)).unwrap());
    assert!(matches!(order(&mut world, one.clone()), Answer::Submitted(tasks) if tasks.len() == 1));
    for late in [one, other] {
        assert!(matches!(order(&mut world, late), Answer::Refused(Refused::Conflict { .. })));
    }
    assert_eq!(world.summary().pending, 1);
    assert_eq!(world.view(TaskId(1)).once_key, Some(format!("schedule/report/{FIRST}")));
    assert_eq!((view(&world).next, view(&world).last_tick), (tick(1), Some(FIRST)));
    assert_eq!(follow(&mut world, tick(1)), [TaskId(2)]);
}

#[test]
fn a_tick_skips_waits_or_runs_beside_a_task_that_has_not_ended() {
    for (overlap, tasks, ready) in [(Overlap::Skip, 1, 1), (Overlap::Queue, 2, 1), (Overlap::Parallel, 2, 2)] {
        let mut world = world(overlap, Missed::Once);
        let first = follow(&mut world, FIRST)[0];
        follow(&mut world, tick(1));
        assert_eq!(world.summary().pending, tasks, "{overlap:?}");
        assert_eq!(world.state.waiting_tasks().len(), ready, "{overlap:?}");
        assert_eq!(view(&world).skipped, u64::from(overlap == Overlap::Skip));
        world.client(Operation::Cancel { task: first, reason: String::new() });
        world.expire();
        assert_eq!(world.state.waiting_tasks().len() as u64, tasks - 1, "{overlap:?}");
        assert_eq!(follow(&mut world, tick(2)).len(), 1, "{overlap:?}");
    }
}

#[test]
fn missed_ticks_run_one_after_the_other_if_overlaps_are_skipped() {
    let mut world = world(Overlap::Skip, Missed::All);
    assert_eq!(follow(&mut world, tick(4)).len(), 5);
    assert_eq!((view(&world).skipped, world.state.waiting_tasks().len()), (0, 1));
    assert!(follow(&mut world, tick(6)).is_empty(), "these have not ended");
}

#[test]
fn no_task_starts_beside_one_that_is_not_the_last() {
    let mut world = world(Overlap::Queue, Missed::Once);
    follow(&mut world, FIRST);
    let second = follow(&mut world, tick(1))[0];
    world.client(Operation::Cancel { task: second, reason: String::new() });
    follow(&mut world, tick(2));
    order(&mut world, ScheduleOperation::Run("report".into()));
    world.expire();
    assert_eq!((world.summary().pending, world.state.waiting_tasks().len()), (3, 1));
}

#[test]
fn ticks_without_room_remain_due() {
    let mut world = world(Overlap::Parallel, Missed::All);
    world.client(Operation::SetQuota(bounds::Quota(*bounds::QUOTAS.start())));
    let task = TaskSpec::new("report", vec![0; MAX_VALUE]);
    set(&mut world, Schedule { task, ..schedule(Overlap::Parallel, Missed::All) }, FIRST);
    // The checks of `World` would read all tasks after each command.
    let session = world.register(MINUTE);
    let mut propose = |seq| {
        let (seq, operation) = (Seq(seq), Operation::Schedule(proposal(&world, tick(99)).unwrap()));
        let command = Command::Client { session, seq, first_incomplete: seq, operation };
        let answer = world.state.apply(world.now, &command, &mut Vec::new());
        (answer, view(&world).next)
    };
    let (Answer::Submitted(tasks), next) = propose(1) else { panic!("there is room for some") };
    assert!((50..64).contains(&tasks.len()), "{} tasks of 1 MiB", tasks.len());
    assert_eq!(next, tick(tasks.len() as u64));
    let (refused, later) = propose(2);
    assert!(matches!(refused, Answer::Refused(Refused::Quota(_))), "{refused:?}");
    assert_eq!(later, next);
}

#[test]
fn a_schedule_can_be_paused_resumed_run_and_removed() {
    let mut world = world(Overlap::Skip, Missed::All);
    let name = || String::from("report");
    order(&mut world, ScheduleOperation::Pause(name()));
    assert!(follow(&mut world, tick(3)).is_empty());
    assert!(matches!(order(&mut world, ScheduleOperation::Run(name())), Answer::Submitted(tasks) if tasks.len() == 1));
    order(&mut world, ScheduleOperation::Resume { name: name(), next: tick(4) });
    assert!(follow(&mut world, tick(4)).is_empty(), "the task that was started by hand has not ended");
    assert_eq!(view(&world).skipped, 1);
    assert_eq!(order(&mut world, ScheduleOperation::Remove(name())), Answer::Ok);
    for gone in [ScheduleOperation::Remove(name()), ScheduleOperation::Run(name()), ScheduleOperation::Pause(name())] {
        assert_eq!(order(&mut world, gone), Answer::Refused(Refused::NotFound));
    }
    assert!(follow(&mut world, tick(5)).is_empty());
}

#[test]
fn the_same_schedule_can_be_set_again_without_a_lost_tick() {
    let mut world = world(Overlap::Skip, Missed::Once);
    set(&mut world, schedule(Overlap::Queue, Missed::Once), tick(7));
    assert_eq!((view(&world).next, view(&world).schedule.overlap), (FIRST, Overlap::Queue));
    set(&mut world, Schedule { timing: Timing::Every(2 * MINUTE), ..schedule(Overlap::Queue, Missed::Once) }, tick(7));
    assert_eq!(view(&world).next, tick(7));
}

#[test]
fn invalid_schedules_and_ticks_are_refused() {
    let mut world = world(Overlap::Skip, Missed::All);
    let valid = || schedule(Overlap::Skip, Missed::Once);
    for (name, schedule) in [
        ("", valid()),
        ("fast", Schedule { timing: Timing::Every(Duration::from_millis(999)), ..valid() }),
        ("kind", Schedule { task: TaskSpec::new("", ""), ..valid() }),
    ] {
        let set = ScheduleOperation::Set { name: name.into(), schedule: Box::new(schedule), next: FIRST };
        assert!(matches!(order(&mut world, set), Answer::Refused(Refused::Invalid(_))), "{name}");
    }
    for ticks in [vec![tick(1), FIRST], vec![tick(2)], vec![FIRST, FIRST], vec![UnixTime(0)]] {
        let name = "report".into();
        let operation = ScheduleOperation::Tick { name, expected: FIRST, ticks, next: tick(2) };
        assert!(matches!(order(&mut world, operation), Answer::Refused(Refused::Invalid(_))));
    }
    assert_eq!(world.summary().pending, 0);
}

#[test]
fn schedules_are_listed_by_name_in_pages() {
    let mut world = world(Overlap::Skip, Missed::Once);
    for name in ["b", "a"] {
        let schedule = Box::new(schedule(Overlap::Skip, Missed::Once));
        order(&mut world, ScheduleOperation::Set { name: name.into(), schedule, next: FIRST });
    }
    let names = |after: Option<&str>, limit| {
        let query = Query::ScheduleDetails(ScheduleRange::page(after.map(str::to_owned), limit));
        let Answer::ScheduleDetails(schedules) = world.state.query(&query) else { panic!("no schedules") };
        schedules.into_iter().map(|schedule| schedule.name).collect::<Vec<_>>()
    };
    assert_eq!(names(None, 2), ["a", "b"]);
    assert_eq!(names(Some("b"), 2), ["report"]);
    assert!(names(Some("report"), 2).is_empty());
}
