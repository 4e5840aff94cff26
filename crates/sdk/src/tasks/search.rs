//! Search for tasks by conditions, and the removal of waiting tasks.
//!
//! The cluster checks a limited number of tasks for each query or command, and says where to continue (`next`). The
//! functions here repeat their request until they have enough, until their time is up, or until a page is full.
//! Applications use the methods of `Client`. The free functions also serve the HTTP server.
//!
//! A *purge* cancels waiting tasks, or removes the records of done and cancelled tasks (`Removed`). `purge` chooses
//! between two ways: `purge_range` has the cluster work through a range of ids, and `purge_by_search` searches first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tenure_protocol::{ClusterTime, TaskId};
use tenure_state::bounds::MAX_KIND;
use tenure_state::{Answer, Operation, Query, TaskFilter, TaskRange, TaskSearch, TaskStage, TaskState, TaskView};

use super::archived;
use crate::client::{Client, ClientInternals as _, unexpected};
use crate::error::Error;

/// The result of a search.
#[derive(Debug, Default)]
pub struct SearchResult {
    /// The tasks, in the order of the search.
    pub tasks: Vec<TaskView>,
    /// The tenant of each task that has one.
    pub tenants: BTreeMap<TaskId, String>,
    /// The last task that was checked, if there may be more tasks after it.
    pub next: Option<TaskId>,
}

/// A filter that selects the waiting tasks that [`Client::purge_tasks`] removes. A task must meet all of the
/// conditions. The default filter matches all waiting tasks.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// use tenure::Purge;
///
/// let old = Purge { kind: Some("report".into()), before: Some(TaskId(42)), ..Purge::default() };
/// println!("{} reports will not be made", client.purge_tasks(old).await?);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Purge {
    /// Only tasks of this task type.
    pub kind: Option<String>,
    /// Only tasks that were submitted at most this long ago.
    pub since: Option<Duration>,
    /// Only tasks that were submitted after the task with this id.
    pub after: Option<TaskId>,
    /// Only tasks that were submitted before the task with this id.
    pub before: Option<TaskId>,
    /// The reason for the cancellation, which is shown to clients that are waiting for the tasks.
    pub reason: String,
}

/// The result of a removal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Purged {
    /// The number of removed tasks.
    pub count: u64,
    /// The last task that was checked, if there may be more tasks after it.
    pub next: Option<TaskId>,
}

/// # Finding and purging tasks
impl Client {
    /// Searches all stored tasks, and returns the newest tasks for which the predicate returns true, up to `limit`.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use tenure::TaskState;
    ///
    /// let failed = client.find_tasks(100, |task| matches!(task.state, TaskState::Failed { .. })).await?;
    /// println!("{} tasks have failed", failed.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn find_tasks(&self, limit: u32, is_wanted: impl Fn(&TaskView) -> bool) -> Result<Vec<TaskView>, Error> {
        let (mut found, mut before) = (Vec::new(), None);
        while found.len() < limit as usize {
            let page = self.newest_tasks(before, PAGE).await?;
            // A page may be shorter than requested if results are large. Only an empty page is the end.
            let Some(last) = page.last() else { break };
            before = Some(last.id);
            let left = limit as usize - found.len();
            found.extend(page.into_iter().filter(&is_wanted).take(left));
        }
        Ok(found)
    }

    /// Removes tasks that are waiting for a worker, and returns how many were removed. Running tasks continue.
    ///
    /// A client that is waiting for a removed task sees it as cancelled. The task's record is kept for another ten
    /// seconds, and counts against the quota during that time. If the call fails midway, some tasks have already been
    /// removed; repeat the call to remove the rest.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn purge_tasks(&self, mut tasks: Purge) -> Result<u64, Error> {
        let mut all = 0;
        loop {
            let Purged { count, next } = purge(self, &tasks, Removed::Waiting, Duration::MAX).await?;
            all += count;
            if next.is_none() {
                return Ok(all);
            }
            tasks.after = next;
        }
    }
}

/// Returns the first tasks of a range that meet the conditions, at most `limit`. Stops early when `timeout` has
/// expired, or when the tasks fill a page. With `Duration::MAX`, it does neither.
pub async fn find(
    client: &Client,
    filter: TaskFilter,
    range: TaskRange,
    limit: u32,
    timeout: Duration,
) -> Result<SearchResult, Error> {
    if has_impossible_kind(&filter) {
        return Ok(SearchResult::default());
    }
    let query = |range, limit| Query::FindTasks { filter: filter.clone(), range, limit };
    collect_pages(client, query, range, limit, timeout).await
}

