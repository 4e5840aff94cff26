//! The encoding of schedules in cluster versions 3 to 7, and its conversions.
//!
//! The old type is the public [`Schedule`]. It has no field for the options of a task, so the tenant and the trace are
//! stored as labels. These are the conversions:
//!
//! | from | to | conversion | used for |
//! |---|---|---|---|
//! | old | new | `verbatim` leaves the labels as they are | old records, whose hashes must not change |
//! | old | new | `From<Schedule>` moves these labels to the options | schedules that applications define |
//! | new | old | `old_form` returns `None` if anything would be lost | hashes and snapshots |
//!
//! In a snapshot, a schedule in the old form has up to three records: the schedule, its *tally* (the counts of its
//! skipped ticks, and what it waits for), and its *last skip* (the latest tick that submitted no task).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::digest::{Tag, fingerprint};
use crate::image::Item;
use crate::numbered::Numbered as _;
use crate::tasks::features::schedules::{LastSkip, ScheduleRecord, Schedules, Tally};
use crate::types::{TaskId, UnixTime};
use crate::{Schedule, ScheduleDefinition, TaskDefinition};

/// The first record of a schedule in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ScheduleRecord")]
pub(crate) struct OldScheduleRecord {
    schedule: Schedule,
    next: UnixTime,
    is_paused: bool,
    last_tick: Option<UnixTime>,
    last_task: Option<TaskId>,
    skipped: u64,
}

impl ScheduleDefinition {
    /// Converts the schedule of an old command or record, whose labels must stay as they are.
    pub fn verbatim(schedule: &Schedule) -> Self {
        let Schedule { timing, task, overlap, missed, limits } = schedule.clone();
        let mut task = TaskDefinition::verbatim(task);
        task.plan.limits = limits;
        Self { overlap, missed, ..Self::new(timing, task) }
    }

    /// Returns the schedule as the old type, or `None` if that would lose information.
    fn old_form(&self) -> Option<Schedule> {
        let Self { timing, task: TaskDefinition { spec, plan, .. }, overlap, missed, .. } = self.clone();
        Some(Schedule { timing, task: spec, overlap, missed, limits: plan.limits })
            .filter(|old| Self::verbatim(old) == *self)
    }
}

impl From<Schedule> for ScheduleDefinition {
    fn from(schedule: Schedule) -> Self {
        let definition = Self::verbatim(&schedule);
        Self { task: definition.task.lifted(), ..definition }
    }
}

impl From<OldScheduleRecord> for ScheduleRecord {
    fn from(OldScheduleRecord { schedule, next, is_paused, last_tick, last_task, skipped }: OldScheduleRecord) -> Self {
        Self { is_paused, last_tick, last_task, skipped, ..Self::new(ScheduleDefinition::verbatim(&schedule), next) }
    }
}

impl ScheduleRecord {
    /// Returns the hash of the record. If the record fits the old form, the hash is the one that old releases compute.
    pub(crate) fn digest(&self, name: &str) -> u64 {
        let Some(old) = self.old_form() else { return fingerprint(Tag::ScheduleRecord, &(name, self)) };
        let tally = self.old_tally().map_or(0, |tally| fingerprint(Tag::Tally, &(name, tally)));
        let last_skip = self.last_skip.map_or(0, |skip| fingerprint(Tag::LastSkip, &(name, skip)));
        fingerprint(Tag::Schedule, &(name, old)).wrapping_add(tally).wrapping_add(last_skip)
    }

    /// Returns the schedule as records of a snapshot, in the old form if possible.
    pub(crate) fn into_items(self: Arc<Self>, name: Arc<str>) -> Vec<Item> {
        let Some(old) = self.old_form() else { return vec![Item::ScheduleRecord(name, self)] };
        let tally = self.old_tally().map(|tally| Item::Tally(name.clone(), tally));
        let last_skip = self.last_skip.map(|skip| Item::LastSkip(name.clone(), skip));
        [Item::Schedule(name, Box::new(old))].into_iter().chain(tally).chain(last_skip).collect()
    }

    fn old_form(&self) -> Option<OldScheduleRecord> {
        let Self { next, is_paused, last_tick, last_task, skipped, .. } = *self;
        let has_only_old_fields = |_: &Schedule| self.fields().iter().all(|(number, _)| number <= LAST_OLD_FIELD);
        let schedule = self.schedule.old_form().filter(has_only_old_fields)?;
        Some(OldScheduleRecord { schedule, next, is_paused, last_tick, last_task, skipped })
    }

    fn old_tally(&self) -> Option<Tally> {
        (self.tally != Tally::default()).then_some(self.tally)
    }
}

impl Schedules {
    /// Adds a last skip from a snapshot image. Returns false if it is a duplicate or has no schedule.
    pub(crate) fn restore_last_skip(&mut self, name: &str, skip: LastSkip) -> bool {
        let is_new = self.records.get(name).is_some_and(|record| record.last_skip.is_none());
        is_new && self.change(name, |record| record.last_skip = Some(skip)).is_ok()
    }

    /// Adds the tally of a schedule from a snapshot image. Returns false if it is a duplicate or has no schedule.
    pub(crate) fn restore_tally(&mut self, name: &str, tally: Tally) -> bool {
        let is_new = self.records.get(name).is_some_and(|record| record.tally == Tally::default());
        is_new && self.change(name, |record| record.tally = tally).is_ok()
    }
}

/// The number of the last field of a [`ScheduleRecord`] that the old form can hold.
const LAST_OLD_FIELD: u16 = 6;
