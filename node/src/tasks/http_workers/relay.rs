//! The handler of an attempt that an external worker runs. It stands in for the worker on this node: it offers the
//! attempt to the worker's polls, and returns when the worker has reported the result.
//!
//! The node's worker state machine runs every attempt through a handler, but an external worker is a separate
//! *program*, which talks to this node over HTTP. A *table* of this node's external workers (`HttpWorkerRecord`) and
//! their attempts (`Relayed`) connects the two:
//!
//! 1. The node calls `Relay::run` like any other handler. It adds the attempt to the table (`HttpWorkers::add`).
//! 2. The program polls for work, and fetches the attempt from the table.
//! 3. The program reports the result. That request sends it through the channel `reply`, and `Relay::run` returns it.
//!
//! Three things can disturb this sequence. `watch_fetch_and_stop` handles the first two:
//!
//! * **The program does not fetch the attempt in time.** The attempt may then be *handed back* to the master, so that
//!   it can run elsewhere.
//! * **The attempt is stopped**, for example because its task is cancelled. The node cannot call the program, which
//!   learns of the stop only from the response to its next *heartbeat*, the request with which it renews its lease.
//!   Until the program has ended the attempt, its heartbeats list it as `stopping`.
//! * **The program moves here from another node** while it runs an attempt. That attempt is *brought*, and needs no
//!   fetching.
//!
//! An external worker has its own session, and is the `owner` of the attempts that are granted to it.
//!
//! # Invariants
//!
//! * The handler of a stopped attempt does not return while the program may run it without knowing of the stop, or
//!   while its heartbeats list the attempt as `stopping`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tenure_protocol::Fence;
use tenure_protocol::master::Grant;
use tenure_protocol::worker::{Address, Handout, HandoutInput, Input, Loan, PollFacts};
use tenure_sdk::handler::lost_attempt::{LostAttempt, past_of};
use tenure_sdk::handler::task::RawHandler;
use tenure_sdk::handler::task_cx::{TaskCx, TaskCxInternals as _};
use tenure_sdk::handler::task_error::TaskError;
use tenure_state::Delivery;
use tokio::sync::{Notify, SetOnce, oneshot};
use tokio_util::sync::CancellationToken;

use super::{HttpWorkerRecord, HttpWorkers, Relayed};

/// An attempt as its worker gets it.
#[derive(Clone)]
pub(crate) struct RelayedAttempt {
    pub(crate) cx: TaskCx,
    pub(crate) kind: String,
    pub(crate) payload: Bytes,
    pub(crate) delivery: Delivery,
    /// Time limit of the attempt. Zero means no limit.
    pub(crate) timeout: Duration,
    /// The attempt before this one, unless it was suspended.
    pub(crate) previous: Option<LostAttempt>,
    /// True if the task has paused before. `None` for a first attempt and for a brought one.
    pub(crate) was_paused: Option<bool>,
    /// The last checkpoint of an earlier attempt.
    pub(crate) checkpoint: Option<Bytes>,
    /// True if the worker has brought it from another node.
    pub(crate) is_brought: bool,
    /// The number of bytes of output that the worker has sent.
    pub(crate) output: Arc<Mutex<u64>>,
}

/// Signals for two moments: when the program has got an attempt, and when it knows that the attempt must stop.
#[derive(Default)]
pub(crate) struct RelayTiming {
    /// Set when the program has the attempt. The value is how long the attempt had already run at another node.
    pub(crate) began: SetOnce<Duration>,
    /// A one-time signal, which is set by cancelling the token: the program knows that the attempt must stop, or it
    /// cannot be told.
    pub(crate) is_told: CancellationToken,
    /// Notified at the first order to stop, and at each heartbeat that lists the attempt as `stopping`. That delays
    /// `is_told`.
    pub(super) still_runs: Notify,
}

/// The handler of one attempt.
struct Relay {
    workers: Arc<HttpWorkers>,
    /// The worker to which the attempt is granted.
    owner: Address,
    timing: Arc<RelayTiming>,
    kind: String,
    delivery: Delivery,
    timeout: Duration,
}

/// Removes an attempt from the table when it is dropped.
struct RemoveRelayOnDrop<'a> {
    workers: &'a HttpWorkers,
    fence: Fence,
}

