//! `tenure task cancel`: cancels named tasks, or all that meet some conditions.
//!
//! With conditions, the command first lists the unfinished tasks that match, and then cancels them in concurrent
//! batches. It *spares* hooks and undo tasks, which clean up after other tasks: those are cancelled only if the user
//! names them.

use futures_util::future::join_all;
use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::task;
use tenure_api::types::{CancelTask, Task, TasksQuery};

use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output};
use crate::tasks::task::show;
use crate::tasks::task_list::origin;
use crate::tasks::task_name::TaskName;
use crate::tasks::task_name::misses::Misses;

/// Flags of `task cancel`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// IDs or idempotency keys of the tasks, in the order in which to cancel them. Hooks and undo tasks are cancelled
    /// only if you name them here
    #[arg(
        value_name = "TASK",
        required_unless_present_any = ["kind", "job", "schedule", "all"],
        conflicts_with_all = ["kind", "job", "schedule", "all"]
    )]
    tasks: Vec<TaskName>,
    /// Cancel the waiting and running tasks of this type
    #[arg(long, value_parser = parse::name, visible_alias = "type")]
    kind: Option<String>,
    /// Cancel the waiting and running tasks of this job; `tenure job cancel` is faster for a whole job
    #[arg(long, value_parser = parse::name, value_name = "NAME")]
    job: Option<String>,
    /// Cancel the waiting and running tasks of this schedule; `tenure schedule pause` prevents further runs
    #[arg(long, value_parser = parse::name, value_name = "NAME")]
    schedule: Option<String>,
    /// Cancel all waiting and running tasks, including other users' tasks
    #[arg(long, conflicts_with_all = ["kind", "job", "schedule"])]
    all: bool,
    /// Reason to show with the cancelled tasks
    #[arg(long, default_value = "cancelled by an operator")]
    reason: String,
}

pub(super) async fn run(args: Args, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let Args { tasks, kind, job, schedule, all, reason } = args;
    let (cluster, output, request) = (&frame.cluster()?, &frame.output, &CancelTask { reason });
    if !all && kind.is_none() && job.is_none() && schedule.is_none() {
        return cancel_named(&tasks, request, cluster, output).await;
    }
    let conditions = TasksQuery { kind, job, schedule, ..TasksQuery::default() };
    let (targets, spared) = find(conditions.clone(), cluster).await?;
    if targets.is_empty() && spared == 0 && !all {
        // Fail if nothing was found because the job or the schedule does not exist.
        origin::check(&conditions, cluster).await?;
        output.note("no waiting or running task matches; `tenure ps` lists all of them");
    }
    let count = cancel_found(&targets, request, cluster, output).await?;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(json!({ "cancelled": count, "spared": spared })),
        Format::Name => {}
        Format::Table | Format::Wide => output.line(format!("cancelled tasks: {count}")),
    }
    if spared > 0 {
        output.note(format!("hooks and undo tasks that were not cancelled: {spared}; to cancel one, name its id"));
    }
    Ok(())
}

/// Cancels the tasks one by one. A task that has ended is an error, but the others are still cancelled.
async fn cancel_named(
    tasks: &[TaskName],
    request: &CancelTask,
    cluster: &Cluster,
    output: &Output,
) -> Result<(), Diagnostic> {
    // `misses` collects the errors of single tasks, so that the command can continue, and fail at the end.
    let mut misses = Misses::default();
    for task in tasks {
        let cancelled = async { cluster.call(task::CANCEL.document(), &task.id(cluster).await?, request).await };
        match cancelled.await {
            Ok(cancelled) => show(&cancelled, None, &[], output),
            Err(error) => misses.add(error, output)?,
        }
    }
    misses.end()
}

/// A task that meets the conditions.
struct CancelTarget {
    id: String,
    /// The tasks on which it depends.
    after: Vec<String>,
    parent: Option<String>,
}

