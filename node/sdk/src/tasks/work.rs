//! The search for work by its once key, in the records and in the history.

use std::time::Duration;

use protocol::TaskId;
use protocol::state::{Answer, Query, TaskStage};
use protocol::task_history::HistorySearch;

use super::history;
use crate::client::{Client, ClientInternals as _, unexpected};
use crate::compat;
use crate::error::Error;

/// The result of a search.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Newest {
    /// The newest task with the key.
    pub task: Option<TaskId>,
    /// Its stage, if its record or the history has it.
    pub stage: Option<TaskStage>,
    /// The position in the history at which an unfinished search continues.
    pub next: Option<u64>,
}

impl Client {
    /// Returns the newest task that was submitted with this once key, or its last replay. The task may be only in the
    /// [history](Self::task_history). Before cluster version 9, only the task that holds the key is found.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// if let Some(task) = client.find_work("order-17").await? {
    ///     client.task(task).result().await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn find_work(&self, key: &str) -> Result<Option<TaskId>, Error> {
        Ok(find(self, key, None, Duration::MAX).await?.task)
    }
}

/// Searches for the newest task with a key. Stops early when `timeout` has expired.
pub async fn find(client: &Client, key: &str, before: Option<u64>, timeout: Duration) -> Result<Newest, Error> {
    if !compat::replays::are_known(client).await? {
        return in_records(client, Query::TaskWithKey(key.to_owned())).await;
    }
    let recorded = in_records(client, Query::NewestWithKey(key.to_owned())).await?;
    if matches!(recorded.stage, Some(TaskStage::Pending | TaskStage::Assigned | TaskStage::Done)) {
        return Ok(recorded);
    }
    // A dead task may outlast the record of later work with its key.
    let mut search = HistorySearch::new(1);
    (search.key, search.before) = (Some(key.to_owned()), before);
    let page = history::find(client, search, timeout).await?;
    Ok(match page.tasks.first() {
        Some(past) if Some(past.id) >= recorded.task => {
            Newest { task: Some(past.id), stage: Some(past.stage), next: None }
        }
        None if page.next.is_some() => Newest { next: page.next, ..Newest::default() },
        _ => recorded,
    })
}

async fn in_records(client: &Client, query: Query) -> Result<Newest, Error> {
    let answer = client.read(query).await?;
    let Answer::Found { tasks, next: expired, .. } = answer else { return Err(unexpected(&answer)) };
    let (task, stage) = tasks.first().map(|view| (view.id, view.state.stage())).unzip();
    Ok(Newest { task: task.or(expired), stage, next: None })
}
