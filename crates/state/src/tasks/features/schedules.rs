//! Schedules: tasks that the cluster submits again and again, at the times of a cron expression or at an interval.
//!
//! Suppose that the schedule `backup` runs daily at 02:00. Each such time is a **tick**, also called a *date*, which in
//! this code is a wall-clock timestamp and not a calendar day. The state stores only the next tick. When it is due, the
//! leader proposes it through the log, and the state submits one task, a *run*. Each proposal names the tick that the
//! state should expect, so a repeated proposal has no effect. The child module `ticks` handles these proposals.
//!
//! A due tick is sometimes *blocked*, because the cluster is full or an earlier run must end first. The record then
//! names the event for which it waits, in `tally.hold`, and the schedule moves from the index `ticks` to `holds`.
//!
//! This file has three parts: the definition of a schedule and the operations on it, the `ScheduleRecord` that stores a
//! definition with its progress, and `Schedules`, whose `execute` applies the operations. `Schedule` is the older form
//! of `ScheduleDefinition`, and `ScheduleDefinition::verbatim` converts it without changing anything.
//!
//! In the `numbered!` macro, the fields after `and` are optional, and `3 =>` gives a field's number. `check_known`
//! refuses a value with a field that this build does not know. A record's *weight* is the size that it counts for in
//! the quota.
//!
//! A change of a schedule keeps its paused state and its counts. If the scheduled times are unchanged, it also keeps
//! its rhythm: a run every hour stays at the same minute.
//!
//! # Invariants
//!
//! * A tick submits at most one task, however often and by how many nodes it is proposed. A proposal for another tick
//!   than the expected one changes nothing.
//! * The tasks of one schedule never run concurrently, unless its overlap is [`Overlap::Parallel`]. A run may begin
//!   between two attempts of another run, unless that other run is a workflow that has reached a step. It then keeps
//!   the schedule's `one_per` key, which only one task may hold at a time.
//! * Nothing in the state computes with time zones, because nodes may have different versions of the time zone
//!   database (see `local_times`).

mod details;
mod inherited;
mod last_skip;
mod local_times;
mod returns;
mod runs;
mod ticks;
mod unserved;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

pub use self::details::{ScheduleDetails, ScheduleRange};
pub(crate) use self::last_skip::LastSkip;
pub use self::last_skip::{SkipReason, SkippingSchedule};
pub use self::local_times::{LocalTime, NextDate, PlannedTick};
pub(crate) use self::returns::LeaderClock;
pub use self::runs::{RunSummary, RunSurvey, ScheduleRuns};
pub(crate) use self::ticks::Tally;
use self::ticks::TickBlocker;
pub use self::ticks::{DueDates, DueTicks, Skips};
use super::plans::When;
use crate::Step;
use crate::answer::require;
use crate::bounds::{MAX_KIND, QuotaShare, SCHEDULE_BYTES, check_size, full};
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::mutants::{Bug, is_on};
use crate::numbered::{Numbered as _, numbered};
use crate::prefix_quotas::{Ceilings, Charged, PrefixBytes};
use crate::tasks::Tasks;
use crate::tasks::definition::check_survival;
use crate::tasks::definition::once_keys::{overlap_key, schedule_key};
use crate::types::{ClusterTime, TaskId, UnixTime};
use crate::{
    Answer, Hook, Pauses, Refusal, RefusalCode, Refused, Submitted, TaskDefinition, TaskLimits, TaskPlan, TaskSpec,
    UploadHash,
};

/// A task and the times at which it is submitted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Schedule {
    /// The dates.
    pub timing: Timing,
    /// The task. Each tick submits it with an idempotency key of its own.
    pub task: TaskSpec,
    /// The behaviour if a tick is due while the task of an earlier tick has not finished.
    pub overlap: Overlap,
    /// The behaviour for ticks that are late, because the cluster had no master or no quorum.
    pub missed: Missed,
    /// The limits under which the task runs.
    pub limits: TaskLimits,
}

