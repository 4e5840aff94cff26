//! The acknowledgements of tasks whose outputs have arrived. Their records give way when the cluster is short of room.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use api::client::Cluster;
use api::tasks::acknowledgements::ACKNOWLEDGE;
use api::types::AcknowledgeTasks;

/// The tasks that the cluster must still be told of.
pub(super) struct Acknowledgements {
    cluster: Cluster,
    unsent: Queue,
    /// The tasks of failed requests. A cluster refuses all of them until its upgrade is complete.
    failed: Queue,
}

impl Acknowledgements {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, unsent: Queue::default(), failed: Queue::default() }
    }

    /// Notes that the run no longer needs the record of a task.
    pub(super) fn add(&self, task: &str) {
        push(&self.unsent, (!task.is_empty()).then(|| task.to_owned()));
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

    /// Sends those of a queue until a request fails. Its tasks then move to the end of the failed ones.
    async fn send(&self, queue: &Queue) {
        let batches = queue.borrow().len().div_ceil(BATCH_MAX);
        for _ in 0..batches {
            let mut batch = AcknowledgeTasks::default();
            batch.tasks = queue.borrow().iter().take(BATCH_MAX).cloned().collect();
            let answer = self.cluster.fetch(ACKNOWLEDGE.request((), &batch)).await;
            queue.borrow_mut().drain(..batch.tasks.len());
            if answer.is_err() {
                return push(&self.failed, batch.tasks);
            }
        }
    }
}

/// The ids of tasks, oldest first.
type Queue = RefCell<VecDeque<String>>;

fn push(queue: &Queue, tasks: impl IntoIterator<Item = String>) {
    let room = QUEUE_MAX - queue.borrow().len();
    queue.borrow_mut().extend(tasks.into_iter().take(room));
}

/// Pause in which acknowledgements are gathered. Each request is an entry of the log.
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
    async fn a_refused_acknowledgement_is_sent_again() {
        let node = MockNode::bind();
        let acknowledgements = Acknowledgements::new(Cluster::new([node.address()]));
        let refusal = r#"{"type": "about:blank#invalid", "code": "invalid"}"#;
        let refuse = move || node.receive(r#"["t7"]}"#).answer("400 Bad Request", refusal);
        let (told, twice) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            (0..2).for_each(|_| refuse());
            told.send(())
        });
        acknowledgements.add("t7");
        tokio::select! {
            () = acknowledgements.keep_sending() => unreachable!("it never ends"),
            twice = tokio::time::timeout(Duration::from_secs(60), twice) => twice.unwrap().unwrap(),
        }
    }
}
