//! Finds the newest task for an idempotency key, in the task records and in the task history.
//!
//! Suppose that a task with the key `order-7` failed and was replayed. The replay has another key, but does the same
//! *work*, so the search for `order-7` returns the replay. If the records have expired, the history may still have the
//! task.

use std::time::Duration;

use tenure_protocol::TaskId;
use tenure_protocol::task_history::{HistoryPage, HistorySearch};
use tenure_state::{Answer, Query, TaskDetails, TaskStage, TaskView};

use super::history;
use crate::client::{Client, ClientInternals as _, unexpected};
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

/// # Finding a task by its idempotency key
impl Client {
    /// Returns the newest task that was submitted with this idempotency key or, if that task was replayed, its latest
    /// replay. The search includes the [history](Self::task_history), so the returned task may no longer have a record.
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

/// Searches for the newest task with a key. If `timeout` expires first, the result has only `Newest::next`, a position
/// in the history. The caller passes that position as `before` to continue the search.
pub async fn find(client: &Client, key: &str, before: Option<u64>, timeout: Duration) -> Result<Newest, Error> {
    // The task in the records is the answer if it has not finished, or if `is_newest` accepts it. Otherwise
    // the history may know a later task whose record has expired.
    let (recorded, view) = in_records(client, Query::NewestWithKey(key.to_owned())).await?;
    if let Some(view) = &view
        && (!view.state.stage().is_final()
            || client.describe(&[view.id]).await?.iter().flatten().any(|it| is_newest(it, key)))
    {
        return Ok(recorded);
    }
    // Search the history for one task with the key, starting at the submission of the recorded task.
    let mut search = HistorySearch::new(1);
    (search.key, search.before) = (Some(key.to_owned()), before);
    if let Some(view) = &view
        && let Answer::Calendar(calendar) = client.read(Query::Calendar).await?
    {
        search.since = calendar.date_of(view.submitted);
    }
    let page = match history::find(client, search, timeout).await {
        // If the history cannot be read, the task in the records is the best answer.
        Err(_) if view.is_some() => HistoryPage::default(),
        page => page?,
    };
    // The task with the greater id is the newer one. An empty page that has a position at which to continue
    // (`page.next`) means that the search ran out of time.
    Ok(match page.tasks.first() {
        Some(past) if Some(past.id) >= recorded.task => {
            Newest { task: Some(past.id), stage: Some(past.stage), next: None }
        }
        None if page.next.is_some() => Newest { next: page.next, ..Newest::default() },
        _ => recorded,
    })
}

/// Returns true if this finished task is certainly the newest for the key, so that the history is not searched. For
/// any other finished task, a later task may have used the key, and its record may have expired first.
fn is_newest(task: &TaskDetails, key: &str) -> bool {
    // A lingering record is retained only for a replay, and has released its key. So a later task may have used the key
    // since.
    if task.definition.options.facts.is_lingering {
        return false;
    }
    // While a task holds the key, no later task can take it. A replay is found without holding the key.
    task.definition.spec.once_key.as_deref() == Some(key)
}

/// Searches the task records. Also returns the task's view, if its record still exists.
async fn in_records(client: &Client, query: Query) -> Result<(Newest, Option<TaskView>), Error> {
    let answer = match client.read(query).await {
        // The cluster has found the task, but its archived record is lost. The error names the task, and the id is
        // enough to answer this search.
        Err(Error::ResultLost(task)) => return Ok((Newest { task: Some(task), ..Newest::default() }, None)),
        answer => answer?,
    };
    // The field `next` of this answer is not a position in the history. If the task was found but its record has
    // expired, `tasks` is empty, and the cluster uses that field for the task's id.
    let Answer::Found { tasks, next: expired_task, .. } = answer else { return Err(unexpected(&answer)) };
    let (task, stage) = tasks.first().map(|view| (view.id, view.state.stage())).unzip();
    Ok((Newest { task: task.or(expired_task), stage, next: None }, tasks.into_iter().next()))
}

#[cfg(test)]
mod tests {
    use tenure_state::TaskSpec;

    use super::*;

    #[test]
    fn a_record_is_trusted_while_it_holds_its_key() {
        for stage in [TaskStage::Failed, TaskStage::Done] {
            let mut task = TaskDetails::new(TaskId(1), stage, TaskSpec::new("mail", "").into());
            assert!(!is_newest(&task, "order"), "a replay does not hold the key");
            task.definition.spec.once_key = Some("order".into());
            assert!(is_newest(&task, "order"));
            task.definition.options.facts.is_lingering = true;
            assert!(!is_newest(&task, "order"));
        }
    }
}
