//! External workers: programs in any language that are not nodes, and that fetch and run attempts over HTTP.
//! Identifiers call them `HttpWorker` or `Outside`.
//!
//! Suppose that a Python program runs the task type `resize`. The node acts as its proxy in the cluster:
//!
//! 1. The program registers at any node (`registration`). It gets a session, and a secret `id` by which it names itself
//!    in later requests.
//! 2. The master grants an attempt to the program, and the node starts a stand-in handler for it (`relay`). That
//!    handler puts the attempt into the table of this file, as a `Relayed`, and waits.
//! 3. The program fetches the attempt with a poll (`polls`). Its heartbeats ask whether the attempt must stop
//!    (`stopped`). Requests name an attempt by its fencing token.
//! 4. The program sends the result (`finish`), and the handler returns it. If the program leaves or is silent for too
//!    long, the attempt fails or is handed back to the master.
//!
//! State machines in `tenure_protocol::worker` make the decisions: `Workers`, which `tell` reaches, about sessions and
//! leases, [`PollFacts`] about the attempts that a program may fetch, and [`Handout`] about each attempt.
//!
//! If an attempt is cancelled, its handler must not return while the program may still run it. So the handler waits
//! for up to one lease, and this file sends it two signals through `RelayTiming`: `still_runs` restarts that wait, and
//! `is_told` ends it.
//!
//! A program can move to another node and keep its attempts. Its time at one node is a *stay*, and an `Address`
//! identifies one stay.
//!
//! # Invariants
//!
//! * An attempt belongs to one worker at a time. After the worker has lost it, its result is refused.
//! * The numbers of workers, slots and kinds are limited. The worker's session limits the number of attempts.
//! * Nothing here waits while it holds the lock.

mod attempts;
mod polls;
mod recent_exchanges;
mod registration;
mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::select_all;
use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::worker::{Address, Handout, HandoutInput, Input, Loan, OutsideInput, PollFacts, Unreported};
use tenure_protocol::{Fence, NodeId};
use tenure_sdk::handler::task_cx::TaskCxInternals as _;
use tenure_sdk::handler::task_error::TaskError;
use tenure_state::{TokenHash, WorkerOffer};
use tokio::sync::{Notify, oneshot};

use self::attempts::RelayedAttempts;
pub(crate) use self::polls::Poll;
use self::recent_exchanges::RecentExchanges;
use self::registration::WorkerStay;
pub(crate) use self::registration::{Move, RegistrationRequest, worker_id};
pub(crate) use self::relay::{RelayTiming, RelayedAttempt};

/// The HTTP workers of a node, and the attempts that they run or will fetch.
pub(crate) struct HttpWorkers {
    table: Mutex<HttpWorkerTable>,
    /// Passes inputs to the state machine of the node's worker. It is set when the node is running.
    feed: OnceLock<Feed>,
    /// The kinds that the node runs itself.
    own_kinds: BTreeSet<String>,
    /// The names of the labels that every worker gets from the node.
    own_labels: BTreeSet<String>,
}

type Feed = Box<dyn Fn(Input) + Send + Sync>;

#[derive(Default)]
struct HttpWorkerTable {
    /// The workers, by their secret ids.
    workers: BTreeMap<String, HttpWorkerRecord>,
    /// The secret ids of the workers, by their public ids.
    secrets: BTreeMap<NodeId, String>,
    attempts: RelayedAttempts,
}

/// A program that has registered.
struct HttpWorkerRecord {
    kinds: BTreeSet<String>,
    /// The state machine that decides how many attempts the worker may fetch.
    intake: PollFacts,
    /// Time for which it may be silent.
    ttl: Duration,
    /// The token with which it has registered.
    token: Option<TokenHash>,
    /// The number of its polls that listed its attempts. It identifies the latest such poll; the worker has abandoned
    /// the earlier ones.
    polls: u64,
    recent_exchanges: RecentExchanges,
    /// Wakes it while it waits for attempts.
    news: Arc<Notify>,
    /// True if it sends heartbeats, and so learns which attempts must stop.
    has_heartbeats: bool,
    stay: WorkerStay,
}

/// An attempt for an HTTP worker.
struct Relayed {
    attempt: RelayedAttempt,
    /// The worker to which it is granted.
    owner: Address,
    /// The signals by which the attempt's handler follows the worker's progress, for example in stopping the attempt.
    timing: Arc<RelayTiming>,
    /// The tasks that may use the attempt's slot while its handler waits.
    loan: Loan,
    /// The secret id of the worker that has fetched it.
    holder: Option<String>,
    /// True if the response to a heartbeat has listed it in `stop`.
    has_stop_order: bool,
    /// The state machine that tracks whether the attempt is queued, fetched or ended.
    handout: Handout,
    /// Passes the result to the handler. `None` after it has come.
    reply: Option<oneshot::Sender<Result<Bytes, TaskError>>>,
}

