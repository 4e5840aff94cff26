//! The files of tasks on a running node: stored outputs, uploads, the logs of failed attempts, and the history.
//!
//! The state machine [`FileReplica`](tenure_protocol::files::FileReplica) decides which files are copied, handed over,
//! evicted and deleted. The modules here carry out its effects and serve readers: [`driver`] runs the machine, and
//! [`requests`] performs its requests. The [`history`] has a replication of its own.
//!
//! For example, a command prints a large output. This node writes it to its own directory of files, which is the
//! `OutputStore`, despite that name. The machine then asks for a second copy, and the code here sends it to another
//! voter or to the shared output store, which is `Store`.
//!
//! `Files` is the shared object on which the submodules implement their methods. This file has its start and the common
//! helpers. Three of its methods in `driver` reach the state machine: `machine()` locks it for a query, `step` gives it
//! an input, and `call` gives it an input and waits for the reply.
//!
//! `peers` is this node's view of the other nodes. Their requests arrive over its `exchange`, the connections for
//! files. A `FileId` is the name of a file, and a `FileRef` adds its length and its hash.

mod claims;
mod driver;
pub(crate) mod history;
mod log_retention;
mod outcomes;
mod passes;
pub(crate) mod peers;
mod readiness;
mod reading;
mod receiving;
pub(crate) mod records;
mod requests;
mod sending;
mod shutdown;
pub(crate) mod store;
#[cfg(test)]
mod tests;
mod uploads;

use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use tenure_actors::links::cluster::{FileAnswer, StoredAnswer, StoredQuestion};
use tenure_actors::{ArchiveHandle, KnownMaster};
use tenure_platform::conditions;
pub(crate) use tenure_protocol::files::LostOutputs;
use tenure_protocol::files::{FileId, FileRef, Input};
use tenure_protocol::task_history::{HistoryPage, HistorySearch};
use tenure_protocol::{ClusterId, NodeId};
use tenure_sdk::handler::outputs::OutputStore;
use tenure_sdk::handler::task_logs::TaskLogs;
use tenure_sdk::os::service_thread::ServiceThread;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::{JoinError, spawn_blocking};

use self::driver::{Driver, EffectReceiver};
use self::history::ClusterHistory;
pub(crate) use self::outcomes::AttemptFiles;
use self::peers::Peers;
pub(crate) use self::reading::Copies;
use self::store::{Store, StoreFault};
pub(crate) use self::uploads::open_upload;

/// The files of a node, and its access to the files of the other nodes.
pub(crate) struct Files {
    driver: Driver,
    outputs: Arc<OutputStore>,
    logs: TaskLogs,
    log_retention: Duration,
    chosen_keeps: parking_lot::Mutex<log_retention::ChosenKeeps>,
    store: Option<Store>,
    history: ClusterHistory,
    archive: ArchiveHandle,
    peers: Peers,
    /// The current master, and this node's role in the log.
    mastership: watch::Receiver<KnownMaster>,
    runtime: Handle,
    /// Limits the number of threads that block on the disk.
    disk_calls: Arc<Semaphore>,
    /// Limits the chunks of incoming files that wait for the disk, so that they leave threads for readers.
    incoming_writes: Semaphore,
    /// A local mutex for each upload that this node is fetching, so that concurrent attempts fetch it only once. It is
    /// unrelated to the claims of sessions.
    fetches: claims::Claims,
    checked_uploads: uploads::CheckedUploads,
    /// Notified when this node, before it leaves, has finished trying to copy its outputs to another place.
    outputs_handed_over: Notify,
    /// True once this node, as a new voter, has stopped waiting for its copies of the history, the archive and the
    /// other files.
    is_settled: AtomicBool,
}

/// The parts of a node on which [`Files`] works.
pub(crate) struct Parts {
    pub(crate) outputs: Arc<OutputStore>,
    pub(crate) logs: TaskLogs,
    pub(crate) store: Option<Store>,
    pub(crate) history: ClusterHistory,
    pub(crate) archive: ArchiveHandle,
    pub(crate) peers: Peers,
    pub(crate) mastership: watch::Receiver<KnownMaster>,
    pub(crate) zone: Option<String>,
}

