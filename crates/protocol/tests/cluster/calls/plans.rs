//! Tasks that wait for a time, for others or for limits, and schedules whose ticks several nodes propose.
//!
//! Each host has a date of its own. They differ by up to some seconds, and sometimes one is wrong by hours for a while.
//! In version 3, each host takes itself for the one that proposes ticks, and old proposals come again.
//!
//! # Invariants
//!
//! * A generator of its own decides how many calls make plans. The calls begin when the cluster understands them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterTime, TaskId, UnixTime};
use tenure_state::dice::Dice;
use tenure_state::{
    Answer, ClusterChange, Command, Missed, Operation, Overlap, Query, ScheduleDefinition, ScheduleOperation, State,
    TaskDefinition, TaskLimits, TaskPlan, TaskSpec, Timing, When,
};

use crate::calls::orders::LIMITS;
use crate::calls::work::{History, Kind, value};
use crate::checks::check::Verdict;
use crate::checks::dates::{raise_setting, schedules};
use crate::checks::hooks;
use crate::checks::oracle::{Oracle, Task, token};
use crate::host::KINDS;
use crate::jobs::laws::definition;
use crate::options::{Options, SECOND};
use crate::world::World;

/// A call with its number and its time limit.
type Call = (u64, CallWork, Duration);

/// The plan of a task, as far as the log promises something about it.
pub struct Planned {
    /// No attempt is granted before this time.
    start: Option<ClusterTime>,
    /// No result is recorded from this time on.
    deadline: Option<ClusterTime>,
    /// The same by the date of the log.
    deadline_at: Option<UnixTime>,
    /// No attempt is granted before these tasks have ended.
    pub after: BTreeSet<TaskId>,
    /// The tasks among these whose records each attempt must find.
    pinned: Vec<TaskId>,
    /// If false, these tasks must have ended with a result.
    any_end: bool,
    /// The limits that the task names. No attempt is granted while another task with the same key has one.
    pub limits: TaskLimits,
}

/// The ticks of all schedules.
#[derive(Default)]
pub struct Ticks {
    /// The ticks that have submitted a task.
    submitted: BTreeSet<(String, UnixTime)>,
    /// The dates and the next tick of each schedule.
    next: BTreeMap<String, (Timing, UnixTime)>,
    /// The names of the paused schedules.
    paused: BTreeSet<String>,
}

impl Options {
    /// Draws the plans of `seed`. Each seed has some, unless it is about slow disks alone, and a quarter has many.
    pub fn draw_plans(self, seed: u64) -> Self {
        let mut dice = Dice(seed ^ 0x91a5_91a5_91a5_91a5);
        if self.has_only_slow_disks {
            return self;
        }
        if !dice.happens(250) {
            return Self { plans: 50, ..self };
        }
        let speaks = dice.pick(&[Version::NEWEST, Version::NEWEST, Version::FLOOR, self.speaks]);
        Self { plans: dice.pick(&[100, 300]), speaks, ..self }
    }
}

impl World {
    /// Draws a call about plans or schedules, if the seed has them and their turn has come.
    pub fn draw_plan(&mut self, at: usize, is_full: bool) -> Option<Call> {
        if self.options.plans == 0 {
            return None;
        }
        if !self.dice.happens(self.options.plans) {
            return None;
        }
        let drawn = self.dice.between(0, 99);
        // Paused tasks may be all that there is room for, so orders are given in any case.
        if drawn < 15 {
            return Some(self.draw_order(at, is_full));
        }
        let date = self.hosts[at].usual_date(self.time);
        let Self { dice, history, check, time, .. } = self;
        let who = (at, *time);
        match drawn {
            _ if is_full => None,
            15..60 if drawn < 20 => Some(history.survivor(who, dice)),
            15..60 => Some(history.planned(who, date, &check.oracle, dice)),
            60..70 => Some(history.cut_off(who, dice)),
            70..76 => history.steer(who, date, &check.oracle, dice),
            76..82 => history.change_setting(who, date, &check.oracle, dice),
            _ => history.tick(who, date, &check.oracle, dice),
        }
    }

