//! The reports of a running attempt: its log, its progress and its checkpoint.
//!
//! A handler makes these reports through its `TaskCx`, which calls the attempt's `Reports`. In this file, the *log* is
//! what the attempt prints, and not the replicated log.
//!
//! | report | place | lifetime |
//! |---|---|---|
//! | log | the node that runs the attempt (`task_logs`) | as long as the history, unless newer output needs the space |
//! | progress | the replicated state | until an attempt ends without a suspension |
//! | checkpoint | the replicated state | until the task is done, or its record is removed |
//!
//! # Invariants
//!
//! * The progress of a task is written at most once per `PROGRESS_EVERY`, however often it changes. If a write fails,
//!   the next change repeats it, and the attempt continues. A suspension writes it once more.
//! * The replicated state rejects the reports of an attempt that was replaced, because their fencing token is outdated.
//! * The checkpoint is removed together with the result of the task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_api::types::TaskProgress;
use tenure_protocol::{Attempt, Fence, TaskId};
use tenure_state::{AttemptReport, Operation, Query, Value};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::handler::task_cx::TaskCx;
use crate::handler::task_logs::AttemptLog;

/// The reports of one attempt. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Reports(Arc<SharedReports>);

#[derive(Debug, Default)]
struct SharedReports {
    log: AttemptLog,
    progress: Mutex<ProgressChannel>,
    /// True if a checkpoint of the task is stored.
    has_checkpoint: AtomicBool,
}

/// The connection to the future that stores the progress.
#[derive(Debug, Default)]
enum ProgressChannel {
    #[default]
    None,
    /// The handler has reported a progress. `keep_progress` receives each new value through this channel.
    Reported(watch::Sender<TaskProgress>),
    /// The attempt has ended, so further progress is ignored.
    Ended,
}

/// Ends the reports of an attempt when it is dropped.
pub struct UntilEnd(Arc<SharedReports>);

impl Drop for UntilEnd {
    fn drop(&mut self) {
        self.0.log.close();
        *self.0.progress.lock() = ProgressChannel::Ended;
    }
}

impl Reports {
    /// Creates the reports of an attempt that writes to this log.
    pub fn new(log: AttemptLog) -> Self {
        Self(Arc::new(SharedReports { log, ..SharedReports::default() }))
    }

    /// Returns a guard that ends the reports.
    pub fn until_end(&self) -> UntilEnd {
        UntilEnd(Arc::clone(&self.0))
    }

    /// Returns the log of the attempt.
    pub fn log(&self) -> &AttemptLog {
        &self.0.log
    }

    /// Sets the progress. The first call starts the future that stores it, on `runtime`.
    pub(crate) fn set_progress(&self, client: &Client, attempt: (Attempt, Fence), runtime: &Handle, now: TaskProgress) {
        let mut progress = self.0.progress.lock();
        match &*progress {
            ProgressChannel::None => {
                let (sender, changes) = watch::channel(now);
                runtime.spawn(keep_progress(client.clone(), attempt, changes));
                *progress = ProgressChannel::Reported(sender);
            }
            ProgressChannel::Reported(sender) => {
                sender.send_if_modified(|known| {
                    let is_new = *known != now;
                    *known = now;
                    is_new
                });
            }
            ProgressChannel::Ended => {}
        }
    }

    /// Tries to store the last progress immediately, because it stays visible while the task waits.
    pub(crate) async fn flush_progress(&self, cx: &TaskCx) {
        let last = match &*self.0.progress.lock() {
            ProgressChannel::Reported(sender) => TaskProgress::clone(&sender.borrow()),
            ProgressChannel::None | ProgressChannel::Ended => return,
        };
        let report = AttemptReport::Progress(tenure_state::Progress::new(last.fraction, &last.text));
        let _ = store_detail(cx.client(), cx, report).await;
    }

    pub(crate) async fn store_checkpoint(&self, cx: &TaskCx, state: Bytes) -> Result<(), Error> {
        self.0.has_checkpoint.store(true, Ordering::SeqCst);
        store(cx.client(), cx.task(), cx.fence(), AttemptReport::Checkpoint(state)).await
    }

    pub(crate) async fn stored_checkpoint(&self, client: &Client, attempt: Attempt) -> Result<Option<Bytes>, Error> {
        // The first attempt finds only what it has stored itself.
        if attempt.number == 1 && !self.0.has_checkpoint.load(Ordering::SeqCst) {
            return Ok(None);
        }
        let found: Option<Value> = client.read_as(Query::Checkpoint(attempt.task)).await?;
        if found.is_some() {
            self.0.has_checkpoint.store(true, Ordering::SeqCst);
        }
        Ok(found.map(|found| found.value))
    }

    /// Returns true if the attempt has read or stored a checkpoint.
    pub(crate) fn has_checkpoint(&self) -> bool {
        self.0.has_checkpoint.load(Ordering::SeqCst)
    }
}

/// Stores a report of the attempt with this fencing token.
async fn store(client: &Client, task: TaskId, fence: Fence, report: AttemptReport) -> Result<(), Error> {
    Ok(client.write(Operation::Report { task, fence, report }).await?.try_into()?)
}

/// Stores a report of this attempt, such as the task that it waits for, or a warning.
pub async fn store_detail(client: &Client, cx: &TaskCx, report: AttemptReport) -> Result<(), Error> {
    store(client, cx.task(), cx.fence(), report).await
}

/// Stores the retry delay that a failing attempt asks for. Tries for as long as the attempt may run.
pub async fn store_delay(cx: &TaskCx, delay: Duration) {
    let stored = async {
        while let Err(error) = store_detail(cx.client(), cx, AttemptReport::RetryAfter(delay)).await {
            if !error.is_retryable() && !error.maybe_applied() {
                tracing::warn!(task = %cx.task(), %error, "the delay before the retry was refused");
                break;
            }
            tokio::time::sleep(DELAY_PAUSE).await;
        }
    };
    tokio::select! {
        () = stored => {}
        () = cx.stop_requested() => {}
    }
}

/// Stores the progress of an attempt until it ends.
async fn keep_progress(client: Client, (attempt, fence): (Attempt, Fence), mut changes: watch::Receiver<TaskProgress>) {
    loop {
        let progress = changes.borrow_and_update().clone();
        let progress = tenure_state::Progress::new(progress.fraction, &progress.text);
        let _ = store(&client, attempt.task, fence, AttemptReport::Progress(progress)).await;
        tokio::time::sleep(PROGRESS_EVERY).await;
        // Both calls fail once the attempt has ended and has dropped the sender.
        if changes.has_changed().is_err() || changes.changed().await.is_err() {
            break;
        }
    }
}

/// The pause between two tries to store a delay.
const DELAY_PAUSE: Duration = Duration::from_millis(250);

/// The shortest time between two writes of the progress of a task.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Maximum size of a checkpoint, in bytes.
pub const CHECKPOINT_MAX: usize = 256 * 1024;
