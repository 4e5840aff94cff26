//! The check for schedules whose last run or hook has failed.

use api::text::counted;
use api::types::{ClusterProblem, ProblemCode};
use protocol::state::ScheduleRuns;
use sdk::client::Client;
use sdk::error::Error;
use sdk::tasks::schedules;

use super::report::{Report, warning};

/// The name of this check.
pub(super) const NAME: &str = "runs of schedules";

pub(super) async fn failures(client: &Client, report: &Report) -> Result<(), Error> {
    let survey = schedules::runs(client).await?;
    if survey.is_cut {
        report.unchecked(NAME, "there are too many to look at all");
    }
    for schedule in survey.schedules.iter().filter(|schedule| !schedule.is_paused) {
        failed_run(schedule).into_iter().chain(failed_hook(schedule)).for_each(|problem| report.add(problem));
    }
    Ok(())
}

fn failed_run(ScheduleRuns { name, runs, .. }: &ScheduleRuns) -> Option<ClusterProblem> {
    let task = runs.last_failed_task.filter(|_| runs.failures_in_a_row > 0)?;
    let count = counted(runs.failures_in_a_row, "failed run");
    let message = format!("the schedule `{}` has {count}, and no success since", name.escape_debug());
    let hint = format!("`tenure task get {task}` shows why; try again with `tenure schedule run NAME`");
    Some(ClusterProblem { task: Some(task.to_string()), ..warning(ProblemCode::FailingSchedule, name, message, hint) })
}

fn failed_hook(ScheduleRuns { name, runs, .. }: &ScheduleRuns) -> Option<ClusterProblem> {
    let task = runs.failed_hook?;
    let message = format!("the hook of the schedule `{}` has failed", name.escape_debug());
    let hint = format!("`tenure task get {task}` shows why; replay that task, or change the hook");
    Some(ClusterProblem { task: Some(task.to_string()), ..warning(ProblemCode::FailedHook, name, message, hint) })
}