    /// Sets the wall clock of a node wrong for a while, sometimes. The majority outvotes one clock, so half of these
    /// errors affect all clocks.
    pub fn shift_clock(&mut self, at: usize) {
        if self.options.plans > 0 && self.dice.happens(10) {
            let by_ms = self.dice.pick(&[3_000, 90_000, 600_000, 4 * 3_600_000]) * self.dice.pick(&[1, -1]);
            self.tell(at, || format!("has a clock that is wrong by {by_ms} ms"));
            let error = Some((by_ms, self.time + self.dice.between(SECOND / 2, 3 * SECOND)));
            let affected = if self.histories.dice.happens(500) { 0..self.hosts.len() } else { at..at + 1 };
            self.hosts[affected].iter_mut().for_each(|host| host.wrong_clock = error);
        }
    }

    /// Lets the tasks that depend on dates come to an end. Removes all schedules.
    pub fn end_dates(&mut self, at: usize) -> Verdict {
        if self.options.plans == 0 {
            return Ok(());
        }
        for name in schedules(&self.check.oracle.state).into_keys() {
            let call = self.history.order((at, self.time), Operation::Schedule(ScheduleOperation::Remove(name)));
            // An earlier call may remove it first. If it stays, its tasks never end.
            self.is_served(at, call)?;
        }
        Ok(())
    }
}

impl History {
    /// Draws a submission of tasks with plans.
    fn planned(&mut self, who: (usize, u64), date: UnixTime, oracle: &Oracle, dice: &mut Dice) -> Call {
        let call = self.number();
        let (mut specs, mut plans) = (Vec::new(), BTreeMap::new());
        for place in 0..dice.between(1, 3) {
            let mut spec = TaskSpec::new(dice.pick(&[KINDS[0], KINDS[0], KINDS[1]]), value(call, place));
            (spec.priority, spec.backoff) = (dice.between(0, 4) as i32 - 2, Duration::from_millis(10));
            if dice.happens(500) {
                spec.needs
                    .insert(tenure_state::migration::TENANT_LABEL.into(), format!("tenant {}", dice.between(0, 2)));
            }
            specs.push(spec);
            let span = Duration::from_millis(dice.between(1, 4_000));
            let later = UnixTime(date.0 + dice.between(0, 3_000));
            let start = dice.pick(&[None, Some(When::In(span)), Some(When::At(later))]);
            let deadline = dice.happens(300).then(|| match dice.between(1, 6_000) {
                // Some of these dates have passed.
                ms if dice.happens(500) => When::At(UnixTime(date.0 + ms - 2_000)),
                ms => When::In(Duration::from_millis(ms)),
            });
            let count = if self.acknowledged.is_empty() { 0 } else { dice.between(0, 2) };
            let after = (0..count).map(|_| self.recent(dice)).collect();
            let any_end = dice.happens(700);
            // A limit that is not set gets the whole submission refused, so few calls name one.
            let may_name = |name: &&str| oracle.orders.has_limit(name) || call.is_multiple_of(8);
            let names = LIMITS.into_iter().filter(|_| dice.happens(200)).filter(may_name).map(str::to_owned).collect();
            let one_per = dice.happens(200).then(|| format!("key {}", dice.between(0, 2)));
            let limits = TaskLimits { names, one_per };
            plans.insert(place as u32, TaskPlan { start, deadline, after, any_end, limits });
        }
        self.submit_planned(call, who, specs, plans)
    }

