//! The wall clock in the replicated state. A *date* is a wall-clock time, to the millisecond.
//!
//! Suppose that a task must start at noon. The state cannot read a clock, because all replicas must decide alike. So
//! the leader reports its date in the log entries. `observe_date` enters that date into the `calendar`, which converts
//! cluster time to dates, and passes it to the tasks and the tokens that depend on it.
//!
//! The rest of the file drives the schedules, whose scheduled times (*ticks*) are dates, too. The master asks
//! `due_dates` which ticks are due by its clock, and proposes them in a command. `tick` applies that command. The
//! parameter `cron` is the function that evaluates cron expressions, which this crate cannot do itself.

use std::sync::Arc;

use super::calendar::Now;
use super::tasks::features::schedules::{LeaderClock, TickSubmitter};
use super::{Answer, ClusterChange, DueDates, DueTicks, LocalTime, NextDate, State, Step, TokenHash};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, UnixTime};

impl State {
    /// Returns the date of the last entry, if a leader has reported the date.
    #[must_use]
    pub fn date(&self) -> Option<UnixTime> {
        self.now().date
    }

    /// Answers [`Query::Tokens`](super::Query::Tokens) as of `date`, if that is later than the state's own date. Just
    /// after an outage, the state's date may be so old that an expired token would seem valid, so the caller passes the
    /// date of its own clock.
    #[must_use]
    pub fn tokens_at(&self, with: Option<&TokenHash>, date: UnixTime) -> Answer {
        let now = self.now();
        Answer::Tokens(self.tokens.list(with, Now { date: now.date.max(Some(date)), ..now }))
    }

    /// Returns the first date at which a schedule is due.
    #[must_use]
    pub fn next_date(&self) -> Option<UnixTime> {
        self.schedules.next_date()
    }

    /// Lists the first dates of schedules that are due. The list converts into a [`Command`](super::Command).
    #[must_use]
    pub fn due_dates(&self, now: UnixTime, cron: NextDate) -> DueTicks {
        self.schedules.due(LeaderClock { now, cron, rules: self.rules() })
    }

    /// Checks a limited number of schedules after this name, and lists those whose next tick is too far in the future,
    /// because it was computed while a leader's clock was ahead. Also returns the name to continue with.
    #[must_use]
    pub fn dates_ahead(&self, after: Option<&str>, now: UnixTime, cron: NextDate) -> (Vec<DueDates>, Option<Arc<str>>) {
        self.schedules.ahead(after, LeaderClock { now, cron, rules: self.rules() })
    }

    pub(super) fn now(&self) -> Now {
        self.calendar.now(self.time)
    }

    /// Records the date of the present entry. `previous` is the time of the entry before it.
    pub(super) fn observe_date(&mut self, date: UnixTime, previous: ClusterTime) {
        let is_first = self.calendar.is_empty();
        if is_on(Bug::KeepsWrongDate) && self.date() > Some(date) {
            return;
        }
        // If the date differs from the one that the calendar has expected, the tasks that wait for dates must be told.
        if self.calendar.observe(date, previous, self.time) {
            self.tasks.set_date(date, self.time);
        }
        // Tokens that were created before any leader reported the date get their expiry dates here.
        if is_first {
            let now = self.now();
            self.tokens.set_dates(now);
            self.joins.set_dates(now);
        }
    }

    /// Handles the due ticks of schedules: each one submits its task, is skipped, or waits. Returns the number of
    /// schedules that could not continue.
    pub(super) fn tick(
        &mut self,
        due: &[DueDates],
        local_times: &[Vec<Option<LocalTime>>],
        changes: &mut Vec<ClusterChange>,
    ) -> u64 {
        // A tick may depend on the schedule's last *run*, the task that it has submitted last. So check that run first.
        self.review_due_runs(due, changes);

        // The new tasks must fit into three limits: the free bytes of the cluster's quota (`room`), the part of that
        // quota that tasks may take (`share`), and what all other data leaves of each prefix's quota (`ceilings`).
        let room = self.quota.left(self.bytes());
        let other_data = self.usage_beside(&self.tasks);
        let (share, ceilings) = (self.share_of_tasks(), other_data.ceilings());

        // The schedules decide about each tick, and submit their tasks through `submitter`.
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        let submitter =
            &mut TickSubmitter { tasks: &mut self.tasks, pauses: &self.pauses, room, share, ceilings, step };
        let stuck = self.schedules.decide(due, local_times, &self.calendar, submitter);

        // Check again, because a missed tick may have to wait for a run that was just submitted.
        self.review_due_runs(due, changes);
        stuck
    }
}
