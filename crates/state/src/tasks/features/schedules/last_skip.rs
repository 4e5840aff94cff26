//! The last run that a schedule has skipped. A schedule also counts its skips, but a count cannot tell a schedule that
//! is skipping runs at present from one that did so long ago. The list of the cluster's problems needs that
//! distinction.
//!
//! # Invariants

use std::ops::Bound;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ScheduleRecord, Schedules, TickSubmitter};
use crate::types::{ClusterTime, TaskId};

/// The reason why a date (a scheduled time) of a schedule submitted no task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SkipReason {
    /// The task of an earlier date had not ended.
    Overlap,
    /// The cluster was unavailable or full.
    Missed,
    /// The kind of the task accepted no new tasks.
    Draining,
    /// The date was missed before a restore or a recovery, so the original cluster may have run its at-most-once task.
    InDoubt,
}

/// A schedule that has skipped its last run, or any run within the last hour.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SkippingSchedule {
    /// The name of the schedule.
    pub name: String,
    /// The time since the last skip.
    pub ago: Duration,
    /// The reason for the last skip.
    pub reason: SkipReason,
    /// The last task that the schedule had submitted before.
    pub after: Option<TaskId>,
}

/// The last skip of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastSkip {
    at: ClusterTime,
    reason: SkipReason,
    /// The last task that the schedule had submitted before.
    after: Option<TaskId>,
}

impl ScheduleRecord {
    pub(super) fn note_skip(&mut self, reason: SkipReason, submitter: &TickSubmitter<'_, '_>) {
        if submitter.tasks.rules.records_last_skips() {
            self.last_skip = Some(LastSkip { at: submitter.step.time, reason, after: self.last_task });
        }
    }

    /// Returns the last skip if it is recent or the schedule has not run since. A paused schedule reports none.
    pub(crate) fn skipping(&self, name: &str, now: ClusterTime) -> Option<SkippingSchedule> {
        let LastSkip { at, reason, after } = self.last_skip.filter(|_| !self.is_paused)?;
        let (ago, has_run_since) = (now.since(at), self.last_task != after);
        (ago < RECENT || !has_run_since).then(|| SkippingSchedule { name: name.to_owned(), ago, reason, after })
    }
}

impl Schedules {
    /// Returns the schedules whose names begin with the prefix.
    pub(crate) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a ScheduleRecord)> {
        let later = self.records.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        later.map(|(name, record)| (&**name, &**record)).take_while(move |(name, _)| name.starts_with(prefix))
    }
}

/// The time for which a skip is still reported although the schedule has run again.
const RECENT: Duration = Duration::from_hours(1);