impl HttpWorkers {
    /// Creates the table for a node with this offer.
    pub(crate) fn new(own: &WorkerOffer) -> Self {
        Self {
            table: Mutex::default(),
            feed: OnceLock::new(),
            own_kinds: own.kinds.clone(),
            own_labels: own.labels.keys().cloned().chain(["name".to_owned()]).collect(),
        }
    }

    /// Sets the function that passes inputs to the state machine of the node's worker.
    pub(crate) fn connect(&self, feed: impl Fn(Input) + Send + Sync + 'static) {
        assert!(self.feed.set(Box::new(feed)).is_ok(), "a node starts once");
    }

    /// Handles a heartbeat, in which a worker lists the attempts that it has (`held`) and those that it is already
    /// `stopping`. Returns the other attempts that it must stop, as soon as there are any or `wait` has expired.
    pub(crate) async fn stopped(&self, id: &str, held: &[Fence], stopping: &[Fence], wait: Duration) -> Vec<Fence> {
        let stopping = stopping.iter().copied().collect_tree::<BTreeSet<_>>();
        self.note_heartbeat(id, held, &stopping);

        // Look up the attempts that the worker believes to be running. One must stop if it was cancelled, or if the
        // lookup finds nothing because the worker has lost it.
        let running = held.iter().filter(|&fence| !stopping.contains(fence));
        let attempts: Vec<_> = running.map(|&fence| (fence, self.held(id, fence))).collect();
        let to_stop = |attempts: &[(Fence, Option<RelayedAttempt>)]| -> Vec<Fence> {
            let must_stop = |found: &Option<RelayedAttempt>| found.as_ref().is_none_or(|it| it.cx.is_cancelled());
            attempts.iter().filter(|(_, found)| must_stop(found)).map(|&(fence, _)| fence).collect()
        };

        // If none must stop yet, wait for the first cancellation.
        let cancellations: Vec<_> =
            attempts.iter().filter_map(|(_, found)| Some(Box::pin(found.as_ref()?.cx.cancelled()))).collect();
        if to_stop(&attempts).is_empty() {
            let any_cancelled = async {
                if cancellations.is_empty() {
                    std::future::pending().await
                } else {
                    drop(select_all(cancellations).await)
                }
            };
            let _ = tokio::time::timeout(wait, any_cancelled).await;
        }

        let stop = to_stop(&attempts);
        stop.iter().for_each(|&fence| self.note_stop_order(id, fence));
        stop
    }

    /// Notes that the response to a heartbeat orders the worker to stop an attempt.
    ///
    /// The handler of a cancelled attempt waits for one lease, because within that time the worker either reads the
    /// order or loses its lease and stops everything. This response renews the lease, so `still_runs` restarts the
    /// wait. Only the first order does, because a worker that ignores the orders would otherwise prolong it forever.
    fn note_stop_order(&self, id: &str, fence: Fence) {
        let mut table = self.table.lock();
        if let Some(relayed) =
            table.attempts.get_mut(fence).filter(|relayed| relayed.is_running_at(id) && !relayed.has_stop_order)
        {
            relayed.has_stop_order = true;
            relayed.timing.still_runs.notify_one();
        }
    }

    /// Notes which attempts a worker is still stopping, and which it has stopped: those that it no longer names.
    fn note_heartbeat(&self, id: &str, held: &[Fence], stopping: &BTreeSet<Fence>) {
        let mut table = self.table.lock();
        let Some(worker) = table.workers.get_mut(id) else { return };
        worker.has_heartbeats = true;
        let owner = worker.address();
        for relayed in table
            .attempts
            .of_owner(owner)
            .filter(|relayed| relayed.attempt.cx.is_cancelled() && relayed.is_running_at(id))
        {
            if stopping.contains(&relayed.fence()) {
                // The worker is still stopping the attempt, so the handler restarts its wait.
                relayed.timing.still_runs.notify_one();
            } else if relayed.handout.has_begun() && !held.contains(&relayed.fence()) {
                // The worker had the attempt, and has dropped it. Cancelling this token ends the handler's wait.
                relayed.timing.is_told.cancel();
            }
        }
    }

    /// Returns true if an attempt waits for a worker or for its result.
    pub(crate) fn runs(&self, fence: Fence) -> bool {
        self.table.lock().attempts.get(fence).is_some_and(|relayed| !relayed.handout.has_ended())
    }

