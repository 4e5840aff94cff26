//! The date in the state (D16), and the dates of schedules (D11).

use std::assert_matches;

use super::*;
use tenure_state::access::Access;

/// Stands for a cron expression that matches each full minute.
const MINUTELY: NextDate = |_, _, tick| Some(UnixTime((tick.at.0 / 60_000 + 1) * 60_000).into());

const MINUTE: u64 = 60_000;

impl World {
    /// Returns a cluster with the schedule `s`, which is due each minute.
    fn scheduled(timing: Timing, overlap: Overlap, missed: Missed) -> Self {
        let mut world = Self::dated();
        assert_eq!(world.set_schedule("s", timing, overlap, missed), Answer::Ok);
        world
    }

    fn set_schedule(&mut self, name: &str, timing: Timing, overlap: Overlap, missed: Missed) -> Answer {
        let schedule = Box::new(Schedule { timing, task: task(), overlap, missed, limits: TaskLimits::default() });
        let (name, next) = (name.to_owned(), UnixTime(DATE + MINUTE));
        self.client(Operation::Schedule(ScheduleOperation::Set { name, schedule, next }))
    }

    /// Does the work of a leader whose clock shows this date. Returns the number of its commands.
    fn lead(&mut self, date: u64) -> usize {
        self.tell(date);
        let lists = std::iter::from_fn(|| {
            let due = [
                self.state.due_dates(UnixTime(date), MINUTELY).schedules,
                self.state.dates_ahead(None, UnixTime(date), MINUTELY).0,
            ];
            let due = Some(due.concat()).filter(|due| !due.is_empty())?;
            self.apply(Command::Ticks(due.clone()));
            let digest = self.state.digest();
            self.apply(Command::Ticks(due));
            assert_eq!(self.state.digest(), digest, "a repetition changes nothing");
            Some(())
        });
        lists.count()
    }

    /// Returns the dates of all tasks, in minutes after the beginning.
    fn minutes(&self) -> Vec<u64> {
        let tasks =
            Vec::<TaskView>::try_from(self.state.query(&Query::Tasks { after: TaskId(0), limit: 1_000 })).unwrap();
        let date =
            |task: &TaskView| task.once_key.as_ref().unwrap().rsplit('/').next().unwrap().parse::<u64>().unwrap();
        tasks.iter().map(|task| date(task).saturating_sub(DATE) / MINUTE).collect()
    }

    fn skips(&self) -> Skips {
        schedule_in(&self.state, "s").unwrap().skips.unwrap_or_default()
    }

    fn run(&mut self, id: u64) {
        self.expire();
        let fence = self.assign(TaskId(id), 1);
        self.finish(TaskId(id), fence, done(""));
    }
}

fn every_minute() -> Timing {
    Timing::Every(Duration::from_mins(1))
}

fn cron() -> Timing {
    Timing::Cron { expression: "* * * * *".into(), zone: "UTC".into() }
}

#[test]
fn each_date_of_a_long_outage_is_counted_and_the_rhythm_stays() {
    for timing in [every_minute(), cron()] {
        for missed in [Missed::Once, Missed::Skip] {
            let mut world = World::scheduled(timing.clone(), Overlap::Parallel, missed);
            world.lead(DATE + 20_000 * MINUTE + 123);
            world.reload();
            assert_eq!((world.minutes(), world.skips().missed), (vec![20_000], 19_999), "{timing:?} {missed:?}");
            assert_eq!(world.state.next_date(), Some(UnixTime(DATE + 20_001 * MINUTE)));
        }
    }
}

#[test]
fn all_missed_dates_wait_for_their_turn_behind_an_interrupted_task() {
    let mut world = World::scheduled(every_minute(), Overlap::Skip, Missed::All);
    world.lead(DATE + MINUTE);
    let back = DATE + 150 * MINUTE + 1;
    for id in 1..150 {
        world.lead(back);
        assert_eq!(world.summary().pending, 1);
        world.run(id);
    }
    world.reload();
    world.lead(back);
    assert_eq!((world.minutes(), world.skips()), ((1..=150).collect(), Skips::default()));
}

