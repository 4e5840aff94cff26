//! Handles the end of a schedule's run: updates the schedule's summary, which outlasts the records of the runs, and
//! submits the failure hook.
//!
//! A *run* is a task that a schedule has submitted. Suppose that a nightly backup fails. The record of that task is
//! removed sooner or later, but an operator still wants to see when the last backup succeeded and how many have failed
//! since. The *failure hook* is a task, such as an alert, that the schedule submits after each run that has failed or
//! was lost. Jobs have such hooks, too, and the ends of their hook tasks are also noticed here.
//!
//! # Invariants
//!
//! * The command that ends a run also submits its hook. A task ends once, so no fault repeats or loses a hook.
//! * Only the option `schedule` makes a task a run. An idempotency key does not, because a submitter may choose any
//!   key.

use serde::{Deserialize, Serialize};

use super::ScheduleRecord;
use crate::bounds::MAX_PAGE;
use crate::mutants::{Bug, is_on};
use crate::numbered::numbered;
use crate::tasks::views::survey::VISITED_MAX;
use crate::types::{TaskId, UnixTime};
use crate::{ClusterChange, FailureNotice, Options, State, Step, TaskStage};

numbered! {
    /// The summary of the finished runs of a schedule. Cancelled runs do not count.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct RunSummary {} and {
        /// The date at which a run was last done.
        1 => pub last_success: Option<UnixTime>,
        /// The date at which a run last failed or was lost.
        2 => pub last_failure: Option<UnixTime>,
        /// The run that last failed or was lost.
        3 => pub last_failed_task: Option<TaskId>,
        /// The number of failed or lost runs since the last success.
        4 => pub failures_in_a_row: u64,
        /// The last task of the hook.
        5 => pub last_hook: Option<TaskId>,
        /// The last task of the hook that failed or was lost. It is cleared when a later task of the hook is done, or
        /// the hook changes.
        6 => pub failed_hook: Option<TaskId>,
        /// The number of failures for which the hook was not submitted.
        7 => pub skipped_hooks: u64,
        /// The last run for which no suitable worker existed when the schedule's next tick was due.
        8 => pub unserved: Option<TaskId>,
    }
}

/// An overview of the runs of schedules, and of failed hooks. It is the answer to
/// [`Query::ScheduleRuns`](crate::Query::ScheduleRuns).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunSurvey {
    /// At most 1,000 schedules. Those whose last run or hook has failed come first.
    pub schedules: Vec<ScheduleRuns>,
    /// At most 1,000 jobs whose hook has failed, each with that task.
    pub failed_job_hooks: Vec<(String, TaskId)>,
    /// True if a list was truncated, so that a schedule or a job with a failure may be missing.
    pub is_cut: bool,
}

/// A schedule without its task, which may be large.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleRuns {
    /// The name.
    pub name: String,
    /// True if it submits no tasks until it is resumed.
    pub is_paused: bool,
    /// The last tick that was due.
    pub last_tick: Option<UnixTime>,
    /// Its finished runs.
    pub runs: RunSummary,
}

impl State {
    /// Updates schedules and jobs for the tasks that the current command has ended. The command's changes begin at the
    /// index `first`.
    pub(crate) fn follow_runs(&mut self, first: usize, changes: &mut Vec<ClusterChange>) {
        if self.schedules.records.is_empty() && self.tasks.jobs.is_empty() {
            return;
        }
        for index in first..changes.len() {
            if let ClusterChange::Ended { task, .. } = changes[index]
                // The members of jobs are neither runs nor hooks.
                && !self.tasks.jobs.has(task)
            {
                // If a schedule has delayed its next tick until this task ends, that tick may now happen.
                self.schedules.on_end(task);
                self.follow_run(task, changes);
            }
        }
        // A worker has left, so a run that delays its schedule's ticks may have no worker any more. No tick is proposed
        // for such a schedule, so its run is checked here.
        if changes[first..].iter().any(|change| matches!(change, ClusterChange::NodeEnded { .. })) {
            self.review_awaited_runs(changes);
        }
    }

