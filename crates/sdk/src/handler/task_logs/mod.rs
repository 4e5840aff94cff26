//! Task logs: the output of attempts while they run, for `tenure task logs`.
//!
//! A command writes to stdout and stderr, and a handler calls [`TaskCx::log`](crate::handler::task_cx::TaskCx::log).
//! The node that runs the attempt stores both in their order of arrival. It keeps the output in files of its data
//! directory, or in memory if it has no such directory. Other nodes read it over HTTP (`http::task_logs`).
//!
//! A slow disk must not stall a command, so one thread does all writing. Output takes this path:
//!
//! 1. The node's `TaskLogs` gives the attempt an `AttemptLog`, whose `write` reserves buffer space for each chunk.
//! 2. `WritingAttempt::send` queues the chunk for the thread. A `WritingAttempt` is the state that the writer, the
//!    thread and the readers of one running attempt share.
//! 3. The thread runs `TaskLogStore::serve`, and `TaskLogStore::write` appends the chunk to the `LogTable`, the
//!    collection of all stored logs of the node (see `table`).
//!
//! A chunk that finds no buffer space, or cannot be written, is *lost*. Only its length is counted, and a note about it
//! precedes the next chunk that is stored. Readers begin at `read_view`.
//!
//! Each attempt has one *whole* log, in which stdout and stderr are mixed. Each of the two may also be stored a second
//! time, as a *separate stream*, for readers that want only that stream.
//!
//! # Invariants
//!
//! * A slow or full disk fails no attempt and delays none for longer than `TIMEOUT` at a time. The output that could
//!   not be stored is replaced by a line with its length.
//! * Stdout and stderr can also be stored as separate streams. Such a stream has only its own bytes, each at its true
//!   position, so lost output leaves a gap in it.
//! * Output that waits for the disk is limited to `WAITING_MAX` for the whole node.
//! * When an attempt is reported to have ended, all of its output can be read.
//! * The files of tasks are evicted when the replicated log needs their disk space ([`spare`]), even while no attempt
//!   writes.
//! * Unless the disk is short of space, the data directory is read or changed only after the node has locked it,
//!   because the table is opened at its first use.

mod index;
mod shares;
mod table;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
pub use shares::LogOwner;
pub use table::LogLimits;
use table::{LogExcerpt, LogTable, TaskLogId};
use tenure_actors::Fatal;
pub use tenure_actors::links::cluster::OutputPart as Part;
use tenure_actors::links::cluster::{LogView, OutputStream};
use tenure_actors::store::spare::{self, DiskShortage, Worth};
use tenure_protocol::{Attempt, TaskId};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The output of the attempts of a node. Cheap to clone.
#[derive(Clone)]
pub struct TaskLogs {
    store: Arc<TaskLogStore>,
    requests: mpsc::Sender<WriteRequest>,
}

/// The state that all clones of `TaskLogs` share with the writer thread.
struct TaskLogStore {
    directory: Option<PathBuf>,
    limits: LogLimits,
    /// Opened when it is needed first.
    table: OnceLock<Mutex<LogTable>>,
    /// The attempts that run, or whose last output is not stored yet.
    running: Arc<Mutex<HashMap<Attempt, Arc<WritingAttempt>>>>,
    /// One permit for each byte that may wait for the disk.
    buffer_space: Arc<Semaphore>,
}

/// The shared state of an attempt that is writing its log.
struct WritingAttempt {
    attempt: Attempt,
    owner: LogOwner,
    state: Mutex<AttemptLogState>,
    /// Announces each change of the state. A reader calls `notified` before it reads the state, and so misses none.
    changed: Notify,
    /// The position of the next output in the whole log. Once there is output, only the writer thread changes it.
    position: AtomicU64,
    /// The number of bytes so far in each separate [`OutputStream`].
    streams: [AtomicU64; 2],
    /// The number of bytes that were lost since the last output that was stored.
    lost: AtomicU64,
    /// True if the last output found no buffer space, because the disk was too slow.
    is_slow: AtomicBool,
}

#[derive(Clone, Copy, Debug, Default)]
struct AttemptLogState {
    /// The number of write requests that wait for the disk.
    waiting: usize,
    has_output: bool,
    is_closed: bool,
}