impl Files {
    /// Maintains the files and serves other processes until `thread` ends. A log may expire after `log_retention`.
    pub(crate) fn start(parts: Parts, log_retention: Duration, thread: &ServiceThread) -> Arc<Self> {
        let (files, effects) = Self::new(parts, log_retention, thread.handle().clone());
        files.serve();
        files.runtime.spawn_blocking(OutputStore::remove_abandoned);
        thread.spawn("the replication of files", files.clone().drive(effects));
        // A new voter counts as ready only once it has received its copies of the files.
        thread.spawn("the first files of a voter", files.clone().await_first_files());
        thread.spawn("the filling of the history", files.history.clone().run());
        // `conditions` lets a test control this process from outside.
        if conditions::are_possible() {
            thread.spawn("the sweeps that a test orders", files.clone().sweep_on_order());
        }
        if let Some(store) = files.store.clone() {
            thread.spawn("the checks of the store", store.probe_regularly(files.peers.me, files.mastership.clone()));
        }
        files
    }

    fn new(parts: Parts, log_retention: Duration, runtime: Handle) -> (Arc<Self>, EffectReceiver) {
        let Parts { outputs, logs, store, history, archive, peers, mastership, zone } = parts;
        let (driver, effects) = Driver::new(peers.me, zone, log_retention);
        let files = Self {
            driver,
            outputs,
            logs,
            log_retention,
            chosen_keeps: Default::default(),
            store,
            history,
            archive,
            peers,
            mastership,
            runtime,
            disk_calls: Arc::new(Semaphore::new(DISK_CALLS_MAX)),
            incoming_writes: Semaphore::new(DISK_CALLS_MAX / 2),
            fetches: Default::default(),
            checked_uploads: Default::default(),
            outputs_handed_over: Notify::new(),
            is_settled: AtomicBool::new(false),
        };
        (Arc::new(files), effects)
    }

    /// Returns the number of needed outputs that only this node has.
    pub(crate) fn sole_outputs(&self) -> usize {
        self.machine().sole_outputs(self.driver.now())
    }

    /// Returns the outputs that are confirmed to be lost, if there are any.
    pub(crate) fn lost_outputs(&self) -> Option<LostOutputs> {
        self.machine().lost_outputs()
    }

    /// Returns the current fault of the output store, or `None` if it works or is not configured.
    pub(crate) fn store_fault(&self) -> Option<StoreFault> {
        // The store works, but is probably not shared, if the other voters do not see what this node has put there.
        let is_unshared = self.machine().is_store_unshared(self.driver.now());
        self.store.as_ref()?.fault().or(is_unshared.then_some(StoreFault::Unshared))
    }

    /// Waits until this node has finished its attempt to hand over its outputs.
    pub(crate) async fn handed_over(&self) {
        self.outputs_handed_over.notified().await;
    }

    /// Registers the handlers for requests from other processes. They are called on the thread that also sends the
    /// heartbeats, so they pass all work to the runtime of the files.
    fn serve(self: &Arc<Self>) {
        let Some(exchange) = &self.peers.exchange else { return };
        // Readers ask for the stored outputs of any node.
        let weak = Arc::downgrade(self);
        exchange.serve_stored(move |holder, question| ask_stored(weak.clone(), holder, question));
        // Other nodes send files, or ask about them.
        let weak = Arc::downgrade(self);
        exchange.serve_files(move |caller, question| {
            let answer = delegate(weak.clone(), move |files| async move { files.answer(caller, question).await });
            async move { answer.await.unwrap_or_else(|| FileAnswer::Refused(STOPPED.into())) }
        });
        // This node's history may have gaps. Clients and workers with a token cannot ask the voters for the missing
        // tasks, so this node completes each page for them.
        if let Some(history) = &self.history.handle {
            let weak = Arc::downgrade(self);
            history.complete_with(move |asker, search, page| complete_history(weak.clone(), Some(asker), search, page));
        }
    }