    /// Registers a submission of tasks with plans. Their tenants become options.
    pub(crate) fn submit_planned(
        &mut self,
        call: u64,
        who: (usize, u64),
        tasks: Vec<TaskSpec>,
        mut plans: BTreeMap<u32, TaskPlan>,
    ) -> Call {
        let tokens = tasks.iter().map(|spec| token(&spec.payload)).collect();
        let deliveries = tasks.iter().map(|spec| spec.delivery).collect();
        self.expect_answer(call, who, Kind::Submit { tokens, deliveries, is_once: false });
        let tasks =
            (0_u32..).zip(tasks).map(|(at, spec)| TaskDefinition::new(spec, plans.remove(&at).unwrap_or_default()));
        (call, CallWork::Write(Operation::submit(tasks.collect())), Duration::from_secs(5))
    }

    /// Draws a new schedule, or a change of the one that is due first.
    fn tick(&mut self, who: (usize, u64), date: UnixTime, oracle: &Oracle, dice: &mut Dice) -> Option<Call> {
        let mut active = Vec::from_iter(schedules(&oracle.state).into_values().filter(|it| !it.is_paused));
        active.sort_by_key(|it| it.next);
        let changed = active.first().filter(|_| dice.happens(150));
        if changed.is_some() || (active.len() < SCHEDULES_MAX && dice.happens(300)) {
            let (name, timing, first_ms) = match changed {
                // The dates stay as they are, so the tick that is expected must remain, although a later one is named.
                Some(tick) => (tick.name.clone(), tick.schedule.timing.clone(), 20_000),
                None => {
                    let timing = Timing::Every(Duration::from_secs(dice.between(4, 20)));
                    (format!("schedule {}", self.number()), timing, 1_000)
                }
            };
            // Without a payload, its tasks are not mistaken for a client's tasks.
            let (task, missed) = (TaskSpec::new(KINDS[0], ""), dice.pick(&[Missed::Once, Missed::Skip, Missed::All]));
            let mut schedule = Box::new(ScheduleDefinition::new(timing, task.into()));
            (schedule.overlap, schedule.missed) = (overlap_of(&name), missed);
            if overlap_of(&name) != Overlap::Skip {
                schedule.task.spec = TaskSpec { retries: 0, ..TaskSpec::new(hooks::KIND, "") };
                schedule.on_failure = Some(Box::new(schedule.task.clone().into()));
            }
            let next = UnixTime(date.0 + first_ms);
            return Some(self.order(who, Operation::Schedule(ScheduleOperation::Define { name, schedule, next })));
        }
        None
    }

    /// Draws a change of one setting. All callers take the first schedule, so that their changes meet.
    fn change_setting(&mut self, who: (usize, u64), date: UnixTime, oracle: &Oracle, dice: &mut Dice) -> Option<Call> {
        let name = schedules(&oracle.state).into_keys().next()?;
        let change = raise_setting(&oracle.state, name, dice.happens(500), UnixTime(date.0 + 20_000))?;
        Some(self.order(who, Operation::Schedule(change)))
    }

    /// Draws an order of an operator for one of the schedules.
    fn steer(&mut self, who: (usize, u64), date: UnixTime, oracle: &Oracle, dice: &mut Dice) -> Option<Call> {
        let all = Vec::from_iter(schedules(&oracle.state).into_values());
        let schedule = all.get(dice.between(0, all.len().checked_sub(1)? as u64) as usize)?;
        let name = schedule.name.clone();
        let operation = match dice.between(0, 9) {
            0 => ScheduleOperation::Remove(name),
            1..6 => ScheduleOperation::Run(name),
            _ if schedule.is_paused => ScheduleOperation::Resume { name, next: UnixTime(date.0 + 1_000) },
            _ => ScheduleOperation::Pause(name),
        };
        Some(self.order(who, Operation::Schedule(operation)))
    }

    /// Registers an operation whose response tells nothing but that it was executed.
    pub(crate) fn order(&mut self, who: (usize, u64), operation: Operation) -> Call {
        let call = self.number();
        self.expect_answer(call, who, Kind::Order);
        (call, CallWork::Write(operation), Duration::from_nanos(5 * SECOND))
    }
}