/// Output for the thread that writes.
struct WriteRequest {
    writing: Arc<WritingAttempt>,
    bytes: Bytes,
    /// The separate stream to which the bytes are also written, and their position in it.
    stream_position: Option<(OutputStream, u64)>,
    /// The reserved buffer space, which is freed when the request has been handled.
    _permit: OwnedSemaphorePermit,
}

/// The output of one running attempt. Without a node, as in tests, it is dropped. Cheap to clone.
#[derive(Clone, Default)]
pub struct AttemptLog {
    target: Option<(TaskLogs, Arc<WritingAttempt>)>,
    /// The separate stream to which the output is also written.
    stream: Option<OutputStream>,
}

impl TaskLogs {
    /// Starts the thread that writes. It ends with the last clone of this value, and raises `fatal` if it panics.
    pub fn start(directory: Option<PathBuf>, limits: LogLimits, fatal: Fatal) -> io::Result<Self> {
        let (requests, received) = mpsc::channel::<WriteRequest>();
        let (table, running) = (OnceLock::new(), Arc::default());
        let store = Arc::new(TaskLogStore {
            directory,
            limits,
            table,
            running,
            buffer_space: Arc::new(Semaphore::new(WAITING_MAX)),
        });
        let writer = Arc::clone(&store);
        let serve = move || fatal.catch("the writer of the output of tasks", || writer.serve(&received));
        std::thread::Builder::new().name("tenure-logs".into()).spawn(serve)?;
        Ok(Self { store, requests })
    }

    /// Begins the output of an attempt whose owner does not matter.
    pub fn begin(&self, attempt: Attempt) -> AttemptLog {
        self.begin_for(attempt, LogOwner::default())
    }

    /// Begins the output of an attempt. It lasts until [`AttemptLog::close`].
    pub fn begin_for(&self, attempt: Attempt, owner: LogOwner) -> AttemptLog {
        if !self.store.limits.allow_any() {
            return AttemptLog::default();
        }
        let (state, changed, position, streams, lost, is_slow) = Default::default();
        let writing = Arc::new(WritingAttempt { attempt, owner, state, changed, position, streams, lost, is_slow });
        self.store.running.lock().insert(attempt, Arc::clone(&writing));
        AttemptLog { target: Some((self.clone(), writing)), stream: None }
    }

    /// Returns output from this position on, as soon as there is any, or the attempt has ended, or the wait has
    /// expired.
    pub async fn read(&self, attempt: Attempt, offset: u64, wait: Duration) -> Part {
        self.read_view(attempt, LogView::default(), offset, wait).await
    }

    /// Like [`Self::read`], but `view` can select one stream, or only the end of the output.
    pub async fn read_view(&self, attempt: Attempt, mut view: LogView, mut from: u64, wait: Duration) -> Part {
        let writing = self.store.find_running(attempt);
        let mut expiry = std::pin::pin!(tokio::time::sleep(wait));
        let mut is_expired = wait.is_zero();
        loop {
            let changed = writing.as_ref().map(|writing| writing.changed.notified());
            // The state is read before the data. So if the attempt had ended, the data is complete.
            let has_ended = writing.as_ref().is_none_or(|writing| writing.state().has_ended());
            let store = Arc::clone(&self.store);
            let found = tokio::task::spawn_blocking(move || store.read(attempt, view, from)).await;
            // This fails only if the process is ending.
            let LogExcerpt { offset, bytes, is_end } =
                found.unwrap_or(LogExcerpt { offset: from, bytes: Bytes::new(), is_end: false });
            if !bytes.is_empty() || has_ended || is_expired {
                return Part { offset, bytes, is_last: has_ended && is_end };
            }
            // A request for the last `tail_bytes` continues from the position that it has found. Otherwise its start
            // would move forward with new output.
            (from, view.tail_bytes) = (offset, None);
            let Some(changed) = changed else { continue };
            tokio::select! {
                () = changed => {}
                () = &mut expiry => is_expired = true,
            }
        }
    }

