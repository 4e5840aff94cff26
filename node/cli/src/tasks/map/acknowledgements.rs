//! Tells the cluster which tasks' outputs `tenure map` has received. When the cluster is near its quota, it may evict
//! the records of these *acknowledged* tasks, so a run can have more lines than the quota could hold.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use api::client::Cluster;
use api::tasks::acknowledgements::ACKNOWLEDGE;
use api::types::AcknowledgeTasks;

use super::saved::{Saved, sync, sync_tasks};

/// The tasks whose acknowledgements have not been sent yet.
pub(super) struct Acknowledgements {
    cluster: Cluster,
    /// The directory of `--results`.
    directory: Option<PathBuf>,
    unsent: AcknowledgementQueue,
    /// The tasks of failed requests. A cluster refuses all of them until its upgrade is complete.
    failed: AcknowledgementQueue,
}

impl Acknowledgements {
    pub(super) fn new(cluster: Cluster, directory: Option<PathBuf>) -> Self {
        Self { cluster, directory, unsent: AcknowledgementQueue::default(), failed: AcknowledgementQueue::default() }
    }

    /// Notes that the run no longer needs the record of a task.
    pub(super) fn add(&self, task: &str) {
        self.add_saved(task, Vec::new());
    }

    /// Notes that the record of a task may be evicted once these files are durable.
    pub(super) fn add_saved(&self, task: &str, files: Vec<PathBuf>) {
        push(&self.unsent, (!task.is_empty()).then(|| Saved { task: task.to_owned(), files }));
    }

    /// Sends the acknowledgements in batches. Never returns.
    pub(super) async fn keep_sending(&self) {
        let mut retry_at = Instant::now();
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.send(&self.unsent).await;
            if Instant::now() >= retry_at {
                self.send(&self.failed).await;
                retry_at = Instant::now() + RETRY_INTERVAL;
            }
        }
    }

    /// Sends the last acknowledgements, as far as that is possible within a moment.
    pub(super) async fn finish(&self) {
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.send(&self.unsent)).await;
    }

    /// Sends the acknowledgements in a queue until a request fails. The tasks of that request then move to the end of
    /// `failed`.
    async fn send(&self, queue: &AcknowledgementQueue) {
        let batches = queue.borrow().len().div_ceil(BATCH_MAX);
        for _ in 0..batches {
            let saved = Vec::from_iter(queue.borrow().iter().take(BATCH_MAX).cloned());
            let (count, mut batch) = (saved.len(), AcknowledgeTasks::default());
            // Only the tasks whose saved files could be synced to disk are acknowledged.
            batch.tasks = sync_tasks(saved).await;
            if let Some(directory) = &self.directory {
                // A directory that cannot be listed cannot be synced. The failure is ignored, because the cluster would
                // otherwise fill up with records.
                sync(vec![directory.clone()]).await;
            }
            let response = self.cluster.fetch(ACKNOWLEDGE.request((), &batch)).await;
            queue.borrow_mut().drain(..count);
            if response.is_err() {
                return push(&self.failed, batch.tasks.into_iter().map(|task| Saved { task, files: Vec::new() }));
            }
        }
    }
}

/// Tasks, oldest first.
type AcknowledgementQueue = RefCell<VecDeque<Saved>>;

/// Appends tasks to a queue, and drops the tasks that exceed [`QUEUE_MAX`].
fn push(queue: &AcknowledgementQueue, tasks: impl IntoIterator<Item = Saved>) {
    let capacity = QUEUE_MAX - queue.borrow().len();
    queue.borrow_mut().extend(tasks.into_iter().take(capacity));
}

/// Interval at which acknowledgements are sent. They are batched because each request is an entry of the log.
const INTERVAL: Duration = Duration::from_millis(50);

/// Pause between two tries of the failed acknowledgements.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

const BATCH_MAX: usize = 500;

/// Maximum number of tasks in a queue. The records of further tasks stay until they expire.
const QUEUE_MAX: usize = 1_000_000;

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tasks::mock_node::MockNode;

    #[tokio::test]
    async fn only_a_synced_task_is_acknowledged_and_again_after_a_refusal() {
        let node = MockNode::bind();
        let acknowledgements = Acknowledgements::new(Cluster::new([node.address()]), None);
        let refusal = r#"{"type": "about:blank#invalid", "code": "invalid"}"#;
        let refuse = move || node.receive(r#"["t7"]}"#).answer("400 Bad Request", refusal);
        let (told, twice) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            (0..2).for_each(|_| refuse());
            told.send(())
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        acknowledgements.add_saved("t6", vec![file.path().join("missing")]);
        acknowledgements.add_saved("t7", vec![file.path().to_owned()]);
        tokio::select! {
            () = acknowledgements.keep_sending() => unreachable!("it never ends"),
            twice = tokio::time::timeout(Duration::from_secs(60), twice) => twice.unwrap().unwrap(),
        }
    }
}
