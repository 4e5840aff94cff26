//! Finds the task whose log a user means: by its name, or through its job or schedule.
//!
//! A *member* of a job is one of its tasks. Members are numbered from 1. A member's number can be lower than the number
//! of its input line, because empty lines and headers have no task.

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::jobs::{self, JobTasksQuery};
use tenure_api::tasks::schedules;
use tenure_api::text::counted;
use tenure_api::types::Task;
use tenure_protocol::TaskId;

use crate::shell::output::Output;
use crate::tasks::task_name::lines::{COUNTING, JobLines, number_of, one_from};
use crate::tasks::task_name::{TaskName, parse_response_id};

/// The owner of a log.
#[derive(Debug)]
pub(crate) enum LogSubject {
    Task(TaskName),
    /// The member of a job with this number. Without one, it is the member that most likely needs attention.
    Job(String, Option<u64>),
    /// The member of a job for this line of its input.
    Line(String, u64),
    /// The last run of a schedule.
    Schedule(String),
}

impl LogSubject {
    /// Returns the task whose log is to be shown. Prints a note if this function has chosen the member, or if the
    /// member's number differs from its line.
    pub(super) async fn task(&self, cluster: &Cluster, output: &Output) -> Result<TaskId, Diagnostic> {
        let id = match self {
            Self::Task(name) => return name.id(cluster).await,
            Self::Job(job, Some(number)) => note_line(member(job, *number, cluster).await?, output),
            Self::Line(job, line) => note_line(member_for_line(job, *line, cluster).await?, output),
            Self::Job(job, None) => {
                let (id, which) = notable_member(job, cluster).await?;
                output.note(format!("{id} is the {which} task of the job `{job}`"));
                id
            }
            Self::Schedule(name) => {
                let last = cluster.fetch(schedules::GET.at(name)).await?.last_task;
                last.ok_or_else(|| Diagnostic::new(Code::NotFound, format!("the schedule `{name}` has not run yet")))?
            }
        };
        parse_response_id(&id)
    }
}

/// Returns the id of a member. If its number differs from the number of its input line, prints a note with that line,
/// because the user may have confused the two.
fn note_line(task: Task, output: &Output) -> String {
    if task.line > task.number {
        output.note(format!("{} is the task for line {} of the job's input", task.id, number_of(&task)));
    }
    task.id
}

async fn member_for_line(name: &str, line: u64, cluster: &Cluster) -> Result<Task, Diagnostic> {
    let id = cluster.fetch(jobs::GET.at(name)).await?.id;
    JobLines { cluster, name, id }.task_of(line).await?.ok_or_else(|| {
        Diagnostic::new(Code::NotFound, format!("the job `{name}` has no task for line {line}")).hint(COUNTING)
    })
}

async fn member(job: &str, number: u64, cluster: &Cluster) -> Result<Task, Diagnostic> {
    let mut page = cluster.fetch(jobs::TASKS.request(job, &one_from(number))).await?;
    let found = page.tasks.pop().filter(|task| task.number == Some(number));
    found.ok_or_else(|| {
        let total = counted(page.job.total, "task");
        Diagnostic::new(Code::NotFound, format!("the job `{job}` has {total}, and none with the number {number}"))
    })
}

/// Returns the member that most likely needs attention: the first failed one, or else the first unfinished one, or else
/// the last. Also returns the words that say which of these it is.
async fn notable_member(name: &str, cluster: &Cluster) -> Result<(String, &'static str), Diagnostic> {
    let job = cluster.fetch(jobs::GET.at(name)).await?;
    // Search for a failed member only if there is one. A page may be empty although more follow.
    let mut search = (job.failed + job.lost > 0).then(|| JobTasksQuery { failed: true, ..one_from(1) });
    while let Some(query) = search {
        let mut page = cluster.fetch(jobs::TASKS.request(name, &query)).await?;
        if let Some(task) = page.tasks.pop() {
            return Ok((task.id, "first failed"));
        }
        search = page.next.map(|next| JobTasksQuery { after: Some(next), ..query });
    }
    match job.first_unfinished {
        Some(id) => Ok((id, "first unfinished")),
        None => Ok((member(name, job.total.max(1), cluster).await?.id, "last")),
    }
}
