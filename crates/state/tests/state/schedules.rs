//! Tests of the operations on schedules, and of their overlaps. `life/dates` has the outages and the wrong clocks.

use std::assert_matches;

use super::*;
use tenure_state::types::UnixTime;

const MINUTE: Duration = Duration::from_mins(1);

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
    let mut world = World::new();
    world.worker = world.offer(1, &["report"]);
    set(&mut world, schedule(overlap, missed), FIRST);
    world
}

fn view(world: &World) -> ScheduleDetails {
    schedule_in(&world.state, "report").unwrap()
}

/// Returns the proposal of a leader at this date.
fn proposal(world: &World, now: UnixTime) -> Command {
    world.state.due_dates(now, |_, _, _| None).into()
}

/// Lets the leader propose the ticks that are due at this date. Returns the task of the last one, if it has one.
fn follow(world: &mut World, now: UnixTime) -> Option<TaskId> {
    let last_task = |world: &World| schedule_in(&world.state, "report")?.last_task;
    let before = last_task(world);
    world.apply(Command::Date(now));
    world.apply(proposal(world, now));
    last_task(world).filter(|task| Some(*task) != before)
}

#[test]
fn each_tick_submits_one_task_however_often_it_is_proposed() {
    let mut world = world(Overlap::Parallel, Missed::Once);
    assert_eq!(follow(&mut world, UnixTime(FIRST.0 - 1_000)), None);
    // Two nodes take themselves for the leader, and their clocks differ.
    let (one, other) = (proposal(&world, FIRST), proposal(&world, tick(1)));
    for command in [Command::Date(FIRST), one.clone(), one, Command::Date(tick(1)), other] {
        world.apply(command);
    }
    assert_eq!(world.summary().pending, 1);
    assert_eq!(world.view(TaskId(1)).once_key, Some(format!("schedule/report/{FIRST}")));
    assert_eq!((view(&world).next, view(&world).last_tick), (tick(1), Some(FIRST)));
    assert_eq!(follow(&mut world, tick(1)), Some(TaskId(2)));
}

#[test]
fn a_tick_skips_waits_or_runs_beside_a_task_that_has_not_ended() {
    for (overlap, tasks, ready) in [(Overlap::Skip, 1, 1), (Overlap::Queue, 2, 1), (Overlap::Parallel, 2, 2)] {
        let mut world = world(overlap, Missed::Once);
        let first = follow(&mut world, FIRST).unwrap();
        follow(&mut world, tick(1));
        assert_eq!(world.summary().pending, tasks, "{overlap:?}");
        assert_eq!(world.state.waiting_tasks().len(), ready, "{overlap:?}");
        assert_eq!(view(&world).skipped, u64::from(overlap == Overlap::Skip));
        world.client(Operation::Cancel { task: first, reason: String::new() });
        world.expire();
        assert_eq!(world.state.waiting_tasks().len() as u64, tasks - 1, "{overlap:?}");
        assert!(follow(&mut world, tick(2)).is_some(), "{overlap:?}");
    }
}

#[test]
fn no_task_starts_beside_one_that_is_not_the_last() {
    let mut world = world(Overlap::Queue, Missed::Once);
    follow(&mut world, FIRST);
    let second = follow(&mut world, tick(1)).unwrap();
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
    world.apply(Command::Date(tick(99)));
    world.apply(proposal(&world, tick(99)));
    // Tasks may take 56 of the 64 MiB, and each is a little larger than 1 MiB.
    let progress = |world: &World| (world.summary().pending, view(world).next, view(world).skipped);
    assert_eq!(progress(&world), (55, tick(55), 0));
    world.advance(MINUTE);
    world.expire();
    assert_eq!(world.apply(proposal(&world, tick(99))), Answer::Count(1), "the schedule tries again, in vain");
    assert_eq!(progress(&world), (55, tick(55), 0));
}

#[test]
fn a_schedule_can_be_paused_resumed_run_and_removed() {
    let mut world = world(Overlap::Skip, Missed::All);
    let name = || String::from("report");
    order(&mut world, ScheduleOperation::Pause(name()));
    assert!(follow(&mut world, tick(3)).is_none());
    assert_matches!(order(&mut world, ScheduleOperation::Run(name())), Answer::Submitted(tasks) if tasks.len() == 1);
    order(&mut world, ScheduleOperation::Resume { name: name(), next: tick(4) });
    assert!(follow(&mut world, tick(4)).is_none(), "the task that was started by hand has not ended");
    assert_eq!(view(&world).skipped, 1);
    assert_eq!(order(&mut world, ScheduleOperation::Remove(name())), Answer::Ok);
    for gone in [ScheduleOperation::Remove(name()), ScheduleOperation::Run(name()), ScheduleOperation::Pause(name())] {
        assert_eq!(order(&mut world, gone), Answer::Refused(Refused::NotFound));
    }
    assert!(follow(&mut world, tick(5)).is_none());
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
        assert_matches!(order(&mut world, set), Answer::Refused(Refused::Invalid(_)), "{name}");
    }
    world.apply(Command::Date(tick(2)));
    for dates in [vec![tick(1), FIRST], vec![tick(2)], vec![FIRST, FIRST], vec![UnixTime(0)]] {
        let due = DueDates { name: "report".into(), expected: FIRST, passed: 0, dates, next: tick(2) };
        world.apply(Command::Ticks(vec![due]));
        assert_eq!(view(&world).next, FIRST);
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

#[test]
fn an_order_for_another_edition_changes_nothing() {
    let mut world = world(Overlap::Skip, Missed::All);
    let seen = view(&world).edition;
    set(&mut world, schedule(Overlap::Queue, Missed::All), FIRST);
    let before = view(&world);
    for late in [ScheduleOrder::Run, ScheduleOrder::Pause, ScheduleOrder::Resume(tick(1).into())] {
        let operation = late.operation("report".into(), seen);
        assert_eq!(Operation::Schedule(operation.clone()).since(), tenure_state::version::Version::V12);
        assert_eq!(order(&mut world, operation), Answer::Refused(Refusal::new(RefusalCode::SCHEDULE_CHANGED).into()));
        assert_eq!(view(&world), before);
    }

    let current = |wanted: ScheduleOrder| wanted.operation("report".into(), before.edition);
    order(&mut world, current(ScheduleOrder::Pause));
    assert!(view(&world).is_paused);
    order(&mut world, current(ScheduleOrder::Resume(tick(1).into())));
    assert_eq!((view(&world).is_paused, view(&world).next), (false, tick(1)));
    order(&mut world, current(ScheduleOrder::Run));
    assert_eq!(world.summary().pending, 1);
}
