//! The progress that `tenure map` and `tenure job` show while they wait. They follow the oldest *outstanding* task,
//! that is, the oldest one that has not ended, and show the progress that its command reports, or the reason why it
//! cannot start.

use std::cell::RefCell;
use std::time::Duration;

use tenure_api::client::Cluster;
use tenure_api::parse;
use tenure_api::tasks::task;
use tenure_api::types::{Job, ReasonCode, Task, TaskState};
use tenure_sdk::handler::exec::WaitGuard;

use super::work::OutstandingTasks;
use crate::shell::output::Output;

/// Keeps `shown` up to date with the progress that the command reports. Never returns.
pub(super) async fn follow(
    cluster: Cluster,
    outstanding: &OutstandingTasks,
    shown: &RefCell<Option<String>>,
    output: &Output,
) {
    let cluster = cluster.timeout(TIMEOUT);
    let mut printed_reason = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let task = oldest_outstanding_task(&cluster, outstanding).await;
        *shown.borrow_mut() = task.as_ref().and_then(|task| Some(format!("{}: {}", task.id, task.progress.as_ref()?)));
        if let Some(task) = task
            && let Some(why) = why_blocked(&cluster, &task).await
            && printed_reason.as_ref() != Some(&why)
        {
            output.note(format!("{} waits: {why}", task.id));
            printed_reason = Some(why);
        }
    }
}

/// Warns if the first unfinished task of a job cannot start. This is for commands that do not wait for the job.
pub(super) async fn warn_if_stuck(job: &Job, cluster: &Cluster, output: &Output) {
    let cluster = cluster.clone().timeout(TIMEOUT);
    if let Some(id) = job.first_unfinished.as_deref()
        && let Ok(task) = cluster.fetch(task::GET.at(id)).await
        && let Some(why) = why_blocked(&cluster, &task).await
    {
        output.warning(&format!("{id} waits: {why}"));
    }
}

/// If this process is itself the command of a task, keeps telling its worker which task it waits for: the oldest
/// outstanding one. Never returns.
pub(super) async fn name_first(outstanding: &OutstandingTasks, waiting: &mut WaitGuard) {
    loop {
        tokio::time::sleep(INTERVAL / 2).await;
        waiting.name(outstanding.oldest().and_then(|id| parse::task(&id).ok()));
    }
}

async fn oldest_outstanding_task(cluster: &Cluster, outstanding: &OutstandingTasks) -> Option<Task> {
    cluster.fetch(task::GET.at(&outstanding.oldest()?)).await.ok()
}

/// Returns the reason why a task cannot start until an operator acts. The caller only prints it and keeps waiting,
/// because the cause may be temporary: for example, the only node with a label may be restarting. A node of the first
/// release gives no reasons.
async fn why_blocked(cluster: &Cluster, task: &Task) -> Option<String> {
    // `waits_for` is set if the task waits for one of its steps, such as a sleep.
    if task.state != TaskState::Pending || task.waits_for.is_some() {
        return None;
    }
    if let Some(pause) = &task.pause {
        return Some(pause.why.clone());
    }
    let explained = cluster.fetch(task::EXPLAIN.at(&task.id)).await.ok()?;
    let needs_operator = [ReasonCode::NoLabel, ReasonCode::NoHandler, ReasonCode::Paused, ReasonCode::Drained];
    explained
        .explanation
        .reasons
        .into_iter()
        .find(|reason| needs_operator.contains(&reason.code))
        .map(|reason| reason.text)
}

/// Pause between two requests for the progress.
const INTERVAL: Duration = Duration::from_secs(2);

/// Time limit for one request.
const TIMEOUT: Duration = Duration::from_secs(3);
