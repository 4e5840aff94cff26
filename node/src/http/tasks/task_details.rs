//! The warning, the wait and the detachment in the answer for a task.

use std::collections::BTreeMap;

use api::types::{Task, TaskState};
use sdk::client::Client;
use sdk::error::Error;
use sdk::tasks::details;

use super::task::task_id;

/// Adds the warnings to those of these tasks that are done. An output must not be shown if this fails.
pub(super) async fn add_warnings(client: &Client, tasks: &mut [Task]) -> Result<(), Error> {
    let done = |task: &Task| task_id(&task.id).ok().filter(|_| task.state == TaskState::Done);
    let found = details::read_done(client, tasks.iter().filter_map(done).collect()).await?;
    let warnings: BTreeMap<_, _> = found.into_iter().filter_map(|it| Some((it.task, it.warning?))).collect();
    tasks.iter_mut().for_each(|task| task.warning = done(task).and_then(|id| warnings.get(&id).cloned()));
    Ok(())
}

/// Adds all details to a task.
pub(super) async fn add_details(client: &Client, task: &mut Task) -> Result<(), Error> {
    let id = task_id(&task.id).into_iter().collect();
    let mut found = match task.state {
        TaskState::Done => details::read_done(client, id).await?,
        _ => details::read(client, id).await?,
    };
    if let Some(found) = found.pop() {
        // The task may have changed since it was read.
        task.warning = found.warning.filter(|_| task.is_final);
        task.awaits = found.awaits.filter(|_| task.attempt.is_some()).map(|other| other.to_string());
        task.is_detached = found.is_detached;
    }
    Ok(())
}
