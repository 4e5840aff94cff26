//! Reports the runs of schedules that no worker can execute (N7 in `docs/internals/rules.md`).
//!
//! Suppose that the only worker for a nightly task was removed. The run stays pending and never fails, so its failure
//! hook would stay silent. Therefore the hook is submitted if the run still has no worker at the next scheduled time.
//! The run itself continues to wait.
//!
//! # Invariants
//!
//! * The hook reports this at most once for each run.
//! * Only the capabilities of the workers count (their *offers*), not their load. So a run that merely waits for a slot
//!   or a permit is not reported.

use std::sync::Arc;

use super::ticks::TickBlocker;
use super::{DueDates, ScheduleRecord};
use crate::nodes::NodeRun;
use crate::tasks::views::survey::VISITED_MAX;
use crate::types::TaskId;
use crate::version::Version;
use crate::{ClusterChange, FailureNotice, State, TaskStage};

impl State {
    /// Checks the last run of each of these schedules whose next tick is due.
    pub(crate) fn review_due_runs(&mut self, all: &[DueDates], changes: &mut Vec<ClusterChange>) {
        let Some(now) = self.date() else { return };
        for due in all {
            // Either the master's proposal is up to date and contains a tick, or a missed tick waits for the last run
            // to finish (`Behind`).
            let has_due_tick = |record: &Arc<ScheduleRecord>| {
                (record.expects(due, now) && !due.dates.is_empty())
                    || matches!(record.tally.hold, Some(TickBlocker::Behind(_)))
            };
            if self.schedules.records.get(due.name.as_str()).is_some_and(has_due_tick) {
                self.review_run(&due.name, changes);
            }
        }
    }

    /// Checks the runs that block missed ticks, after a worker has left. No tick is proposed for their schedules, so
    /// they would not be checked otherwise.
    pub(super) fn review_awaited_runs(&mut self, changes: &mut Vec<ClusterChange>) {
        let waiting = self.schedules.holds.range((TickBlocker::Behind(TaskId(0)), Arc::default())..);
        for (_, name) in Vec::from_iter(waiting.take(VISITED_MAX).cloned()) {
            self.review_run(&name, changes);
        }
    }

    /// Submits the hook of a schedule if its unfinished run has no worker, and that was not reported yet.
    fn review_run(&mut self, name: &str, changes: &mut Vec<ClusterChange>) {
        let record = &self.schedules.records[name];
        if self.version < Version::V9 || record.schedule.on_failure.is_none() || record.is_paused {
            return;
        }
        let unreported = record.running(&self.tasks).filter(|run| record.runs.unserved != Some(*run));
        let Some(run) = unreported.filter(|run| self.lacks_worker(*run)) else { return };
        let mut record = ScheduleRecord::clone(record);
        record.runs.unserved = Some(run);
        let notice = FailureNotice { schedule: Some(name.into()), has_no_worker: true, ..self.tasks.notice_of(run) };
        self.start_hook(&mut record, notice, changes);
        self.schedules.insert(name.into(), record);
    }

    /// Returns true if a task is pending and no worker could run it. A task that sleeps or whose kind is paused does
    /// not count.
    fn lacks_worker(&self, task: TaskId) -> bool {
        if self.tasks.stage(task) != Some(TaskStage::Pending) || self.tasks.workflows.is_asleep(task) {
            return false;
        }
        let need = self.tasks.records[&task].record().requirements();
        // An external worker offers no slot while it is too busy to poll.
        let takes_tasks = |it: &NodeRun| (it.outside.is_some() || self.has_slots(&it.offer)) && !self.is_drained(it);
        let mut workers = self.nodes.sessions().iter().map(|(_, session)| &session.holder);
        !self.pauses.is_paused(&need.kind) && !workers.any(|it| need.is_met_by(&it.offer) && takes_tasks(it))
    }
}