/// Like [`find`], but the search can also select tasks by their origin, such as their parent.
pub async fn find_by_origin(
    client: &Client,
    search: &TaskSearch,
    range: TaskRange,
    limit: u32,
    timeout: Duration,
) -> Result<SearchResult, Error> {
    if has_impossible_kind(&search.filter) {
        return Ok(SearchResult::default());
    }
    let query = |range, limit| Query::SearchTasks { search: Box::new(search.clone()), range, limit };
    collect_pages(client, query, range, limit, timeout).await
}

/// Returns true if a filter asks for a task type whose name is too long to exist.
fn has_impossible_kind(filter: &TaskFilter) -> bool {
    filter.kind.as_ref().is_some_and(|kind| kind.len() > MAX_KIND)
}

/// Returns the task with this idempotency key, if its record exists.
pub async fn find_by_key(client: &Client, key: &str) -> Result<SearchResult, Error> {
    match client.read(Query::TaskWithKey(key.to_owned())).await? {
        Answer::Found { tasks, tenants, next } => Ok(SearchResult { tasks, tenants, next }),
        other => Err(unexpected(&other)),
    }
}

/// Repeats a query for the rest of a range, until `limit` tasks are found or `timeout` has expired. A caller that sets
/// a timeout continues at `next`, so its search also ends when the tasks fill a page.
pub(super) async fn collect_pages(
    client: &Client,
    query: impl Fn(TaskRange, u32) -> Query,
    mut range: TaskRange,
    limit: u32,
    timeout: Duration,
) -> Result<SearchResult, Error> {
    let begin = Instant::now();
    let mut found = SearchResult::default();
    loop {
        let left = limit.saturating_sub(u32::try_from(found.tasks.len()).unwrap_or(u32::MAX));
        let answer = client.read(query(range, left)).await?;
        let Answer::Found { tasks, tenants, next } = answer else { return Err(unexpected(&answer)) };
        found.tenants.extend(tenants);
        found.tasks.extend(tasks);
        found.next = next;
        let is_full = timeout != Duration::MAX && fill_page(found.tasks.iter());
        let is_done = is_full || found.tasks.len() >= limit as usize || begin.elapsed() >= timeout;
        let Some(last) = next.filter(|_| !is_done) else { return Ok(found) };
        range = beyond(range, last);
    }
}

/// Returns true if the outcomes of these tasks are so large that a page of a list takes no further tasks.
pub fn fill_page<'a>(tasks: impl Iterator<Item = &'a TaskView>) -> bool {
    let bytes = tasks.map(|task| match &task.state {
        TaskState::Done { output, .. } => output.len(),
        TaskState::Failed { message, output, .. } => message.len() + output.len(),
        TaskState::Cancelled { reason, .. } => reason.len(),
        TaskState::Pending { .. } | TaskState::Assigned { .. } | TaskState::Lost { .. } => 0,
    });
    bytes.sum::<usize>() >= PAGE_BYTES
}

/// The tasks that [`purge`] removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removed {
    /// Tasks that wait are cancelled.
    Waiting,
    /// The records of done and cancelled tasks are removed.
    Ended,
}

/// Removes tasks. Stops early when `timeout` has expired. Tasks that are submitted after the call may stay.
pub async fn purge(client: &Client, purge: &Purge, removed: Removed, timeout: Duration) -> Result<Purged, Error> {
    let begin = Instant::now();
    let since = begin_of(client, purge.since).await?;
    let filter = TaskFilter { stages: Vec::new(), kind: purge.kind.clone(), since };
    let has_archive = removed == Removed::Ended && archived::exist(client).await?;
    // A client whose token is restricted to a prefix, and any purge that reaches into the archive, must search for the
    // tasks first. `purge_by_search` explains why.
    if has_prefix(client) && !has_archive {
        let time_left = timeout.saturating_sub(begin.elapsed());
        return purge_by_search(client, purge, (removed, has_archive), filter, time_left).await;
    }
    if has_archive {
        // End at the newest task that exists at this moment, so that later submissions cannot prolong the purge.
        let newest = find(client, TaskFilter::default(), TaskRange::Before(purge.before), 1, timeout).await?;
        let before = newest.tasks.first().map(|task| task.id.next()).or(purge.before);
        let purge = Purge { before, ..purge.clone() };
        let time_left = timeout.saturating_sub(begin.elapsed());
        return purge_by_search(client, &purge, (removed, has_archive), filter, time_left).await;
    }
    // Without an end, clients that continue submitting could keep this busy for ever.
    let newest = client.newest_tasks(None, 1).await?.first().map_or(TaskId(0), |task| task.id);
    let before = purge.before.map_or(newest.next(), |before| before.min(newest.next()));
    let after = purge.after.unwrap_or_default();
    let range = tenure_state::Purge { filter, after, before: Some(before), reason: purge.reason.clone() };
    purge_range(client, range, removed, timeout.saturating_sub(begin.elapsed())).await
}

