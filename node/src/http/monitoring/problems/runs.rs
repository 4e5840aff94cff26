//! The check for schedules whose last run or hook has failed, and for jobs and tasks whose hook has failed.

use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_protocol::TaskId;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::schedules;
use tenure_state::{FailedHooks, Query, ScheduleRuns};

use super::report::{ProblemReport, warning};

/// The name of this check.
pub(super) const NAME: &str = "runs of schedules";

pub(super) async fn failures(client: &Client, report: &ProblemReport) -> Result<(), Error> {
    let survey = schedules::runs(client).await?;
    // The state's summary of the runs has a size limit, and has left some out.
    if survey.is_cut {
        report.unchecked(NAME, "there are too many to look at all");
    }
    for schedule in survey.schedules.iter().filter(|schedule| !schedule.is_paused) {
        let hook = schedule.runs.failed_hook.map(|task| failed_hook("schedule", &schedule.name, task));
        failed_run(schedule).into_iter().chain(hook).for_each(|problem| report.add(problem));
    }
    survey.failed_job_hooks.iter().for_each(|(name, task)| report.add(failed_hook("job", name, *task)));
    let of_tasks = client.read_as::<Vec<FailedHooks>>(Query::FailedHooks { prefix: String::new() }).await?;
    of_tasks.iter().for_each(|hooks| report.add(failed_hooks(hooks)));
    Ok(())
}

fn failed_run(ScheduleRuns { name, runs, .. }: &ScheduleRuns) -> Option<ClusterProblem> {
    let task = runs.last_failed_task.filter(|_| runs.failures_in_a_row > 0)?;
    let count = counted(runs.failures_in_a_row, "failed run");
    let message = format!("the schedule `{}` has {count}, and no success since", name.escape_debug());
    let hint = format!("`tenure task get {task}` shows why; try again with `tenure schedule run NAME`");
    Some(ClusterProblem { task: Some(task.to_string()), ..warning(ProblemCode::FailingSchedule, name, message, hint) })
}

fn failed_hook(owner: &str, name: &str, task: TaskId) -> ClusterProblem {
    let message = format!("the hook of the {owner} `{}` has failed", name.escape_debug());
    let hint = format!("`tenure task get {task}` shows why; replay that task, or change the hook");
    ClusterProblem { task: Some(task.to_string()), ..warning(ProblemCode::FailedHook, name, message, hint) }
}

fn failed_hooks(FailedHooks { kind, tasks, example, .. }: &FailedHooks) -> ClusterProblem {
    let message = format!("the kind `{}` has {}", kind.escape_debug(), counted(*tasks, "failed hook"));
    let hint = format!("`tenure task get {example}` shows why; replay or drop these tasks");
    ClusterProblem { task: Some(example.to_string()), ..warning(ProblemCode::FailedHook, kind, message, hint) }
}
