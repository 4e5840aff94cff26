//! Held tasks: tasks that wait for an operator's decision after a restore or a recovery.
//!
//! Suppose that an at-most-once payment was waiting when a backup was made. The lost cluster may have run it
//! afterwards, so the restored cluster must not simply start it. An operator checks what has happened, and releases or
//! drops the task.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_protocol::TaskId;
use tenure_protocol::sorting::CollectTree as _;
use tenure_state::{
    Answer, HeldQuery, HeldVerdict, HistoryEvent, Operation, Query, TaskDetails, TaskFilter, TaskRange, TaskView,
};

use crate::client::{Client, ClientInternals as _, unexpected};
use crate::error::Error;
use crate::tasks::search::{SearchResult, collect_pages};

/// # Held tasks
impl Client {
    /// Lists up to `limit` held tasks, oldest first, starting after the task `after`. The list is shorter than `limit`
    /// only if there are no more held tasks.
    ///
    /// After a restore or a recovery, the cluster holds every waiting at-most-once task, because the lost cluster may
    /// already have run it. Check whether each task has run, and then drop or release it:
    ///
    /// ```no_run
    /// # async fn example(client: tenure::Client, has_run: fn(tenure::TaskId) -> bool) -> Result<(), tenure::Error> {
    /// let held = client.held_tasks(None, u32::MAX).await?;
    /// let (done, open): (Vec<_>, Vec<_>) = held.iter().map(|task| task.id).partition(|task| has_run(*task));
    /// client.drop_held_tasks(&done).await?;
    /// client.release_held_tasks(&open).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn held_tasks(&self, after: Option<TaskId>, limit: u32) -> Result<Vec<TaskView>, Error> {
        let range = TaskRange::After(after.unwrap_or_default());
        Ok(find(self, TaskFilter::default(), range, limit, Duration::MAX).await?.tasks)
    }

    /// Releases [held tasks](Self::held_tasks) so that they can run, and returns the number of released tasks. Tasks
    /// that are not held are ignored. A released task still waits for its start time, its limits and its dependencies.
    ///
    /// # Errors
    ///
    /// See [`Error`]. After an error, some of the tasks may have been released. It is safe to repeat the call.
    pub async fn release_held_tasks(&self, tasks: &[TaskId]) -> Result<u64, Error> {
        decide(self, HeldVerdict::Release, tasks).await
    }

    /// Cancels [held tasks](Self::held_tasks), and returns the number of cancelled tasks. Tasks that are not held are
    /// ignored.
    ///
    /// # Errors
    ///
    /// See [`Error`]. After an error, some of the tasks may have been cancelled. It is safe to repeat the call.
    pub async fn drop_held_tasks(&self, tasks: &[TaskId]) -> Result<u64, Error> {
        decide(self, HeldVerdict::Drop, tasks).await
    }
}

/// Releases or drops each given task that is held. Returns the number of these tasks.
pub async fn decide(client: &Client, verdict: HeldVerdict, tasks: &[TaskId]) -> Result<u64, Error> {
    let mut decided = 0;
    for part in tasks.chunks(TASKS_PER_COMMAND) {
        let mut rest: BTreeSet<TaskId> = part.iter().copied().collect_tree();
        while !rest.is_empty() {
            match client.write(Operation::DecideHeld(verdict, rest.clone())).await? {
                Answer::Purged { count, next } => {
                    decided += count;
                    // The cluster may stop early. `next` is then the last task that it has handled.
                    rest.retain(|task| next.is_some_and(|last| *task > last));
                }
                other => return Err(unexpected(&other)),
            }
        }
    }
    Ok(decided)
}

/// Returns the first held tasks of a range that meet the conditions. Stops early when `timeout` has expired.
pub async fn find(
    client: &Client,
    filter: TaskFilter,
    range: TaskRange,
    limit: u32,
    timeout: Duration,
) -> Result<SearchResult, Error> {
    let query = |range, limit| Query::Held(HeldQuery::Find { filter: filter.clone(), range, limit });
    collect_pages(client, query, range, limit, timeout).await
}

/// Returns the number of held tasks.
pub async fn count(client: &Client) -> Result<u64, Error> {
    client.read_as(Query::Held(HeldQuery::Count(String::new()))).await
}

/// Returns the reason why a lost task cannot run any more, if its deadline or a failed dependency has ended it after a
/// restore or a recovery.
pub fn why_lost(task: &TaskView) -> Option<String> {
    let HistoryEvent::Failed(why) = &task.history.last()?.what else { return None };
    Some(format!("it may have run before a restore or a recovery, and cannot run any more: {why}"))
}

/// Returns the reason why a task is held, if it is.
#[must_use]
pub fn reason(task: &TaskDetails) -> Option<&'static str> {
    task.is_held.then_some(if task.definition.options.facts.undoes_step { HELD_UNDO } else { HELD })
}

/// The state of a held task, in words.
const HELD: &str = "held: it may have run before a restore or a recovery";

/// The same for the undo task of a step.
const HELD_UNDO: &str = "held: the task that it undoes may have continued before a restore or a recovery";

/// The number of tasks in one command. Applying a longer command would delay heartbeats.
const TASKS_PER_COMMAND: usize = 256;