    /// Runs a sweep, which deletes the files that are not needed any more, whenever a test requests it. After an error,
    /// the request stays pending, so the sweep is retried.
    async fn sweep_on_order(self: Arc<Self>) {
        loop {
            conditions::sweep_ordered().await;
            if self.call(|call| Input::SweepAll { call }).await.is_success() {
                conditions::confirm_sweep();
            }
        }
    }

    /// Runs a blocking disk operation on another thread.
    async fn on_disk<T: Send + 'static>(&self, operation: impl FnOnce(&OutputStore) -> T + Send + 'static) -> T {
        let (outputs, permit) = (self.outputs.clone(), self.disk_calls.clone().acquire_owned().await);
        let running = spawn_blocking(move || {
            let _permit = permit;
            operation(&outputs)
        });
        match running.await.map_err(JoinError::try_into_panic) {
            Ok(result) => return result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => {}
        }
        // The runtime is stopping, and will drop this future.
        std::future::pending().await
    }

    /// Returns true if this node has the file with its length and hash, and tells the machine if a file is damaged.
    ///
    /// # Errors
    ///
    /// An error that says nothing about the content, for example because the process has too many open files.
    async fn verify(&self, file: FileRef) -> io::Result<bool> {
        let is_intact = match self.on_disk(move |disk| disk.hash(file.id)).await {
            Ok(actual) => actual == file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            Err(error) if is_media_error(&error) => false,
            Err(error) => return Err(error),
        };
        self.step(Input::Verified { file: file.id, is_intact });
        Ok(is_intact)
    }

    /// Deletes a file if the machine knows that it is damaged, so that a good copy can take its place.
    async fn delete_if_damaged(&self, id: FileId) -> io::Result<()> {
        let is_damaged = self.machine().discard_if_damaged(id);
        if is_damaged { self.on_disk(move |disk| disk.delete(id)).await } else { Ok(()) }
    }

    fn is_leaving(&self) -> bool {
        self.machine().is_leaving(self)
    }

    fn cluster(&self) -> ClusterId {
        self.mastership.borrow().cluster
    }
}

/// Responds to a request about the stored outputs of the node `holder`, which may be this node or another one.
pub(crate) async fn ask_stored(files: Weak<Files>, holder: NodeId, question: StoredQuestion) -> StoredAnswer {
    let answer = delegate(files, move |files| async move { files.answer_stored(holder, question).await });
    answer.await.unwrap_or_else(|| StoredAnswer::Unavailable(STOPPED.into()))
}

/// Fills the gaps in a page of the history with the tasks that the voters have.
pub(crate) async fn complete_history(
    files: Weak<Files>,
    asker: Option<NodeId>,
    search: HistorySearch,
    page: HistoryPage,
) -> HistoryPage {
    let local_page = page.clone();
    delegate(files, move |files| async move { files.history.complete(asker, &search, local_page).await })
        .await
        .unwrap_or(page)
}

/// Runs work on the tokio runtime that maintains the files, whichever thread calls it. Returns `None` if the node has
/// stopped.
async fn delegate<T, F>(files: Weak<Files>, work: impl FnOnce(Arc<Files>) -> F) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let files = files.upgrade()?;
    let runtime = files.runtime.clone();
    runtime.spawn(work(files)).await.ok()
}

/// Awaits at most `limit` futures at a time, and returns their results in order.
///
/// Unlike with `StreamExt::buffered`, one slow future does not delay the start of later ones. That matters when they
/// share a deadline.
async fn join_limited<F: Future>(limit: usize, work: Vec<F>) -> Vec<F::Output> {
    let (permits, mut limited) = (&Semaphore::new(limit), Vec::new());
    for future in work {
        limited.push(async move {
            let _permit = permits.acquire().await;
            future.await
        });
    }
    join_all(limited).await
}

/// Returns true if the disk cannot deliver the content of a file, which then counts as damaged.
fn is_media_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

const STOPPED: &str = "the asked node has stopped";

/// Maximum number of nodes that are asked concurrently.
const CONCURRENT_NODES: usize = 32;

/// Maximum number of threads that a stalled disk blocks.
const DISK_CALLS_MAX: usize = 16;
