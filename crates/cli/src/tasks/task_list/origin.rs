//! The origin of a task: its job, its schedule or its parent.

use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::{jobs, schedules};
use tenure_api::types::TasksQuery;

use crate::tasks::options::headings;
use crate::tasks::task_name::TaskName;

/// Conditions for the origin of tasks.
#[derive(Debug, Default, clap::Args)]
pub struct OriginArgs {
    /// Only tasks of this job
    #[arg(long, value_name = "NAME", help_heading = headings::FILTERS)]
    pub(crate) job: Option<String>,
    /// Only runs of this schedule
    #[arg(long, value_name = "NAME", help_heading = headings::FILTERS)]
    pub(crate) schedule: Option<String>,
    /// Only the children that the steps of this task have submitted
    #[arg(long, value_name = "TASK", help_heading = headings::FILTERS)]
    pub(crate) parent: Option<TaskName>,
}

/// Fails if the job or the schedule of a query does not exist.
///
/// Call it only if the query has found nothing, because the runs of a removed schedule can still be listed.
pub(crate) async fn check(query: &TasksQuery, cluster: &Cluster) -> Result<(), Diagnostic> {
    if let Some(name) = query.job.as_deref() {
        cluster.fetch(jobs::GET.at(name)).await?;
    }
    if let Some(name) = query.schedule.as_deref() {
        cluster.fetch(schedules::GET.at(name)).await?;
    }
    Ok(())
}

/// Returns the text of the column FROM. `member` is the name of the task's job, and its number there. If its `line` has
/// another number, that is shown instead, because reports and the verbs of `tenure job` count lines.
pub(crate) fn text(
    parent: Option<&str>,
    member: Option<(&str, u64)>,
    line: Option<u64>,
    schedule: Option<&str>,
) -> Option<String> {
    match (parent, member) {
        (Some(parent), _) => Some(format!("child of {parent}")),
        (None, Some((job, number))) => Some(match line {
            Some(line) if line > number => format!("job {job} line {line}"),
            _ => format!("job {job}#{number}"),
        }),
        (None, None) => schedule.map(|name| format!("schedule {name}")),
    }
}
