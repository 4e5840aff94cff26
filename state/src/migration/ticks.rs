//! The ticks of schedules in cluster version 3, in which the master's node reads the [`Agenda`] and proposes each tick
//! as a client.
//!
//! The node calls `NextTick::due` with its own clock to build a proposal, and the state applies it in
//! `Schedules::tick`. Suppose that an hourly schedule's next tick is 09:00, and the time is 11:30. The proposal has
//! `expected` 09:00 and `next` 12:00. Its `ticks` depend on the schedule's policy for missed ticks: 09:00, 10:00 and
//! 11:00 with `Missed::All`, only 11:00 with `Missed::Once`, and none with `Missed::Skip`.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::mutants::{Bug, is_on};
use crate::tasks::features::schedules::{AHEAD_MS, LATE_MS, Schedules, TickSubmitter};
use crate::types::{Revision, UnixTime};
use crate::{MAX_TICKS, Missed, Overlap, Refused, ScheduleDefinition, ScheduleOperation, Submitted, Timing};

/// The next tick of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NextTick {
    /// The name of the schedule.
    pub name: String,
    /// The cron expression or the interval of the schedule.
    pub timing: Timing,
    /// The schedule's policy for ticks that were missed.
    pub missed: Missed,
    /// The date of the tick.
    pub next: UnixTime,
}

/// The work for the node that reports the date and proposes ticks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Agenda {
    /// True if a task waits for a date, or has one as its deadline.
    pub has_dates: bool,
    /// The first ticks of the schedules that are not paused, oldest first.
    pub ticks: Vec<NextTick>,
}

impl NextTick {
    /// Returns the proposal for the ticks that are due, if there are any. `cron` has the same meaning as in
    /// [`Timing::after`]. If it finds no next date, there is no proposal, because another node may know the time zone.
    ///
    /// If the clock was more than three hours ahead when the last tick was proposed, the schedule returns to the
    /// present date. Smaller differences between the clocks of nodes repeat no tick.
    #[must_use]
    pub fn due(
        &self,
        now: UnixTime,
        cron: impl Fn(&str, &str, UnixTime) -> Option<UnixTime>,
    ) -> Option<ScheduleOperation> {
        let expected = self.next;
        let proposal = |ticks, next| ScheduleOperation::Tick { name: self.name.clone(), expected, ticks, next };
        let tick_after = |date| self.timing.after(date, &cron);
        if expected > now {
            let three_hours_ahead = UnixTime(now.0.saturating_add(AHEAD_MS));
            // A distant tick is normal for a yearly schedule, for example. The stored tick is wrong only if it skips an
            // earlier tick that is itself more than three hours away.
            let is_ahead = expected > three_hours_ahead && tick_after(three_hours_ahead)? < expected;
            return if is_ahead { Some(proposal(Vec::new(), tick_after(now)?)) } else { None };
        }
        let week_ago = UnixTime(now.0.saturating_sub(WEEK_MS));
        // Collect the due ticks: `expected`, and the ticks of the last week. Only the newest `MAX_TICKS` are kept.
        let mut ticks = VecDeque::from([expected]);
        let mut next = tick_after(self.timing.skip_to(week_ago, expected))?;
        while next <= now {
            if ticks.len() == MAX_TICKS {
                ticks.pop_front();
            }
            ticks.push_back(next);
            next = tick_after(next)?;
        }
        // With `Missed::Skip`, even the newest due tick is dropped if it is too late.
        let last = ticks.back().copied().filter(|last| self.missed != Missed::Skip || now.0 - last.0 <= LATE_MS);
        let ticks = match self.missed {
            Missed::All => ticks.into_iter().filter(|tick| *tick >= week_ago).collect(),
            Missed::Once | Missed::Skip => last.into_iter().collect(),
        };
        Some(proposal(ticks, next))
    }
}

impl Schedules {
    /// Submits the tasks of `ticks`, and moves the schedule's next tick from `expected` to `next`. Refuses a proposal
    /// whose `expected` is outdated, so that no tick runs twice.
    pub(crate) fn tick(
        &mut self,
        name: &str,
        (expected, ticks, mut next): (UnixTime, &[UnixTime], UnixTime),
        submitter: &mut TickSubmitter<'_, '_>,
    ) -> Result<Vec<Submitted>, Refused> {
        let mut record = self.record(name)?;
        // A deliberate bug, which tests switch on to see that it is detected.
        let ticks_twice = is_on(Bug::TicksTwice);
        if record.is_paused || (record.next != expected && !ticks_twice) {
            return Err(Refused::Conflict { current: Revision(0) });
        }
        let is_ordered = ticks.is_sorted_by(|one, other| one < other);
        if !is_ordered || ticks.len() > MAX_TICKS || ticks.iter().any(|tick| !(expected..next).contains(tick)) {
            return Err(Refused::Invalid(format!("the ticks {ticks:?} are not between {expected} and {next}")));
        }
        let mut submitted = Vec::new();
        for (index, &tick) in ticks.iter().enumerate() {
            let overlap = match record.schedule.overlap {
                // The previous run was submitted by this same loop, and has had no time to finish. Skipping would drop
                // every missed tick but the first, so this run is queued behind it.
                Overlap::Skip if !submitted.is_empty() => Overlap::Queue,
                overlap => overlap,
            };
            match record.submit(name, tick, overlap, submitter) {
                Ok(Some(task)) => submitted.push(task),
                // The previous run has not finished, and the schedule skips overlapping runs.
                Ok(None) => record.skipped += 1,
                // The cluster has become full. This tick and those after it remain due.
                Err(_) if index > 0 => {
                    next = tick;
                    break;
                }
                Err(why) => return Err(why),
            }
            record.last_tick = Some(tick);
        }
        record.next = next;
        self.insert(name.into(), record);
        Ok(submitted)
    }

    /// Returns the next tick of each schedule that is not paused, oldest first, and at most `MAX_TICKS` of them.
    pub(crate) fn next_ticks(&self) -> Vec<NextTick> {
        let first = self.ticks.iter().take(MAX_TICKS).filter_map(|(next, name)| {
            let ScheduleDefinition { timing, missed, .. } = &self.records.get(name)?.schedule;
            Some(NextTick { name: name.to_string(), timing: timing.clone(), missed: *missed, next: *next })
        });
        first.collect()
    }
}

/// The age from which a missed tick is not made up for in version 3, in milliseconds.
const WEEK_MS: u64 = 7 * 24 * 3_600_000;
