//! HTTP workers: programs outside of the node, in any language, that run attempts for it.
//!
//! 1. A program registers for kinds of task at any node (`http::workers`). The node then offers these kinds to the
//!    master, with the slots of the program.
//! 2. The node gets attempts as for its own handlers. [`Relay`] is their handler: it waits until a program has fetched
//!    the attempt and has sent its result.
//! 3. If the program leaves or is silent for too long, the node hands its attempts back. This does not count as a failure
//!    of the task, which then runs again under a new fence. But from attempt [`FREE_LOSSES`] on it does, because the task
//!    may be the cause.
//! 4. If a [`Poll`] shows that the program does not have an attempt that it has fetched, the attempt ends. Its report may
//!    have been refused on the way, so the node cannot assume that it has not begun.
//!
//! # Invariants
//!
//! * An attempt belongs to one worker at a time. After the worker has lost it, its result is refused.
//! * An attempt is handed out once. Only a repetition of the same poll, by its key, gets it again.
//! * The numbers of workers, slots and kinds are limited. The worker's session limits the number of attempts.
//! * Nothing here waits while it holds the lock.

mod overlap;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use api::diagnostic::{Code, Diagnostic};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, select_all};
use overlap::Overlap;
use protocol::Fence;
use protocol::master::Grant;
use protocol::state::bounds::MAX_LABELS;
use protocol::state::{Delivery, Offer, TokenHash};
use protocol::worker::{Input, Share};
use sdk::handler::lost_attempt::LostAttempt;
use sdk::handler::task::RawHandler;
use sdk::handler::task_cx::{TaskCx, TaskCxInternals as _};
use sdk::handler::task_error::TaskError;
use sdk::os::service_thread::vital;
use tokio::sync::{Notify, oneshot};

/// The HTTP workers of a node, and the attempts that they run or will fetch.
pub(crate) struct HttpWorkers {
    table: Mutex<Table>,
    /// Wakes the workers that wait for attempts.
    news: Notify,
    /// Passes inputs to the state machine of the node's worker. It is set when the node is running.
    feed: OnceLock<Feed>,
    /// The kinds that the node runs itself.
    own_kinds: BTreeSet<String>,
    /// The number of kinds for which the offer of the node has room.
    kinds_max: usize,
}

type Feed = Box<dyn Fn(Input) + Send + Sync>;

#[derive(Default)]
struct Table {
    workers: BTreeMap<String, Worker>,
    attempts: BTreeMap<Fence, Relayed>,
}

/// A program that has registered.
struct Worker {
    kinds: BTreeSet<String>,
    /// The number of attempts that it runs at the same time. Zero if it takes no more.
    slots: u32,
    /// Time for which it may be silent.
    ttl: Duration,
    seen: Instant,
    /// The token with which it has registered.
    token: Option<TokenHash>,
    /// The number of its polls that named its attempts. The worker has given up all but the last one.
    polls: u64,
    overlap: Overlap,
}

/// An attempt for an HTTP worker.
struct Relayed {
    attempt: Outside,
    /// The worker that has fetched it.
    holder: Option<String>,
    /// The key of the poll that has fetched it.
    key: Option<String>,
    /// True if the worker has named it in a request. So the answer to that poll has arrived.
    has_begun: bool,
    /// The reason for which the node has refused its last report.
    refusal: Option<String>,
    /// Takes the result. `None` after it has come.
    reply: Option<oneshot::Sender<Result<Bytes, TaskError>>>,
}

/// An attempt as its worker gets it.
#[derive(Clone)]
pub(crate) struct Outside {
    pub(crate) cx: TaskCx,
    pub(crate) kind: String,
    pub(crate) payload: Bytes,
    pub(crate) delivery: Delivery,
    /// Time limit of the attempt. Zero means no limit.
    pub(crate) timeout: Duration,
    /// The attempt before this one, with the checkpoint.
    pub(crate) previous: Option<LostAttempt>,
    /// The number of bytes of output that the worker has sent.
    pub(crate) output: Arc<Mutex<u64>>,
}

