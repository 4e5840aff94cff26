//! Decides what happens at each scheduled time (a *date* or *tick*) of a schedule: it submits a task, waits, or is
//! skipped for a reason.
//!
//! 1. The leader lists the dates that are due ([`Schedules::due`]). Only it computes with time zones.
//! 2. It proposes the dates of many schedules in one command.
//! 3. The state decides about each date, using the wall-clock time of that log entry as the present time.
//!
//! Suppose that an hourly schedule is due at 2:00, 3:00 and 4:00, and the cluster is down from 1:30 until 4:10. These
//! dates are *missed*, because they passed before the end of the last outage. They are also *late*, which means more
//! than a minute old. After a short outage, a date can be missed without being late. The schedule's setting `Missed`
//! says what runs: all three dates, only the one at 4:00, or none. `ScheduleRecord::decide` has these rules.
//!
//! A schedule that cannot continue is *blocked*, for example until its previous task has ended. It then moves from
//! `Schedules::ticks`, the index by next date, to `Schedules::holds`, with a `TickBlocker` that says what it waits for.
//!
//! The file follows the three steps. `DueDates::of` and `Schedules::due` run on the leader, and the two methods
//! `decide` run on every replica. Their parameter `submitter` submits the task of a date, and gives access to the rest
//! of the state.
//!
//! These rare cases also appear here:
//!
//! * Another node has computed the next date with other time zone data. So a date has a *local time*, after which the
//!   leader continues (see `local_times`).
//! * A leader's clock was a year ahead, so the schedule's next date is in the next year. Once the clock is corrected,
//!   the leader proposes a *return*, which moves the schedule back (see `returns`).
//! * This cluster was restored or recovered, and the original cluster may have run a date already. That date is *in
//!   doubt*, and its task is *held*: it starts only if an operator agrees (see `inherited`). This is unrelated to the
//!   `hold` of a blocked schedule.
//!
//! # Invariants
//!
//! * Each date of a schedule that is not paused submits one task, or is counted as skipped (D11 in
//!   `docs/internals/rules.md`).
//! * No date submits its task early, by the state's wall-clock time.
//! * With [`Missed::All`], no date is skipped because the cluster was unavailable. Missed dates wait in the schedule
//!   and not as tasks, so a long outage or a wrong clock uses no quota.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    AHEAD_MS, LATE_MS, LeaderClock, LocalTime, MAX_TICKS, Missed, Overlap, PlannedTick, ScheduleOperation,
    ScheduleOrder, ScheduleRecord, Schedules, SkipReason, TickSubmitter, Timing,
};
use crate::calendar::TOLERANCE_MS;
use crate::mutants::{Bug, is_on};
use crate::tasks::InDoubtMark;
use crate::types::{ClusterTime, TaskId, UnixTime};
use crate::{Calendar, Command, Refused};

/// The leader's proposal for several schedules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DueTicks {
    /// The due dates of each schedule.
    pub schedules: Vec<DueDates>,
    /// For the schedule with the same index, the local times of its `dates` and then of its `next`. The list ends after
    /// the last schedule that has any.
    pub local_times: Vec<Vec<Option<LocalTime>>>,
}

/// A proposal with the due dates of one schedule. It changes nothing unless the schedule's next date is `expected`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DueDates {
    /// The name of the schedule.
    pub name: String,
    /// The next date of the schedule, as the leader has read it.
    pub expected: UnixTime,
    /// The number of dates before `dates` that are too late for a task. Zero with [`Missed::All`].
    pub passed: u64,
    /// The dates, oldest first, at most [`MAX_TICKS`].
    pub dates: Vec<UnixTime>,
    /// The next date after them. It equals `expected` if the leader finds no next date, and is earlier than `expected`
    /// if the schedule returns after a wrong clock.
    pub next: UnixTime,
}

/// The numbers of dates of a schedule that submitted no task, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Skips {
    /// The task of an earlier date had not ended.
    pub overlap: u64,
    /// The cluster was unavailable or full, and the schedule does not make up for all such dates.
    pub missed: u64,
    /// The kind of the task accepted no new tasks.
    pub draining: u64,
}

