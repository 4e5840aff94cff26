//! The thread that owns the store, and its queue.
//!
//! The election actor must never wait for the disk. So it queues each *batch*, a numbered set of writes such as new log
//! entries or a vote, and gets an event when the batch is durable. A *commit* here is one durable write of the store,
//! and is unrelated to the commit of an entry in consensus.
//!
//! The thread takes everything in the queue as one commit. So a slow disk makes larger commits, not a longer queue.
//! Events are passed on directly from this thread.
//!
//! A snapshot, or *image*, consists of chunks. `last` identifies it by its last log entry, and `place` is the index of
//! a chunk. The chunks of a snapshot from another node are *staged*, that is, stored until a batch *installs* that
//! snapshot.
//!
//! The node's own snapshot is written chunk by chunk, each in a commit together with the queued batches. A chunk costs
//! several times as much as a small batch. So after each chunk there is a pause in which only batches are written. A
//! snapshot takes longer, but delays few batches. Unneeded data is removed in the same way when the queue is empty.
//!
//! The log before a snapshot is removed only when the snapshot is complete. So under heavy load there are no pauses,
//! and several chunks follow each batch: a snapshot is written at least [`PACE`] times as fast as the log grows.
//!
//! # Invariants
//!
//! * Batches become durable in the order of the queue, and are acknowledged only after that.
//! * A batch waits for at most one chunk of the node's own snapshot, or for [`CHUNKS_MAX`] if the log grows too fast.
//! * If several of the node's own snapshots are queued, they are written one after another. An installed snapshot is
//!   newer than all that were queued before, and replaces them.
//! * After the first error nothing is written, nothing is acknowledged, and the queue is dropped.
//! * The queue is limited. The state machines limit the data that is not durable yet. If the queue still exceeds
//!   [`QUEUE_BYTES_MAX`], the store fails instead of using more memory. Chunks from other nodes count as well.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::iter::Peekable;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use metrics::{Counter, Histogram};
use parking_lot::{Condvar, Mutex};
use tenure_protocol::durable::{Entry, Persist, SnapMeta};
use tenure_protocol::image::ImageWorkDone;
use tenure_protocol::version::Version;
use tenure_protocol::{LogId, NodeId};
use tokio::sync::oneshot;

use super::commit_times::{CommitTimer, CommitTimes};
use super::{LogStore, StoreChange, StoreError, payload_bytes};

/// An event for the owner of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreEvent {
    /// This batch and all before it are durable.
    Persisted {
        /// The batch's number.
        seq: u64,
    },
    /// An operation on a snapshot is done.
    Image(ImageWorkDone),
    /// The store has failed and cannot continue. The node must stop. The queued batches may or may not be durable.
    Failed {
        /// The error, for the operator.
        message: String,
    },
}

/// A running store. Dropping it commits the queue and waits for that, so that the directory is free afterwards. A
/// snapshot that is not complete by then is dropped. If the disk hangs, the thread is left behind with a warning, and
/// keeps the directory locked until it ends.
#[derive(Debug)]
pub struct StoreThread {
    shared: Arc<SharedJobQueue>,
    thread: Option<JoinHandle<()>>,
}

impl StoreThread {
    /// Starts the thread. `on_event` is called on it and must not block.
    ///
    /// # Errors
    ///
    /// The system cannot start a thread.
    pub fn start(store: Box<dyn LogStore>, on_event: Box<dyn Fn(StoreEvent) + Send>) -> io::Result<Self> {
        let shared = Arc::new(SharedJobQueue::default());
        let queue = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name(String::from("tenure-store"))
            .spawn(move || StoreThreadState::new(store).run(&queue, &*on_event))?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Returns a handle that queues work.
    #[must_use]
    pub fn handle(&self) -> StoreHandle {
        StoreHandle { shared: Arc::clone(&self.shared) }
    }

    /// Commits the queue, ends the thread and closes the store.
    pub fn shutdown(self) {}
}

impl Drop for StoreThread {
    fn drop(&mut self) {
        self.shared.close();
        let Some(thread) = self.thread.take() else { return };
        let began = Instant::now();
        while !thread.is_finished() {
            // Nothing that is still queued was acknowledged, so giving up is as safe as a crash.
            let pending = self.shared.timer.read().pending.unwrap_or_default();
            if pending >= CLOSING_COMMIT_MAX || began.elapsed() >= CLOSING_MAX {
                tracing::warn!("the disk does not respond, so this node stops without waiting for its last writes");
                return;
            }
            thread::sleep(Duration::from_millis(1));
        }
        if thread.join().is_err() {
            tracing::error!("the store's thread has panicked");
        }
    }
}

/// A handle that queues work for a [`StoreThread`]. None of its functions waits.
#[derive(Clone, Debug)]
pub struct StoreHandle {
    shared: Arc<SharedJobQueue>,
}

impl StoreHandle {
    /// Queues a batch. The response is [`StoreEvent::Persisted`], or [`StoreEvent::Failed`], which comes only once.
    /// After the store was shut down there is no response.
    pub fn persist(&self, batch: Persist) {
        self.shared.push(StoreJob::Persist(batch));
    }