/// A program that wants to register.
pub(crate) struct Registration {
    pub(crate) kinds: BTreeSet<String>,
    pub(crate) slots: u32,
    pub(crate) ttl: Duration,
    pub(crate) token: Option<TokenHash>,
    /// Resolves when the token was revoked.
    pub(crate) revocation: BoxFuture<'static, ()>,
}

/// A worker's request for attempts.
#[derive(Clone, Copy)]
pub(crate) struct Poll<'a> {
    /// All attempts that the worker has, if it names them.
    pub(crate) held: Option<&'a [Fence]>,
    /// A text that the worker changes whenever it has read an answer.
    pub(crate) key: Option<&'a str>,
    /// The maximum number of attempts.
    pub(crate) max: usize,
}

impl<'a> Poll<'a> {
    /// Returns the attempts at whose end the worker may give up this poll, and lose its answer for good.
    fn exposed(self) -> &'a [Fence] {
        self.held.filter(|_| self.key.is_none()).unwrap_or_default()
    }
}

impl HttpWorkers {
    /// Creates the table for a node with this offer.
    pub(crate) fn new(own: &Offer) -> Self {
        // The offer also has the labels of the build and of a failing kind.
        let kinds_max = KINDS_MAX.min(MAX_LABELS.saturating_sub(own.labels.len() + 2));
        Self {
            table: Mutex::default(),
            news: Notify::new(),
            feed: OnceLock::new(),
            own_kinds: own.kinds.clone(),
            kinds_max,
        }
    }

    /// Sets the function that passes inputs to the state machine of the node's worker.
    pub(crate) fn connect(&self, feed: impl Fn(Input) + Send + Sync + 'static) {
        assert!(self.feed.set(Box::new(feed)).is_ok(), "a node starts once");
    }

    /// Returns the handler of an attempt whose kind the node does not run itself.
    pub(crate) fn handler(self: &Arc<Self>, grant: &Grant) -> Arc<dyn RawHandler> {
        let (kind, delivery, timeout) = (grant.kind.clone(), grant.delivery, grant.timeout);
        Arc::new(Relay { workers: Arc::clone(self), kind, delivery, timeout })
    }

    /// Registers a worker and returns its id.
    pub(crate) fn register(self: &Arc<Self>, new: Registration) -> Result<String, Diagnostic> {
        let Registration { kinds, slots, ttl, token, revocation } = new;
        let wrong = |why: String| Err(Diagnostic::new(Code::Invalid, why));
        if kinds.is_empty() || slots == 0 || slots > SLOTS_MAX {
            return wrong(format!("a worker has at least one kind of task and 1 to {SLOTS_MAX} slots"));
        }
        if let Some(kind) = kinds.iter().find(|kind| kind.is_empty() || kind.len() > KIND_MAX) {
            return wrong(format!("the kind `{}` must have 1 to {KIND_MAX} bytes", kind.escape_debug()));
        }
        if let Some(kind) = kinds.intersection(&self.own_kinds).next() {
            return wrong(format!("this node runs the kind `{kind}` itself"));
        }
        let mut table = self.lock();
        let known = table.workers.values().flat_map(|worker| &worker.kinds).chain(&kinds);
        if known.collect::<BTreeSet<_>>().len() > self.kinds_max {
            return Err(Diagnostic::new(Code::Quota, format!("a node has HTTP workers for {} kinds", self.kinds_max))
                .hint("register at another node"));
        }
        let used: u32 = table.workers.values().map(|worker| worker.slots).sum();
        if table.workers.len() >= WORKERS_MAX || used + slots > SLOTS_MAX {
            let why = format!("a node has at most {WORKERS_MAX} HTTP workers with {SLOTS_MAX} slots together");
            return Err(Diagnostic::new(Code::Quota, why).hint("register at another node"));
        }
        let id = format!("{:032x}", rand::random::<u128>());
        let ttl = ttl.clamp(TTL_MIN, TTL_MAX);
        let worker = Worker { kinds, slots, ttl, seen: Instant::now(), token, polls: 0, overlap: Overlap::default() };
        table.workers.insert(id.clone(), worker);
        self.update(&mut table);
        drop(table);
        tokio::spawn(vital("the watch of an HTTP worker", Arc::clone(self).watch(id.clone(), revocation)));
        Ok(id)
    }

