//! The task history: ended tasks, long after their records have expired.

use std::time::{Duration, Instant};

use protocol::state::Query;
use protocol::task_history::{HistoryPage, HistorySearch};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

impl Client {
    /// Lists ended tasks, the last end first, with the periods in which the answering node lacks some.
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
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn task_history(&self, search: &HistorySearch) -> Result<HistoryPage, Error> {
        find(self, search.clone(), Duration::MAX).await
    }
}

/// Joins pages until the limit of the search is reached. Stops early when `timeout` has expired.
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
    Ok(found)
}