impl HttpWorkers {
    /// Returns the handler of an attempt that is granted to the worker `owner`.
    pub(crate) fn handler(self: &Arc<Self>, grant: &Grant, owner: Address) -> (Arc<dyn RawHandler>, Arc<RelayTiming>) {
        let (kind, delivery, timeout, timing) = (grant.kind.clone(), grant.delivery, grant.timeout, Arc::default());
        (
            Arc::new(Relay { workers: Arc::clone(self), owner, timing: Arc::clone(&timing), kind, delivery, timeout }),
            timing,
        )
    }

    /// Returns true if the program has brought the attempt from another node.
    pub(crate) fn is_brought(&self, owner: Address, fence: Fence) -> bool {
        let table = self.table.lock();
        // A worker's `stay` describes its connection to this node. It has how long each brought attempt had run.
        table.at(owner).is_some_and(|(_, worker)| worker.stay.brought.contains_key(&fence))
    }

    /// Notes that the program has an attempt, which has already run for the time `ran` at other nodes. If the attempt
    /// has a time limit, this also tells the worker's state machine that it has begun.
    pub(super) fn begin(&self, relayed: &Relayed, ran: Duration) {
        if relayed.timing.began.set(ran).is_ok() && !relayed.attempt.timeout.is_zero() {
            self.tell(Input::Began { fence: relayed.attempt.cx.fence(), ran });
        }
    }

    /// Adds an attempt to the table until the returned value is dropped, and wakes the polls that may fetch it.
    fn add(&self, mut relayed: Relayed) -> RemoveRelayOnDrop<'_> {
        let fence = relayed.attempt.cx.fence();
        let mut table = self.table.lock();
        let owner = table.at(relayed.owner);
        if let Some((id, worker)) = owner
            && let Some(&ran) = worker.stay.brought.get(&fence)
        {
            // The program has brought this attempt, so it already runs it and need not fetch it. Record the
            // worker as its holder, and tell the attempt's state machine that the program has it (`Named`).
            relayed.holder = Some(id.clone());
            self.step(&mut relayed, HandoutInput::Named);
            self.begin(&relayed, ran);
        }

        // `news` wakes the waiting polls of the owner.
        let news = owner.map(|(_, worker)| Arc::clone(&worker.news));
        let (is_served, owner) = (table.serves(&relayed), relayed.owner);
        table.attempts.insert(fence, relayed);
        if !is_served {
            // No worker has the attempt or may fetch it, for example because its worker has left since the grant.
            self.hand_back_unserved(&mut table, owner);
        }
        drop(table);
        if let Some(news) = news {
            news.notify_waiters();
        }
        RemoveRelayOnDrop { workers: self, fence }
    }

    /// Handles an attempt that its worker has not fetched in time. If that worker is not polling, and either it has
    /// hung up or another worker is polling for this task type, the attempt is handed back to the master.
    fn on_fetch_overdue(&self, owner: Address, fence: Fence) {
        let mut table = self.table.lock();
        let Some(relayed) = table.attempts.get(fence).filter(|relayed| relayed.handout.is_queued()) else { return };
        let Some(id) = table.at(owner).map(|(id, _)| id.clone()) else { return };
        // A worker's `intake` tracks its polls, and decides whether an overdue attempt goes back.
        let could_take_it =
            |other: &HttpWorkerRecord| other.intake.is_polling() && other.kinds.contains(&relayed.attempt.kind);
        let is_another_polling = table.workers.values().any(could_take_it);
        let worker = table.workers.get_mut(&id).expect("it was found above");
        if worker.intake.on_overdue(is_another_polling) {
            // Withdraw the worker's slots, so that it gets no further grants, and hand the attempt back.
            self.offer(worker);
            self.abandon(&mut table, fence);
        }
    }
}

