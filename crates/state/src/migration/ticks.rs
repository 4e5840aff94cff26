//! The ticks of schedules in cluster version 3, which a node proposed as a client.

use crate::mutants::{Bug, is_on};
use crate::tasks::features::schedules::{Schedules, TickSubmitter};
use crate::types::{Revision, UnixTime};
use crate::{MAX_TICKS, Overlap, Refused, Submitted};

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
}
