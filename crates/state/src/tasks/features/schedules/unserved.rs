//! Reports the runs of schedules that no worker can execute.
//!
//! Suppose that the only worker for a nightly task was removed. The run stays pending and never fails, so its failure
//! hook would stay silent. Therefore the hook is submitted if the run still has no worker at the next scheduled time.
//! The run itself continues to wait.
//!
//! A *run* is a task that a schedule has submitted. `review_run` makes the check, and is called on two occasions: when
//! the master proposes the ticks that are due, and when a worker leaves. The second is for a schedule that makes up for
//! missed ticks one after the other. While it waits for its last run to finish (`TickBlocker::Behind`), no tick is
//! proposed for it.
//!
//! # Invariants
//!
//! * The hook reports this at most once for each run.
//! * Only the capabilities of the workers count (their *offers*), not their load. So a run that merely waits for a slot
//!   or a permit is not reported.

use std::sync::Arc;

use super::ticks::TickBlocker;
use super::{DueDates, ScheduleRecord};
use crate::nodes::WorkerProcess;
use crate::tasks::views::survey::VISITED_MAX;
use crate::types::TaskId;
use crate::{ClusterChange, FailureNotice, State, TaskStage};

impl State {
    /// Checks the last run of each of these schedules whose next tick is due. Each `DueDates` is the master's
    /// proposal of the due ticks of one schedule.
    pub(crate) fn review_due_runs(&mut self, all: &[DueDates], changes: &mut Vec<ClusterChange>) {
        let Some(now) = self.date() else { return };
        for due in all {
            let has_due_tick = |record: &Arc<ScheduleRecord>| {
                // `expects` is false if the proposal is outdated or does not fit the schedule's current state.
                let is_tick_proposed = record.expects(due, now) && !due.dates.is_empty();
                let waits_for_last_run = matches!(record.tally.hold, Some(TickBlocker::Behind(_)));
                is_tick_proposed || waits_for_last_run
            };
            if self.schedules.records.get(due.name.as_str()).is_some_and(has_due_tick) {
                self.review_run(&due.name, changes);
            }
        }
    }

    /// Checks the runs that block missed ticks, after a worker has left. No tick is proposed for their schedules, so
    /// they would not be checked otherwise.
    pub(super) fn review_awaited_runs(&mut self, changes: &mut Vec<ClusterChange>) {
        // `holds` has the blocked schedules as pairs of a blocker and a name. `Behind` is the last kind of blocker in
        // that order, so this range has exactly the schedules that wait for a run.
        let waiting = self.schedules.holds.range((TickBlocker::Behind(TaskId(0)), Arc::default())..);
        for (_, name) in Vec::from_iter(waiting.take(VISITED_MAX).cloned()) {
            self.review_run(&name, changes);
        }
    }

    /// Submits the hook of a schedule if its unfinished run has no worker, and that was not reported yet.
    fn review_run(&mut self, name: &str, changes: &mut Vec<ClusterChange>) {
        let record = &self.schedules.records[name];
        if !self.rules().reports_unserved_runs() || record.schedule.on_failure.is_none() || record.is_paused {
            return;
        }
        // `runs.unserved` is the last run that was reported.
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
        // An external worker (`outside`) counts even without slots, because it offers none while it is too busy to
        // poll. A `WorkerProcess` describes the process that holds a session.
        let takes_tasks =
            |it: &WorkerProcess| (it.outside.is_some() || self.has_slots(&it.offer)) && !self.is_drained(it);
        let mut workers = self.nodes.sessions().iter().map(|(_, session)| &session.holder);
        !self.pauses.is_paused(&need.kind) && !workers.any(|it| need.is_met_by(&it.offer) && takes_tasks(it))
    }
}