    /// Notes that a worker lives. Returns its time to live.
    pub(crate) fn touch(&self, id: &str, token: Option<TokenHash>) -> Result<Duration, Diagnostic> {
        let mut table = self.lock();
        let worker = table.workers.get_mut(id).filter(|worker| worker.token == token).ok_or_else(|| unknown(id))?;
        worker.seen = Instant::now();
        Ok(worker.ttl)
    }

    /// Returns attempts for a worker as soon as there are any, or the wait has expired.
    ///
    /// After a wait, `confirm` must succeed before an attempt is taken, because the worker may have lost its token.
    pub(crate) async fn fetch<F: Future<Output = Result<(), Diagnostic>>>(
        &self,
        id: &str,
        poll: Poll<'_>,
        wait: Duration,
        confirm: impl Fn() -> F,
    ) -> Result<Vec<Outside>, Diagnostic> {
        let turn = self.begin_poll(id, poll)?;
        let mut end = pin!(tokio::time::sleep(wait));
        let mut has_waited = false;
        loop {
            let mut news = pin!(self.news.notified());
            // Nothing that happens after the look at the table may be missed.
            news.as_mut().enable();
            if self.has_offer(id, poll)? {
                if has_waited {
                    confirm().await?;
                }
                if let Some(fetched) = self.take(id, poll, turn)? {
                    if fetched.is_empty() {
                        tokio::time::sleep(OUTDATED_PAUSE).await;
                    }
                    return Ok(fetched);
                }
            }
            tokio::select! {
                () = &mut news => has_waited = true,
                () = &mut end => return Ok(Vec::new()),
            }
        }
    }

    /// Ends the attempts that the worker has dropped, and returns the number of this poll.
    ///
    /// This happens only when the poll arrives, because `held` says nothing about attempts that are fetched later.
    fn begin_poll(&self, id: &str, poll: Poll<'_>) -> Result<u64, Diagnostic> {
        let mut table = self.lock();
        let Table { workers, attempts } = &mut *table;
        let worker = workers.get_mut(id).ok_or_else(|| unknown(id))?;
        if worker.overlap.is_outdated(Instant::now(), poll.exposed()) {
            return Ok(worker.polls);
        }
        worker.polls += u64::from(poll.held.is_some());
        let held: Option<BTreeSet<_>> = poll.held.map(|held| held.iter().collect());
        // An attempt that must stop ends without a report.
        for (fence, relayed) in attempts.iter_mut().filter(|(_, one)| one.runs_at(id) && !one.attempt.cx.is_cancelled())
        {
            match held.as_ref().map(|held| held.contains(fence)) {
                Some(true) => relayed.has_begun = true,
                Some(false) if !relayed.is_unanswered(id, poll) => self.end_dropped(relayed),
                None if relayed.refusal.is_some() => self.end_dropped(relayed),
                _ => {}
            }
        }
        Ok(worker.polls)
    }

    /// Ends an attempt that its worker has dropped. It has failed if it had begun. Otherwise it is handed back.
    fn end_dropped(&self, relayed: &mut Relayed) {
        let cx = &relayed.attempt.cx;
        let error = match &relayed.refusal {
            Some(why) => TaskError::fatal(format!("the report of the worker was refused: {why}")),
            None => TaskError::retry("the worker has dropped the attempt, and no report has reached the node"),
        };
        if !relayed.has_begun && cx.attempt().number < FREE_LOSSES {
            self.tell(Input::Lost { fence: cx.fence(), may_have_started: true });
        }
        if let Some(reply) = relayed.reply.take() {
            // The handler may have been stopped meanwhile.
            let _ = reply.send(Err(error));
        }
    }

    /// Returns true if an attempt waits that this poll could get.
    fn has_offer(&self, id: &str, poll: Poll<'_>) -> Result<bool, Diagnostic> {
        let table = self.lock();
        let worker = table.workers.get(id).ok_or_else(|| unknown(id))?;
        Ok(table.attempts.values().any(|one| one.is_free_for(worker) || one.is_unanswered(id, poll)))
    }

