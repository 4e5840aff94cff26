//! The search for tasks in old clusters. Before version 3, a cluster can list tasks but cannot search them, so the
//! client reads page after page and filters them itself.
//!
//! `client.speaks(version)` is true if the cluster understands the requests of that cluster version. In a result,
//! `next` is the task after which a further search continues, and is `None` if no task is left to check.

use std::time::{Duration, Instant};

use protocol::state::{TaskFilter, TaskRange, TaskView};
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::search::{self, PAGE, SearchResult, beyond};

/// Does the same as [`search::find`] in a cluster of any version.
pub async fn find(
    client: &Client,
    filter: TaskFilter,
    range: TaskRange,
    limit: u32,
    timeout: Duration,
) -> Result<SearchResult, Error> {
    if client.speaks(Version::V3).await? {
        search::find(client, filter, range, limit, timeout).await
    } else {
        find_in_pages(client, filter, range, limit, timeout).await
    }
}

/// Returns true if the cluster can search for the tasks that stem from another task, and for the tasks with a given
/// key.
pub async fn knows_sources(client: &Client) -> Result<bool, Error> {
    client.speaks(Version::V10).await
}

/// Checks one task after the other until `limit` tasks are found, there are no more tasks, or `timeout` has expired.
async fn find_in_pages(
    client: &Client,
    filter: TaskFilter,
    mut range: TaskRange,
    limit: u32,
    timeout: Duration,
) -> Result<SearchResult, Error> {
    // Without a condition, every task matches, so pages of the requested size are enough.
    let page_size = if filter == TaskFilter::default() { limit } else { PAGE };
    let matches_filter = |task: &TaskView| {
        (filter.stages.is_empty() || filter.stages.contains(&task.state.stage()))
            && filter.kind.as_ref().is_none_or(|kind| *kind == task.kind)
    };
    let begin = Instant::now();
    let mut found = SearchResult::default();
    loop {
        let page = match range {
            TaskRange::After(after) => client.tasks(after, page_size).await?,
            TaskRange::Before(before) => client.newest_tasks(before, page_size).await?,
        };
        // A page may be shorter than requested if results are large. Only an empty page is the end.
        let Some(last) = page.last().map(|task| task.id) else {
            found.next = None;
            return Ok(found);
        };
        for task in page {
            found.next = Some(task.id);
            let is_recent = filter.since.is_none_or(|since| task.submitted >= since);
            if !is_recent && matches!(range, TaskRange::Before(_)) {
                // All remaining tasks are older.
                found.next = None;
                return Ok(found);
            }
            if is_recent && matches_filter(&task) {
                found.tasks.push(task);
            }
            if found.tasks.len() >= limit as usize {
                return Ok(found);
            }
        }
        // Continue behind the last task of this page, in the same direction.
        range = beyond(range, last);
        if begin.elapsed() >= timeout {
            return Ok(found);
        }
    }
}
