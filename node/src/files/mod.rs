//! The files of tasks on a running node: stored outputs, uploads, the logs of failed attempts, and the history.
//!
//! A node that has a needed file sees to it that a second place has it: another voter, or the store. That place is the
//! file's *partner*. Nodes push their files, and the replicated state knows no locations. The same code runs before an
//! outcome is reported, after a partner is lost, after a start, and when the node leaves.
//!
//! The modules state the rules O1 to O5 of `docs/internals/rules.md`. Until the cluster is [open](Peers::is_open) for
//! files, none is sent or moved, because the previous release may return to the data folder.

mod chores;
mod claims;
mod erasures;
pub(crate) mod history;
mod leaving;
mod ledger;
mod losses;
mod outcomes;
pub(crate) mod peers;
mod ranking;
mod reading;
mod receiving;
pub(crate) mod records;
mod repair;
mod sending;
pub(crate) mod store;
mod sweeps;
#[cfg(test)]
mod tests;
mod uploads;

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use actors::links::cluster::{FileAnswer, FileKind, FileRef, StoredAnswer, StoredQuestion};
use actors::{ArchiveHandle, KnownMaster};
use futures_util::future::join_all;
use protocol::effects::Part;
use protocol::task_history::{HistoryPage, HistorySearch};
use protocol::{ClusterId, NodeId};
use sdk::handler::outputs::OutputStore;
use sdk::handler::task_logs::TaskLogs;
use sdk::mutex::lock;
use sdk::os::service_thread::ServiceThread;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinError, spawn_blocking};

use self::history::ClusterHistory;
use self::ledger::Ledger;
pub(crate) use self::losses::LostOutputs;
pub(crate) use self::outcomes::Remains;
use self::peers::Peers;
use self::ranking::Ranking;
pub(crate) use self::reading::Copies;
use self::store::Store;
pub(crate) use self::uploads::open_upload;

/// The files of a node, and its access to those of the others.
pub(crate) struct Files {
    outputs: Arc<OutputStore>,
    logs: TaskLogs,
    store: Option<Store>,
    history: ClusterHistory,
    archive: ArchiveHandle,
    peers: Peers,
    mastership: watch::Receiver<KnownMaster>,
    runtime: Handle,
    ranking: Ranking,
    disk_calls: Arc<Semaphore>,
    ledger: Mutex<Ledger>,
    outgoing: sending::Outgoing,
    incoming: receiving::Incoming,
    /// The uploads that this node is fetching.
    fetches: claims::Claims,
    checked_uploads: uploads::CheckedUploads,
    erasures: erasures::KnownErasures,
    chores: chores::Chores,
    departure: leaving::Departure,
    losses: losses::Losses,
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
    /// Tends the files and answers other processes until `thread` ends. A log may go when it is older than `keep_logs`.
    pub(crate) fn start(parts: Parts, keep_logs: Duration, thread: &ServiceThread) -> Arc<Self> {
        let files = Arc::new(Self::new(parts, thread.handle().clone()));
        files.serve();
        files.runtime.spawn_blocking(OutputStore::remove_abandoned);
        thread.spawn("the sweep of stored outputs", files.clone().sweep_regularly());
        thread.spawn("the sweep for a short disk", files.clone().sweep_for_room());
        thread.spawn("the expiry of logs", files.clone().expire_logs(keep_logs));
        thread.spawn("the repair of copies", files.clone().repair_regularly());
        thread.spawn("the audit of outputs", files.clone().audit_regularly());
        thread.spawn("the checks of missing outputs", files.clone().check_suspects());
        thread.spawn("the reader of erasures", files.clone().follow_erasures());
        thread.spawn("the work on files for other nodes", files.clone().do_chores());
        thread.spawn("the filling of the history", files.history.clone().run());
        if platform::conditions::are_possible() {
            thread.spawn("the sweeps that a test orders", files.clone().sweep_on_order(keep_logs));
        }
        if let Some(store) = files.store.clone() {
            let checks = store.run(files.peers.client.clone(), files.peers.me, files.mastership.clone());
            thread.spawn("the checks of the store", checks);
        }
        files
    }