#[test]
fn missed_dates_that_may_overlap_come_in_portions() {
    let mut world = World::scheduled(cron(), Overlap::Parallel, Missed::All);
    world.lead(DATE + 150 * MINUTE + 1);
    world.reload();
    assert_eq!(world.minutes().len(), MAX_TICKS);
    world.run(100);
    world.lead(DATE + 150 * MINUTE + 1);
    assert_eq!(world.minutes(), (1..=150).collect::<Vec<_>>());
}

/// Stands for `0 8,9 * * *` under rules by which the local time is `SHIFT` hours behind the test's clock.
fn at_8_and_9<const SHIFT: u64>(_: &str, _: &str, after: PlannedTick) -> Option<PlannedTick> {
    let last = after.local_time.map_or(after.at.0 - SHIFT * HOUR, |time| time.0);
    let mut times = (0..).flat_map(|day| [8, 9].map(|hour| DATE + (day * 24 + hour) * HOUR));
    let time = times.find(|time| *time > last)?;
    Some(PlannedTick { at: UnixTime((time + SHIFT * HOUR).max(after.at.0 + 1_000)), local_time: Some(LocalTime(time)) })
}

#[test]
fn each_local_time_runs_once_although_the_voters_have_other_time_zone_data() {
    check_each_local_time_runs_once([at_8_and_9::<0>, at_8_and_9::<1>, at_8_and_9::<5>], |_, _, _| {});
}

#[test]
fn other_time_zone_data_are_not_taken_for_a_wrong_clock() {
    check_each_local_time_runs_once([at_8_and_9::<0>, at_8_and_9::<1>, at_8_and_9::<3>], |state, now, cron| {
        assert_eq!(state.dates_ahead(None, now, cron).0, [], "{now:?}");
    });
}

#[test]
fn a_tick_with_a_local_time_returns_from_a_clock_that_was_ahead() {
    let mut world = World::scheduled(cron(), Overlap::Parallel, Missed::Once);
    let wrong = UnixTime(DATE + 100 * HOUR);
    world.tell(wrong.0);
    world.apply(world.state.due_dates(wrong, at_8_and_9::<1>).into());
    assert_eq!(schedule_in(&world.state, "s").unwrap().local_time, Some(LocalTime(DATE + 104 * HOUR)));
    let (returns, _) = world.state.dates_ahead(None, UnixTime(DATE), at_8_and_9::<0>);
    assert_eq!(Vec::from_iter(returns.iter().map(|due| due.next)), [UnixTime(DATE + 8 * HOUR)]);
}

/// Lets random voters lead, define and resume a schedule for two days. Each of them may `review` it as the leader.
fn check_each_local_time_runs_once(voters: [NextDate; 3], review: fn(&State, UnixTime, NextDate)) {
    let define = |world: &mut World, first: PlannedTick| {
        let mut schedule = Box::new(ScheduleDefinition::new(cron(), task().into()));
        (schedule.overlap, schedule.missed) = (Overlap::Parallel, Missed::All);
        schedule.first_local_time = first.local_time;
        let define = ScheduleOperation::Define { name: "s".into(), schedule, next: first.at };
        assert_eq!(world.client(Operation::Schedule(define)), Answer::Ok);
    };
    for seed in 0..100 {
        let (mut world, mut dice) = (World::dated(), tenure_state::dice::Dice(seed));
        define(&mut world, dice.pick(&voters)("", "", UnixTime(DATE).into()).unwrap());
        for minutes in (7 * 60..40 * 60).step_by(30) {
            let now = UnixTime(DATE + minutes * MINUTE);
            world.tell(now.0);
            world.apply(world.state.due_dates(now, dice.pick(&voters)).into());
            voters.into_iter().for_each(|cron| review(&world.state, now, cron));
            // Any voter defines the schedule again, or resumes it. A voter that is ahead would skip runs by resuming.
            let first = dice.pick(&voters)("", "", now.into()).unwrap();
            let local_time = first.local_time.unwrap();
            if dice.happens(200) {
                define(&mut world, first);
            } else if dice.happens(200) && Some(local_time) <= schedule_in(&world.state, "s").unwrap().local_time {
                world.client(Operation::Schedule(ScheduleOperation::Pause("s".into())));
                let resume = ScheduleOperation::ResumeLocal { name: "s".into(), next: first.at, local_time };
                assert_eq!(world.client(Operation::Schedule(resume)), Answer::Ok);
            }
        }
        world.reload();
        let days = Vec::from_iter(world.minutes().iter().map(|minutes| minutes / (24 * 60)));
        assert_eq!(days, [0, 0, 1, 1], "seed {seed}");
    }
}