    /// Returns the end of an attempt's output, at most 256 KiB. Waits up to a second for output that is not stored yet.
    pub async fn tail(&self, attempt: Attempt) -> Option<Part> {
        if let Some(writing) = self.store.find_running(attempt) {
            let _ = tokio::time::timeout(TAIL_TIMEOUT, writing.stored()).await;
        }
        let store = Arc::clone(&self.store);
        let found = tokio::task::spawn_blocking(move || store.table().tail(TaskLogId::whole(attempt), PART_MAX))
            .await
            .ok()??;
        Some(Part { offset: found.offset, bytes: found.bytes, is_last: true })
    }

    /// Returns the tasks that do not run here, and whose last output is at least this old. Waits for the disk.
    #[must_use]
    pub fn tasks(&self, older_than: Duration) -> Vec<TaskId> {
        let mut tasks = self.store.table().tasks(older_than);
        let running: HashSet<TaskId> = self.store.running.lock().keys().map(|attempt| attempt.task).collect();
        tasks.retain(|task| !running.contains(task));
        tasks
    }

    /// Removes the output of these tasks. Waits for the disk.
    pub fn remove(&self, tasks: &[TaskId]) {
        tasks.iter().for_each(|&task| self.store.table().remove_task(task));
    }
}

impl TaskLogStore {
    /// Stores output and watches the disk, until the last sender has ended.
    fn serve(&self, requests: &mpsc::Receiver<WriteRequest>) {
        // The logs are in a subdirectory of the data directory. If they are in memory, there is no disk to watch.
        let Some(data_directory) = self.directory.as_deref().and_then(Path::parent) else {
            return requests.iter().for_each(|request| self.write(request));
        };
        let (mut checked_at, mut had_space_at) = (Instant::now(), Instant::now());
        loop {
            match requests.recv_timeout(DISK_CHECK_INTERVAL) {
                Ok(request) => self.write(request),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
            if checked_at.elapsed() >= DISK_CHECK_INTERVAL {
                checked_at = Instant::now();
                // The more valuable files are evicted only if the shortage lasts.
                let up_to = if had_space_at.elapsed() < SHORTAGE_GRACE { Worth::TaskLog } else { Worth::History };
                if self.free_disk_space(data_directory, up_to) {
                    had_space_at = checked_at;
                }
            }
        }
    }

    /// Evicts files of tasks if the replicated log or another program has left too little disk space. Returns true if
    /// there is enough space afterwards.
    ///
    /// `up_to` is the most valuable kind of file that may be evicted. `Worth::TaskLog` stands for the logs of attempts,
    /// and `Worth::History` also includes the logs of failed attempts and the task history.
    fn free_disk_space(&self, data_directory: &Path, up_to: Worth) -> bool {
        // In each of these calls, `0` is the number of additional bytes that must fit on the disk.
        if DiskShortage::of(data_directory, 0).exists() {
            // Shrink the files into which running commands write their effects and their progress.
            spare::trim_reports(data_directory);
            // The table evicts logs before `make_room` does, because only the table knows who owns them.
            if self.table.get().is_some() {
                self.table().free_disk_space(data_directory, 0);
            }
        }
        spare::make_room(data_directory, 0, up_to)
    }

    fn read(&self, attempt: Attempt, view: LogView, offset: u64) -> LogExcerpt {
        let (table, log) = (self.table(), TaskLogId { attempt, stream: view.stream });
        // If the view asks only for the end of the log, `start` is where that end begins.
        table.read(log, offset.max(view.start(table.end(log))), PART_MAX)
    }

    /// Stores output. Called on the thread that writes.
    fn write(&self, WriteRequest { writing, bytes, stream_position, _permit }: WriteRequest) {
        let lost = writing.lost.swap(0, Ordering::Relaxed);
        let why = "the disk or the connection was too slow, or the disk is full";
        let note = || format!("\n[tenure: {lost} bytes of output are missing here: {why}]\n");
        let len = bytes.len() as u64;
        // After a loss, the position skips the lost bytes, and the note comes first. If even the note cannot be stored,
        // the new bytes are lost, too, and the next write reports both losses.
        if lost > 0 && !self.append(&writing, lost, note().as_bytes()) {
            writing.lost.fetch_add(lost + len, Ordering::Relaxed);
        } else if !self.append(&writing, 0, &bytes) {
            writing.lost.fetch_add(len, Ordering::Relaxed);
        }
        if let Some((stream, at)) = stream_position {
            // An error is ignored. It leaves a gap in the stream, which a reader notices.
            let _ = self.table().append(
                TaskLogId { attempt: writing.attempt, stream: Some(stream) },
                writing.owner,
                at,
                &bytes,
            );
        }
        writing.change(|state| state.waiting -= 1);
        self.forget(&writing);
    }

    /// Stores bytes after a gap of this length. Returns true if that has succeeded.
    fn append(&self, writing: &WritingAttempt, gap: u64, bytes: &[u8]) -> bool {
        let at = writing.position.load(Ordering::Relaxed) + gap;
        let stored = self.table().append(TaskLogId::whole(writing.attempt), writing.owner, at, bytes);
        match &stored {
            Ok(()) => writing.position.store(at + bytes.len() as u64, Ordering::Relaxed),
            Err(error) => {
                tracing::debug!(attempt = %writing.attempt, %error, "the output of an attempt cannot be stored")
            }
        }
        stored.is_ok()
    }

    /// Removes an attempt from the running ones if it has ended and all of its output is stored.
    fn forget(&self, writing: &Arc<WritingAttempt>) {
        if writing.state().has_ended()
            && let Entry::Occupied(known) = self.running.lock().entry(writing.attempt)
            && Arc::ptr_eq(known.get(), writing)
        {
            known.remove();
        }
    }

    fn find_running(&self, attempt: Attempt) -> Option<Arc<WritingAttempt>> {
        self.running.lock().get(&attempt).cloned()
    }

    fn table(&self) -> MutexGuard<'_, LogTable> {
        let table = self.table.get_or_init(|| {
            let running = Arc::clone(&self.running);
            let is_running = move |attempt: Attempt| running.lock().contains_key(&attempt);
            Mutex::new(LogTable::open(self.directory.clone(), self.limits, is_running))
        });
        // After a panic, the table may miss a piece, and is still consistent.
        table.lock()
    }
}