    /// Queues the node's own snapshot. It must have at least one chunk. The chunks are made on the store's thread, one
    /// per commit. The response is [`ImageWorkDone::Saved`] when the snapshot is durable.
    pub fn save(&self, meta: SnapMeta, chunks: impl Iterator<Item = Bytes> + Send + 'static) {
        let chunks: Box<dyn Iterator<Item = Bytes> + Send> = Box::new(chunks);
        self.shared.push(StoreJob::Save(Saving {
            meta,
            chunks: chunks.peekable(),
            place: 0,
            written: 0,
            log_bytes: 0,
        }));
    }

    /// Allows the store to remove the snapshot before the current one, if it ends with `last`.
    pub fn forget(&self, last: LogId) {
        self.shared.push(StoreJob::Forget { last });
    }

    /// Notes the version of the cluster. Builds that do not support it then refuse the data directory.
    pub fn note_version(&self, version: Version) {
        self.shared.push(StoreJob::Version(version));
    }

    /// Queues a chunk of a snapshot from another node. `place` is the index of the chunk. The response is
    /// [`ImageWorkDone::Staged`], which repeats `turn`, so that the caller can match it to its request.
    pub fn stage(&self, turn: u64, last: LogId, place: u32, chunk: Bytes) {
        self.shared.push(StoreJob::Stage { turn, last, place, chunk });
    }

    /// Reads a chunk of the current snapshot, or of the one before it, for the node `to`. The response is
    /// [`ImageWorkDone::Read`].
    pub fn read(&self, to: NodeId, last: LogId, place: u32) {
        self.shared.push(StoreJob::Read { to, last, place });
    }

    /// Asks for a sign of life from the disk. The receiver is notified when everything queued before is durable. If
    /// nothing was queued, there is an empty commit. If the store has failed or was shut down, the receiver gets an
    /// error.
    #[must_use]
    pub fn sign(&self) -> oneshot::Receiver<()> {
        let (signed, sign) = oneshot::channel();
        self.shared.push(StoreJob::Sign(signed));
        sign
    }

    /// Returns the progress of the commits.
    #[must_use]
    pub fn commit_times(&self) -> CommitTimes {
        self.shared.timer.read()
    }

    /// Returns true if the store has failed with [`StoreError::Full`]. This is known before [`StoreEvent::Failed`].
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.shared.is_full.load(Ordering::Acquire)
    }
}

/// A request in the queue of the thread.
enum StoreJob {
    Persist(Persist),
    Save(Saving),
    Forget {
        last: LogId,
    },
    Version(Version),
    Stage {
        turn: u64,
        last: LogId,
        place: u32,
        chunk: Bytes,
    },
    Read {
        to: NodeId,
        last: LogId,
        place: u32,
    },
    /// A request for a sign of life from the disk (see `StoreHandle::sign`).
    Sign(oneshot::Sender<()>),
}

impl StoreJob {
    /// Returns the approximate memory that the job uses, in bytes. A snapshot counts as nothing, because it shares its
    /// memory with the replica.
    fn weight(&self) -> usize {
        let held = match self {
            Self::Persist(batch) => batch.append.len() * size_of::<Entry>() + payload_bytes(batch),
            Self::Stage { chunk, .. } => chunk.len(),
            Self::Save(_) | Self::Forget { .. } | Self::Version(_) | Self::Read { .. } | Self::Sign(_) => 0,
        };
        size_of::<Self>() + held
    }
}

/// A snapshot of this node that is being written.
struct Saving {
    meta: SnapMeta,
    chunks: Peekable<Box<dyn Iterator<Item = Bytes> + Send>>,
    /// The index of the next chunk.
    place: u32,
    /// The size of the chunks that were written, in bytes.
    written: usize,
    /// The size of the log entries that were written since the first chunk, in bytes.
    log_bytes: usize,
}

impl Saving {
    /// Returns the write of the next chunk. The last one carries the description of the snapshot in `whole`.
    fn next(&mut self) -> StoreChange {
        let chunk = self.chunks.next().expect("an image has a chunk, and is done with its last");
        let place = self.place;
        self.place += 1;
        self.written += chunk.len();
        StoreChange::Save { place, chunk, whole: self.chunks.peek().is_none().then(|| self.meta.clone()) }
    }

