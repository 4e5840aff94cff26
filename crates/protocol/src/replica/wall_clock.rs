//! The leader's work with its wall clock: it puts the time into each entry, and lists the ticks that are due.
//!
//! The replicated state cannot read a clock, so the leader begins each entry with the present *date*. A date is any
//! wall-clock time, to the millisecond, and the present one is the median of the voters' clocks (`voters::clocks`). The
//! *dates of a schedule* are the wall-clock times of its ticks. When a schedule is due, for example at midnight, the
//! leader proposes a list of the due times, and applying that list submits the tasks.
//!
//! Suppose that most clocks were a year ahead. The next date of a daily schedule then lies a year in the future,
//! and the schedule would not run after the clock is corrected. So the leader also *reviews* the schedules once per
//! second, a limited number at a time, and proposes to move such dates back.
//!
//! `Nanos` values, such as `now`, are readings of the node's monotonic clock, and are not dates. `self.mastering` is
//! set while this node is the master.
//!
//! # Invariants
//!
//! * The state makes every decision. A list of dates that is old or comes twice changes nothing.
//! * One list is in flight at a time, so schedules do not crowd out other commands.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use super::Replica;
use crate::mutants::{Bug, is_on};
use crate::types::{Epoch, Nanos, UnixTime};
use tenure_state::{Answer, Command, DueTicks, NextDate, TokenHash};

/// The progress of a node's work for schedules.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct WallClock {
    cron: CronFunction,
    /// The epoch of the last applied entry with a date.
    last_dated_epoch: Epoch,
    /// No list is proposed before this time, because one is in flight.
    busy_until: Nanos,
    /// The time of the next review.
    review_at: Nanos,
    /// The name of the last schedule that the previous review has checked. The next review continues after it.
    last_reviewed: Option<Arc<str>>,
    /// The time at which the next date is due.
    wake_at: Nanos,
}

/// The function that evaluates cron expressions. It is not state, so all values compare as equal.
#[derive(Clone, Copy, Debug)]
struct CronFunction(NextDate);

impl WallClock {
    /// Returns the time at which there are dates to list.
    pub(super) fn next_deadline(&self) -> Nanos {
        self.wake_at
    }
}

impl Default for WallClock {
    fn default() -> Self {
        Self {
            cron: CronFunction(|_, _, _| None),
            last_dated_epoch: Epoch(0),
            busy_until: Nanos(0),
            review_at: Nanos(0),
            last_reviewed: None,
            wake_at: Nanos::NEVER,
        }
    }
}

impl Replica {
    /// Sets the function that computes the dates of cron expressions. Without it, only intervals have dates.
    #[must_use]
    pub fn with_cron(mut self, cron: NextDate) -> Self {
        self.wall_clock.cron = CronFunction(cron);
        self
    }

    /// Returns the date for the next entry, unless that entry is the rise to the floor.
    pub(super) fn entry_date(&self) -> Option<UnixTime> {
        self.clocks.date(self.now).filter(|_| !self.is_below_floor())
    }

    /// Returns the command with which the next entry begins.
    pub(super) fn date_command(&self) -> Option<Command> {
        self.entry_date().filter(|_| !is_on(Bug::TellsNoDate)).map(Command::Date)
    }

    /// Proposes the dates of schedules that are due, if this node is the master.
    pub(super) fn propose_ticks(&mut self, now: Nanos) {
        self.wall_clock.wake_at = Nanos::NEVER;
        let Some(date) = self.mastering.and_then(|_| self.entry_date()) else { return };
        let (CronFunction(cron), clock) = (self.wall_clock.cron, &mut self.wall_clock);

        // Unless a list is in flight, propose one with the due dates and the corrections of a review.
        if now >= clock.busy_until {
            let mut due = DueTicks::default();
            if self.state.next_date().is_some_and(|next| next <= date) {
                due = self.state.due_dates(date, cron);
            }
            if now >= clock.review_at {
                // `ahead` has the proposals that move schedules back, and `last` is the last schedule that was checked.
                let (ahead, last) = self.state.dates_ahead(clock.last_reviewed.as_deref(), date, cron);
                // A wrong clock affects all schedules. So if this review has found any, the next one follows
                // immediately.
                clock.review_at = if ahead.is_empty() { now + REVIEW_EVERY } else { now };
                clock.last_reviewed = last;
                due.schedules.extend(ahead);
            }
            if !due.schedules.is_empty() {
                clock.busy_until = now + self.profile.election_timeout;
                // If the batch is full, the dates are listed again after that time.
                let _ = self.batch.push(due.into(), None);
            }
        }

        // Wake up when the earliest date of any schedule is due.
        if let Some(next) = self.state.next_date() {
            // Heartbeats wake a leader more often anyway, so this limit only prevents an overflow.
            let wait = Duration::from_millis(next.0.saturating_sub(date.0)).min(REVIEW_EVERY);
            clock.wake_at = (now + wait).max(clock.busy_until);
        }
    }

    /// Notes that a command was applied, from an entry of this epoch. After a list of dates, the next one may be
    /// proposed.
    pub(super) fn note_dates(&mut self, epoch: Epoch, command: &Command, answer: &Answer) {
        match (command, answer) {
            (Command::Date(_), _) => self.wall_clock.last_dated_epoch = epoch,
            (Command::Ticks(_) | Command::LocalTicks(_), &Answer::Count(stuck_count)) => {
                self.wall_clock.busy_until = Nanos(0);
                if stuck_count > 0 && self.mastering.is_some() {
                    let why = "the cluster is full, or this node cannot compute their next scheduled time";
                    self.warn(format!("{stuck_count} schedules submit no task and try again later: {why}"));
                }
            }
            _ => {}
        }
    }

    /// Answers a query for the tokens of HTTP clients. It is in this file because tokens expire at a date.
    ///
    /// Until the present leader has logged a date, the state's date may be from before an outage, so an expired token
    /// would still seem valid. In that case, a token also counts as expired if the voters' clocks say so.
    pub(super) fn tokens(&self, with: Option<&TokenHash>) -> Answer {
        let is_current = self.wall_clock.last_dated_epoch == self.consensus.epoch() && self.is_master_fresh(self.now);
        // The state uses the later of its own date and this one, so the default of zero has no effect.
        self.state.tokens_at(with, self.clocks.date(self.now).filter(|_| !is_current).unwrap_or_default())
    }
}

impl PartialEq for CronFunction {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CronFunction {}

impl Hash for CronFunction {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The time between two reviews of schedules with a wrong date.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