#[test]
fn a_tick_that_must_wait_keeps_its_local_time() {
    let mut world = World::scheduled(cron(), Overlap::Skip, Missed::All);
    world.lead(DATE);
    let back = UnixTime(DATE + 30 * HOUR);
    world.tell(back.0);
    world.apply(world.state.due_dates(back, at_8_and_9::<1>).into());
    let ScheduleDetails { next, local_time, .. } = schedule_in(&world.state, "s").unwrap();
    assert_eq!((next, local_time), (UnixTime(DATE + 9 * HOUR), Some(LocalTime(DATE + 8 * HOUR))));
}

#[test]
fn a_date_is_counted_with_its_reason() {
    let mut world = World::scheduled(every_minute(), Overlap::Skip, Missed::Once);
    world.lead(DATE + MINUTE);
    world.lead(DATE + 2 * MINUTE);
    world.client(Operation::Pause(PauseOperation::DrainKind("a".into())));
    world.lead(DATE + 3 * MINUTE);
    assert_eq!(
        (world.minutes(), world.skips()),
        (vec![1], with_fields!(Skips { overlap: 1, missed: 0, draining: 1, ..Skips::default() }))
    );
}

#[test]
fn a_schedule_returns_from_a_clock_that_was_ahead() {
    for (timing, shift_ms) in [(every_minute(), 1), (cron(), 0)] {
        let mut world = World::scheduled(timing, Overlap::Skip, Missed::Once);
        world.lead(DATE + 24 * HOUR);
        world.lead(DATE + 90_000);
        assert_eq!(world.state.next_date(), Some(UnixTime(DATE + 2 * MINUTE + shift_ms)));
    }
}

#[test]
fn a_clock_that_was_behind_leaves_no_dates_to_make_up_for() {
    let mut world = World::scheduled(cron(), Overlap::Parallel, Missed::All);
    world.lead(1_000_000);
    world.reload();
    world.lead(DATE + MINUTE);
    assert_eq!((world.minutes(), world.skips()), (vec![1], Skips::default()));

    world.tell(DATE + 4 * HOUR);
    assert_matches!(
        world.set_schedule("late", cron(), Overlap::Skip, Missed::All),
        Answer::Refused(Refused::Invalid(_))
    );
}

#[test]
fn a_return_affects_no_other_schedule_with_the_same_expression() {
    // The schedules are listed in the order of their names, so `s` is once the second and once the first.
    for name in ["a", "z"] {
        let mut world = World::scheduled(cron(), Overlap::Parallel, Missed::Once);
        world.lead(DATE - 300 * MINUTE);
        let (overlap, missed, limits) = (Overlap::Parallel, Missed::Once, TaskLimits::default());
        let schedule = Box::new(Schedule { timing: cron(), task: task(), overlap, missed, limits });
        let next = world.state.next_date().expect("`s` has returned to the wrong clock");
        let set = ScheduleOperation::Set { name: name.into(), schedule, next };
        assert_eq!(world.client(Operation::Schedule(set)), Answer::Ok);

        world.lead(DATE + MINUTE);
        let skips = ["s", name].map(|name| schedule_in(&world.state, name).unwrap().skips.unwrap_or_default());
        assert_eq!((skips[0].missed, skips[1].missed), (0, 300));
    }
}

#[test]
fn a_daily_schedule_goes_on_where_it_was_before_the_clock_was_behind() {
    let mut world = World::scheduled(Timing::Every(Duration::from_hours(24)), Overlap::Parallel, Missed::All);
    for date in [DATE + MINUTE, DATE - 240 * HOUR, DATE + HOUR] {
        world.lead(date);
    }
    assert_eq!((world.minutes(), world.state.next_date()), (vec![1], Some(UnixTime(DATE + MINUTE + 24 * HOUR))));
}

#[test]
fn a_schedule_that_is_far_behind_holds_up_none_that_is_on_time() {
    let mut world = World::scheduled(cron(), Overlap::Skip, Missed::Once);
    world.set_schedule("t", every_minute(), Overlap::Parallel, Missed::Once);
    let mut tick = |date: u64| {
        world.tell(date);
        let due = world.state.due_dates(UnixTime(date), MINUTELY);
        world.apply(due.into());
        world.minutes().last().copied()
    };
    let back = DATE + 100_000 * MINUTE;
    assert_eq!([back, back, back + MINUTE].map(&mut tick)[2], Some(100_001));
}