numbered! {
    /// A schedule as the cluster stores it. The public [`Schedule`] converts into it.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct ScheduleDefinition {
        /// The dates.
        pub timing: Timing,
        /// The task. Its plan has only limits, and times that count from the submission of each run.
        pub task: TaskDefinition,
    } and {
        /// The behaviour if a tick is due while the task of an earlier tick has not finished.
        1 => pub overlap: Overlap,
        /// The behaviour for ticks that are late.
        2 => pub missed: Missed,
        /// The task that each failed or lost run submits.
        3 => pub on_failure: Option<Box<Hook>>,
        /// The application whose code declares the schedule, and whose deployments replace or remove it.
        4 => pub app: Option<String>,
        /// The local time of the first tick, only in an operation that defines the schedule. The client sets it.
        5, V12 => pub first_local_time: Option<LocalTime>,
    }
}

/// The dates of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Timing {
    /// The dates that match a cron expression.
    Cron {
        /// Minute, hour, day of the month, month and day of the week.
        expression: String,
        /// The name of the time zone.
        zone: String,
    },
    /// Times at this fixed interval.
    Every(Duration),
}

/// The behaviour if a tick is due while the task of an earlier tick has not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Overlap {
    /// The tick submits no task, unless it was missed and the schedule has [`Missed::All`].
    #[default]
    Skip,
    /// The task starts when the earlier one has ended.
    Queue,
    /// The task runs concurrently with the earlier one.
    Parallel,
}

/// The behaviour for ticks that are late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Missed {
    /// The last one of them submits a task.
    #[default]
    Once,
    /// None of them submits a task if the last one is more than a minute late.
    Skip,
    /// Each of them submits a task. Unless the tasks may overlap, each waits until the one before it has ended.
    All,
}

/// An operation on a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ScheduleOperation {
    /// The form of [`ScheduleOperation::Define`] in old logs.
    Set {
        /// The name.
        name: String,
        /// The schedule.
        schedule: Box<Schedule>,
        /// Its first tick.
        next: UnixTime,
    },
    /// Removes a schedule. Its tasks continue. Answered with [`Answer::Ok`].
    Remove(String),
    /// Pauses a schedule, so that it submits no tasks. Answered with [`Answer::Ok`].
    Pause(String),
    /// Lets a paused schedule continue. Answered with [`Answer::Ok`].
    Resume {
        /// The name.
        name: String,
        /// Its next tick.
        next: UnixTime,
    },
    /// Submits the task of a schedule immediately. It does not overlap with another run, unless the schedule allows
    /// that. Answered with [`Answer::Submitted`].
    Run(String),
    /// Submits the tasks of ticks that are due. Answered with [`Answer::Submitted`], or with [`Refused::Conflict`] if
    /// the schedule expects another tick. Only old logs have it.
    Tick {
        /// The name.
        name: String,
        /// The tick that the schedule expects.
        expected: UnixTime,
        /// The ticks that submit a task, oldest first.
        ticks: Vec<UnixTime>,
        /// The first tick in the future.
        next: UnixTime,
    },
    /// Adds a schedule, or replaces the one with this name. Answered with [`Answer::Ok`].
    Define {
        /// The name.
        name: String,
        /// The schedule.
        schedule: Box<ScheduleDefinition>,
        /// Its first tick.
        next: UnixTime,
    },
    /// Acts like [`ScheduleOperation::Define`] if the schedule exists with this edition. Another edition is refused
    /// with [`RefusalCode::SCHEDULE_CHANGED`], so no caller undoes the change of another.
    Replace {
        /// The name.
        name: String,
        /// The [`ScheduleDetails::edition`] that the caller has read.
        edition: u64,
        /// The schedule.
        schedule: Box<ScheduleDefinition>,
        /// Its first tick.
        next: UnixTime,
    },
    /// Executes an order if the schedule has this edition, and is answered like that order. Another edition is refused
    /// with [`RefusalCode::SCHEDULE_CHANGED`], so a caller never starts a task that it has not seen.
    IfEdition {
        /// The name.
        name: String,
        /// The [`ScheduleDetails::edition`] that the caller has read.
        edition: u64,
        /// The order.
        order: ScheduleOrder,
    },
    /// Acts like [`ScheduleOperation::Resume`], for a tick that has a local time.
    ResumeLocal {
        /// The name.
        name: String,
        /// Its next tick.
        next: UnixTime,
        /// The local time of that tick.
        local_time: LocalTime,
    },
}

