//! The nodes keep the large outputs of a job in files, for a client that may attach later. Once `tenure map --job` or
//! `tenure job attach` has written an output into the directory of `--results`, those files are not needed any more.
//! This module tells the cluster so, and the cluster may then evict them. The API calls this acknowledgement a
//! *delivery*.
//!
//! # Invariants
//!
//! * A task is delivered only when all its files are complete and durable in the results directory.
//! * A refused delivery is not an error, because a read-only token does not permit it. The files then stay.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use api::tasks::jobs;
use api::types::{DeliverJobTasks, Task, TaskState};

use super::handle::{JobHandle, TIMEOUT};
use super::numbering;
use crate::tasks::map::saved::{Saved, sync, sync_tasks};
use crate::tasks::outputs::{CommandOutput, ResultsDirectory};

/// The saved tasks that the cluster must still be told of.
pub(super) struct PendingAcknowledgements<'a> {
    job: &'a JobHandle,
    directory: Option<&'a ResultsDirectory>,
    unsent: RefCell<VecDeque<Saved>>,
}

impl<'a> PendingAcknowledgements<'a> {
    pub(super) fn new(job: &'a JobHandle, directory: Option<&'a ResultsDirectory>) -> Self {
        Self { job, directory, unsent: RefCell::default() }
    }

    /// Notes that the output of a task was fetched. It is only reported if there is a results directory, and if the
    /// nodes store files for it.
    pub(super) async fn add(&self, task: &Task) {
        let Some(directory) = self.directory.filter(|_| !task.is_delivered) else { return };
        let (line, output) = (numbering::line_of(task).number, CommandOutput::of(task));
        if output.has_files()
            && let Some(files) = directory.whole_files(line, task.state == TaskState::Done, &output).await
            && self.unsent.borrow().len() < UNSENT_MAX
        {
            self.unsent.borrow_mut().push_back(Saved { task: task.id.clone(), files });
        }
    }

    /// Sends the deliveries in batches. Never returns.
    pub(super) async fn keep_sending(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.send().await;
        }
    }

    /// Sends the last deliveries, as far as that is possible within a few seconds.
    pub(super) async fn finish(&self) {
        let _ = tokio::time::timeout(TIMEOUT, self.send()).await;
    }

    /// Sends batches while the cluster responds. Cancellation safe.
    async fn send(&self) {
        let Some(directory) = self.directory else { return };
        let batches = self.unsent.borrow().len().div_ceil(BATCH_MAX);
        for _ in 0..batches {
            let batch = Vec::from_iter(self.unsent.borrow().iter().take(BATCH_MAX).cloned());
            let (count, mut request) = (batch.len(), DeliverJobTasks::default());
            request.tasks = sync_tasks(batch).await;
            request.id = Some(self.job.id);
            // The batch stays queued only after an error that a retry may cure. If the directory cannot be made
            // durable, or the cluster refuses the delivery, the batch is dropped, and its files stay in the cluster.
            if sync(vec![directory.path.clone()]).await
                && let Err(error) = self.job.cluster.call(jobs::DELIVER, &self.job.name, &request).await
                && error.code.is_retryable()
            {
                return;
            }
            self.unsent.borrow_mut().drain(..count);
        }
    }
}

/// Interval at which deliveries are sent. They are batched because each request is an entry of the log.
const INTERVAL: Duration = Duration::from_millis(200);

const BATCH_MAX: usize = 500;

/// Maximum number of waiting deliveries. The files of further tasks stay with their job.
const UNSENT_MAX: usize = 100_000;