    /// Returns the answer to the poll with the number `turn`, or `None` if the poll should wait. An outdated poll
    /// gets no attempts, because the worker may not read its answer.
    fn take(&self, id: &str, poll: Poll<'_>, turn: u64) -> Result<Option<Vec<Outside>>, Diagnostic> {
        let mut table = self.lock();
        let Table { workers, attempts } = &mut *table;
        let worker = workers.get_mut(id).ok_or_else(|| unknown(id))?;
        let exposed = poll.exposed();
        if worker.polls != turn || worker.overlap.is_outdated(Instant::now(), exposed) {
            return Ok(Some(Vec::new()));
        }
        let runs = |relayed: &&Relayed| relayed.runs_at(id) && !relayed.is_unanswered(id, poll);
        let room = poll.max.min((worker.slots as usize).saturating_sub(attempts.values().filter(runs).count()));
        // Repeated attempts come first. One that found no room would count as dropped at the next poll.
        let (repeated, others): (Vec<_>, Vec<_>) = attempts.values_mut().partition(|one| one.is_unanswered(id, poll));
        let free = others.into_iter().filter(|one| one.is_free_for(worker));
        let (mut taken, mut bytes) = (Vec::new(), 0);
        for relayed in repeated.into_iter().chain(free).filter(|one| !one.attempt.cx.is_cancelled()) {
            bytes += relayed.attempt.payload.len();
            if taken.len() == room || !taken.is_empty() && bytes > FETCHED_MAX {
                break;
            }
            (relayed.holder, relayed.key) = (Some(id.to_owned()), poll.key.map(str::to_owned));
            taken.push(relayed.attempt.clone());
        }
        if !exposed.is_empty() && taken.iter().any(|attempt| attempt.delivery == Delivery::AtMostOnce) {
            worker.overlap.note_answer(Instant::now());
        }
        Ok(Some(taken).filter(|taken| !taken.is_empty()))
    }

    /// Returns those of a worker's attempts that must stop, as soon as there are any or the wait has expired.
    pub(crate) async fn stopped(&self, id: &str, held: &[Fence], wait: Duration) -> Vec<Fence> {
        let own: Vec<_> = held.iter().map(|&fence| (fence, self.held(id, fence))).collect();
        let ended = |own: &[(Fence, Option<Outside>)]| -> Vec<Fence> {
            let has_ended = |held: &Option<Outside>| held.as_ref().is_none_or(|held| held.cx.is_cancelled());
            own.iter().filter(|(_, held)| has_ended(held)).map(|&(fence, _)| fence).collect()
        };
        let known: Vec<_> = own.iter().filter_map(|(_, held)| Some(Box::pin(held.as_ref()?.cx.cancelled()))).collect();
        if ended(&own).is_empty() {
            let any =
                async { if known.is_empty() { std::future::pending().await } else { drop(select_all(known).await) } };
            let _ = tokio::time::timeout(wait, any).await;
        }
        ended(&own)
    }

    /// Returns true if an attempt waits for a worker or for its result.
    pub(crate) fn runs(&self, fence: Fence) -> bool {
        self.lock().attempts.get(&fence).is_some_and(|relayed| relayed.reply.is_some())
    }

    /// Returns an attempt that a worker has named, if the worker has it.
    pub(crate) fn held(&self, id: &str, fence: Fence) -> Option<Outside> {
        let mut table = self.lock();
        let relayed = table.attempts.get_mut(&fence).filter(|relayed| relayed.runs_at(id))?;
        relayed.has_begun = true;
        Some(relayed.attempt.clone())
    }

    /// Notes that the node has refused a report. The attempt fails with this reason if the worker drops it.
    ///
    /// A report without a readable fence is that of the worker's only attempt.
    pub(crate) fn refuse(&self, id: &str, fence: Option<Fence>, why: &str) {
        let mut table = self.lock();
        let own = table.attempts.iter_mut().filter(|(_, relayed)| relayed.runs_at(id));
        let mut meant = own.filter(|(own, _)| fence.is_none_or(|fence| fence == **own));
        if let (Some((_, relayed)), None) = (meant.next(), meant.next()) {
            (relayed.has_begun, relayed.refusal) = (true, Some(why.chars().take(REFUSAL_MAX).collect()));
        }
    }