/// An operator's order that leaves the definition of a schedule as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ScheduleOrder {
    /// See [`ScheduleOperation::Run`].
    Run,
    /// See [`ScheduleOperation::Pause`].
    Pause,
    /// See [`ScheduleOperation::Resume`]. The value is the next tick.
    Resume(PlannedTick),
}

impl ScheduleOrder {
    /// Returns the operation that gives this order to a schedule. With an `edition`, the operation is conditional.
    #[must_use]
    pub fn operation(self, name: String, edition: Option<u64>) -> ScheduleOperation {
        match (self, edition) {
            (order, Some(edition)) => ScheduleOperation::IfEdition { name, edition, order },
            (Self::Run, None) => ScheduleOperation::Run(name),
            (Self::Pause, None) => ScheduleOperation::Pause(name),
            (Self::Resume(PlannedTick { at, local_time: None }), None) => ScheduleOperation::Resume { name, next: at },
            (Self::Resume(PlannedTick { at, local_time: Some(local_time) }), None) => {
                ScheduleOperation::ResumeLocal { name, next: at, local_time }
            }
        }
    }
}

/// All schedules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Schedules {
    pub(crate) records: OrdMap<Arc<str>, Arc<ScheduleRecord>>,
    /// The next ticks of the schedules that are neither paused nor blocked.
    pub(crate) ticks: OrdSet<(UnixTime, Arc<str>)>,
    /// The schedules whose next tick is blocked, with the event that each waits for.
    holds: OrdSet<(TickBlocker, Arc<str>)>,
    bytes: u64,
    /// The part of `bytes` that belongs to each prefix with a quota.
    by_prefix: PrefixBytes,
    digest: Sum,
}

numbered! {
    /// The record of a schedule.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct ScheduleRecord {
        pub(crate) schedule: ScheduleDefinition,
        pub(crate) next: UnixTime,
    } and {
        1 => pub(crate) is_paused: bool,
        2 => pub(crate) last_tick: Option<UnixTime>,
        3 => pub(crate) last_task: Option<TaskId>,
        4 => pub(crate) skipped: u64,
        /// The skipped ticks by reason, and the event for which the schedule waits.
        5 => pub(crate) tally: Tally,
        6 => pub(crate) last_skip: Option<LastSkip>,
        /// The time at which a restored or recovered cluster took this schedule over. It stays set while the next tick
        /// is one that the original cluster may already have run.
        7 => pub(crate) inherited: Option<ClusterTime>,
        /// A summary of the outcomes of its runs.
        8 => pub(crate) runs: RunSummary,
        /// The local time of the tick `next`.
        9, V12 => pub(crate) local_time: Option<LocalTime>,
    }
}

/// The context in which ticks submit their tasks: the tasks, and the quota that is left for new ones.
pub(crate) struct TickSubmitter<'a, 'b> {
    pub(crate) tasks: &'a mut Tasks,
    pub(crate) pauses: &'a Pauses,
    /// The number of bytes that may be added.
    pub(crate) room: u64,
    /// The part of the quota that tasks may take.
    pub(crate) share: QuotaShare,
    /// The quotas of prefixes.
    pub(crate) ceilings: Ceilings<'a>,
    /// The context of the log entry that is being applied.
    pub(crate) step: &'a mut Step<'b>,
}

impl Timing {
    /// Returns the first tick after a date or a tick, or `None` if there is none. `cron` does this for an expression
    /// and the name of a time zone.
    #[must_use]
    pub fn after(&self, tick: PlannedTick, cron: NextDate) -> Option<PlannedTick> {
        match self {
            Self::Cron { expression, zone } => cron(expression, zone, tick).filter(|next| next.at > tick.at),
            Self::Every(span) => {
                Some(UnixTime(tick.at.0.checked_add(u64::try_from(span.as_millis()).ok()?.max(1))?).into())
            }
        }
    }

