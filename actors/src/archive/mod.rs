//! The thread that keeps this node's files of the [archive](tenure_protocol::archive).
//!
//! The archive holds the finished tasks that have left memory. The *catalog*, a part of the replicated state, lists the
//! files that a node should have. The archiver is the state machine that writes, reads and repairs them. It has a
//! thread of its own, because these operations may block. The replica queues work through an `ArchiveHandle`, and the
//! results leave as messages through `Outbound`, the node's sender of messages.
//!
//! When an operator *erases* a task, the state forgets it first, and the files follow. `await_erasures` waits for that.
//!
//! # Invariants
//!
//! * The replica never waits for the thread, and no error of these files stops the node.
//! * The queue of work is bounded. Clients and other archivers retry the requests that are dropped.

mod budget;
mod directory;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tenure_protocol::archive::{ArchiveHealth, ArchiveWork, Archiver, Losses, WantedSettings};
use tenure_protocol::effects::Effects;
use tokio::sync::oneshot;

pub(crate) use self::directory::{ArchiveDirectory, count_missing_results};
use crate::fatal::Fatal;
use crate::outbound::Outbound;

/// A handle to the archive's thread. Cheap to clone.
#[derive(Clone, Default)]
pub struct ArchiveHandle(Arc<SharedWorkQueue>);

#[derive(Default)]
struct SharedWorkQueue {
    inbox: Mutex<WorkQueue>,
    has_work: Condvar,
}

#[derive(Default)]
struct WorkQueue {
    work: Vec<ArchiveWork>,
    /// The callers that wait until no file contains an erased task.
    erasure_waiters: Vec<oneshot::Sender<Result<(), String>>>,
    /// True if the thread lacks files, or has not compared them with the newest catalog yet.
    is_behind: bool,
    /// The reason why the thread cannot read or write its files.
    failure: Option<String>,
    is_closed: bool,
}

/// The archive's thread. It ends soon after this value is dropped.
pub(crate) struct ArchiveThread {
    pub(crate) handle: ArchiveHandle,
    has_ended: oneshot::Receiver<()>,
}

impl ArchiveThread {
    /// Starts the thread. The caller has locked the data directory, if there is one. If the thread panics, `fatal`
    /// stops the node.
    pub(crate) fn start(
        data: Option<&Path>,
        settings: WantedSettings,
        outbound: Outbound,
        fatal: Fatal,
    ) -> io::Result<Self> {
        let (handle, (end, has_ended)) = (ArchiveHandle::default(), oneshot::channel());
        let (directory, inbox) = (data.map(ArchiveDirectory::new), handle.clone());
        std::thread::Builder::new().name("tenure-archive".into()).spawn(move || {
            fatal.catch("the archiver", || {
                inbox.serve(Archiver::new(outbound.node(), settings, directory), &outbound);
            });
            drop(end);
        })?;
        Ok(Self { handle, has_ended })
    }

    /// Waits until the thread has stopped using the data directory.
    pub(crate) async fn finish(mut self) {
        self.handle.close();
        // The thread drops the sender.
        let _ = (&mut self.has_ended).await;
    }
}

impl Drop for ArchiveThread {
    fn drop(&mut self) {
        self.handle.close();
    }
}

impl ArchiveHandle {
    /// Waits until the files no longer have the tasks that this node's state has erased.
    ///
    /// # Errors
    ///
    /// The reason why a file cannot be changed.
    pub async fn await_erasures(&self) -> Result<(), String> {
        let (reply, outcome) = oneshot::channel();
        self.0.inbox.lock().erasure_waiters.push(reply);
        self.0.has_work.notify_one();
        outcome.await.unwrap_or_else(|_| Err("the node is stopping".into()))
    }