impl RawHandler for Relay {
    fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        async move {
            // After a stop, the program needs time to end the attempt. So ask for the longer grace period that commands
            // get, too.
            cx.need_time();
            let is_brought = self.workers.is_brought(self.owner, cx.fence());
            // The program needs the facts about earlier attempts only to start this one. A brought attempt already
            // runs.
            let (previous, checkpoint) = if is_brought { (None, None) } else { past_of(cx).await };
            let was_paused = (!is_brought && cx.attempt().number > 1).then(|| cx.was_paused());
            let (reply, result) = oneshot::channel();
            let (kind, delivery, timeout) = (self.kind.clone(), self.delivery, self.timeout);
            let attempt = RelayedAttempt {
                cx: cx.clone(),
                kind,
                payload,
                delivery,
                timeout,
                previous,
                was_paused,
                checkpoint,
                is_brought,
                output: Arc::default(),
            };
            // The attempt stays in the table while `_entry` lives. Its `handout` is the state machine that tracks
            // whether the program has fetched it. So far, no worker holds it, and its slot is not lent to other tasks.
            let _entry = self.workers.add(Relayed {
                handout: Handout::new(cx.fence(), attempt.tries(), !cx.resources().is_empty()),
                attempt,
                owner: self.owner,
                timing: Arc::clone(&self.timing),
                loan: Loan::None,
                holder: None,
                has_stop_order: false,
                reply: Some(reply),
            });
            tokio::select! {
                biased;
                result = result => result.unwrap_or_else(|_| Err(TaskError::retry("the HTTP worker was lost"))),
                () = self.watch_fetch_and_stop(cx) => Err(TaskError::retry("the attempt was stopped before it began")),
            }
        }
        .boxed()
    }
}

impl Relay {
    /// Watches the attempt, which may be handed back if it is not fetched in time.
    /// After a stop, this sets `is_told` once the program is certain to know of the stop. Returns only if the attempt
    /// is stopped before the program has fetched it.
    async fn watch_fetch_and_stop(&self, cx: &TaskCx) {
        let owner = self.owner;
        // Wait until the program has fetched the attempt, and then until the attempt is stopped.
        while !self.timing.began.initialized() && !cx.is_cancelled() {
            tokio::select! {
                _ = self.timing.began.wait() => {}
                () = cx.cancelled() => {}
                () = tokio::time::sleep(PollFacts::FETCH_TIMEOUT) => self.workers.on_fetch_overdue(owner, cx.fence()),
            }
        }
        cx.cancelled().await;

        // The attempt is stopped. Look up the length of the worker's lease. It is `None` for a worker without
        // heartbeats, which cannot be told of the stop, so that there is nothing to wait for.
        let lease = {
            // No new poll takes a stopped attempt, but a poll may be taking it at this moment. Taking the lock waits
            // for that poll, so `began` is final afterwards.
            let table = self.workers.table.lock();
            table.at(owner).filter(|(_, worker)| worker.has_heartbeats).map(|(_, worker)| worker.ttl)
        };
        if !self.timing.began.initialized() {
            return;
        }
        // Within one lease, the program either reads the order to stop, or loses its lease and stops all its attempts.
        // Each heartbeat that lists the attempt as `stopping` begins this wait again.
        while tokio::time::timeout(lease.unwrap_or_default(), self.timing.still_runs.notified()).await.is_ok() {}
        self.timing.is_told.cancel();
        // Keep the handler alive, so that the program can still report a result.
        std::future::pending().await
    }
}

impl Drop for RemoveRelayOnDrop<'_> {
    fn drop(&mut self) {
        self.workers.table.lock().attempts.remove(self.fence);
    }
}

impl RelayedAttempt {
    /// Adds output of the worker to the log of the attempt. `offset` is the number of bytes that the worker had written
    /// before.
    pub(crate) fn log(&self, offset: Option<u64>, bytes: &[u8]) {
        // No code can panic while it holds this lock.
        let mut received_bytes = self.output.lock();
        let offset = offset.unwrap_or(*received_bytes);
        let log = self.cx.reports().log();
        // The earlier output of a brought attempt went to another node, so the log here begins in the middle. Any other
        // gap is output that this node has missed.
        if self.is_brought && *received_bytes == 0 {
            log.begin_at(offset);
        } else if offset > *received_bytes {
            log.skip(offset - *received_bytes);
        }
        // A repeated request may contain bytes that are already in the log.
        let repeated = usize::try_from(received_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        log.write_now(bytes.get(repeated..).unwrap_or_default());
        *received_bytes = (*received_bytes).max(offset.saturating_add(bytes.len() as u64));
    }
}