impl AttemptLogState {
    fn has_ended(self) -> bool {
        self.is_closed && self.waiting == 0
    }
}

impl AttemptLog {
    /// Returns a writer whose output is also stored separately, as this stream.
    #[must_use]
    pub fn with_stream(&self, stream: Option<OutputStream>) -> Self {
        Self { target: self.target.clone(), stream }
    }

    /// Stores output. Waits for a slow disk, at most for `TIMEOUT`.
    pub(crate) async fn write(&self, bytes: &[u8]) {
        let Some((logs, writing)) = &self.target else { return };
        for chunk in bytes.chunks(CHUNK_MAX) {
            let permit = match logs.try_reserve(chunk) {
                // The buffer is full. If the previous chunk found no space either, this one is dropped without a wait.
                None if !writing.is_slow.load(Ordering::Relaxed) => {
                    let permit = Arc::clone(&logs.store.buffer_space).acquire_many_owned(cost(chunk));
                    tokio::time::timeout(TIMEOUT, permit).await.ok().and_then(Result::ok)
                }
                permit => permit,
            };
            writing.send(logs, self.stream, chunk, permit);
        }
    }

    /// Stores output without waiting.
    pub fn write_now(&self, bytes: &[u8]) {
        let Some((logs, writing)) = &self.target else { return };
        bytes.chunks(CHUNK_MAX).for_each(|chunk| writing.send(logs, self.stream, chunk, logs.try_reserve(chunk)));
    }

    /// Returns true if the attempt has written any output.
    #[must_use]
    pub fn has_output(&self) -> bool {
        self.target.as_ref().is_some_and(|(_, writing)| writing.state().has_output)
    }

    /// Begins the output at this position, because another node has what came before. Call it before any output.
    pub fn begin_at(&self, position: u64) {
        if let Some((_, writing)) = &self.target {
            writing.position.store(position, Ordering::Relaxed);
        }
    }

