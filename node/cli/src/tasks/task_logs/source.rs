//! The task whose log a user means.

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::tasks::jobs::{self, JobTasksQuery};
use api::tasks::schedules;
use api::text::counted;
use protocol::TaskId;

use crate::shell::output::Output;
use crate::tasks::task_name::{TaskName, answered_id};

/// The owner of a log.
#[derive(Debug)]
pub(crate) enum Source {
    Task(TaskName),
    /// The member of a job with this number. Without one, it is the member that most likely needs attention.
    Job(String, Option<u64>),
    /// The last run of a schedule.
    Schedule(String),
}

impl Source {
    /// Returns the task. A note names a member that the user has not chosen.
    pub(super) async fn task(&self, cluster: &Cluster, output: &Output) -> Result<TaskId, Diagnostic> {
        let id = match self {
            Self::Task(name) => return name.id(cluster).await,
            Self::Job(job, Some(number)) => member(job, *number, cluster).await?,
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
        answered_id(&id)
    }
}

async fn member(job: &str, number: u64, cluster: &Cluster) -> Result<String, Diagnostic> {
    let mut page = cluster.fetch(jobs::TASKS.request(job, &one_from(number))).await?;
    let found = page.tasks.pop().filter(|task| task.number == Some(number));
    found.map(|task| task.id).ok_or_else(|| {
        let total = counted(page.job.total, "task");
        Diagnostic::new(Code::NotFound, format!("the job `{job}` has {total}, and none with the number {number}"))
    })
}

/// Returns the id of a member, and the words that say which one it is.
async fn notable_member(name: &str, cluster: &Cluster) -> Result<(String, &'static str), Diagnostic> {
    let job = cluster.fetch(jobs::GET.at(name)).await?;
    let mut next = (job.failed + job.lost > 0).then_some(1);
    while let Some(from) = next {
        let query = JobTasksQuery { failed: true, ..one_from(from) };
        let mut page = cluster.fetch(jobs::TASKS.request(name, &query)).await?;
        if let Some(task) = page.tasks.pop() {
            return Ok((task.id, "first failed"));
        }
        next = page.next;
    }
    match job.first_unfinished {
        Some(id) => Ok((id, "first unfinished")),
        None => Ok((member(name, job.total.max(1), cluster).await?, "last")),
    }
}

fn one_from(number: u64) -> JobTasksQuery {
    JobTasksQuery { from: Some(number), limit: Some(1), brief: true, ..JobTasksQuery::default() }
}