impl Planned {
    /// Returns the plan of a task that this command has just recorded. `place` is the position of the task in the
    /// submission.
    pub fn of(command: &Command, (id, place): (TaskId, usize), state: &State) -> Option<Self> {
        // One task of such a schedule runs at a time.
        let scheduled = |name: &str| {
            let limits = TaskLimits { one_per: Some(name.to_owned()), ..TaskLimits::default() };
            (overlap_of(name) != Overlap::Parallel).then(|| TaskPlan { limits, ..TaskPlan::default() })
        };
        let TaskPlan { start, deadline, after, any_end, limits } = match command {
            Command::Client {
                operation: Operation::SubmitPlanned { plans, .. } | Operation::SubmitWith { plans, .. },
                ..
            } => plans.get(&(place as u32))?.clone(),
            Command::Client { operation: Operation::Schedule(operation), .. } => scheduled(operation.name())?,
            // A retry or a replay does not contain the definitions of its tasks.
            Command::Client {
                operation: Operation::Job(..) | Operation::Step { .. } | Operation::Replay(_), ..
            } => definition(state, id).map(|task| task.plan).filter(|plan| !plan.limits.is_empty())?,
            Command::Ticks(_) => {
                let Answer::Task(task) = state.query(&Query::Task(id)) else { return None };
                scheduled(task.once_key?.split('/').nth(1)?)?
            }
            _ => return None,
        };
        // A clock can go back after it has released a task. So a date promises no start here.
        let deadline_at = deadline.and_then(|when| if let When::At(date) = when { Some(date) } else { None });
        let time = |when: Option<When>| match when {
            Some(When::In(span)) => Some(state.time() + span),
            Some(When::At(_)) | None => None,
        };
        let is_pinned = |task: &TaskId| state.task_stage(*task).is_some();
        let pinned = after.iter().copied().filter(is_pinned).collect();
        Some(Self { start: time(start), deadline: time(deadline), deadline_at, after, pinned, any_end, limits })
    }

    /// Returns true if the deadline has not come at this time and date.
    pub fn is_in_time(&self, now: ClusterTime, date: Option<UnixTime>) -> bool {
        self.deadline.is_none_or(|deadline| now < deadline)
            && self.deadline_at.is_none_or(|deadline| date < Some(deadline))
    }
}

impl Ticks {
    /// Follows a schedule whose dates the state has decided itself.
    pub fn move_on(&mut self, name: &str, next: UnixTime) {
        self.next.entry(name.to_owned()).and_modify(|(_, expected)| *expected = next);
    }

    /// Follows a new or changed schedule, and returns its next tick. With the same dates, the expected tick remains.
    fn set(&mut self, name: &str, timing: &Timing, next: UnixTime) -> UnixTime {
        let next = match self.next.get(name) {
            Some((known, expected)) if known == timing => next.min(*expected),
            _ => next,
        };
        self.next.insert(name.to_owned(), (timing.clone(), next));
        next
    }
}

impl Oracle {
    /// Checks that a task gets an attempt only when its plan and its key allow it (D10, D13, D30).
    pub fn starts_as_planned(&self, id: TaskId) -> Verdict {
        let task = |id: &TaskId| self.tasks.get(id.0 as usize - 1);
        let Some(plan) = task(&id).and_then(|task| task.plan.as_ref()) else { return Ok(()) };
        let Planned { start, after, any_end, limits, .. } = plan;
        if !plan.is_in_time(self.state.time(), self.state.date()) {
            return Err(format!("D10 {id} got an attempt after its deadline"));
        }
        if let Some(other) = plan.pinned.iter().find(|other| self.state.task_stage(**other).is_none()) {
            return Err(format!("D30 {id} got an attempt, and the record of {other} was removed"));
        }
        if let Some(key) = &limits.one_per {
            let key_of = |task: &Planned| task.limits.one_per.as_ref() == Some(key);
            if self.tasks.iter().any(|task| task.live.is_some() && task.plan.as_ref().is_some_and(key_of)) {
                return Err(format!("D13 {id} got an attempt while another task ran for `{key}`"));
            }
        }
        let now = self.state.time();
        if let Some(start) = start.filter(|start| now < *start) {
            return Err(format!("D10 {id} got an attempt at {now}, and may not start before {start}"));
        }
        let has_ended = |other: &Task| other.is_ended && (*any_end || other.has_result);
        match after.iter().find(|other| task(other).is_some_and(|other| !has_ended(other))) {
            Some(other) => Err(format!("D10 {id} got an attempt, and {other} has not ended as it must")),
            None => Ok(()),
        }
    }