    /// Notes that `count` bytes of output are missing at the current position.
    pub fn skip(&self, count: u64) {
        if let Some((_, writing)) = &self.target {
            writing.lost.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Ends the output. Later output is dropped.
    pub fn close(&self) {
        if let Some((logs, writing)) = &self.target {
            if writing.lost.load(Ordering::Relaxed) > 0 {
                // The note about lost bytes is written with the next output, so an empty write forces it.
                writing.send(logs, None, &[], logs.try_reserve(&[]));
            }
            writing.change(|state| state.is_closed = true);
            logs.store.forget(writing);
        }
    }
}

impl std::fmt::Debug for AttemptLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("AttemptLog").field(&self.target.as_ref().map(|(_, writing)| writing.attempt)).finish()
    }
}

impl TaskLogs {
    /// Reserves buffer space for a chunk, unless too much output is waiting for the disk.
    fn try_reserve(&self, chunk: &[u8]) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.store.buffer_space).try_acquire_many_owned(cost(chunk)).ok()
    }
}

impl WritingAttempt {
    fn state(&self) -> AttemptLogState {
        *self.state.lock()
    }

    fn change<T>(&self, change: impl FnOnce(&mut AttemptLogState) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until no output waits for the disk.
    async fn stored(&self) {
        loop {
            let changed = self.changed.notified();
            if self.state().waiting == 0 {
                return;
            }
            changed.await;
        }
    }

    /// Passes output to the thread that writes, or counts it as lost if no buffer space was reserved for it.
    fn send(
        self: &Arc<Self>,
        logs: &TaskLogs,
        stream: Option<OutputStream>,
        chunk: &[u8],
        permit: Option<OwnedSemaphorePermit>,
    ) {
        let len = chunk.len() as u64;
        // The position in a separate stream advances even if the chunk is lost, so later bytes keep their positions.
        let stream_position =
            stream.map(|stream| (stream, self.streams[stream as usize].fetch_add(len, Ordering::Relaxed)));
        self.is_slow.store(permit.is_none(), Ordering::Relaxed);
        let Some(permit) = permit else {
            self.lost.fetch_add(len, Ordering::Relaxed);
            return;
        };
        // Count the request under the same lock that checks for the end, so that no reader sees the end too early.
        let is_open = self.change(|state| {
            state.waiting += usize::from(!state.is_closed);
            state.has_output |= !state.is_closed;
            !state.is_closed
        });
        if is_open {
            // The thread ends only after the last sender.
            let _ = logs.requests.send(WriteRequest {
                writing: Arc::clone(self),
                bytes: chunk.to_vec().into(),
                stream_position,
                _permit: permit,
            });
        }
    }
}

/// Returns the part of `WAITING_MAX` that this output takes. It includes a fixed cost for the request, because many
/// short lines take far more memory than their bytes.
fn cost(chunk: &[u8]) -> u32 {
    u32::try_from(chunk.len()).unwrap_or(u32::MAX / 2) + REQUEST_COST
}

/// Maximum number of bytes that wait for the disk.
const WAITING_MAX: usize = 8 << 20;

/// The memory for a write request without its output, in bytes.
const REQUEST_COST: u32 = 128;

/// Maximum length of the output in one write request, in bytes.
const CHUNK_MAX: usize = 64 << 10;

/// Maximum number of bytes that are read at a time.
const PART_MAX: usize = 256 << 10;

/// Interval between two checks of the free space of the disk.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which a shortage of disk space evicts neither the logs of failed attempts nor the task history. Another
/// program may need the space only briefly.
const SHORTAGE_GRACE: Duration = Duration::from_secs(3);

/// Time for which a command waits until the disk takes its output.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Time for which the end of the output is awaited.
const TAIL_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const ATTEMPT: Attempt = Attempt { task: TaskId(42), number: 1 };

    const LONG: Duration = Duration::from_mins(1);

    fn logs() -> TaskLogs {
        TaskLogs::start(None, LogLimits::default(), Fatal::default()).unwrap()
    }