/// The counts of a schedule's skipped dates, and what it waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(super) skips: Skips,
    /// The event for which the schedule waits, if it is blocked.
    pub(super) hold: Option<TickBlocker>,
    /// The next date before the clock went back. The earlier dates have been handled already, so they do not count as
    /// missed if the clock jumps forward again (see `returns`).
    pub(super) returned_from: Option<UnixTime>,
}

/// The event for which a schedule waits, although its next date is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum TickBlocker {
    /// The cluster was full, many tasks were held, or the leader found no next date. The schedule tries again at this
    /// time.
    Until(ClusterTime),
    /// The next date was missed, and submits its task when this earlier task has finished.
    Behind(TaskId),
}

impl DueTicks {
    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let local_times = self.local_times.iter().map(|times| 1 + 10 * times.len());
        self.schedules.iter().map(DueDates::size).chain(local_times).sum()
    }
}

impl From<DueTicks> for Command {
    fn from(due: DueTicks) -> Self {
        if due.local_times.is_empty() { Self::Ticks(due.schedules) } else { Self::LocalTicks(due) }
    }
}

/// The due dates of one schedule, and their local times as in [`DueTicks::local_times`].
type ListedDates = (DueDates, Vec<Option<LocalTime>>);

impl DueDates {
    /// Returns an upper bound of the encoded size, in bytes.
    pub fn size(&self) -> usize {
        50 + self.name.len() + 10 * self.dates.len()
    }

    /// Returns a proposal that moves a schedule to another date without submitting a task.
    pub(super) fn move_only(name: &str, record: &ScheduleRecord, next: UnixTime) -> Self {
        Self { name: name.to_owned(), expected: record.next, passed: 0, dates: Vec::new(), next }
    }

    /// Lists the dates of a schedule that are due. Also returns the number of dates that were computed.
    fn of(name: &str, record: &ScheduleRecord, clock: LeaderClock) -> (ListedDates, usize) {
        // The clock has jumped forward again after a return. Skip the dates that were handled before that return.
        if let Some(next) = clock.date_before_return(record) {
            return ((Self::move_only(name, record, next), Vec::new()), 0);
        }
        let LeaderClock { now, cron, rules } = clock;
        let (timing, runs_all_missed) = (&record.schedule.timing, record.schedule.missed == Missed::All);
        let late_before = UnixTime(now.0.saturating_sub(LATE_MS));

        // Unless the schedule runs all missed dates, the late ones are only counted, in `passed`. For an interval, they
        // are counted by division.
        let (mut next, mut passed) = (record.next_tick(), 0);
        if let (Timing::Every(span), false) = (timing, runs_all_missed) {
            next.at = timing.skip_to(late_before, next.at);
            passed = (next.at.0 - record.next.0) / u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
        }

        // Walk through the remaining due dates. A late date leaves the list only when a later one is added, so the
        // most recent date always stays in it.
        let (mut dates, mut computed) = (VecDeque::<PlannedTick>::new(), 0);
        while next.at <= now && dates.len() < MAX_TICKS && computed < COMPUTED_MAX {
            let Some(after) = timing.after(next, cron) else { break };
            if !runs_all_missed && dates.pop_front_if(|date| date.at < late_before).is_some() {
                passed += 1;
            }
            dates.push_back(std::mem::replace(&mut next, after));
            computed += 1;
        }
        let has_local_times = next.local_time.is_some() && rules.stores_local_times();
        let local_times = dates.iter().chain([&next]).filter(|_| has_local_times).map(|date| date.local_time).collect();
        let dates = dates.iter().map(|date| date.at).collect();
        ((Self { name: name.to_owned(), expected: record.next, passed, dates, next: next.at }, local_times), computed)
    }

    /// Returns true if the dates are in order, and none is in the future.
    fn is_sound(&self, now: UnixTime) -> bool {
        let has_come = |date: &UnixTime| date.0 <= now.0.saturating_add(TOLERANCE_MS);
        self.dates.len() <= MAX_TICKS
            && self.dates.is_sorted_by(|one, other| one < other)
            && self.dates.iter().all(|date| (self.expected..self.next).contains(date) && has_come(date))
    }
}