    /// Returns the date from which [`Timing::after`] must search to find the first tick that is later than both `begin`
    /// and the known tick `tick`. For an interval, that date is the last tick at or before `begin`, so that the later
    /// ticks do not shift. For example, with hourly ticks, `tick` at 09:15 and `begin` at 12:00, it is 11:15.
    pub(crate) fn skip_to(&self, begin: UnixTime, tick: UnixTime) -> UnixTime {
        match self {
            Self::Every(span) if tick < begin => {
                let span_ms = u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
                UnixTime(begin.0 - (begin.0 - tick.0) % span_ms)
            }
            _ => begin.max(tick),
        }
    }

    fn check(&self) -> Result<(), Refused> {
        match self {
            Self::Cron { expression, zone } => check_size(expression.len().max(zone.len()), MAX_KIND),
            Self::Every(span) if (EVERY_MIN..=EVERY_MAX).contains(span) => Ok(()),
            Self::Every(span) => {
                Err(Refused::Invalid(format!("a schedule has an interval between 1 s and 366 days, not {span:?}")))
            }
        }
    }
}

impl ScheduleOperation {
    /// Returns the name of the schedule.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Set { name, .. }
            | Self::Define { name, .. }
            | Self::Replace { name, .. }
            | Self::Remove(name)
            | Self::Pause(name)
            | Self::Resume { name, .. }
            | Self::ResumeLocal { name, .. }
            | Self::Run(name)
            | Self::IfEdition { name, .. }
            | Self::Tick { name, .. } => name,
        }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let more = match self {
            Self::Set { schedule, .. } => ScheduleDefinition::verbatim(schedule).size(),
            Self::Define { schedule, .. } | Self::Replace { schedule, .. } => {
                schedule.size() + schedule.fields_size() + schedule.task.plan.size()
            }
            // An encoded number takes at most 10 bytes.
            Self::Tick { ticks, .. } => 10 * ticks.len(),
            Self::Remove(_)
            | Self::Pause(_)
            | Self::Resume { .. }
            | Self::ResumeLocal { .. }
            | Self::Run(_)
            | Self::IfEdition { .. } => 0,
        };
        60 + self.name().len() + more
    }
}

impl ScheduleDefinition {
    /// Returns the next task of the schedule `name`, which starts when the task `after` has ended.
    fn task(&self, name: &str, once_key: Option<String>, after: Option<TaskId>) -> TaskDefinition {
        let mut task = self.task.clone();
        // With `any_end`, the run starts however the earlier run ends, even after a failure.
        (task.spec.once_key, task.plan.after, task.plan.any_end) = (once_key, after.into_iter().collect(), true);
        // The schedule remembers only its last task, but an earlier one may still run if the last one was cancelled or
        // started manually. So the runs also exclude each other with a `one_per` key.
        if self.overlap != Overlap::Parallel && !is_on(Bug::ScheduleOverlaps) {
            task.plan.limits.one_per.get_or_insert_with(|| overlap_key(name));
        }
        task
    }

    /// Returns the edition: a hash of the definition, by which a caller detects that another caller has changed it.
    fn edition(&self) -> u64 {
        fingerprint(Tag::Schedule, self)
    }

    fn check(&self, name: &str) -> Result<(), Refused> {
        self.check_known()?;
        self.timing.check()?;
        if self.app.as_ref().is_some_and(|app| app.is_empty() || app.len() > MAX_KIND) {
            return Err(Refused::Invalid(format!("the name of an application must have 1 to {MAX_KIND} bytes")));
        }
        self.task.check()?;
        self.on_failure.as_deref().map_or(Ok(()), Hook::check)?;
        // A tick adds data to the task, and must not be refused for that. So the task is checked with these additions.
        let TaskDefinition { spec, plan, options } = self.task(name, None, None);
        // A task that keeps running during an outage (`survive_outage`) must not have limits. That includes the
        // `one_per` key which keeps runs apart.
        if check_survival(options.survive_outage, &spec, Some(&plan)).is_err() {
            return Err(Refusal::new(RefusalCode::SERIAL_SURVIVOR).into());
        }
        // Every run gets the same plan, so the plan can name neither a fixed date nor a task to wait for.
        let TaskPlan { start, deadline, after, .. } = &self.task.plan;
        let has_date = start.iter().chain(deadline).any(|when| matches!(when, When::At(_)));
        if after.is_empty() && !has_date { Ok(()) } else { Err(Refusal::new(RefusalCode::PLANNED_SCHEDULE).into()) }
    }

