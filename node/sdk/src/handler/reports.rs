//! The reports of a running attempt: its log, its progress and its checkpoint.
//!
//! | report | place | lifetime |
//! |---|---|---|
//! | log | the node that runs the attempt (`task_logs`) | until newer output needs the room |
//! | progress | the key `tenure.progress/TASK` | until the attempt ends |
//! | checkpoint | the key `tenure.checkpoints/TASK` | until the task is done, or for a week after the last change |
//!
//! # Invariants
//!
//! * The progress of a task is written at most once per `PROGRESS_EVERY`, however often it changes. If a write fails, the
//!   next change repeats it, and the attempt continues.
//! * The log refuses the reports of an attempt that was replaced, by their fence.
//! * The checkpoint is removed together with the result of the task.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::types::TaskProgress;
use bytes::Bytes;
use protocol::state::encodings::{PROGRESS, checkpoint_key, progress_key, task_of_progress};
use protocol::state::{AttemptReport, Operation};
use protocol::version::Version;
use protocol::{Attempt, Fence, Revision, TaskId};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::handler::effects::Effects;
use crate::handler::task_logs::AttemptLog;

/// The reports of one attempt. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Reports {
    log: AttemptLog,
    progress: Arc<Mutex<Progress>>,
    /// True if a checkpoint of the task is stored.
    has_checkpoint: Arc<AtomicBool>,
}

/// The connection to the future that stores the progress.
#[derive(Debug, Default)]
enum Progress {
    #[default]
    None,
    Reported(watch::Sender<TaskProgress>),
    Ended,
}

/// Ends the reports of an attempt when it is dropped.
pub struct UntilEnd(Reports);

impl Drop for UntilEnd {
    fn drop(&mut self) {
        self.0.log.close();
        *self.0.progress.lock().unwrap_or_else(PoisonError::into_inner) = Progress::Ended;
    }
}

impl Reports {
    /// Creates the reports of an attempt that writes to this log.
    pub fn new(log: AttemptLog) -> Self {
        Self { log, ..Self::default() }
    }

    /// Returns a guard that ends the reports.
    pub fn until_end(&self) -> UntilEnd {
        UntilEnd(self.clone())
    }

    /// Returns the log of the attempt.
    pub fn log(&self) -> &AttemptLog {
        &self.log
    }

    /// Sets the progress. The first call starts the future that stores it, on `runtime`.
    pub(crate) fn set_progress(&self, client: &Client, attempt: (Attempt, Fence), runtime: &Handle, now: TaskProgress) {
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        match &*progress {
            Progress::None => {
                let (sender, changes) = watch::channel(now);
                runtime.spawn(keep_progress(client.clone(), attempt, changes));
                *progress = Progress::Reported(sender);
            }
            Progress::Reported(sender) => {
                sender.send_if_modified(|known| {
                    let is_new = *known != now;
                    *known = now;
                    is_new
                });
            }
            Progress::Ended => {}
        }
    }

    pub(crate) async fn store_checkpoint(
        &self,
        client: &Client,
        (task, fence): (TaskId, Fence),
        state: Bytes,
    ) -> Result<(), Error> {
        self.has_checkpoint.store(true, Ordering::SeqCst);
        store(client, task, fence, AttemptReport::Checkpoint(state)).await.map(drop)
    }

    pub(crate) async fn stored_checkpoint(&self, client: &Client, attempt: Attempt) -> Result<Option<Bytes>, Error> {
        // The first attempt finds only what it has stored itself.
        if attempt.number == 1 && !self.has_checkpoint.load(Ordering::SeqCst) {
            return Ok(None);
        }
        let found = client.kv().get(checkpoint_key(attempt.task)).await?;
        if found.is_some() {
            self.has_checkpoint.store(true, Ordering::SeqCst);
        }
        Ok(found.map(|found| found.value))
    }

    /// Adds the removal of the checkpoint to the effects, if one is stored.
    pub(crate) fn remove_checkpoint(&self, effects: &Effects, task: TaskId) {
        if self.has_checkpoint.load(Ordering::SeqCst) {
            // If there is no room for another effect, the checkpoint stays until it expires.
            let _ = effects.delete(checkpoint_key(task));
        }
    }
}

/// The progress of an attempt, as the key stores it.
#[derive(Serialize, Deserialize)]
struct StoredProgress {
    attempt: u32,
    progress: TaskProgress,
}

/// Stores a report of the attempt with this fence. A cluster of version 3 cannot check the fence.
async fn store(client: &Client, task: TaskId, fence: Fence, report: AttemptReport) -> Result<Revision, Error> {
    let operation = match client.require(Version::V4).await {
        Ok(()) => Operation::Report { task, fence, report },
        Err(Error::Invalid(_)) => Operation::Put(report.to_put(task)),
        Err(error) => return Err(error),
    };
    Ok(client.write(operation).await?.try_into()?)
}

/// Stores the progress of an attempt until it ends, and then removes it.
async fn keep_progress(client: Client, (attempt, fence): (Attempt, Fence), mut changes: watch::Receiver<TaskProgress>) {
    let key = progress_key(attempt.task);
    let mut written = None;
    loop {
        let progress = changes.borrow_and_update().clone();
        let stored = StoredProgress { attempt: attempt.number, progress };
        let stored = serde_json::to_vec(&stored).expect("progress is plain data");
        if let Ok(revision) = store(&client, attempt.task, fence, AttemptReport::Progress(stored.into())).await {
            written = Some(revision);
        }
        tokio::time::sleep(PROGRESS_EVERY).await;
        // If the progress does not change for long, it is written again, so that it does not expire.
        let has_ended = changes.has_changed().is_err()
            || matches!(tokio::time::timeout(AttemptReport::PROGRESS_KEPT / 2, changes.changed()).await, Ok(Err(_)));
        if has_ended {
            break;
        }
    }
    if let Some(revision) = written {
        // The next attempt may have written its own progress already. If this fails, the key expires.
        let _ = client.kv().delete(key).if_at(revision).await;
    }
}

/// Returns the progress of an attempt such as `t42#1`, if it is known.
pub async fn progress_of(client: &Client, task: TaskId, attempt: &str) -> Option<TaskProgress> {
    let found = client.kv().get(progress_key(task)).await.ok()??;
    let stored: StoredProgress = serde_json::from_slice(&found.value).ok()?;
    (format!("{task}#{}", stored.attempt) == attempt).then_some(stored.progress)
}

/// Returns the progress of all attempts that report some, at most `PROGRESS_MAX` of them. The keys look like `t42#1`.
pub async fn all_progress(client: &Client) -> HashMap<String, TaskProgress> {
    let Ok(page) = client.kv().list(PROGRESS).limit(PROGRESS_MAX).await else { return HashMap::new() };
    let known = page.entries.into_iter().filter_map(|(key, found)| {
        let stored: StoredProgress = serde_json::from_slice(&found.value).ok()?;
        Some((format!("{}#{}", task_of_progress(&key)?, stored.attempt), stored.progress))
    });
    known.collect()
}

/// The shortest time between two writes of the progress of a task.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of attempts whose progress a list shows.
const PROGRESS_MAX: u32 = 1_000;

/// Maximum size of a checkpoint, in bytes.
pub const CHECKPOINT_MAX: usize = 256 * 1024;