/// Searches for the tasks, and removes the matches of each page. A client with a prefix needs this, because a purge
/// command covers either one task type or all of them. Archived tasks need it, too, because a command must list their
/// ids.
async fn purge_by_search(
    client: &Client,
    purge: &Purge,
    (removed, has_archive): (Removed, bool),
    filter: TaskFilter,
    timeout: Duration,
) -> Result<Purged, Error> {
    let stages = match removed {
        Removed::Waiting => vec![TaskStage::Pending],
        Removed::Ended => vec![TaskStage::Done, TaskStage::Cancelled],
    };
    let (begin, filter) = (Instant::now(), TaskFilter { stages, ..filter });
    let is_in_range = |task: TaskId| purge.before.is_none_or(|before| task < before);
    let mut purged = Purged { count: 0, next: purge.after };
    loop {
        let range = TaskRange::After(purged.next.unwrap_or_default());
        // With a timeout of zero, `find` sends exactly one query.
        let page = find(client, filter.clone(), range, PAGE, Duration::ZERO).await?;
        for (kind, (first, last)) in id_ranges(page.tasks.iter().filter(|task| is_in_range(task.id))) {
            let filter = TaskFilter { kind: Some(kind.to_owned()), ..filter.clone() };
            // Both bounds of the range are exclusive.
            let (after, before) = (TaskId(first.0.saturating_sub(1)), Some(last.next()));
            let range = tenure_state::Purge { filter, after, before, reason: purge.reason.clone() };
            let part = purge_range(client, range, removed, Duration::MAX).await?;
            purged.count += part.count;
            if part.next.is_some() {
                // A write has failed. The caller learns how many tasks are removed, and continues with this page.
                return Ok(Purged { next: Some(purged.next.unwrap_or_default()), ..purged });
            }
        }
        if has_archive {
            let tasks: Vec<TaskId> = page.tasks.iter().map(|task| task.id).filter(|task| is_in_range(*task)).collect();
            // Removes the archived tasks among them, each with its descendants.
            purged.count += Box::pin(archived::remove_families(client, &tasks)).await?;
        }
        purged.next = page.next.filter(|next| is_in_range(*next));
        if purged.next.is_none() || begin.elapsed() >= timeout {
            return Ok(purged);
        }
    }
}

/// Returns the first and the last task of each task type. The tasks are in the order of their ids.
fn id_ranges<'a>(tasks: impl Iterator<Item = &'a TaskView>) -> BTreeMap<&'a str, (TaskId, TaskId)> {
    let mut id_ranges = BTreeMap::new();
    for task in tasks {
        id_ranges.entry(task.kind.as_str()).or_insert((task.id, task.id)).1 = task.id;
    }
    id_ranges
}

/// Repeats a command until it has reached the end of its range. Stops early when `timeout` has expired.
async fn purge_range(
    client: &Client,
    mut range: tenure_state::Purge,
    removed: Removed,
    timeout: Duration,
) -> Result<Purged, Error> {
    let operation = if removed == Removed::Ended { Operation::RemoveEnded } else { Operation::Purge };
    let (begin, mut purged) = (Instant::now(), Purged::default());
    // Both bounds are exclusive. Continue while at least one id lies between them.
    while range.before.is_none_or(|before| before.0 > range.after.0.saturating_add(1)) {
        match client.write(operation(range.clone())).await {
            Ok(Answer::Purged { count, next }) => {
                purged.count += count;
                purged.next = next;
            }
            Ok(other) => return Err(unexpected(&other)),
            // An earlier write has succeeded. So report its count instead of the error, with the position from which
            // the caller can continue.
            Err(_) if purged.next.is_some() => return Ok(purged),
            Err(error) => return Err(error),
        }
        match purged.next {
            Some(next) if begin.elapsed() < timeout => range.after = next,
            _ => return Ok(purged),
        }
    }
    Ok(Purged { next: None, ..purged })
}

/// Returns the cluster time that lies `span` in the past, or `None` without a span.
pub async fn begin_of(client: &Client, span: Option<Duration>) -> Result<Option<ClusterTime>, Error> {
    let Some(span) = span else { return Ok(None) };
    let now = client.status().await?.time.0;
    Ok(Some(ClusterTime(now.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))))
}

/// Returns true if a token limits the client to the names with a prefix.
pub(super) fn has_prefix(client: &Client) -> bool {
    !client.backend().name_prefix().is_empty()
}

/// Returns the rest of a range after this task was checked.
pub fn beyond(range: TaskRange, last: TaskId) -> TaskRange {
    match range {
        TaskRange::After(_) => TaskRange::After(last),
        TaskRange::Before(_) => TaskRange::Before(Some(last)),
    }
}

/// The largest page that a node returns.
pub(crate) const PAGE: u32 = 1_000;

/// The size of the outcomes at which a page ends, in bytes. The archive can hold far more results than a node's memory.
const PAGE_BYTES: usize = 4 << 20;