    /// Takes the result of an attempt. Returns false if the worker does not have the attempt any more.
    pub(crate) fn finish(&self, id: &str, fence: Fence, result: Result<Bytes, TaskError>) -> bool {
        let mut table = self.lock();
        let own = table.attempts.get_mut(&fence).filter(|relayed| relayed.runs_at(id));
        let Some(reply) = own.and_then(|relayed| relayed.reply.take()) else { return false };
        if let Some(worker) = table.workers.get_mut(id) {
            worker.overlap.note_report(Instant::now(), fence);
        }
        reply.send(result).is_ok()
    }

    /// Waits until a report of this worker may be answered.
    pub(crate) async fn before_answer(&self, id: &str) {
        let delay = self.lock().workers.get(id).map(|worker| worker.overlap.delay(Instant::now()));
        if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
            tokio::time::sleep(delay).await;
        }
    }

    /// Gives a worker no more attempts. It keeps those that it has.
    pub(crate) fn drain(&self, id: &str) {
        let mut table = self.lock();
        if let Some(worker) = table.workers.get_mut(id) {
            worker.slots = 0;
            self.update(&mut table);
        }
    }

    /// Removes a worker. Its attempts are handed back.
    pub(crate) fn remove(&self, id: &str) {
        let mut table = self.lock();
        table.workers.remove(id);
        self.update(&mut table);
    }

    /// Removes a worker when it was silent for too long. Drains it when its token was revoked.
    async fn watch(self: Arc<Self>, id: String, revocation: BoxFuture<'static, ()>) {
        let mut revocation = revocation.fuse();
        let left = || {
            let table = self.lock();
            table.workers.get(&id).map(|worker| worker.ttl.saturating_sub(worker.seen.elapsed()))
        };
        while let Some(left) = left() {
            if left.is_zero() {
                tracing::info!(worker = id, "an HTTP worker is silent and was removed");
                return self.remove(&id);
            }
            if tokio::time::timeout(left, &mut revocation).await.is_ok() {
                self.drain(&id);
            }
        }
    }

    /// Adds an attempt until the returned value is dropped.
    fn add(&self, attempt: Outside, reply: oneshot::Sender<Result<Bytes, TaskError>>) -> Entry<'_> {
        let fence = attempt.cx.fence();
        let mut table = self.lock();
        let relayed = Relayed { attempt, holder: None, key: None, has_begun: false, refusal: None, reply: Some(reply) };
        table.attempts.insert(fence, relayed);
        // The last worker for this kind may have left since the attempt was granted.
        self.call_off(&mut table);
        drop(table);
        self.news.notify_waiters();
        Entry { workers: self, fence }
    }

    /// Hands back the attempts that no worker runs, and offers what the workers can run now.
    fn update(&self, table: &mut Table) {
        self.call_off(table);
        self.tell(Input::Shares(shares(table.workers.values())));
        self.news.notify_waiters();
    }

    fn call_off(&self, table: &mut Table) {
        let Table { workers, attempts } = table;
        attempts.retain(|&fence, relayed| {
            let is_served = match &relayed.holder {
                Some(holder) => workers.contains_key(holder),
                None => workers.values().any(|worker| worker.slots > 0 && worker.kinds.contains(&relayed.attempt.kind)),
            };
            let may_be_cause = relayed.holder.is_some() && relayed.attempt.cx.attempt().number >= FREE_LOSSES;
            if !is_served && relayed.reply.is_some() && !may_be_cause {
                // This comes before the end of the handler, which would otherwise count as a failure.
                self.tell(Input::Lost { fence, may_have_started: relayed.holder.is_some() });
            }
            is_served || relayed.reply.is_none()
        });
    }

    fn tell(&self, input: Input) {
        if let Some(feed) = self.feed.get() {
            feed(input);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // No code can panic while it holds this lock. Even then, the table would be consistent.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Relayed {
    fn is_free_for(&self, worker: &Worker) -> bool {
        self.holder.is_none() && worker.kinds.contains(&self.attempt.kind)
    }

    /// Returns true if this worker has fetched the attempt, and its result has not come.
    fn runs_at(&self, id: &str) -> bool {
        self.holder.as_deref() == Some(id) && self.reply.is_some()
    }

    /// Returns true if the poll repeats the one that has fetched the attempt. So the worker has not read that answer.
    fn is_unanswered(&self, id: &str, poll: Poll<'_>) -> bool {
        self.runs_at(id) && !self.has_begun && poll.key.is_some() && self.key.as_deref() == poll.key
    }
}

/// Removes an attempt from the table when it is dropped.
struct Entry<'a> {
    workers: &'a HttpWorkers,
    fence: Fence,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.workers.lock().attempts.remove(&self.fence);
    }
}

