//! Checks of the date in the log (D16), and of the dates of schedules since version 4 (D11).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::version::Version;
use tenure_protocol::{ClusterTime, UnixTime};
use tenure_state::{
    Answer, ClusterChange, Command, Missed, Operation, Query, ScheduleDetails, ScheduleOperation, ScheduleRange, Skips,
    State, Timing,
};

use crate::checks::check::Verdict;
use crate::checks::hooks::{new_hooks, schedule};
use crate::checks::oracle::Oracle;

/// The dates that leaders have told.
#[derive(Default)]
pub struct Dates {
    /// The last date, with the time of its entry.
    told: Option<(UnixTime, ClusterTime)>,
    /// The dates before this one passed while the cluster was out.
    out_until: UnixTime,
    /// The schedules that have gone back with a clock. A date that comes again may find its task by the idempotency
    /// key.
    returned: BTreeSet<String>,
}

/// All schedules, by name.
pub type Schedules = BTreeMap<String, ScheduleDetails>;

impl Oracle {
    /// Checks that an entry begins with the date, from the floor on.
    pub fn has_date(&self, commands: &[Command]) -> Verdict {
        let has_date = matches!(commands.first(), Some(Command::Date(_)));
        if has_date || self.version() < Version::FLOOR { Ok(()) } else { Err("D16 an entry has no date".into()) }
    }

    /// Checks that the state has the date of the leader, whatever it had before.
    pub fn follow_date(&mut self, command: &Command) -> Verdict {
        let &Command::Date(date) = command else { return Ok(()) };
        let time = self.state.time();
        let has_jumped = |(last, at): (UnixTime, ClusterTime)| date.0 > last.0 + (time.0 - at.0) + OUTAGE_MS;
        if self.dates.told.is_some_and(|(last, _)| date < last) {
            intervals_return(&self.state, date)?;
        }
        let was_out = self.dates.told.replace((date, time)).is_some_and(has_jumped);
        self.dates.out_until = if was_out { date } else { self.dates.out_until.min(date) };
        match self.state.date() {
            Some(known) if known.0.abs_diff(date.0) <= TOLERANCE_MS => Ok(()),
            known => Err(format!("D16 the leader has told {date}, and the state has {known:?}")),
        }
    }

    /// Checks that each date that a command has passed has a task or is counted as skipped, that none comes early, and
    /// that no missed date is skipped by a schedule that makes up for all. `before` has the schedules before the
    /// command.
    pub fn every_date_is_accounted_for(
        &mut self,
        command: &Command,
        before: &Schedules,
        changes: &[ClusterChange],
    ) -> Verdict {
        let Command::Ticks(due) = command else { return Ok(()) };
        let now = self.state.date().ok_or("D16 dates were decided without the date")?;
        let (mut least, mut expected) = (0, 0);
        for (name, view) in schedules(&self.state) {
            let old = &before[&name];
            let (skips, old_skips) = (view.skips.unwrap_or_default(), &old.skips.unwrap_or_default());
            self.ticks.move_on(&name, view.next);
            if view.next < old.next {
                self.dates.returned.insert(name.clone());
            }
            // A schedule that follows a clock back or forth passes no date.
            let has_dates = due.iter().any(|due| due.name == name && !due.dates.is_empty());
            let Timing::Every(span) = view.schedule.timing else { unreachable!("the simulator has only intervals") };
            if !has_dates || view.next < old.next {
                continue;
            }
            let span_ms = span.as_millis() as u64;
            let (passed, last) = ((view.next.0 - old.next.0) / span_ms, UnixTime(view.next.0 - span_ms));
            let skipped = view.skipped - old.skipped;
            if skipped != count(&skips) - count(old_skips)
                || skipped > passed
                || !(view.next.0 - old.next.0).is_multiple_of(span_ms)
            {
                return Err(format!(
                    "D11 {name} went from {} to {} and skipped {skipped}: {skips:?}",
                    old.next, view.next
                ));
            }
            if passed > 0 && (view.is_paused || last.0 > now.0 + TOLERANCE_MS) {
                return Err(format!("D11 {name} passed {last} at {now}, paused: {}", view.is_paused));
            }
            let has_overlapped = last < self.dates.out_until && skips.overlap > old_skips.overlap;
            if view.schedule.missed == Missed::All && (skips.missed > old_skips.missed || has_overlapped) {
                return Err(format!("D11 {name} makes up for all missed dates, and skipped some up to {last}"));
            }
            expected += passed - skipped;
            least += if self.dates.returned.contains(&name) { 0 } else { passed - skipped };
        }
        let tasks = changes.iter().filter(|change| matches!(change, ClusterChange::Submitted(_))).count();
        match (tasks - new_hooks(&self.state, changes).count()) as u64 {
            submitted if (least..=expected).contains(&submitted) => Ok(()),
            submitted => Err(format!("D11 {expected} dates were not skipped, and {submitted} tasks were submitted")),
        }
    }
}

