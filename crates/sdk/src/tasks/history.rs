//! The task history: ended tasks, long after their records have expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_protocol::TaskId;
use tenure_protocol::task_history::{GapCause, HistoryPage, HistorySearch};
use tenure_protocol::text::plain;
use tenure_state::Query;

use super::search::PAGE;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// # Task history
impl Client {
    /// Searches the history of finished tasks, and returns the most recently finished tasks first. The result also
    /// lists the gaps in the history: the periods for which the cluster is missing some tasks.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let mut runs = tenure::HistorySearch::new(5);
    /// runs.schedule = Some("nightly".into());
    /// for run in client.task_history(&runs).await?.tasks {
    ///     println!("{} {:?} {}", run.id, run.exit_code, run.error);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn task_history(&self, search: &HistorySearch) -> Result<HistoryPage, Error> {
        find(self, search.clone(), Duration::MAX).await
    }
}

/// Reads pages of the history and joins them, until the limit of the search is reached. Stops early when `timeout` has
/// expired, but reads at least one page.
pub async fn find(client: &Client, mut search: HistorySearch, timeout: Duration) -> Result<HistoryPage, Error> {
    let (begin, mut found) = (Instant::now(), HistoryPage::default());
    while search.limit > 0 {
        let mut page: HistoryPage = client.read(Query::TaskHistory(Box::new(search.clone()))).await?.try_into()?;
        search.limit = search.limit.saturating_sub(u32::try_from(page.tasks.len()).unwrap_or(u32::MAX));
        (search.before, found.next, found.node) = (page.next, page.next, page.node);
        page.gaps.retain(|gap| !found.gaps.contains(gap));
        found.gaps.append(&mut page.gaps);
        found.tasks.append(&mut page.tasks);
        if found.next.is_none() || begin.elapsed() >= timeout {
            break;
        }
    }
    // History files that release 0.8.0 wrote may contain terminal escape sequences, such as colours. Remove them.
    for text in found.tasks.iter_mut().flat_map(|task| [&mut task.message, &mut task.error]) {
        *text = plain(text).into_owned();
    }
    Ok(found)
}

/// Returns the task types of the given tasks. Tasks that are not in the history are omitted.
pub async fn kinds(client: &Client, mut tasks: BTreeSet<TaskId>) -> Result<BTreeMap<TaskId, String>, Error> {
    let mut kinds = BTreeMap::new();
    while let Some(id) = tasks.pop_last() {
        let mut search = HistorySearch::new(1);
        search.task = Some(id);
        let mut page = client.task_history(&search).await?;
        let newest = match page.tasks.pop() {
            Some(task) => task,
            // The history is turned off, so the other tasks would not be found either.
            None if page.gaps.iter().any(|gap| gap.cause == GapCause::Off) => break,
            None => continue,
        };
        kinds.insert(id, newest.kind);
        if !tasks.is_empty() {
            // Most of the other tasks have ended shortly before this one, so one page saves a search for each of them.
            let mut search = HistorySearch::new(PAGE);
            (search.before, search.job) = (Some(newest.serial), newest.job.map(|(name, _)| name));
            let earlier = find(client, search, Duration::ZERO).await?.tasks;
            kinds.extend(earlier.into_iter().filter(|task| tasks.remove(&task.id)).map(|task| (task.id, task.kind)));
        }
    }
    Ok(kinds)
}
