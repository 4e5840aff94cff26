//! Queries for the details of tasks. A `TaskPart` selects how much of each task is returned.
//!
//! For facts that never change, the functions try a stale read first, and ask the master only if the stale answer lacks
//! a task.

use std::collections::BTreeMap;

use tenure_protocol::TaskId;
use tenure_state::{Query, TaskDetails, TaskPart, TaskView};

use super::replays::describe_own;
use super::search::{PAGE, has_prefix};
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns the details of the first of these tasks: as many as fit into one response, but at least one. A task without
/// a record is `None`.
pub async fn page(client: &Client, tasks: &[TaskId], part: TaskPart) -> Result<Vec<Option<TaskDetails>>, Error> {
    let tasks = &tasks[..tasks.len().min(PAGE as usize)];
    let found: Vec<Option<TaskDetails>> = client.read_as(Query::Details(tasks.to_vec(), part)).await?;
    if found.is_empty() { Err(Error::Codec("the cluster's response contains no task".into())) } else { Ok(found) }
}

/// Returns all of these tasks, in the same order.
pub async fn all(client: &Client, tasks: &[TaskId], part: TaskPart) -> Result<Vec<Option<TaskDetails>>, Error> {
    let mut found = Vec::with_capacity(tasks.len());
    while found.len() < tasks.len() {
        found.extend(page(client, &tasks[found.len()..], part).await?);
    }
    Ok(found)
}

/// Returns one task.
pub async fn one(client: &Client, task: TaskId, part: TaskPart) -> Result<TaskDetails, Error> {
    page(client, &[task], part).await?.pop().flatten().ok_or(Error::NotFound)
}

/// Returns the view of a task, and its details.
pub async fn with_view(client: &Client, task: TaskId) -> Result<(TaskView, TaskDetails), Error> {
    let mut details = one(client, task, TaskPart::View).await?;
    // A token with a prefix must not learn of other teams' tasks among the dead tasks that depended on this one.
    if has_prefix(client) && !details.dead_followers.is_empty() {
        let own = Box::pin(describe_own(client, &details.dead_followers)).await?;
        details.dead_followers = own.into_iter().flatten().map(|it| it.task).collect();
    }
    Ok((details.view.take().ok_or(Error::NotFound)?, details))
}

/// Returns the details that a list shows of these tasks, in the same order.
pub async fn rows(client: &Client, tasks: &[TaskId]) -> Result<Vec<Option<TaskDetails>>, Error> {
    all(client, tasks, TaskPart::Row).await
}

/// Returns the task types of the tasks that have a record. They never change, so this seldom needs a round trip to the
/// master.
pub async fn kinds(client: &Client, tasks: &[TaskId]) -> Result<BTreeMap<TaskId, String>, Error> {
    let mut found = all(&client.clone().stale(), tasks, TaskPart::Brief).await?;
    if found.iter().any(Option::is_none) {
        found = all(client, tasks, TaskPart::Brief).await?;
    }
    Ok(found.into_iter().flatten().map(|it| (it.task, it.definition.spec.kind)).collect())
}

/// The worker's remarks about the end of a task.
#[derive(Clone, Debug, Default)]
pub struct Remarks {
    /// The warning about the result of a task that is done.
    pub warning: Option<String>,
    /// The cause of a failure.
    pub failure: Option<tenure_state::FailureCause>,
}

/// Returns the remarks about tasks that have ended. They never change, so this seldom needs a round trip to the master.
pub async fn remarks(client: &Client, tasks: &[TaskId]) -> Result<BTreeMap<TaskId, Remarks>, Error> {
    let mut found = client.clone().stale().describe(tasks).await?;
    if !found.iter().all(|it| it.as_ref().is_some_and(|it| it.stage.is_final())) {
        found = client.describe(tasks).await?;
    }
    Ok(found.into_iter().flatten().map(|it| (it.task, Remarks { warning: it.warning, failure: it.failure })).collect())
}