    /// Returns true if this node has all files of the archive that are not lost.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        !self.0.inbox.lock().is_behind
    }

    /// Returns the reason why this node cannot keep its copy of the archive, if there is one.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.0.inbox.lock().failure.clone()
    }

    /// Queues work for the thread. If the queue is full, reads are refused, and messages of other archivers are
    /// dropped.
    pub(crate) fn push(&self, work: Vec<ArchiveWork>, outbound: &Outbound) {
        if work.is_empty() {
            return;
        }
        let (mut inbox, mut effects) = (self.0.inbox.lock(), Effects::new());
        for item in work {
            match item {
                // `Follow` carries the nodes and the catalog, which lists the archive's files. Only the newest one
                // matters, so it replaces an earlier one and is queued even if the queue is full.
                ArchiveWork::Follow(_) => {
                    inbox.work.retain(|earlier| !matches!(earlier, ArchiveWork::Follow(_)));
                    inbox.work.push(item);
                    inbox.is_behind = true;
                }
                _ if inbox.work.len() < WAITING_MAX => inbox.work.push(item),
                ArchiveWork::Read(question) => question.refuse(&mut effects),
                ArchiveWork::Message(..) => {}
            }
        }
        drop(inbox);
        self.0.has_work.notify_one();
        send(&mut effects, outbound);
    }

    /// Runs the thread's loop until it is closed: waits for work or a deadline, steps the archiver, and publishes its
    /// health.
    fn serve(&self, mut archiver: Archiver<ArchiveDirectory>, outbound: &Outbound) {
        let (mut effects, mut published, mut erasure_waiters) = (Effects::new(), ArchiveHealth::default(), Vec::new());
        // This gives the metrics their initial values.
        publish_health(&published, &published);
        loop {
            // Wait for work or for the archiver's deadline, and take everything that is queued.
            let wait = outbound.clock().until(archiver.next_deadline()).min(WAIT_MAX);
            let is_idle =
                |inbox: &mut WorkQueue| inbox.work.is_empty() && inbox.erasure_waiters.is_empty() && !inbox.is_closed;
            let mut inbox = self.0.inbox.lock();
            self.0.has_work.wait_while_for(&mut inbox, is_idle, wait);
            if inbox.is_closed {
                return inbox.erasure_waiters.clear();
            }
            let work = std::mem::take(&mut inbox.work);
            erasure_waiters.append(&mut inbox.erasure_waiters);
            drop(inbox);

            // The step may block on the disk, so the lock is not held.
            archiver.step(outbound.clock().now(), work, &mut effects);
            send(&mut effects, outbound);

            // Update the state that the handle reports. A catalog that has arrived during the step is not handled yet.
            let mut inbox = self.0.inbox.lock();
            let has_newer_catalog = inbox.work.iter().any(|work| matches!(work, ArchiveWork::Follow(_)));
            inbox.is_behind = has_newer_catalog || archiver.is_catching_up(outbound.clock().now());
            let health = archiver.health();
            inbox.failure.clone_from(&health.failure);
            drop(inbox);
            if *health != published {
                publish_health(&published, health);
                published = health.clone();
            }

            // The callers of `await_erasures` get `Ok` as soon as no file contains a task that the state has removed,
            // such as an erased one. While a file still does, they keep waiting, unless the archive has failed.
            if !health.has_removed_tasks || health.failure.is_some() {
                let obstacle = health.failure.clone().filter(|_| health.has_removed_tasks);
                let outcome = obstacle.map_or(Ok(()), Err);
                erasure_waiters.drain(..).for_each(|reply| drop(reply.send(outcome.clone())));
            }
        }
    }

    fn close(&self) {
        self.0.inbox.lock().is_closed = true;
        self.0.has_work.notify_one();
    }
}

fn send(effects: &mut Effects, outbound: &Outbound) {
    effects.send.drain(..).for_each(|outgoing| outbound.send(outgoing.to, outgoing.body));
}

/// Publishes the health of the archive in the metrics, and logs its changes.
fn publish_health(before: &ArchiveHealth, health: &ArchiveHealth) {
    metrics::gauge!("tenure_archive_failing").set(if health.failure.is_some() { 1.0 } else { 0.0 });
    metrics::gauge!("tenure_archive_missing_files").set(health.missing as f64);
    metrics::gauge!("tenure_archive_lost_files").set(health.losses.files as f64);
    metrics::counter!("tenure_archive_repairs_total").increment(health.repairs - before.repairs);
    match (&before.failure, &health.failure) {
        (None, Some(why)) => tracing::warn!("this node cannot keep its copy of the archive: {why}"),
        (Some(_), None) => tracing::info!("this node keeps its copy of the archive again"),
        _ => {}
    }
    if let Some(file) = health.last_repaired.filter(|_| health.repairs > before.repairs) {
        tracing::warn!(%file, "a damaged or deleted file of the archive was repaired from another node; check this disk");
    }
    if health.losses.tasks > before.losses.tasks {
        let Losses { tasks, files, first_files } = &health.losses;
        let names = Vec::from_iter(first_files.iter().map(ToString::to_string)).join(", ");
        tracing::error!(tasks, files, "results are lost, because no voter has an intact copy of these files: {names}");
    }
}

/// The number of reads and messages that may wait for the thread.
const WAITING_MAX: usize = 1_024;

/// The longest sleep. Its only purpose is to keep the wake-up time from overflowing.
const WAIT_MAX: Duration = Duration::from_hours(1);