#[test]
fn a_schedule_without_a_next_date_holds_up_no_other_and_tries_again() {
    let mut world = World::scheduled(cron(), Overlap::Skip, Missed::Once);
    world.set_schedule("t", every_minute(), Overlap::Skip, Missed::Once);
    world.tell(DATE + MINUTE);
    let due = world.state.due_dates(UnixTime(DATE + MINUTE), |_, _, _| None);
    assert_eq!((world.apply(due.into()), world.minutes().len()), (Answer::Count(1), 1));
    assert_eq!(world.lead(DATE + MINUTE), 0);
    world.advance(Duration::from_secs(10));
    world.expire();
    world.lead(DATE + MINUTE + 10_000);
    assert_eq!(world.minutes(), [1, 1]);
}

#[test]
fn a_thousand_schedules_take_a_few_commands() {
    let mut world = World::dated();
    let (mut seq, session) = (Seq(0), world.register(Duration::from_mins(1)));
    for number in 0..1_000 {
        let (overlap, missed, limits) = (Overlap::Skip, Missed::Skip, TaskLimits::default());
        let schedule = Box::new(Schedule { timing: cron(), task: task(), overlap, missed, limits });
        let set = ScheduleOperation::Set { name: number.to_string(), schedule, next: UnixTime(DATE + MINUTE) };
        seq = seq.next();
        let command = Command::Client { session, seq, first_incomplete: seq, operation: Operation::Schedule(set) };
        world.state.apply(world.now, &command, &mut Vec::new());
    }
    assert_eq!((world.lead(DATE + MINUTE), world.summary().pending), (4, 1_000));
}

#[test]
fn tokens_expire_by_the_date_also_those_from_version_3() {
    let mut world = World::new();
    let (hash, ttl) = (TokenHash([1; 32]), Duration::from_mins(1));
    let token = NewToken { name: "t".into(), hash, access: Access::all(), ttl: Some(ttl) };
    world.client(Operation::Token(TokenOperation::Create(token)));
    world.tell(DATE);
    world.client(Operation::CreateJoinToken(NewJoinToken { hash, ttl }));
    let join = Join { node: NodeId(9), key: WorkerKey([2; 32]), name: "w".into(), token: Some(hash), at: 1 };
    let is_valid = |answer| answer != Answer::Tokens(Vec::new());
    assert!(!is_valid(world.state.tokens_at(Some(&hash), UnixTime(DATE + MINUTE))));

    for (date, are_valid) in [(DATE + MINUTE, false), (DATE + 1_000, true)] {
        world.tell(date);
        world.reload();
        assert_eq!(is_valid(world.state.query(&Query::Tokens { with: Some(hash) })), are_valid);
        assert_eq!(matches!(world.client(Operation::Join(join.clone())), Answer::Joined { .. }), are_valid);
    }
}

#[test]
fn a_schedule_skips_until_it_has_run_again_and_an_hour_has_passed() {
    let mut world = World::scheduled(every_minute(), Overlap::Skip, Missed::Once);
    let skipping =
        |world: &World| Vec::from_iter(world.survey("").skipping.iter().map(|skip| (skip.reason, skip.after)));
    world.lead(DATE + MINUTE);
    world.lead(DATE + 2 * MINUTE);
    assert_eq!(world.skips().overlap, 1);
    world.lead(DATE + 3 * MINUTE);
    world.reload();
    let overlap = [(SkipReason::Overlap, Some(TaskId(1)))];
    assert_eq!(skipping(&world), overlap);
    assert_eq!(world.survey("other").skipping, []);

    let in_an_hour = |world: &World| {
        let mut later = world.state.clone();
        *later.parts_mut().time = world.state.time() + Duration::from_millis(HOUR);
        later
    };
    assert_eq!(in_an_hour(&world).survey("").skipping.len(), 1, "it has not run since");
    world.run(1);
    world.lead(DATE + 4 * MINUTE);
    assert_eq!(skipping(&world), overlap, "it may skip every other run");
    assert_eq!(in_an_hour(&world).survey("").skipping, []);
    world.client(Operation::Schedule(ScheduleOperation::Pause("s".into())));
    assert_eq!(skipping(&world), []);
}
