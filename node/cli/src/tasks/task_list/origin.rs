//! The origin of a task: its job, its schedule or its parent.

use crate::tasks::task_name::TaskName;

/// Conditions for the origin of tasks.
#[derive(Debug, Default, clap::Args)]
pub struct Origin {
    /// Only tasks of this job
    #[arg(long, value_name = "NAME")]
    pub(crate) job: Option<String>,
    /// Only runs of this schedule
    #[arg(long, value_name = "NAME")]
    pub(crate) schedule: Option<String>,
    /// Only the children of this task's steps
    #[arg(long, value_name = "TASK")]
    pub(crate) parent: Option<TaskName>,
}

/// Returns the text of the column FROM. `member` is the name of the task's job, and its number there.
pub(crate) fn text(parent: Option<&str>, member: Option<(&str, u64)>, schedule: Option<&str>) -> Option<String> {
    match (parent, member) {
        (Some(parent), _) => Some(format!("child of {parent}")),
        (None, Some((job, number))) => Some(format!("job {job}#{number}")),
        (None, None) => schedule.map(|name| format!("schedule {name}")),
    }
}