    fn size(&self) -> usize {
        let timing = match &self.timing {
            Timing::Cron { expression, zone } => expression.len() + zone.len(),
            Timing::Every(_) => 0,
        };
        let hook = self.on_failure.as_deref().map_or(0, Hook::size);
        let app = self.app.as_ref().map_or(0, String::len);
        40 + timing + hook + app + self.task.spec.size() + self.task.plan.limits.size() + self.task.options.size()
    }
}

impl ScheduleRecord {
    fn weight(&self, name: &str) -> u64 {
        SCHEDULE_BYTES + (name.len() + self.schedule.size()) as u64
    }

    fn next_tick(&self) -> PlannedTick {
        PlannedTick { at: self.next, local_time: self.local_time }
    }

    /// Lets a paused schedule continue at the tick that the client has computed.
    fn resume(&mut self, first: PlannedTick) {
        if self.is_paused {
            let next = self.next_tick().resumed(first);
            (self.is_paused, self.next, self.local_time) = (false, next.at, next.local_time);
            // Keep the counts of skipped ticks, but forget what the old next tick was waiting for.
            self.tally = Tally { skips: self.tally.skips, ..Tally::default() };
        }
    }

    /// Returns the previous run if it can overlap with a new one: it has not ended, and does not wait for an operator.
    fn running(&self, tasks: &Tasks) -> Option<TaskId> {
        // After a restore or a recovery, a task that may already have run is *in doubt*, and is held for an operator.
        // Such a task does not block later ticks.
        let live = self.last_task.filter(|task| tasks.stage(*task).is_some_and(|stage| !stage.is_final()));
        live.filter(|task| !tasks.in_doubt.is_held(*task))
    }

    /// Submits the task of a tick. Returns `None` if the tick is skipped: an earlier task has not ended, or the kind
    /// accepts no new tasks. `overlap` says what to do if an earlier task has not ended.
    pub(crate) fn submit(
        &mut self,
        name: &str,
        date: UnixTime,
        overlap: Overlap,
        submitter: &mut TickSubmitter<'_, '_>,
    ) -> Result<Option<Submitted>, Refused> {
        if submitter.pauses.is_draining(&self.schedule.task.spec.kind) {
            return Ok(None);
        }
        let after = match (overlap, self.running(submitter.tasks)) {
            (Overlap::Skip, Some(_)) => return Ok(None),
            (Overlap::Queue, Some(task)) => Some(task),
            (Overlap::Parallel, Some(_)) | (_, None) => None,
        };
        // The idempotency key is made from the name and the tick, so a tick never creates two tasks.
        let once_key = (!is_on(Bug::TicksTwice)).then(|| schedule_key(name, date));
        let mut task = self.schedule.task(name, once_key, after);
        task.options.planned_at = submitter.tasks.rules.names_schedule_of_run().then_some(date);
        let submitted = submitter.submit(name, task)?;
        self.last_task = Some(submitted.task);
        Ok(Some(submitted))
    }
}

impl TickSubmitter<'_, '_> {
    fn submit(&mut self, schedule: &str, mut task: TaskDefinition) -> Result<Submitted, Refused> {
        task.options.schedule = self.tasks.rules.names_schedule_of_run().then(|| schedule.to_owned());
        // Check the quota of the task's prefix. `submit_one` then checks the quota of the cluster.
        self.tasks.check_ceiling(&task, self.ceilings)?;
        self.tasks.submit_one(task, None, self.pauses, (&mut self.room, &mut self.share), self.step)
    }
}

