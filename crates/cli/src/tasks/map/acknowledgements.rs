//! Tells the cluster which outputs have arrived, so that it may evict them when it is short of space.
//!
//! An invocation without `--job` *acknowledges* a task when it has its output. The cluster may then evict the task's
//! record, so an invocation can have more lines than the quota could hold. A job keeps its records, but the nodes may
//! delete the output files that `--results` has saved. The API calls that acknowledgement a *delivery*.
//!
//! # Invariants
//!
//! * A task is acknowledged only when its files in the results directory are durable.
//! * A refusal is not an error, because a read-only token does not permit the request. The outputs then stay.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::acknowledgements::ACKNOWLEDGE;
use tenure_api::tasks::jobs;
use tenure_api::types::{AcknowledgeTasks, DeliverJobTasks};

/// The tasks whose acknowledgements have not been sent yet.
pub(super) struct Acknowledgements {
    cluster: Cluster,
    /// The name and the id of the job, if the tasks belong to one.
    job: Option<(String, u64)>,
    /// The directory of `--results`.
    directory: Option<PathBuf>,
    /// The tasks with their saved files, oldest first.
    unsent: RefCell<VecDeque<(String, Vec<PathBuf>)>>,
}

impl Acknowledgements {
    pub(super) fn new(cluster: Cluster, job: Option<(String, u64)>, directory: Option<PathBuf>) -> Self {
        Self { cluster, job, directory, unsent: RefCell::default() }
    }

    /// Notes that the output of a task may be evicted once these files are durable.
    pub(super) fn add(&self, task: &str, files: Vec<PathBuf>) {
        if !task.is_empty() && self.unsent.borrow().len() < UNSENT_MAX {
            self.unsent.borrow_mut().push_back((task.to_owned(), files));
        }
    }

    /// Sends the acknowledgements in batches. Never returns.
    pub(super) async fn keep_sending(&self) {
        loop {
            let pause = if self.send().await { INTERVAL } else { RETRY_INTERVAL };
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends the last acknowledgements, as far as that is possible within this time.
    pub(super) async fn finish(&self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.send()).await;
    }

    /// Sends the queued acknowledgements. Returns false after an error that a retry may cure. Cancellation safe.
    async fn send(&self) -> bool {
        let batches = self.unsent.borrow().len().div_ceil(BATCH_MAX);
        for _ in 0..batches {
            let batch = Vec::from_iter(self.unsent.borrow().iter().take(BATCH_MAX).cloned());
            let count = batch.len();
            let synced = stream::iter(batch).map(|(task, files)| async move { sync(files).await.then_some(task) });
            let tasks: Vec<String> = synced.buffered(SYNCS_MAX).filter_map(std::future::ready).collect().await;
            if self.request(tasks).await.is_err_and(|error| error.code.is_retryable()) {
                return false;
            }
            self.unsent.borrow_mut().drain(..count);
        }
        true
    }

    async fn request(&self, tasks: Vec<String>) -> Result<(), Diagnostic> {
        // A directory that cannot be listed cannot be synced. A job then keeps its files. An invocation without a job
        // ignores the failure, because the cluster would otherwise fill up with its records.
        let is_synced = sync(Vec::from_iter(self.directory.clone())).await;
        match &self.job {
            Some(_) if !is_synced => Ok(()),
            Some((name, id)) => {
                let mut request = DeliverJobTasks::default();
                (request.id, request.tasks) = (Some(*id), tasks);
                self.cluster.call(jobs::DELIVER, name, &request).await.map(drop)
            }
            None => {
                let mut request = AcknowledgeTasks::default();
                request.tasks = tasks;
                self.cluster.fetch(ACKNOWLEDGE.request((), &request)).await.map(drop)
            }
        }
    }
}

/// Makes files or directories durable. Returns false if that fails.
async fn sync(paths: Vec<PathBuf>) -> bool {
    if paths.is_empty() {
        return true;
    }
    let all = move || paths.iter().all(|path| File::open(path).and_then(|file| file.sync_all()).is_ok());
    tokio::task::spawn_blocking(all).await.unwrap_or(false)
}

/// Interval at which acknowledgements are sent. They are batched because each request is an entry of the log.
const INTERVAL: Duration = Duration::from_millis(50);

/// Pause after a request that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

const BATCH_MAX: usize = 500;

/// Maximum number of tasks whose files are synced at a time. A file system commits them together.
const SYNCS_MAX: usize = 16;

/// Maximum number of queued tasks. The outputs of further tasks stay until they expire.
const UNSENT_MAX: usize = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::mock_node::MockNode;

    #[tokio::test]
    async fn only_a_synced_task_is_acknowledged_and_a_refusal_is_final() {
        let node = MockNode::bind();
        let acknowledgements = Acknowledgements::new(Cluster::new([node.address()]), None, None);
        let refusal = r#"{"type": "about:blank#invalid", "code": "invalid"}"#;
        let node = std::thread::spawn(move || node.receive(r#"["t7"]}"#).answer("400 Bad Request", refusal));
        let file = tempfile::NamedTempFile::new().unwrap();
        acknowledgements.add("t6", vec![file.path().join("missing")]);
        acknowledgements.add("t7", vec![file.path().to_owned()]);
        assert!(acknowledgements.send().await && acknowledgements.unsent.borrow().is_empty());
        node.join().unwrap();
    }
}