impl Schedules {
    /// Returns the first date of all schedules that neither are paused nor wait.
    pub(crate) fn next_date(&self) -> Option<UnixTime> {
        self.ticks.get_min().map(|(date, _)| *date)
    }

    /// Lists the earliest due dates of all schedules, as many as fit into one command.
    ///
    /// Schedules that are far behind have their own budget, so they do not delay the schedules that are on time.
    pub(crate) fn due(&self, clock: LeaderClock) -> DueTicks {
        // The index is sorted by date and name. With the empty name, this key divides the late dates from the others.
        let boundary = (UnixTime(clock.now.0.saturating_sub(LATE_MS)), Arc::default());
        let on_time = self.ticks.range(boundary.clone()..).take_while(|(next, _)| *next <= clock.now);
        let listed = self.list(on_time, clock).into_iter().chain(self.list(self.ticks.range(..boundary), clock));
        let (schedules, mut local_times): (Vec<_>, Vec<_>) = listed.unzip();
        local_times.truncate(local_times.iter().rposition(|times| !times.is_empty()).map_or(0, |last| last + 1));
        DueTicks { schedules, local_times }
    }

    /// Lists the due dates of the first of these schedules, until one budget is used up.
    fn list<'a>(
        &'a self,
        ticks: impl Iterator<Item = &'a (UnixTime, Arc<str>)>,
        clock: LeaderClock,
    ) -> Vec<ListedDates> {
        let (mut all, mut dates, mut computed) = (Vec::<ListedDates>::new(), 0, 0);
        // Many schedules have the same cron expression, and after an outage each would compute the same long list. So
        // a list is computed once and then copied. The key of this cache is everything that `DueDates::of` depends on,
        // and the value is the index of the computed list in `all`.
        let mut list_index_by_timing = BTreeMap::new();
        for (_, name) in ticks {
            if dates >= DATES_MAX || computed >= COMPUTED_MAX {
                break;
            }
            let record = &self.records[name];
            let next = record.next_tick();
            let list_index = match &record.schedule.timing {
                Timing::Cron { expression, zone } => *list_index_by_timing
                    .entry((expression, zone, next, record.schedule.missed == Missed::All, record.tally.returned_from))
                    .or_insert(all.len()),
                Timing::Every(_) => all.len(),
            };
            // The index `all.len()` means that there is no list to copy.
            let (listed, newly_computed) = match all.get(list_index) {
                Some((same, times)) => ((DueDates { name: name.to_string(), ..same.clone() }, times.clone()), 0),
                None => DueDates::of(name, record, clock),
            };
            (dates, computed) = (dates + listed.0.dates.len().max(1), computed + newly_computed);
            all.push(listed);
        }
        all
    }

    /// Decides about dates that are due. Returns the number of schedules that could not continue, and try again later.
    pub(crate) fn decide(
        &mut self,
        all: &[DueDates],
        local_times: &[Vec<Option<LocalTime>>],
        calendar: &Calendar,
        submitter: &mut TickSubmitter<'_, '_>,
    ) -> u64 {
        let Some(now) = calendar.date_of(submitter.step.time) else { return 0 };
        let mut stuck = 0;
        for (index, due) in all.iter().enumerate() {
            let Some(mut record) = self.record(&due.name).ok().filter(|record| record.expects(due, now)) else {
                continue;
            };
            record.decide(due, now, calendar, submitter);
            if record.next != due.expected {
                let mut times = due.dates.iter().chain([&due.next]).zip(local_times.get(index).into_iter().flatten());
                record.local_time = times.find(|(date, _)| **date == record.next).and_then(|(_, time)| *time);
            }
            stuck += u64::from(matches!(record.tally.hold, Some(TickBlocker::Until(_))));
            self.insert(due.name.as_str().into(), record);
        }
        stuck
    }

    /// Refuses an operation whose first date was computed with a clock that is far behind the leader's. Otherwise, all
    /// dates between that date and the present would count as missed.
    pub(crate) fn check_clock(operation: &ScheduleOperation, now: Option<UnixTime>) -> Result<(), Refused> {
        let (ScheduleOperation::Define { next, .. }
        | ScheduleOperation::Replace { next, .. }
        | ScheduleOperation::Set { next, .. }
        | ScheduleOperation::IfEdition { order: ScheduleOrder::Resume(PlannedTick { at: next, .. }), .. }
        | ScheduleOperation::Resume { next, .. }
        | ScheduleOperation::ResumeLocal { next, .. }) = operation
        else {
            return Ok(());
        };
        match now.map(|now| now.0.saturating_sub(next.0)).filter(|behind_ms| *behind_ms > AHEAD_MS) {
            Some(behind_ms) => Err(Refused::Invalid(format!(
                "the clock of this machine is at least {} h behind that of the master; correct the wrong one",
                behind_ms / 3_600_000
            ))),
            None => Ok(()),
        }
    }

    /// Returns the first time at which a schedule tries again.
    pub(crate) fn next_retry(&self) -> Option<ClusterTime> {
        match self.holds.get_min()? {
            (TickBlocker::Until(time), _) => Some(*time),
            (TickBlocker::Behind(_), _) => None,
        }
    }

    /// Unblocks one schedule whose time to try again has come. Returns false if there is none.
    pub(crate) fn retry_one(&mut self, now: ClusterTime) -> bool {
        self.next_retry().filter(|time| *time <= now).is_some_and(|time| self.release(TickBlocker::Until(time)))
    }

    /// Unblocks the schedule that waits for the end of this task, if there is one.
    pub(crate) fn on_end(&mut self, task: TaskId) {
        while self.release(TickBlocker::Behind(task)) {}
    }

    /// Unblocks one schedule that waits for this event. Returns false if there is none.
    fn release(&mut self, hold: TickBlocker) -> bool {
        let first = self.holds.get_next(&(hold, Arc::default())).filter(|(found, _)| *found == hold).cloned();
        first.is_some_and(|(_, name)| self.change(&name, |record| record.tally.hold = None).is_ok())
    }
}