    /// Follows a new or changed schedule, and checks its next tick (D11).
    fn follow_schedule(&mut self, name: &str, timing: &Timing, next: UnixTime) -> Verdict {
        let expected = self.ticks.set(name, timing, next);
        match schedules(&self.state).get(name).map(|schedule| schedule.next) {
            Some(next) if next == expected => Ok(()),
            next => Err(format!("D11 the next tick of {name} is {next:?}, and {expected} must not be lost")),
        }
    }

    /// Checks that each tick submits one task, and that a change of a schedule loses none (D11). `is_repeated` is true
    /// if the command was executed before.
    pub fn follow_ticks(
        &mut self,
        command: &Command,
        answer: &Answer,
        changes: &[ClusterChange],
        is_repeated: bool,
    ) -> Verdict {
        let Command::Client { operation: Operation::Schedule(operation), .. } = command else { return Ok(()) };
        match (operation, answer) {
            (ScheduleOperation::Set { name, schedule, next }, Answer::Ok) if !is_repeated => {
                self.follow_schedule(name, &schedule.timing, *next)
            }
            (
                ScheduleOperation::Define { name, schedule, next }
                | ScheduleOperation::Replace { name, schedule, next, .. },
                Answer::Ok,
            ) if !is_repeated => self.follow_schedule(name, &schedule.timing, *next),
            (ScheduleOperation::Pause(name), Answer::Ok) if !is_repeated => {
                self.ticks.paused.insert(name.clone());
                Ok(())
            }
            (ScheduleOperation::Resume { name, next }, Answer::Ok) if !is_repeated => {
                if let Some((_, expected)) = self.ticks.next.get_mut(name).filter(|_| self.ticks.paused.remove(name)) {
                    *expected = *next;
                }
                Ok(())
            }
            (ScheduleOperation::Remove(name), Answer::Ok) if !is_repeated => {
                self.ticks.next.remove(name);
                self.ticks.paused.remove(name);
                Ok(())
            }
            (ScheduleOperation::Tick { name, .. }, Answer::Submitted(_))
                if !is_repeated && self.ticks.paused.contains(name) =>
            {
                Err(format!("D11 {name} is paused, and took a tick"))
            }
            (ScheduleOperation::Tick { name, ticks, next, .. }, Answer::Submitted(tasks)) => {
                let submitted = changes.iter().filter(|change| matches!(change, ClusterChange::Submitted(_))).count();
                // If the cluster becomes full, the last ticks remain due.
                let done = ticks.iter().take(tasks.len());
                let new = done.filter(|tick| self.ticks.submitted.insert((name.clone(), **tick))).count();
                if submitted != new {
                    return Err(format!(
                        "D11 {submitted} tasks were submitted for {new} new ticks of {name}: {ticks:?}"
                    ));
                }
                if let Some((_, expected)) = self.ticks.next.get_mut(name).filter(|_| !is_repeated) {
                    // Without any task, the kind is draining or an earlier task runs, and all ticks are skipped.
                    *expected = if tasks.is_empty() { *next } else { *ticks.get(tasks.len()).unwrap_or(next) };
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Returns the overlap of a schedule. It follows from the name, so it never changes.
fn overlap_of(name: &str) -> Overlap {
    [Overlap::Skip, Overlap::Queue, Overlap::Parallel][name.bytes().map(usize::from).sum::<usize>() % 3]
}

/// The greatest number of schedules in a run.
const SCHEDULES_MAX: usize = 3;
