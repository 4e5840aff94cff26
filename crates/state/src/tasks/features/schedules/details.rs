//! Answers queries about schedules: one schedule by its name, or a page of them.

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{LocalTime, RunSummary, ScheduleDefinition, ScheduleRecord, Schedules, Skips};
use crate::Refused;
use crate::bounds::{MAX_KEY, MAX_KIND, check_size, fitting_page, page_len};
use crate::numbered::numbered;
use crate::types::{TaskId, UnixTime};

numbered! {
    /// One schedule in the answer to [`Query::ScheduleDetails`](crate::Query::ScheduleDetails).
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct ScheduleDetails {
        /// The name.
        pub name: String,
        /// The schedule.
        pub schedule: ScheduleDefinition,
        /// Its next tick.
        pub next: UnixTime,
    } and {
        /// True if it submits no tasks until it is resumed.
        1 => pub is_paused: bool,
        /// The last tick that was due.
        2 => pub last_tick: Option<UnixTime>,
        /// The last task that it submitted. Its record may have expired.
        3 => pub last_task: Option<TaskId>,
        /// The number of ticks that submitted no task.
        4 => pub skipped: u64,
        /// The numbers of skipped ticks by reason, if any tick was skipped.
        5 => pub skips: Option<Skips>,
        /// Its finished runs.
        6 => pub runs: RunSummary,
        /// The hash of its definition, which a caller sends back to replace exactly this definition. It is `None` for a
        /// reader that does not get the whole definition.
        7 => pub edition: Option<u64>,
        /// The local time of its next tick.
        8, V12 => pub local_time: Option<LocalTime>,
    }
}

/// The schedules that a query asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ScheduleRange {
    /// The one with this name.
    Named(String),
    /// A page in the order of the names. It is shorter than `limit` if the tasks are large, and empty only at the end.
    Page {
        /// Only names that begin with this.
        prefix: String,
        /// Only names after this one.
        after: Option<String>,
        /// The greatest number of schedules in the answer.
        limit: u32,
    },
}

impl ScheduleRange {
    /// Returns a page of all schedules.
    #[must_use]
    pub fn page(after: Option<String>, limit: u32) -> Self {
        Self::Page { prefix: String::new(), after, limit }
    }

    pub(crate) fn check(&self) -> Result<(), Refused> {
        match self {
            Self::Named(name) => check_size(name.len(), MAX_KIND),
            Self::Page { prefix, after, .. } => {
                check_size(prefix.len(), MAX_KEY).and(check_size(after.as_ref().map_or(0, String::len), MAX_KIND))
            }
        }
    }
}

impl Schedules {
    pub(crate) fn details(&self, range: &ScheduleRange) -> Vec<ScheduleDetails> {
        match range {
            ScheduleRange::Named(name) => Vec::from_iter(self.records.get(&**name).map(|record| record.details(name))),
            ScheduleRange::Page { prefix, after, limit } => {
                // A name that sorts before the prefix would start the list too early, so it is ignored.
                let after = after.as_deref().filter(|after| *after >= prefix.as_str());
                let begin = after.map_or(Bound::Included(prefix.as_str()), Bound::Excluded);
                let records = self.records.range::<_, str>((begin, Bound::Unbounded));
                let records = records.take_while(|(name, _)| name.starts_with(prefix)).take(page_len(*limit));
                let page = fitting_page(records, |(name, record)| record.weight(name) as usize);
                page.map(|(name, record)| record.details(name)).collect()
            }
        }
    }
}

impl ScheduleRecord {
    fn details(&self, name: &str) -> ScheduleDetails {
        let Self { mut schedule, next, is_paused, last_tick, last_task, skipped, tally, runs, .. } = self.clone();
        // Old records have the tenant and the trace as labels. `lifted` moves them to the options.
        schedule.task = schedule.task.lifted();
        let (skips, required_fields) =
            ((skipped > 0).then_some(tally.skips), ScheduleDetails::new(name.to_owned(), schedule, next));
        ScheduleDetails {
            is_paused,
            last_tick,
            last_task,
            skipped,
            skips,
            runs,
            edition: Some(self.schedule.edition()),
            local_time: self.local_time,
            ..required_fields
        }
    }
}
