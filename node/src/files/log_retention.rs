//! The logs that may expire: a log that is older than the task history, or whose task has finished with a chosen
//! `keep`. The state machine for files deletes such a log when its task has no record.
//!
//! A node is not told a task's `keep` when it runs the task, and the record is gone by the time the answer matters. So
//! the node asks the history about each task that has a log here, until the history lists that task.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::TaskId;
use tenure_protocol::files::Response;
use tenure_protocol::task_history::HistorySearch;

use super::Files;

/// The tasks with a log on this node that the history has listed, each with true if it has a chosen `keep`.
pub(super) type ChosenKeeps = BTreeMap<TaskId, bool>;

impl Files {
    /// Lists the logs that stay only as long as the record of their task.
    pub(super) async fn expiring_logs(&self) -> Response {
        let (logs, retention) = (self.logs.clone(), self.log_retention);
        let (all, old) = self.on_disk(move |_| (logs.tasks(Duration::ZERO), logs.tasks(retention))).await;
        // The files that are logs are the ends of the logs of failed attempts.
        let mut failed = self.list_readable().await;
        failed.retain(|file| file.id.is_log());

        let tasks = all.iter().copied().chain(failed.iter().map(|file| file.id.task()));
        let chosen = self.with_chosen_keep(tasks.collect()).await;
        failed.retain(|file| file.age > retention || chosen.contains(&file.id.task()));
        let whole = old.into_iter().chain(all.into_iter().filter(|task| chosen.contains(task))).collect();
        Response::OldLogs { whole, failed: failed.into_iter().map(|file| file.id).collect() }
    }

    /// Returns the tasks among these that have finished with a chosen `keep`. If the history cannot be read, the next
    /// call asks again.
    async fn with_chosen_keep(&self, tasks: BTreeSet<TaskId>) -> BTreeSet<TaskId> {
        let mut known = std::mem::take(&mut *self.chosen_keeps.lock());
        known.retain(|task, _| tasks.contains(task));
        let unknown = Vec::from_iter(tasks.into_iter().filter(|task| !known.contains_key(task)));
        for page in unknown.chunks(TASKS_PER_SEARCH) {
            let mut search = HistorySearch::new(page.len() as u32);
            search.tasks = page.iter().copied().collect();
            let Ok(found) = self.peers.client.task_history(&search).await else { break };
            known.extend(found.tasks.iter().map(|task| (task.id, task.has_chosen_keep)));
        }
        let chosen = known.iter().filter_map(|(task, is_chosen)| is_chosen.then_some(*task)).collect();
        *self.chosen_keeps.lock() = known;
        chosen
    }
}

/// The greatest number of tasks that a search of the history may name.
const TASKS_PER_SEARCH: usize = 1_000;