    fn new(Parts { outputs, logs, store, history, archive, peers, mastership, zone }: Parts, runtime: Handle) -> Self {
        Self {
            outputs,
            logs,
            store,
            history,
            archive,
            peers,
            mastership,
            runtime,
            ranking: Ranking::new(zone),
            disk_calls: Arc::new(Semaphore::new(DISK_CALLS_MAX)),
            ledger: Mutex::default(),
            outgoing: Default::default(),
            incoming: Default::default(),
            fetches: Default::default(),
            checked_uploads: Default::default(),
            erasures: Default::default(),
            chores: Default::default(),
            departure: Default::default(),
            losses: Default::default(),
        }
    }

    /// Connects to the exchange. That runs on the thread of the heartbeats, so all work moves to the own runtime.
    fn serve(self: &Arc<Self>) {
        let Some(exchange) = &self.peers.exchange else { return };
        let weak = Arc::downgrade(self);
        exchange.serve_stored(move |holder, question| ask_stored(weak.clone(), holder, question));
        let weak = Arc::downgrade(self);
        exchange.serve_files(move |caller, question| {
            let answer = delegate(weak.clone(), move |files| async move { files.answer(caller, question).await });
            async move { answer.await.unwrap_or_else(|| FileAnswer::Refused(STOPPED.into())) }
        });
        // Clients and workers with a token cannot ask the voters themselves.
        if let Some(history) = &self.history.handle {
            let weak = Arc::downgrade(self);
            history.complete_with(move |asker, search, page| complete_history(weak.clone(), Some(asker), search, page));
        }
    }

    /// Runs a call that waits for the disk on another thread.
    async fn on_disk<T: Send + 'static>(&self, call: impl FnOnce(&OutputStore) -> T + Send + 'static) -> T {
        let (outputs, permit) = (self.outputs.clone(), self.disk_calls.clone().acquire_owned().await);
        let call = spawn_blocking(move || {
            let _permit = permit;
            call(&outputs)
        });
        match call.await.map_err(JoinError::try_into_panic) {
            Ok(result) => return result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => {}
        }
        // The runtime is stopping, and will drop this future.
        std::future::pending().await
    }

    /// Returns true if this node has the file with its length and hash. Notes any damage, and its end.
    async fn verify(&self, file: FileRef) -> bool {
        let is_intact = move |disk: &OutputStore| {
            let has_length = disk.find(file.id)?.bytes == file.bytes;
            Some(has_length && disk.hash(file.id).ok()? == file.sha256)
        };
        let Some(is_intact) = self.on_disk(is_intact).await else { return false };
        self.ledger().set_damaged(file.id, !is_intact);
        if !is_intact {
            self.losses.suspect(file.id.attempt.task);
        }
        is_intact
    }

    /// Returns the store if it works, and if this file belongs there.
    fn store_for(&self, file: FileRef) -> Option<&Store> {
        self.store.as_ref().filter(|store| file.id.kind != FileKind::Log && store.fault().is_none())
    }

    fn cluster(&self) -> ClusterId {
        self.mastership.borrow().cluster
    }

    fn part(&self) -> Part {
        self.mastership.borrow().part
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }
}

/// Answers a question about the stored outputs of any node.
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
    let own = page.clone();
    delegate(files, move |files| async move { files.history.complete(asker, &search, own).await }).await.unwrap_or(page)
}

/// Runs work on the runtime of the files. Returns `None` if the node has stopped.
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
/// Unlike with `StreamExt::buffered`, a slow future does not keep later ones from starting before a shared deadline.
async fn at_most<F: Future>(limit: usize, work: Vec<F>) -> Vec<F::Output> {
    let (permits, mut limited) = (&Semaphore::new(limit), Vec::new());
    for future in work {
        limited.push(async move {
            let _permit = permits.acquire().await;
            future.await
        });
    }
    join_all(limited).await
}

const STOPPED: &str = "the asked node has stopped";

/// Maximum length of an ordinary copy, in bytes. A voter takes a longer file only for the store, or from a leaving node.
const COPY_MAX: u64 = 16 << 20;

/// Maximum number of files in one question.
const BATCH: usize = 100;

/// Maximum number of nodes that are asked at a time.
const NODES_AT_ONCE: usize = 32;

/// Maximum number of threads that a stalled disk blocks.
const DISK_CALLS_MAX: usize = 16;