impl Schedules {
    /// Applies an operation on a schedule.
    pub(crate) fn execute(
        &mut self,
        operation: &ScheduleOperation,
        submitter: &mut TickSubmitter<'_, '_>,
    ) -> Result<Answer, Refused> {
        match operation {
            ScheduleOperation::Define { name, schedule, next } => {
                self.set(name, (**schedule).clone(), *next, submitter.room)?
            }
            ScheduleOperation::Replace { name, edition, schedule, next } => {
                let is_current = self.record(name)?.schedule.edition() == *edition;
                require(is_current || is_on(Bug::ReplacesChangedSchedule), RefusalCode::SCHEDULE_CHANGED, 0)?;
                self.set(name, (**schedule).clone(), *next, submitter.room)?
            }
            ScheduleOperation::IfEdition { name, edition, order } => {
                require(self.record(name)?.schedule.edition() == *edition, RefusalCode::SCHEDULE_CHANGED, 0)?;
                return self.execute(&order.operation(name.clone(), None), submitter);
            }
            ScheduleOperation::Set { name, schedule, next } => {
                self.set(name, ScheduleDefinition::verbatim(schedule), *next, submitter.room)?
            }
            ScheduleOperation::Remove(name) => drop(self.remove(name).ok_or(Refused::NotFound)?),
            ScheduleOperation::Pause(name) => self.change(name, |record| record.is_paused = true)?,
            ScheduleOperation::Resume { name, next } => self.change(name, |record| record.resume((*next).into()))?,
            ScheduleOperation::ResumeLocal { name, next, local_time } => {
                self.change(name, |record| record.resume(PlannedTick { at: *next, local_time: Some(*local_time) }))?
            }
            ScheduleOperation::Run(name) => {
                let mut record = self.record(name)?;
                let submitted = submitter.submit(name, record.schedule.task(name, None, None))?;
                // If an earlier task still runs, it stays the last task, so that later ticks take it into account.
                if record.running(submitter.tasks).is_none() {
                    record.last_task = Some(submitted.task);
                    self.insert(name.as_str().into(), record);
                }
                return Ok(Answer::Submitted(vec![submitted]));
            }
            ScheduleOperation::Tick { name, expected, ticks, next } => {
                return self.tick(name, (*expected, ticks.as_slice(), *next), submitter).map(Answer::Submitted);
            }
        }
        Ok(Answer::Ok)
    }

    /// Adds a schedule, or replaces its definition and keeps its statistics. `room` is the number of bytes that may be
    /// added.
    fn set(&mut self, name: &str, mut schedule: ScheduleDefinition, next: UnixTime, room: u64) -> Result<(), Refused> {
        if name.is_empty() {
            return Err(Refused::Invalid("a schedule needs a name".into()));
        }
        check_size(name.len(), MAX_KIND)?;
        schedule.check(name)?;
        // Each tick supplies its own idempotency key.
        schedule.task.spec.once_key = None;
        let first = PlannedTick { at: next, local_time: schedule.first_local_time.take() };

        let record = match self.records.get(name) {
            Some(old) => {
                let has_same_timing = old.schedule.timing == schedule.timing && !is_on(Bug::ChangeLosesTicks);
                let PlannedTick { at: next, local_time } =
                    if has_same_timing { old.next_tick().redefined(first) } else { first };

                // Suppose that a schedule has reached its tick at 12:00, and the clock is set back to 08:00. The
                // schedule then goes back, too, and remembers 12:00 in `returned_from`. If the clock jumps forward
                // again, the ticks before 12:00 must not count as missed. That matters only with the same timing, and
                // while the remembered tick is still ahead.
                let returned_from = old.tally.returned_from.filter(|date| has_same_timing && *date > next);
                // The failure of a hook is remembered only while the schedule has the same hook.
                let failed_hook = old.runs.failed_hook.filter(|_| old.schedule.on_failure == schedule.on_failure);
                ScheduleRecord {
                    schedule,
                    next,
                    local_time,
                    tally: Tally { hold: None, returned_from, ..old.tally },
                    runs: RunSummary { failed_hook, ..old.runs.clone() },
                    ..(**old).clone()
                }
            }
            None => ScheduleRecord { local_time: first.local_time, ..ScheduleRecord::new(schedule, next) },
        };

        let old_weight = self.records.get(name).map_or(0, |old| old.weight(name));
        if record.weight(name) > old_weight.saturating_add(room) {
            return Err(full());
        }
        self.insert(name.into(), record);
        Ok(())
    }