    /// Returns the runs of the schedules, and the failed hooks of the jobs, whose names begin with the prefix.
    pub(crate) fn survey_runs(&self, prefix: &str) -> RunSurvey {
        let mut all = self.schedules.with_prefix(prefix);
        let (failing, others): (Vec<_>, Vec<_>) =
            all.by_ref().take(VISITED_MAX).partition(|(_, record)| record.runs.has_failure());
        let mut jobs = self.tasks.jobs.hooks(prefix);
        let failed =
            jobs.by_ref().take(VISITED_MAX).filter_map(|(name, task)| task.map(|task| (name.to_owned(), task)));
        let failed_job_hooks = failed.take(MAX_PAGE).collect();
        // `by_ref` has left the unvisited elements in both iterators. If there are any, a failure may be missing.
        let is_cut = failing.len() > MAX_PAGE || all.next().is_some() || jobs.next().is_some();
        let schedules = failing.into_iter().chain(others).take(MAX_PAGE).map(|(name, record)| ScheduleRuns {
            name: name.to_owned(),
            is_paused: record.is_paused,
            last_tick: record.last_tick,
            runs: record.runs.clone(),
        });
        RunSurvey { schedules: schedules.collect(), failed_job_hooks, is_cut }
    }

    /// Records the end of a task, if it is a run of a schedule or a hook.
    fn follow_run(&mut self, task: TaskId, changes: &mut Vec<ClusterChange>) {
        let Some(stored) = self.tasks.records.get(&task).filter(|it| it.stage() != TaskStage::Cancelled) else {
            return;
        };
        let (ended, is_dead) = (stored.record(), stored.stage().is_dead());
        let Options { schedule, hook_for, .. } = ended.options.unpack();
        if let Some(job) = hook_for.as_ref().and_then(|notice| notice.job.as_deref()) {
            return self.tasks.jobs.follow_hook(job, task, is_dead);
        }
        let is_hook = hook_for.is_some() && !is_on(Bug::HookStartsHook);
        // A hook names its schedule in the failure notice that it was submitted with, and a run in its own option.
        let Some(name) = hook_for.map_or(schedule, |notice| notice.schedule) else { return };
        // This is a copy of the schedule's record, which is stored again below.
        let Ok(mut record) = self.schedules.record(&name) else { return };
        if is_hook {
            record.runs.failed_hook = (is_dead && record.schedule.on_failure.is_some()).then_some(task);
        } else if is_dead {
            (record.runs.last_failure, record.runs.last_failed_task) = (self.date(), Some(task));
            record.runs.failures_in_a_row = record.runs.failures_in_a_row.saturating_add(1);
            let notice = FailureNotice { schedule: Some(name.clone()), ..self.tasks.notice_of(task) };
            self.start_hook(&mut record, notice, changes);
        } else {
            (record.runs.last_success, record.runs.failures_in_a_row) = (self.date(), 0);
        }
        self.schedules.insert(name.into(), record);
    }

    /// Submits the failure hook of a schedule, if it has one. The hook is skipped if the cluster is far over its quota
    /// and the previous hook has not finished.
    pub(super) fn start_hook(
        &mut self,
        record: &mut ScheduleRecord,
        mut notice: FailureNotice,
        changes: &mut Vec<ClusterChange>,
    ) {
        let Some(hook) = &record.schedule.on_failure else { return };
        // A hook may exceed the quota, up to twice its size (`with_results`). Without any limit, a long queue of small
        // runs could turn into hooks of many times the quota.
        let bytes_max = if is_on(Bug::HookNeedsRoom) { self.quota.0 } else { self.quota.with_results() };
        let last_hook_stage = record.runs.last_hook.and_then(|task| self.tasks.stage(task));
        if self.tasks.bytes() > bytes_max && last_hook_stage.is_some_and(|stage| !stage.is_final()) {
            record.runs.skipped_hooks = record.runs.skipped_hooks.saturating_add(1);
            return;
        }
        // If the schedule was replaced with another task kind since this run, the client that did so may have no access
        // to the run's kind. The hook then gets neither the error nor access to the record.
        if notice
            .task
            .and_then(|run| self.tasks.kind_of(run))
            .is_some_and(|kind| kind != record.schedule.task.spec.kind)
        {
            (notice.error, notice.may_read) = (String::new(), false);
        }
        // `fire` submits the task of the hook, as a part of the current command.
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        record.runs.last_hook = Some(self.tasks.fire(hook, notice, step));
    }
}

impl RunSummary {
    fn has_failure(&self) -> bool {
        self.failures_in_a_row > 0 || self.failed_hook.is_some()
    }
}