impl CancelTarget {
    /// Returns true if `other` is a dependency or a child of this task.
    fn may_wait_for(&self, other: &Self) -> bool {
        self.after.contains(&other.id) || other.parent.as_ref() == Some(&self.id)
    }
}

/// Returns the unfinished tasks that meet the conditions, and the number of hooks and undo tasks that it has left out.
///
/// The tasks are in the order in which to cancel them. Suppose that `t2` waits for `t1`. If `t1` were cancelled first,
/// `t2` would fail instead of being cancelled. A task can depend only on older tasks, so the newest task comes first.
/// But a parent waits for its children, which are newer. So the children come last, the oldest first.
async fn find(conditions: TasksQuery, cluster: &Cluster) -> Result<(Vec<CancelTarget>, u64), Diagnostic> {
    let query = TasksQuery { newest: true, state: Some("pending,assigned".into()), ..conditions };
    let mut pages = cluster.pages(task::LIST, query.clone(), u32::MAX);
    let (mut targets, mut children, mut spared) = (Vec::new(), Vec::new(), 0);
    while let Some(page) = pages.next().await? {
        for task in page.tasks.into_iter().filter(|task| meets(task, &query)) {
            let target = CancelTarget { id: task.id, after: task.after, parent: task.parent };
            if task.is_cleanup {
                spared += 1;
            } else if task.is_child {
                children.push(target);
            } else {
                targets.push(target);
            }
        }
    }
    targets.extend(children.into_iter().rev());
    Ok((targets, spared))
}

/// Cancels the tasks that have not ended meanwhile, and returns their number.
async fn cancel_found(
    mut targets: &[CancelTarget],
    request: &CancelTask,
    cluster: &Cluster,
    output: &Output,
) -> Result<u64, Diagnostic> {
    let mut count = 0;
    while !targets.is_empty() {
        let (batch, rest) = targets.split_at(batch_len(targets));
        let calls = batch.iter().map(|target| cluster.call(task::CANCEL, target.id.as_str(), request));
        let mut failure: Option<Diagnostic> = None;
        for response in join_all(calls).await {
            count += u64::from(response.is_ok());
            match response {
                Ok(task) if output.format() == Format::Name => output.line(&task.id),
                Err(error) if !matches!(error.code, Code::Ended | Code::NotFound) => failure = Some(error),
                _ => {}
            }
        }
        if let Some(error) = failure {
            return Err(error.cause(format!("tasks that were cancelled before this error: {count}")));
        }
        output.status(&format!("{count} tasks cancelled so far"));
        targets = rest;
    }
    Ok(count)
}

/// Returns how many of the first tasks can be cancelled concurrently, because none of them waits for a later one.
fn batch_len(targets: &[CancelTarget]) -> usize {
    let max = targets.len().min(BATCH_MAX);
    // The batch ends before the first task for which an earlier task may wait.
    let is_awaited = |index: usize| targets[..index].iter().any(|earlier| earlier.may_wait_for(&targets[index]));
    (1..max).find(|&index| is_awaited(index)).unwrap_or(max)
}

/// Returns true if a task meets the conditions. A cancellation is final, so it does not rely on the node's filter
/// alone.
fn meets(task: &Task, query: &TasksQuery) -> bool {
    query.kind.as_ref().is_none_or(|kind| *kind == task.kind)
        && (query.job.is_none() || query.job == task.job)
        && (query.schedule.is_none() || query.schedule == task.schedule)
}

/// Maximum number of requests in flight. The cluster commits them together.
const BATCH_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_before_a_task_that_it_waits_for() {
        let mut targets =
            Vec::from_iter((0..100).map(|id| CancelTarget { id: format!("t{id}"), after: Vec::new(), parent: None }));
        targets[1].after.push("t5".into());
        targets[8].parent = Some("t6".into());
        assert_eq!([0, 5, 8, 99].map(|first: usize| batch_len(&targets[first..])), [5, 3, BATCH_MAX, 1]);
    }
}