    /// Returns an attempt that a worker has named in a request, if the worker has it. Naming it proves that the worker
    /// has received it.
    pub(crate) fn held(&self, id: &str, fence: Fence) -> Option<RelayedAttempt> {
        let mut table = self.table.lock();
        let relayed = table.attempts.get_mut(fence).filter(|relayed| relayed.is_running_at(id))?;
        self.step(relayed, HandoutInput::Named);
        Some(relayed.attempt.clone())
    }

    /// Notes that the node has refused a report. The attempt fails with this reason if the worker drops it.
    ///
    /// If the report has no readable fencing token, and the worker has only one attempt, the report is about that
    /// attempt.
    pub(crate) fn refuse(&self, id: &str, fence: Option<Fence>, why: &str) {
        let mut table = self.table.lock();
        let Some(owner) = table.workers.get(id).map(HttpWorkerRecord::address) else { return };
        let own = table.attempts.of_owner_mut(owner).filter(|relayed| relayed.is_running_at(id));
        let mut matching = own.filter(|own| fence.is_none_or(|fence| fence == own.fence()));
        // This holds only if exactly one attempt matches.
        if let (Some(relayed), None) = (matching.next(), matching.next()) {
            self.step(relayed, HandoutInput::Refused(why));
        }
    }

    /// Takes the result of an attempt. Returns false if the worker does not have the attempt any more.
    pub(crate) fn finish(&self, id: &str, fence: Fence, result: Result<Bytes, TaskError>) -> bool {
        let mut table = self.table.lock();
        let Some(relayed) = table.note_report(id, fence) else { return false };
        self.step(relayed, HandoutInput::Reported);
        relayed.answer(result)
    }

    /// Ends an attempt that a worker no longer runs. Does nothing if the worker does not have it.
    pub(crate) fn release(&self, id: &str, fence: Fence, why: &str) {
        if let Some(relayed) = self.table.lock().note_report(id, fence) {
            self.step(relayed, HandoutInput::Released(why));
        }
    }

    /// Waits until the node may respond to a report of this worker. `recent_exchanges` explains the delay.
    pub(crate) async fn before_answer(&self, id: &str) {
        let delay = self.table.lock().workers.get(id).map(|worker| worker.recent_exchanges.delay(Instant::now()));
        if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
            tokio::time::sleep(delay).await;
        }
    }

    /// Closes a worker that wants to finish its work. Its attempts may be waiting for child tasks, so it still gets the
    /// attempts that these may need, but no others.
    pub(crate) fn close(&self, id: &str) {
        let mut table = self.table.lock();
        let Some(worker) = table.workers.get_mut(id) else { return };
        worker.intake.is_closed = true;
        let address = worker.address();
        self.tell(Input::Outside(address, OutsideInput::Close));
        self.hand_back_unserved(&mut table, address);
    }

    /// Gives a worker no more attempts, not even for its waiting parents as `close` does. It keeps those that it has.
    pub(crate) fn drain(&self, id: &str) {
        let mut table = self.table.lock();
        if let Some(worker) = table.workers.get_mut(id) {
            worker.intake.slots = 0;
            let address = worker.address();
            self.offer(worker);
            self.hand_back_unserved(&mut table, address);
        }
    }

    /// Removes a worker. Its attempts are handed back.
    pub(crate) fn remove(&self, id: &str) {
        self.remove_from(&mut self.table.lock(), id);
    }

    fn remove_from(&self, table: &mut HttpWorkerTable, id: &str) {
        let Some(worker) = table.workers.remove(id) else { return };
        let address = worker.address();
        self.hand_back_unserved(table, address);
        table.secrets.remove(&address.worker);
        self.tell(Input::Outside(address, OutsideInput::Leave));
        worker.news.notify_waiters();
    }

    /// Tells the state machine how many attempts a worker takes.
    fn offer(&self, worker: &HttpWorkerRecord) {
        self.tell(Input::Outside(worker.address(), OutsideInput::Slots(worker.intake.offered_slots())));
    }

    /// Hands back the attempts of an owner that no worker has or may fetch.
    fn hand_back_unserved(&self, table: &mut HttpWorkerTable, owner: Address) {
        let unserved =
            table.attempts.of_owner(owner).filter(|relayed| !relayed.handout.has_ended() && !table.serves(relayed));
        let fences: Vec<Fence> = unserved.map(Relayed::fence).collect();
        fences.into_iter().for_each(|fence| self.abandon(table, fence));
    }

    /// Removes an attempt from the table, and ends its handler without a result from a worker.
    fn abandon(&self, table: &mut HttpWorkerTable, fence: Fence) {
        if let Some(mut relayed) = table.attempts.remove(fence) {
            self.step(&mut relayed, HandoutInput::Abandoned);
        }
    }

    /// Gives an input to the state machine of an attempt, and ends the handler if the state machine decides that.
    fn step(&self, relayed: &mut Relayed, input: HandoutInput<'_>) {
        // The state machine first learns of any cancellation, because that affects how the attempt ends.
        if relayed.attempt.cx.is_cancelled() {
            relayed.handout.step(HandoutInput::Stop);
        }
        // `Unreported` describes an attempt that ends without a result from its worker.
        let Some(Unreported { hand_back, message, retry, .. }) = relayed.handout.step(input) else { return };
        if let Some(hand_back) = hand_back {
            self.tell(hand_back);
        }
        relayed.answer(Err(if retry { TaskError::retry(message) } else { TaskError::fatal(message) }));
    }

    /// Sends an input to the state machine of the node's worker.
    fn tell(&self, input: Input) {
        if let Some(feed) = self.feed.get() {
            feed(input);
        }
    }
}

