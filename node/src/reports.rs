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
//! * The progress of a task is written at most once per [`PROGRESS_EVERY`], however often it changes. If a write fails, the
//!   next change repeats it, and the attempt continues.
//! * The checkpoint is removed together with the result of the task.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use protocol::state::TaskEffect;
use protocol::{Attempt, TaskId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::client::Client;
use crate::error::Error;
use crate::http_types::TaskProgress;
use crate::task::{TaskCx, TaskError};
use crate::task_logs::AttemptLog;

/// The reports of one attempt. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reports {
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
pub(crate) struct UntilEnd(Reports);

impl Drop for UntilEnd {
    fn drop(&mut self) {
        self.0.log.close();
        *self.0.progress.lock().unwrap_or_else(PoisonError::into_inner) = Progress::Ended;
    }
}

impl Reports {
    pub(crate) fn new(log: AttemptLog) -> Self {
        Self { log, ..Self::default() }
    }

    /// Returns a guard that ends the reports.
    pub(crate) fn until_end(&self) -> UntilEnd {
        UntilEnd(self.clone())
    }

    pub(crate) fn log(&self) -> &AttemptLog {
        &self.log
    }
}

impl TaskCx {
    /// Writes a line to the log of this attempt, which `tenure task logs` shows at once. The node keeps the log up to a
    /// size that [`Builder::task_logs`](crate::Builder::task_logs) sets.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// cx.log("42 of 1000 rows are invalid");
    /// # Ok(()) }
    /// ```
    pub fn log(&self, line: impl AsRef<str>) {
        self.reports().log.write_now(format!("{}\n", line.as_ref()).as_bytes());
    }

    /// Reports the progress of this attempt: the part that is done, from 0 to 1, and a short text. `tenure task ls` and
    /// `tenure task get` show it. It is stored at most once a second, so this may be called often.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// for frame in 0..100 {
    ///     cx.progress(f64::from(frame) / 100.0, format!("frame {frame}"));
    /// }
    /// # Ok(()) }
    /// ```
    pub fn progress(&self, fraction: f64, text: impl Into<String>) {
        self.report_progress(TaskProgress::new(Some(fraction), text.into()));
    }

    pub(crate) fn report_progress(&self, now: TaskProgress) {
        // Without a runtime, the future that stores the progress cannot be started.
        let Some(runtime) = self.runtime() else { return };
        let mut progress = self.reports().progress.lock().unwrap_or_else(PoisonError::into_inner);
        match &*progress {
            Progress::None => {
                let (sender, changes) = watch::channel(now);
                runtime.spawn(keep_progress(self.client().clone(), self.attempt(), changes));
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

    /// Stores the state of the work. If this attempt is lost or fails, the next one continues there: see
    /// [`TaskCx::resume`]. The state is sent as JSON, of at most 256 KiB, and is removed when the task is done.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let begin: u64 = cx.resume().await?.unwrap_or(0);
    /// for row in begin..1_000_000 {
    ///     if row % 10_000 == 0 {
    ///         cx.checkpoint(&row).await?; // the rows before this one are done
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// If the state is too large, if the attempt has lost its right to run, or if the cluster does not answer.
    pub async fn checkpoint(&self, state: &(impl Serialize + Sync + ?Sized)) -> Result<(), TaskError> {
        let state = serde_json::to_vec(state)
            .map_err(|error| TaskError::fatal(format!("cannot convert the checkpoint to JSON: {error}")))?;
        if state.len() > CHECKPOINT_MAX {
            let why = format!("the checkpoint has {} bytes, more than the {CHECKPOINT_MAX} allowed", state.len());
            return Err(TaskError::fatal(why));
        }
        if self.is_cancelled() {
            return Err(TaskError::retry("the attempt has lost its right to run"));
        }
        self.store_checkpoint(state.into()).await.map_err(TaskError::from)
    }

    /// Returns the state that the last attempt of this task has stored with [`TaskCx::checkpoint`], or `None` if there is
    /// none.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
    /// let done: Vec<String> = cx.resume().await?.unwrap_or_default();
    /// # drop(done);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// If the state is not the JSON of a `T`, or if the cluster does not answer.
    pub async fn resume<T: DeserializeOwned>(&self) -> Result<Option<T>, TaskError> {
        let Some(state) = self.stored_checkpoint(self.client()).await? else { return Ok(None) };
        let state = serde_json::from_slice(&state);
        state.map(Some).map_err(|error| TaskError::fatal(format!("cannot decode the checkpoint: {error}")))
    }

    /// Stores a checkpoint in any form. The caller checks its size.
    pub(crate) async fn store_checkpoint(&self, state: Bytes) -> Result<(), Error> {
        self.reports().has_checkpoint.store(true, Ordering::SeqCst);
        self.client().kv().put(checkpoint_key(self.task()), state).ttl(CHECKPOINT_KEPT).await.map(drop)
    }

    /// Reads the checkpoint of an earlier attempt.
    pub(crate) async fn stored_checkpoint(&self, client: &Client) -> Result<Option<Bytes>, Error> {
        // The first attempt finds only what it has stored itself.
        if self.attempt().number == 1 && !self.reports().has_checkpoint.load(Ordering::SeqCst) {
            return Ok(None);
        }
        let found = client.kv().get(checkpoint_key(self.task())).await?;
        if found.is_some() {
            self.reports().has_checkpoint.store(true, Ordering::SeqCst);
        }
        Ok(found.map(|found| found.value))
    }

    /// Returns the effects of a successful attempt. They include the removal of the checkpoint.
    pub(crate) fn take_effects(&self) -> Vec<TaskEffect> {
        if self.reports().has_checkpoint.load(Ordering::SeqCst) {
            // If there is no room for another effect, the checkpoint stays until it expires.
            let _ = self.effects().delete(checkpoint_key(self.task()));
        }
        self.effects().take()
    }
}

/// The progress of an attempt, as the key stores it.
#[derive(Serialize, Deserialize)]
struct StoredProgress {
    attempt: u32,
    progress: TaskProgress,
}

/// Stores the progress of an attempt until it ends, and then removes it.
async fn keep_progress(client: Client, attempt: Attempt, mut changes: watch::Receiver<TaskProgress>) {
    let key = progress_key(attempt.task);
    let mut written = None;
    loop {
        let progress = changes.borrow_and_update().clone();
        let stored = StoredProgress { attempt: attempt.number, progress };
        let stored = serde_json::to_vec(&stored).expect("progress is plain data");
        if let Ok(revision) = client.kv().put(&key, stored).ttl(PROGRESS_KEPT).await {
            written = Some(revision);
        }
        tokio::time::sleep(PROGRESS_EVERY).await;
        // If the progress does not change for long, it is written again, so that it does not expire.
        let has_ended = changes.has_changed().is_err()
            || matches!(tokio::time::timeout(PROGRESS_KEPT / 2, changes.changed()).await, Ok(Err(_)));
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
pub(crate) async fn progress_of(client: &Client, task: TaskId, attempt: &str) -> Option<TaskProgress> {
    let found = client.kv().get(progress_key(task)).await.ok()??;
    let stored: StoredProgress = serde_json::from_slice(&found.value).ok()?;
    (format!("{task}#{}", stored.attempt) == attempt).then_some(stored.progress)
}

/// Returns the progress of all attempts that report some, at most [`PROGRESS_MAX`] of them. The keys look like `t42#1`.
pub(crate) async fn all_progress(client: &Client) -> HashMap<String, TaskProgress> {
    let Ok(page) = client.kv().list(PROGRESS).limit(PROGRESS_MAX).await else { return HashMap::new() };
    let known = page.entries.into_iter().filter_map(|(key, found)| {
        let stored: StoredProgress = serde_json::from_slice(&found.value).ok()?;
        Some((format!("{}#{}", key.strip_prefix(PROGRESS)?, stored.attempt), stored.progress))
    });
    known.collect()
}

fn progress_key(task: TaskId) -> String {
    format!("{PROGRESS}{task}")
}

fn checkpoint_key(task: TaskId) -> String {
    format!("tenure.checkpoints/{task}")
}

/// The beginning of the keys with the progress of tasks.
const PROGRESS: &str = "tenure.progress/";

/// The shortest time between two writes of the progress of a task.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Time for which progress is stored after its node was lost.
const PROGRESS_KEPT: Duration = Duration::from_secs(600);

/// Maximum number of attempts whose progress a list shows.
const PROGRESS_MAX: u32 = 1_000;

/// Maximum size of a checkpoint, in bytes.
pub(crate) const CHECKPOINT_MAX: usize = 256 * 1024;

/// Time for which a checkpoint is stored after its last change.
const CHECKPOINT_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
