//! The lines of a job's tasks. Users name lines, but requests name tasks, and a header or an empty line has no task.

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Task, decoded};

use super::handle::JobHandle;
use crate::tasks::map::input::InputItem;
use crate::tasks::task_name::lines::{COUNTING, JobLines, number_of};

/// Returns the line of a task. In a job without lines, its number and its summary stand for it.
pub(super) fn line_of(task: &Task) -> InputItem {
    let text = decoded(task.line_text.as_deref().or(task.summary.as_deref()), task.line_text_encoding.as_ref());
    InputItem { number: number_of(task), text: text.unwrap_or_default(), ..InputItem::default() }
}

/// Returns the number of the first task that does not come before a line. That task may not exist.
pub(super) async fn first_from(job: &JobHandle, line: u64) -> Result<u64, Diagnostic> {
    lines_of(job).first_from(line).await
}

/// Returns the tasks of these lines, with their inputs if `inputs` is set.
pub(super) async fn tasks_of(job: &JobHandle, lines: &[u64], inputs: bool) -> Result<Vec<Task>, Diagnostic> {
    let mut tasks = Vec::new();
    for &line in lines {
        tasks.push(lines_of(job).find(line, inputs).await?.ok_or_else(|| {
            Diagnostic::new(Code::Invalid, format!("the job {} has no task for line {line}", job.name)).hint(COUNTING)
        })?);
    }
    Ok(tasks)
}

fn lines_of(job: &JobHandle) -> JobLines<'_> {
    JobLines { cluster: &job.cluster, name: &job.name, id: job.id }
}