impl HttpWorkerTable {
    /// Returns a worker and its secret id, unless this stay of it has ended.
    fn at(&self, address: Address) -> Option<(&String, &HttpWorkerRecord)> {
        let found = self.workers.get_key_value(self.secrets.get(&address.worker)?);
        found.filter(|(_, worker)| worker.address() == address)
    }

    /// Notes that a worker reports the end of an attempt. Returns the attempt, if the worker has it.
    fn note_report(&mut self, id: &str, fence: Fence) -> Option<&mut Relayed> {
        let relayed = self.attempts.get_mut(fence).filter(|relayed| relayed.is_running_at(id))?;
        if let Some(worker) = self.workers.get_mut(id) {
            worker.recent_exchanges.note_report(Instant::now(), fence);
        }
        Some(relayed)
    }

    /// Returns true if a worker has the attempt, or may still fetch it.
    fn serves(&self, relayed: &Relayed) -> bool {
        let may_fetch = |worker: &HttpWorkerRecord| worker.intake.takes(relayed.fence()) && relayed.is_free_for(worker);
        self.at(relayed.owner).is_some_and(|(_, worker)| relayed.holder.is_some() || may_fetch(worker))
    }
}

impl HttpWorkerRecord {
    fn address(&self) -> Address {
        self.stay.address
    }
}

impl Relayed {
    fn fence(&self) -> Fence {
        self.attempt.cx.fence()
    }

    /// Returns true if the attempt still waits to be fetched, and is meant for this worker.
    fn is_free_for(&self, worker: &HttpWorkerRecord) -> bool {
        self.handout.is_queued() && self.owner == worker.address() && worker.kinds.contains(&self.attempt.kind)
    }

    /// Returns true if this worker has fetched the attempt, and its result has not come.
    fn is_running_at(&self, id: &str) -> bool {
        self.holder.as_deref() == Some(id) && !self.handout.has_ended()
    }

    /// Returns true if the poll repeats the one that has fetched the attempt. So the worker has not read the response
    /// to that poll.
    fn is_unanswered(&self, id: &str, poll: Poll<'_>) -> bool {
        self.is_running_at(id) && self.handout.is_unanswered(poll.key)
    }

    /// Lets the handler return. Returns false if it was stopped meanwhile.
    fn answer(&mut self, result: Result<Bytes, TaskError>) -> bool {
        self.reply.take().is_some_and(|reply| reply.send(result).is_ok())
    }
}

impl RelayedAttempt {
    /// Returns the number of this attempt, not counting earlier attempts that certainly never began or were suspended
    /// at a step.
    fn tries(&self) -> u32 {
        // `previous` describes the attempt before this one, so without it this is normally the first try. But it is not
        // looked up for an attempt that the worker has brought from another node, so the attempt's number is used
        // instead. In a task with steps, that number could be too high, because earlier attempts may have been
        // suspended.
        let fallback = if self.is_brought && !self.cx.has_steps() { self.cx.attempt().number } else { 1 };
        self.previous.as_ref().map_or(fallback, |previous| previous.number - previous.skipped + 1)
    }
}

fn unknown(id: &str) -> Diagnostic {
    Diagnostic::new(Code::NotFound, format!("this node has no worker `{}`", id.escape_debug()))
        .hint("it did not poll in time, or the node has restarted; register again with POST /v1/workers")
}

#[cfg(test)]
mod tests;