    /// Returns true if the snapshot has written fewer than `PACE` bytes for each new byte of the log. It must not pause
    /// then.
    fn lags_behind_log(&self) -> bool {
        self.written < self.log_bytes.saturating_mul(PACE)
    }
}

/// The data that the thread shares with the handles.
#[derive(Default)]
struct SharedJobQueue {
    queue: Mutex<JobQueue>,
    wake: Condvar,
    is_full: AtomicBool,
    timer: CommitTimer,
}

impl SharedJobQueue {
    fn push(&self, job: StoreJob) {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return;
        }
        // The thread sleeps only while the queue is empty, so only the first job must wake it.
        let is_first = queue.jobs.is_empty();
        queue.bytes = queue.bytes.saturating_add(job.weight());
        queue.jobs.push(job);
        drop(queue);
        if is_first {
            self.wake.notify_one();
        }
    }

    /// Waits for jobs, or until `background_due_at`, and takes all that are queued. Returns `None` when the queue is
    /// closed and empty.
    fn take(&self, background_due_at: Option<Instant>) -> Option<JobQueue> {
        let mut queue = self.queue.lock();
        while queue.jobs.is_empty() && !queue.is_closed {
            match background_due_at {
                None => self.wake.wait(&mut queue),
                Some(at) if at <= Instant::now() => break,
                Some(at) => _ = self.wake.wait_until(&mut queue, at),
            }
        }
        let is_closed = queue.is_closed;
        if is_closed && queue.jobs.is_empty() {
            return None;
        }
        Some(mem::replace(&mut *queue, JobQueue { is_closed, ..JobQueue::default() }))
    }

    /// Accepts no more jobs.
    fn close(&self) {
        self.queue.lock().is_closed = true;
        self.wake.notify_one();
    }

    /// Accepts no more jobs and drops the queued ones.
    fn abandon(&self) {
        *self.queue.lock() = JobQueue { is_closed: true, ..JobQueue::default() };
    }
}

impl fmt::Debug for SharedJobQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedJobQueue").field("queued", &self.queue.lock().jobs.len()).finish()
    }
}

/// The jobs that wait for the thread.
#[derive(Default)]
struct JobQueue {
    jobs: Vec<StoreJob>,
    bytes: usize,
    is_closed: bool,
}

/// The state of the thread.
struct StoreThreadState {
    store: Box<dyn LogStore>,
    /// Snapshots to write. The first one may be written in part.
    saving: VecDeque<Saving>,
    /// True if the store has unneeded data to remove.
    has_garbage: bool,
    /// End of the pause in which only batches are written.
    pause_until: Instant,
    commits: Counter,
    commit_seconds: Histogram,
    commit_batches: Histogram,
}

impl StoreThreadState {
    fn new(store: Box<dyn LogStore>) -> Self {
        Self {
            store,
            saving: VecDeque::new(),
            // A store that was just opened may have unneeded data of the last process. The first commit reports that.
            has_garbage: false,
            pause_until: Instant::now(),
            commits: metrics::counter!("tenure_store_commits_total"),
            commit_seconds: metrics::histogram!("tenure_store_commit_seconds"),
            commit_batches: metrics::histogram!("tenure_store_commit_batches"),
        }
    }

    /// Commits until the queue is closed or there is an error.
    fn run(mut self, shared: &SharedJobQueue, on_event: &dyn Fn(StoreEvent)) {
        while let Some(JobQueue { jobs, bytes, .. }) = shared.take(self.background_due_at()) {
            let done = if bytes > QUEUE_BYTES_MAX {
                Err(format!("{bytes} bytes wait for the disk, more than the {QUEUE_BYTES_MAX} allowed"))
            } else {
                match catch_unwind(AssertUnwindSafe(|| self.round(jobs, &shared.timer, on_event))) {
                    Ok(Ok(())) => Ok(()),
                    Ok(Err(error)) => {
                        shared.is_full.store(matches!(error, StoreError::Full { .. }), Ordering::Release);
                        Err(error.to_string())
                    }
                    Err(panic) => Err(reason(panic.as_ref())),
                }
            };
            if let Err(message) = done {
                shared.abandon();
                on_event(StoreEvent::Failed { message });
                return;
            }
        }
    }

    /// Returns the time for the next work that does not come from the queue, if there is any.
    fn background_due_at(&self) -> Option<Instant> {
        (self.has_garbage || !self.saving.is_empty()).then_some(self.pause_until)
    }

