//! The deliveries of a job: the cluster learns which outputs `--results` has saved, and lets their files give way.
//!
//! # Invariants
//!
//! * A task is delivered only when all its files are whole and durable in the folder.
//! * A refused delivery is no error. An observer may not deliver, and an old cluster cannot. The files then stay.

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
    folder: Option<&'a ResultsDirectory>,
    unsent: RefCell<VecDeque<Saved>>,
}

impl<'a> PendingAcknowledgements<'a> {
    pub(super) fn new(job: &'a JobHandle, folder: Option<&'a ResultsDirectory>) -> Self {
        Self { job, folder, unsent: RefCell::default() }
    }

    /// Notes that the output of a task was fetched. It counts only with a folder, and if nodes have files of it.
    pub(super) async fn add(&self, task: &Task) {
        let Some(folder) = self.folder.filter(|_| !task.is_delivered) else { return };
        let (line, output) = (numbering::line_of(task).number, CommandOutput::of(task));
        if output.has_files()
            && let Some(files) = folder.whole_files(line, task.state == TaskState::Done, &output).await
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

    /// Sends batches while the cluster answers. Cancellation safe.
    async fn send(&self) {
        let Some(folder) = self.folder else { return };
        let batches = self.unsent.borrow().len().div_ceil(BATCH_MAX);
        for _ in 0..batches {
            let batch = Vec::from_iter(self.unsent.borrow().iter().take(BATCH_MAX).cloned());
            let (count, mut request) = (batch.len(), DeliverJobTasks::default());
            request.tasks = sync_tasks(batch).await;
            request.id = Some(self.job.id);
            if sync(vec![folder.path.clone()]).await
                && let Err(error) = self.job.cluster.call(jobs::DELIVER, &self.job.name, &request).await
                && error.code.is_retryable()
            {
                return;
            }
            self.unsent.borrow_mut().drain(..count);
        }
    }
}

/// Pause in which deliveries are gathered. Each request is an entry of the log.
const INTERVAL: Duration = Duration::from_millis(200);

const BATCH_MAX: usize = 500;

/// Maximum number of waiting deliveries. The files of further tasks stay with their job.
const UNSENT_MAX: usize = 100_000;
