//! `tenure task cancel`: cancels named tasks, or all that meet some conditions.

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::tasks::task;
use api::types::{CancelTask, Task, TasksQuery};
use serde_json::json;

use crate::shell::frame::Frame;
use crate::shell::output::{Format, Output};
use crate::tasks::task::show;
use crate::tasks::task_name::TaskName;
use crate::tasks::task_name::misses::Misses;

/// Flags of `task cancel`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The ids or once keys, in the order in which the tasks are cancelled
    #[arg(
        value_name = "TASK",
        required_unless_present_any = ["kind", "job", "schedule", "all"],
        conflicts_with_all = ["kind", "job", "schedule", "all"]
    )]
    tasks: Vec<TaskName>,
    /// The waiting and running tasks of this kind
    #[arg(long, value_parser = parse::name)]
    kind: Option<String>,
    /// Those of this job; `tenure job cancel` is faster for a whole job
    #[arg(long, value_parser = parse::name, value_name = "NAME")]
    job: Option<String>,
    /// Those of this schedule; `tenure schedule pause` prevents further runs
    #[arg(long, value_parser = parse::name, value_name = "NAME")]
    schedule: Option<String>,
    /// All waiting and running tasks, also those of other users, hooks and undo tasks
    #[arg(long, conflicts_with_all = ["kind", "job", "schedule"])]
    all: bool,
    /// Reason, which is shown with the task
    #[arg(long, default_value = "cancelled by an operator")]
    reason: String,
}

pub(super) async fn run(args: Args, frame: &Frame) -> Result<(), Diagnostic> {
    let Args { tasks, kind, job, schedule, all, reason } = args;
    let (cluster, output) = (&frame.cluster()?, &frame.output);
    let mut cancellation = Cancellation { cluster, output, request: CancelTask { reason }, count: 0 };
    if !all && kind.is_none() && job.is_none() && schedule.is_none() {
        return cancellation.named(&tasks).await;
    }
    let result = cancellation.matching(TasksQuery { kind, job, schedule, ..TasksQuery::default() }).await;
    let count = cancellation.count;
    result.map_err(|error| match count {
        0 => error,
        _ => error.cause(format!("{count} tasks were cancelled before this error")),
    })?;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(json!({ "cancelled": count })),
        Format::Name => {}
        Format::Table | Format::Wide => output.line(format!("cancelled tasks: {count}")),
    }
    Ok(())
}

struct Cancellation<'a> {
    cluster: &'a Cluster,
    output: &'a Output,
    request: CancelTask,
    /// The number of matching tasks that are cancelled.
    count: u64,
}

impl Cancellation<'_> {
    /// Cancels the tasks one by one. A task that has ended is an error, but spares none of the others.
    async fn named(&self, tasks: &[TaskName]) -> Result<(), Diagnostic> {
        let (cluster, mut misses) = (self.cluster, Misses::default());
        for task in tasks {
            let cancelled =
                async { cluster.call(task::CANCEL.document(), &task.id(cluster).await?, &self.request).await };
            match cancelled.await {
                Ok(cancelled) => show(&cancelled, None, &[], self.output),
                Err(error) => misses.add(error, self.output)?,
            }
        }
        misses.end()
    }

    /// Cancels the unfinished tasks that meet the conditions, and none that is submitted meanwhile.
    ///
    /// A task goes before those that it waits for, because it would fail without them. So the newest is first, but a
    /// child follows its parent.
    async fn matching(&mut self, conditions: TasksQuery) -> Result<(), Diagnostic> {
        let query = TasksQuery { newest: true, state: Some("pending,assigned".into()), ..conditions };
        let (mut pages, mut children) = (self.cluster.pages(task::LIST, query.clone(), u32::MAX), Vec::new());
        while let Some(page) = pages.next().await? {
            for task in page.tasks.into_iter().filter(|task| meets(task, &query)) {
                if task.is_child {
                    children.push(task.id);
                } else {
                    self.unless_ended(&task.id).await?;
                }
            }
        }
        for child in children.iter().rev() {
            self.unless_ended(child).await?;
        }
        Ok(())
    }

    async fn unless_ended(&mut self, id: &str) -> Result<(), Diagnostic> {
        match self.cluster.call(task::CANCEL, id, &self.request).await {
            Ok(_) => self.count += 1,
            Err(error) if matches!(error.code, Code::Ended | Code::NotFound) => return Ok(()),
            Err(error) => return Err(error),
        }
        if self.output.format() == Format::Name {
            self.output.line(id);
        }
        self.output.status(&format!("{} tasks cancelled so far", self.count));
        Ok(())
    }
}

/// Returns true if a task meets the conditions. A cancellation is final, so it does not rely on the node's filter alone.
fn meets(task: &Task, query: &TasksQuery) -> bool {
    query.kind.as_ref().is_none_or(|kind| *kind == task.kind)
        && (query.job.is_none() || query.job == task.job)
        && (query.schedule.is_none() || query.schedule == task.schedule)
}