    /// Makes the changes of all jobs durable in one commit, acknowledges them, and then reads chunks.
    fn round(
        &mut self,
        jobs: Vec<StoreJob>,
        timer: &CommitTimer,
        on_event: &dyn Fn(StoreEvent),
    ) -> Result<(), StoreError> {
        // Sort the jobs into changes to commit and things to do after the commit.
        let mut changes = Vec::with_capacity(jobs.len() + 1);
        let mut batch_count = 0u32;
        let mut highest_seq = None;
        let mut finished_image_work = Vec::new();
        let mut chunk_reads = Vec::new();
        // The callers that wait for a sign of life from the disk.
        let mut liveness_waiters = Vec::new();
        for job in jobs {
            match job {
                StoreJob::Persist(batch) => {
                    // The installed snapshot is newer than the node's own queued ones. They are dropped, and reported
                    // as saved.
                    if batch.install.is_some() {
                        finished_image_work.extend(
                            self.saving.drain(..).map(|saving| ImageWorkDone::Saved { last: saving.meta.last }),
                        );
                    }
                    batch_count += 1;
                    if let Some(saving) = self.saving.front_mut() {
                        saving.log_bytes += payload_bytes(&batch);
                    }
                    highest_seq = highest_seq.max(Some(batch.seq));
                    changes.push(StoreChange::Batch(batch));
                }
                StoreJob::Save(saving) => self.saving.push_back(saving),
                StoreJob::Forget { last } => changes.push(StoreChange::Forget { last }),
                StoreJob::Version(version) => changes.push(StoreChange::Version(version)),
                StoreJob::Stage { turn, last, place, chunk } => {
                    finished_image_work.push(ImageWorkDone::Staged { turn, place });
                    changes.push(StoreChange::Stage { last, place, chunk });
                }
                StoreJob::Read { to, last, place } => chunk_reads.push((to, last, place)),
                StoreJob::Sign(waiter) => liveness_waiters.push(waiter),
            }
        }
        if changes.is_empty() && !liveness_waiters.is_empty() {
            // An empty batch is one small record in the journal.
            changes.push(StoreChange::Batch(Persist::default()));
        }

        // Add chunks of the queued snapshots.
        let begun = Instant::now();
        let has_pause_ended = begun >= self.pause_until;
        for chunks_added in 0..CHUNKS_MAX {
            let Some(saving) = self.saving.front_mut() else { break };
            // Usually a commit gets one chunk, and only after the pause. A snapshot that lags behind the log gets more.
            let is_chunk_due = saving.lags_behind_log() || (chunks_added == 0 && has_pause_ended);
            if !is_chunk_due {
                break;
            }
            let change = saving.next();
            if matches!(change, StoreChange::Save { whole: Some(_), .. }) {
                finished_image_work.push(ImageWorkDone::Saved { last: saving.meta.last });
                self.saving.pop_front();
            }
            changes.push(change);
        }

        // Commit. If background work remains, begin its next pause.
        if !changes.is_empty() || (has_pause_ended && self.has_garbage) {
            self.commit(&changes, batch_count, timer)?;
        }
        if has_pause_ended && self.background_due_at().is_some() {
            self.pause_until = Instant::now() + (begun.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
        }

        // Report what has become durable, and then serve the reads.
        if let Some(seq) = highest_seq {
            on_event(StoreEvent::Persisted { seq });
        }
        finished_image_work.into_iter().for_each(|work| on_event(StoreEvent::Image(work)));
        for waiter in liveness_waiters {
            // The caller may have stopped waiting.
            let _ = waiter.send(());
        }
        for (to, last, place) in chunk_reads {
            let found = self.store.read(last, place)?;
            on_event(StoreEvent::Image(ImageWorkDone::Read { to, last, place, found }));
        }
        Ok(())
    }

    fn commit(&mut self, changes: &[StoreChange], batches: u32, timer: &CommitTimer) -> Result<(), StoreError> {
        let (has_garbage, duration) = timer.measure(|| self.store.commit(changes));
        self.has_garbage = has_garbage?;
        self.commits.increment(1);
        self.commit_seconds.record(duration);
        if batches > 0 {
            self.commit_batches.record(batches);
        }
        Ok(())
    }
}

/// Returns the message of a panic.
pub(super) fn reason(panic: &(dyn Any + Send)) -> String {
    format!("panicked: {}", crate::panic_message(panic))
}

/// The maximum number of bytes that may wait for the disk. It is far more than the state machines allow, and far less
/// than the memory of a machine.
const QUEUE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The minimum number of snapshot bytes that are written for each byte of the log.
const PACE: usize = 2;

/// The maximum number of chunks in one commit.
const CHUNKS_MAX: usize = 8;

/// The pause after a chunk, as a multiple of the time that writing the chunk took.
const PAUSE_FACTOR: u32 = 3;

/// The longest pause. If a chunk takes a disk longer than this, a pause does not help the batches.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// The age at which a commit counts as hung while the store closes, and the time limit for all remaining work.
const CLOSING_COMMIT_MAX: Duration = Duration::from_secs(5);
const CLOSING_MAX: Duration = Duration::from_secs(30);
