//! The acknowledgements of tasks whose outputs have arrived. Their records give way when the cluster is short of room.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use api::client::Cluster;
use api::tasks::acknowledgements::ACKNOWLEDGE;
use api::types::AcknowledgeTasks;

/// The tasks that the cluster must still be told of.
pub(super) struct Acknowledgements {
    cluster: Cluster,
    unsent: RefCell<VecDeque<String>>,
}

impl Acknowledgements {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, unsent: RefCell::default() }
    }

    /// Notes that the run no longer needs the record of a task.
    pub(super) fn add(&self, task: &str) {
        let mut unsent = self.unsent.borrow_mut();
        if !task.is_empty() && unsent.len() < UNSENT_MAX {
            unsent.push_back(task.to_owned());
        }
    }

    /// Sends the acknowledgements in batches. Never returns.
    pub(super) async fn keep_sending(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.send().await;
        }
    }

    /// Sends the last acknowledgements, as far as that is possible within a moment.
    pub(super) async fn finish(&self) {
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.send()).await;
    }

    async fn send(&self) {
        let batches = self.unsent.borrow().len().div_ceil(BATCH_MAX);
        for _ in 0..batches {
            let mut batch = AcknowledgeTasks::default();
            batch.tasks = self.unsent.borrow().iter().take(BATCH_MAX).cloned().collect();
            // A cluster of an earlier release refuses for good. Its records expire after their `keep` time.
            if self.cluster.fetch(ACKNOWLEDGE.request((), &batch)).await.is_err_and(|error| error.code.is_retryable()) {
                return;
            }
            self.unsent.borrow_mut().drain(..batch.tasks.len());
        }
    }
}

/// Pause in which acknowledgements are gathered. Each request is an entry of the log.
const INTERVAL: Duration = Duration::from_millis(50);

const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

const BATCH_MAX: usize = 500;

/// Maximum number of unsent acknowledgements. The records of further tasks stay until they expire.
const UNSENT_MAX: usize = 1_000_000;