impl ScheduleRecord {
    /// Returns true if the proposal fits the schedule's current state, and is not outdated. The schedule may have been
    /// paused, blocked or changed since the leader read it. Only a return may move a blocked schedule.
    pub(super) fn expects(&self, due: &DueDates, now: UnixTime) -> bool {
        let is_return = due.next < due.expected;
        !self.is_paused
            && (self.next == due.expected || is_on(Bug::TicksTwice))
            && (self.tally.hold.is_none() || is_return)
            && (due.passed == 0 || self.schedule.missed != Missed::All)
            && due.is_sound(now)
    }

    /// Applies a proposal: submits a task for each due date or skips it, according to the settings `missed` and
    /// `overlap`. If a date must wait, it becomes the next date, and the later dates are left for another proposal.
    fn decide(&mut self, due: &DueDates, now: UnixTime, calendar: &Calendar, submitter: &mut TickSubmitter<'_, '_>) {
        let retry_later = Some(TickBlocker::Until(submitter.step.time + RETRY_AFTER));
        let (has_no_next_date, is_return) = (due.next == due.expected, due.next < due.expected);

        // Move the schedule past all dates of the proposal. A date that must wait moves it back below.
        self.next = due.next;
        self.tally.hold = retry_later.filter(|_| has_no_next_date);
        if is_return {
            self.last_tick = self.last_tick.filter(|last| *last <= now);
            self.tally.returned_from = Some(due.expected);
        }
        // The return is over once the schedule has reached the date from which it moved back.
        self.tally.returned_from.take_if(|date| *date <= due.next);

        // Count the dates that were too late to be listed. Then skip, postpone or submit each listed one.
        self.skip(due.passed, SkipReason::Missed, submitter);
        for &date in &due.dates {
            let is_missed = calendar.is_missed(date);
            let is_late = now.0.saturating_sub(date.0) > LATE_MS;
            // True for the most recent due date. With `Missed::Once`, it runs in place of all the missed ones.
            let is_latest_due = due.dates.last() == Some(&date) && due.next > now;
            // The unfinished task of an earlier date, if this date's task must not run beside it.
            let earlier_task = self.running(submitter.tasks).filter(|_| self.schedule.overlap != Overlap::Parallel);
            let is_in_doubt = self.check_in_doubt(date, now, submitter.step.time);

            match self.schedule.missed {
                // Only the most recent of the missed or late dates runs.
                Missed::Once if (is_missed || is_late) && !is_latest_due => self.skip(1, SkipReason::Missed, submitter),
                // A late date never runs. A missed one runs only if it is the most recent date and is not late.
                Missed::Skip if (is_missed && !is_latest_due) || is_late => self.skip(1, SkipReason::Missed, submitter),
                // Missed dates run one after the other, so this one waits for the end of the earlier task.
                Missed::All if is_missed && earlier_task.is_some() && !is_on(Bug::SkipsMissedDates) => {
                    (self.next, self.tally.hold) = (date, earlier_task.map(TickBlocker::Behind));
                    return;
                }
                // This date's task would be held for an operator, and many tasks of its type are held already.
                Missed::All if is_in_doubt && self.has_many_held(submitter) => {
                    (self.next, self.tally.hold) = (date, retry_later);
                    return;
                }
                _ if submitter.pauses.is_draining(&self.schedule.task.spec.kind) => {
                    self.skip(1, SkipReason::Draining, submitter);
                }
                _ => match self.submit(&due.name, date, self.schedule.overlap, submitter) {
                    // The date has a task. `fresh` is true if this call has created it, and the mark holds it for an
                    // operator.
                    Ok(Some(new)) if new.fresh && is_in_doubt => {
                        submitter.tasks.mark_in_doubt(new.task, InDoubtMark::Start);
                    }
                    Ok(Some(_)) => {}
                    // An earlier task has not ended, and the setting `overlap` allows no further one.
                    Ok(None) => self.skip(1, SkipReason::Overlap, submitter),
                    // The task was refused, for example because the cluster is full.
                    Err(_) => {
                        (self.next, self.tally.hold) = (date, retry_later);
                        return;
                    }
                },
            }
            self.last_tick = Some(date);
        }

        // If runs may overlap, a long outage is made up for in batches: the next batch waits for the last task of this
        // one.
        if due.dates.len() == MAX_TICKS && self.schedule.missed == Missed::All && calendar.is_missed(due.next) {
            self.tally.hold = self.running(submitter.tasks).map(TickBlocker::Behind);
        }
    }