    /// Returns the uploads that the tasks of schedules name.
    pub(crate) fn uploads(&self) -> BTreeSet<UploadHash> {
        self.records.values().flat_map(|record| &record.schedule.task.options.uploads).copied().collect()
    }

    /// Returns the size of all schedules, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the hash of all schedules. It is zero if there are none, as in builds that know no schedules.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Returns all schedules as records of a snapshot image.
    pub(crate) fn into_items(self) -> impl Iterator<Item = Item> {
        self.records.into_iter().flat_map(|(name, record)| record.into_items(name))
    }

    /// Adds a schedule from a snapshot image. Returns false if it is a duplicate or invalid.
    pub(crate) fn restore(&mut self, name: Arc<str>, record: Arc<ScheduleRecord>) -> bool {
        let known = record
            .check_known()
            .and(record.schedule.check_known())
            .and(record.schedule.task.options.check_known())
            .and(record.runs.check_known())
            .and(record.schedule.on_failure.as_deref().map_or(Ok(()), Hook::check));
        let is_sound = !self.records.contains_key(&name) && name.len() <= MAX_KIND && known.is_ok();
        // An invalid record is inserted, too. That does no harm, because the whole image is then rejected.
        self.insert(name, Arc::unwrap_or_clone(record));
        is_sound
    }

    pub(crate) fn record(&self, name: &str) -> Result<ScheduleRecord, Refused> {
        self.records.get(name).map(|record| (**record).clone()).ok_or(Refused::NotFound)
    }

    pub(crate) fn change(&mut self, name: &str, change: impl FnOnce(&mut ScheduleRecord)) -> Result<(), Refused> {
        let mut record = self.record(name)?;
        change(&mut record);
        self.insert(name.into(), record);
        Ok(())
    }

    /// Adds a record, or replaces the one with this name.
    pub(crate) fn insert(&mut self, name: Arc<str>, record: ScheduleRecord) {
        self.remove(&name);
        self.bytes += record.weight(&name);
        self.by_prefix.change(&name, |sum| *sum += record.weight(&name));
        self.digest.add(record.digest(&name));
        if let Some(hold) = record.tally.hold {
            self.holds.insert((hold, name.clone()));
        } else if !record.is_paused {
            self.ticks.insert((record.next, name.clone()));
        }
        self.records.insert(name, Arc::new(record));
    }

    fn remove(&mut self, name: &str) -> Option<Arc<ScheduleRecord>> {
        let (name, record) = self.records.remove_with_key(name)?;
        self.bytes -= record.weight(&name);
        self.by_prefix.change(&name, |sum| *sum -= record.weight(&name));
        self.digest.remove(record.digest(&name));
        if let Some(hold) = record.tally.hold {
            self.holds.remove(&(hold, name.clone()));
        }
        self.ticks.remove(&(record.next, name));
        Some(record)
    }
}

impl Charged for Schedules {
    // Counts all schedules again, for this list of prefixes with quotas.
    fn count_prefixes(&mut self, prefixes: &PrefixBytes) {
        self.by_prefix = prefixes.zeroed();
        for (name, record) in &self.records {
            self.by_prefix.change(name, |sum| *sum += record.weight(name));
        }
    }

    fn taken_by(&self, index: usize) -> u64 {
        self.by_prefix.at(index)
    }
}

impl Schedules {
    /// Computes the hash, the size and the index again from the records, and compares them.
    #[inline]
    pub(crate) fn assert_coherent(&self) {
        let mut fresh = Self { by_prefix: self.by_prefix.zeroed(), ..Self::default() };
        for (name, record) in &self.records {
            assert!(fresh.restore(name.clone(), record.clone()));
        }
        assert_eq!(&fresh, self, "an index, the size or the hash of the schedules drifted");
    }
}

/// The greatest number of ticks that one proposal names, and of next ticks that are returned together.
pub const MAX_TICKS: usize = 100;

const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_hours(366 * 24);

/// If two clocks differ by at least this many milliseconds, one of them was wrong. The Unix `cron` daemon has the same
/// limit.
const AHEAD_MS: u64 = 3 * 3_600_000;

/// A tick that is later than this is missed, in milliseconds.
const LATE_MS: u64 = 60_000;