/// Checks that a leader with this date lets no interval wait for much longer than itself.
pub fn intervals_return(state: &State, now: UnixTime) -> Verdict {
    let returns = state.dates_ahead(None, now, |_, _, _| None).0;
    for (name, view) in schedules(state) {
        let Timing::Every(span) = view.schedule.timing else { continue };
        let next = returns.iter().find(|due| due.name == name).map_or(view.next, |due| due.next);
        let latest_ms = now.0 + span.as_millis() as u64 * 3 / 2 + 5_000;
        if !view.is_paused && next.0 > latest_ms {
            return Err(format!("D51 {name} waits until {next} at {now}"));
        }
    }
    Ok(())
}

/// Returns a request that reads a schedule, and adds one to its priority or else to its `keep` time in seconds.
pub fn raise_setting(state: &State, name: String, is_priority: bool, next: UnixTime) -> Option<ScheduleOperation> {
    let read = schedule(state, name)?;
    let (edition, mut schedule) = (read.edition?, Box::new(read.schedule));
    schedule.task.spec.priority += i32::from(is_priority);
    schedule.task.spec.keep += Duration::from_secs(u64::from(!is_priority));
    Some(ScheduleOperation::Replace { name: read.name, edition, schedule, next })
}

/// Checks that an accepted request of [`raise_setting`] has undone no other one.
pub fn no_change_is_lost(command: &Command, answer: &Answer, before: &Schedules, state: &State) -> Verdict {
    let (Command::Client { operation: Operation::Schedule(ScheduleOperation::Replace { name, .. }), .. }, Answer::Ok) =
        (command, answer)
    else {
        return Ok(());
    };
    let raises = |all: &Schedules| {
        let task = &all.get(name)?.schedule.task.spec;
        Some(i64::from(task.priority) + task.keep.as_secs().cast_signed())
    };
    match (raises(before), raises(&schedules(state))) {
        (Some(old), Some(new)) if new == old + 1 => Ok(()),
        (old, new) => Err(format!("D50 one change has moved the settings of {name} from {old:?} to {new:?}")),
    }
}

/// Returns all schedules of a state.
pub fn schedules(state: &State) -> Schedules {
    let all: Vec<ScheduleDetails> = content(state.query(&Query::ScheduleDetails(ScheduleRange::page(None, 1_000))));
    all.into_iter().map(|view| (view.name.clone(), view)).collect()
}

/// Returns the content of a response.
pub fn content<T: TryFrom<Answer, Error: std::fmt::Debug>>(answer: Answer) -> T {
    answer.try_into().expect("the answer fits the query")
}

fn count(skips: &Skips) -> u64 {
    skips.overlap + skips.missed + skips.draining
}

/// The allowed difference between the leader's date and the state's date, in milliseconds.
const TOLERANCE_MS: u64 = 10;

/// The jump of the date that is certainly an outage, in milliseconds.
const OUTAGE_MS: u64 = 2_000;