impl Outside {
    /// Adds output of the worker to the log of the attempt. `offset` is the number of bytes that the worker had written
    /// before.
    pub(crate) fn log(&self, offset: Option<u64>, bytes: &[u8]) {
        // No code can panic while it holds this lock.
        let mut known = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        let offset = offset.unwrap_or(*known);
        let log = self.cx.reports().log();
        if offset > *known {
            log.skip(offset - *known);
        }
        let repeated = usize::try_from(known.saturating_sub(offset)).unwrap_or(usize::MAX);
        log.write_now(bytes.get(repeated..).unwrap_or_default());
        *known = (*known).max(offset.saturating_add(bytes.len() as u64));
    }
}

/// The handler of one attempt that an HTTP worker runs.
struct Relay {
    workers: Arc<HttpWorkers>,
    kind: String,
    delivery: Delivery,
    timeout: Duration,
}

impl RawHandler for Relay {
    fn run<'a>(&'a self, cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        async move {
            let previous = cx.previous().await;
            cx.need_time();
            let (reply, result) = oneshot::channel();
            let (kind, delivery, timeout) = (self.kind.clone(), self.delivery, self.timeout);
            let attempt =
                Outside { cx: cx.clone(), kind, payload, delivery, timeout, previous, output: Arc::default() };
            let _entry = self.workers.add(attempt, reply);
            result.await.unwrap_or_else(|_| Err(TaskError::retry("the HTTP worker was lost")))
        }
        .boxed()
    }
}

/// Returns the slots of these workers. Workers with a kind in common share their slots.
fn shares<'a>(workers: impl Iterator<Item = &'a Worker>) -> Vec<Share> {
    let mut shares: Vec<Share> = Vec::new();
    for worker in workers.filter(|worker| worker.slots > 0) {
        let mut share = Share { kinds: worker.kinds.clone(), slots: worker.slots };
        let (same, others): (Vec<Share>, Vec<Share>) =
            shares.into_iter().partition(|other| !other.kinds.is_disjoint(&share.kinds));
        for other in same {
            share.kinds.extend(other.kinds);
            share.slots += other.slots;
        }
        shares = others;
        shares.push(share);
    }
    shares.sort_by(|left, right| left.kinds.cmp(&right.kinds));
    shares
}

fn unknown(id: &str) -> Diagnostic {
    Diagnostic::new(Code::NotFound, format!("this node has no worker `{}`", id.escape_debug()))
        .hint("it was silent for too long, or the node has restarted; register again with POST /v1/workers")
}

/// The number of the attempt from which on the loss of its worker counts as a failure.
const FREE_LOSSES: u32 = 10;

/// Pause before an outdated poll is answered. The next one may be outdated, too.
const OUTDATED_PAUSE: Duration = Duration::from_millis(5);

/// Maximum length of the reason for a refused report, in characters.
const REFUSAL_MAX: usize = 256;

/// Maximum number of HTTP workers of a node.
const WORKERS_MAX: usize = 1024;

/// Maximum number of slots of all HTTP workers of a node together.
const SLOTS_MAX: u32 = 4096;

/// Maximum number of kinds of all HTTP workers of a node together. Each needs a label in the offer of the node.
const KINDS_MAX: usize = 48;

/// Maximum length of a kind, in bytes. The name of its label must fit into the offer, too.
const KIND_MAX: usize = 128;

/// Size of the payloads in one answer, in bytes, above which no further attempt is added.
const FETCHED_MAX: usize = 4 * 1024 * 1024;

/// The shortest and the longest time for which a worker may be silent.
const TTL_MIN: Duration = Duration::from_millis(500);
const TTL_MAX: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests;