    /// Counts a number of dates as skipped, and notes the reason as the schedule's last skip.
    fn skip(&mut self, dates: u64, reason: SkipReason, submitter: &TickSubmitter<'_, '_>) {
        if dates == 0 || is_on(Bug::DropsDatesSilently) {
            return;
        }
        // `inherited` is set after a restore or a recovery. The original cluster may then have run the missed dates.
        let is_in_doubt = reason == SkipReason::Missed && self.inherited.is_some();
        self.note_skip(if is_in_doubt { SkipReason::InDoubt } else { reason }, submitter);
        let count = match reason {
            SkipReason::Overlap => &mut self.tally.skips.overlap,
            SkipReason::Missed | SkipReason::InDoubt => &mut self.tally.skips.missed,
            SkipReason::Draining => &mut self.tally.skips.draining,
        };
        *count = count.saturating_add(dates);
        self.skipped = self.skipped.saturating_add(dates);
    }
}

/// The budget of dates for one list. Once it is reached, no further schedule is added, because a longer command would
/// delay heartbeats (F28).
const DATES_MAX: usize = 256;

/// The maximum number of dates that are computed for one schedule. It is also the budget of computed dates for one
/// list.
const COMPUTED_MAX: usize = 2_000;

/// The time after which a schedule that could not continue tries again.
const RETRY_AFTER: Duration = Duration::from_secs(10);
