//! Schedules after a restore or a recovery. The lost cluster may already have run the missed ticks (scheduled times)
//! that the new cluster, its *successor*, runs late.
//!
//! Suppose that a daily at-most-once schedule is restored on Thursday from Monday's backup. The lost cluster may have
//! run it on Tuesday and Wednesday. So each tick before the start of the successor submits a task that is held for an
//! operator. That start is stored in cluster time, so it does no harm if a wrong wall clock is corrected later.
//!
//! # Invariants
//!
//! * A schedule counts as inherited until it has handled a tick after the start of the successor.
//! * No tick waits for a held task, or is skipped because of one.

use std::sync::Arc;

use super::{ScheduleRecord, Schedules, TickSubmitter};
use crate::Delivery;
use crate::calendar::TOLERANCE_MS;
use crate::types::{ClusterTime, UnixTime};

impl Schedules {
    /// Returns the names of the schedules whose task runs at most once.
    pub(crate) fn at_most_once(&self) -> impl Iterator<Item = &Arc<str>> {
        self.records.iter().filter(|(_, record)| record.runs_at_most_once()).map(|(name, _)| name)
    }

    /// Records that a successor has taken over a schedule at this time.
    pub(crate) fn inherit(&mut self, name: &str, since: ClusterTime) {
        self.change(name, |record| record.inherited = Some(since)).expect("the caller has listed the schedule");
    }
}

impl ScheduleRecord {
    /// Returns true if the task for the tick `date` must be held. The first tick that the lost cluster cannot have run
    /// ends the inheritance. `now` is the date at the cluster time `time`.
    pub(super) fn check_in_doubt(&mut self, date: UnixTime, now: UnixTime, time: ClusterTime) -> bool {
        let Some(since) = self.inherited else { return false };
        // The wall-clock time at which the successor started.
        let start_ms = now.0.saturating_sub(time.0.saturating_sub(since.0));
        // `returned_from` is set if a clock that is far behind has moved the schedule back (see `returns`). The lost
        // cluster may have run these ticks, too.
        let may_have_run = date.0 <= start_ms.saturating_add(TOLERANCE_MS) || self.tally.returned_from.is_some();
        self.inherited = may_have_run.then_some(since);
        may_have_run && self.runs_at_most_once()
    }

    /// Returns true if so many tasks of its kind are held that further ticks must wait, instead of submitting more.
    pub(super) fn has_many_held(&self, to: &TickSubmitter<'_, '_>) -> bool {
        to.tasks.in_doubt.held_count(&self.schedule.task.spec.kind) >= HELD_MAX
    }

    fn runs_at_most_once(&self) -> bool {
        self.schedule.task.spec.delivery == Delivery::AtMostOnce
    }
}

/// The number of held tasks of a kind at which schedules stop submitting their missed ticks, so that restoring an old
/// backup does not fill the cluster.
const HELD_MAX: u64 = 10_000;