    /// Returns the output from this position to the end of the attempt.
    async fn rest(logs: &TaskLogs, mut offset: u64) -> String {
        let mut text = String::new();
        loop {
            let part = logs.read(ATTEMPT, offset, LONG).await;
            offset = part.offset + part.bytes.len() as u64;
            text.push_str(&String::from_utf8_lossy(&part.bytes));
            if part.is_last {
                return text;
            }
        }
    }

    fn part(offset: u64, text: &str, is_last: bool) -> Part {
        Part { offset, bytes: text.as_bytes().to_vec().into(), is_last }
    }

    #[tokio::test]
    async fn a_reader_gets_output_while_the_attempt_runs_and_learns_its_end() {
        let logs = logs();
        let log = logs.begin(ATTEMPT);
        assert_eq!(logs.read(ATTEMPT, 0, Duration::ZERO).await, part(0, "", false));
        let (read, ()) = tokio::join!(logs.read(ATTEMPT, 0, LONG), async {
            tokio::task::yield_now().await;
            log.write(b"half").await;
        });
        assert_eq!(read, part(0, "half", false));
        let (read, ()) = tokio::join!(logs.read(ATTEMPT, 4, LONG), async {
            tokio::task::yield_now().await;
            log.close();
        });
        assert_eq!(read, part(4, "", true));
        log.write(b"late").await;
        assert_eq!(logs.read(ATTEMPT, 0, LONG).await, part(0, "half", true));
        while !logs.store.running.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn all_output_can_be_read_when_the_attempt_has_ended() {
        let logs = logs();
        let log = logs.begin(ATTEMPT);
        let text = "0123456789".repeat(50_000);
        log.write(text.as_bytes()).await;
        log.close();
        let read = rest(&logs, 0).await;
        assert!(read == text, "{} of {} bytes", read.len(), text.len());
    }

    #[tokio::test]
    async fn the_output_of_an_ended_attempt_is_listed_by_age_and_removed() {
        let logs = logs();
        let log = logs.begin(ATTEMPT);
        assert!(!log.has_output());
        log.write(b"why").await;
        assert_eq!(logs.read(ATTEMPT, 0, LONG).await.bytes, "why");
        assert!(log.has_output() && logs.tasks(Duration::ZERO).is_empty());
        assert_eq!(logs.tail(ATTEMPT).await, Some(part(0, "why", true)));
        log.close();
        while !logs.store.running.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!((logs.tasks(Duration::ZERO), logs.tasks(LONG)), (vec![ATTEMPT.task], vec![]));
        logs.remove(&[ATTEMPT.task]);
        assert_eq!(logs.tail(ATTEMPT).await, None);
    }

    #[tokio::test]
    async fn missing_output_is_named() {
        let logs = logs();
        let log = logs.begin(ATTEMPT);
        log.write(b"a").await;
        assert_eq!(logs.read(ATTEMPT, 0, LONG).await.bytes, "a");
        log.skip(7);
        log.write_now(b"b");
        log.close();
        let text = rest(&logs, 1).await;
        assert!(text.contains("7 bytes of output are missing") && text.ends_with("]\nb"), "{text}");
    }

    #[tokio::test]
    async fn a_loss_in_a_stream_is_a_gap_without_a_note() {
        let logs = logs();
        let log = logs.begin(ATTEMPT).with_stream(Some(OutputStream::Stdout));
        let all_room = logs.store.buffer_space.try_acquire_many(WAITING_MAX as u32).unwrap();
        log.write_now(b"lost");
        drop(all_room);
        log.write_now(b"kept");
        let stdout = LogView::new(Some(OutputStream::Stdout), None);
        assert_eq!(logs.read_view(ATTEMPT, stdout, 0, LONG).await, part(4, "kept", false));
    }

    #[tokio::test]
    async fn an_unknown_attempt_has_ended_without_output() {
        let logs = logs();
        assert_eq!(logs.read(ATTEMPT, 3, LONG).await, part(3, "", true));
        let none = TaskLogs::start(None, LogLimits { attempt: 0, node: 1 }, Fatal::default()).unwrap();
        none.begin(ATTEMPT).write(b"a").await;
        assert_eq!(none.read(ATTEMPT, 0, LONG).await, part(0, "", true));
    }
}
