//! The registration of an external worker at this node, the renewal of its lease, and its removal.
//!
//! Suppose that a Python program registers for the task type `resize`. `register` checks its offer, adds it to the
//! table, and returns a secret id for its later requests. The cluster knows it by a public id (`worker_id`). Each
//! request is a *sign of life*, which renews the worker's lease (`renew`). If the requests stop, the worker is removed.
//!
//! If its node fails, the program can *move*: it registers at another node with the same secret id, and brings its
//! running attempts along. Its time at one node is a *stay*. An `Address` identifies a stay by the public id and the
//! number of moves.
//!
//! The lease is decided by the node's worker state machine. `tell` sends an input to that machine, and `hear` handles
//! its events. For example, `record_sign_of_life` sends `Heard(7)` for the seventh request of a worker, and
//! `await_renewal` delays the response until the machine has replied with `Renewed(7)` or a higher number. The
//! machine's types call an external worker `Outside`.
//!
//! For each attempt of an external worker, a handler runs on this node and waits for the worker's result. To *hand
//! back* an attempt is to end that handler, and to return the attempt to the cluster without a result.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::worker::{self, Address, ExternalWorkerEvent, Input, Moved, OutsideInput, PollFacts};
use tenure_protocol::{Fence, Incarnation, NodeId};
use tenure_sdk::error::Error;
use tenure_sdk::os::service_thread::vital;
use tenure_state::bounds::MAX_KIND;
use tenure_state::{KindDefaults, Program, Refused, TokenHash, WorkerOffer};
use tokio::sync::watch;

use super::{HttpWorkerRecord, HttpWorkerTable, HttpWorkers, RecentExchanges, unknown};

/// A program that wants to register.
pub(crate) struct RegistrationRequest {
    /// Its name, slots, kinds, labels and resources.
    pub(crate) offer: WorkerOffer,
    pub(crate) gpu_ids: Vec<String>,
    /// Its retry settings and time limits for each task type.
    pub(crate) defaults: KindDefaults,
    /// Facts about the program itself, such as the time for which it may be silent.
    pub(crate) program: Program,
    pub(crate) moved: Option<Move>,
    pub(crate) token: Option<TokenHash>,
    /// Resolves when the token was revoked.
    pub(crate) revocation: BoxFuture<'static, ()>,
}

/// A worker that comes from another node.
pub(crate) struct Move {
    /// Its secret id.
    pub(crate) id: String,
    /// The number of its moves. A higher number supersedes an earlier stay.
    pub(crate) moves: Incarnation,
    /// Its session and its running attempts, for the state machine.
    pub(crate) moved: Moved,
    /// The time for which each of its attempts has run.
    pub(crate) ran: BTreeMap<Fence, Duration>,
}

/// The state of a worker for as long as it is connected to this node.
pub(super) struct WorkerStay {
    pub(super) address: Address,
    /// The attempts that it has brought from another node, and the time for which each had run.
    pub(super) brought: BTreeMap<Fence, Duration>,
    /// True if it has allowed prefetching.
    pub(super) prefetches: bool,
    /// Its defaults, until the cluster has recorded them.
    undeclared: KindDefaults,
    /// The number of its signs of life.
    signs_of_life: u64,
    /// The number of the last sign of life for which the lease was renewed, or the reason why the cluster has refused
    /// the worker.
    renewed: watch::Sender<Result<u64, Refused>>,
}

/// A request of a worker that was passed on to the state machine.
struct SignOfLife {
    ttl: Duration,
    number: u64,
    /// The responses of the state machine.
    renewed: RenewalReceiver,
}

type RenewalReceiver = watch::Receiver<Result<u64, Refused>>;

impl HttpWorkers {
    /// Registers a worker. Returns its secret id and its time to live, when its lease has begun.
    pub(crate) async fn register(self: &Arc<Self>, new: RegistrationRequest) -> Result<(String, Duration), Diagnostic> {
        let is_move = new.moved.is_some();
        let (id, sign) = self.insert(new)?;
        let ttl = sign.await_renewal(&id).await.map_err(|error| {
            // `NotFound` tells a worker that its registration has ended. A new worker has none yet, and must retry.
            if error.code == Code::NotFound && !is_move { stalled_registration() } else { error }
        })?;
        self.await_brought(&id).await;
        Ok((id, ttl))
    }

    /// Checks a worker and adds it to the table, in place of an earlier stay. Returns its secret id, and the
    /// registration as its first sign of life.
    fn insert(self: &Arc<Self>, new: RegistrationRequest) -> Result<(String, SignOfLife), Diagnostic> {
        let RegistrationRequest { mut offer, gpu_ids, defaults, mut program, moved, token, revocation } = new;
        let id = moved.as_ref().map_or_else(|| format!("{:032x}", rand::random::<u128>()), |moved| moved.id.clone());
        let address =
            Address { worker: worker_id(&id, token), moves: moved.as_ref().map_or(Incarnation(0), |it| it.moves) };

        let mut table = self.table.lock();
        self.check(&table, &offer)?;
        // A delayed request must not replace a later stay.
        if table.workers.get(&id).is_some_and(|known| known.address().moves >= address.moves) {
            return Err(Diagnostic::new(
                Code::Busy,
                "the worker has already resumed at this node with this or a higher `moves`",
            )
            .hint("increase `moves` with every retry"));
        }

        // Build the worker's record.
        program.ttl = program.ttl.clamp(TTL_MIN, TTL_MAX);
        let (moved, brought) = moved.map(|arrival| (arrival.moved, arrival.ran)).unzip();
        // `intake` holds the facts that determine how many slots the worker offers. A worker that is *away* gets no
        // attempts until its next poll. A worker with defaults begins in that state, because no attempt may be granted
        // before its first poll has declared the defaults.
        let is_away = !defaults.is_empty();
        let intake = PollFacts::new(offer.slots, is_away);
        offer.slots = intake.offered_slots();
        let stay = WorkerStay {
            address,
            brought: brought.unwrap_or_default(),
            prefetches: false,
            undeclared: defaults,
            signs_of_life: 0,
            renewed: watch::Sender::new(Ok(0)),
        };
        let renewals = stay.renewed.subscribe();
        let worker = HttpWorkerRecord {
            kinds: offer.kinds.clone(),
            intake,
            ttl: program.ttl,
            token,
            polls: 0,
            recent_exchanges: RecentExchanges::default(),
            news: Arc::default(),
            has_heartbeats: moved.is_some(),
            stay,
        };

        // Add it to the table and the state machine, and end its earlier stay.
        let replaced = table.workers.insert(id.clone(), worker);
        table.secrets.insert(address.worker, id.clone());
        if offer.label.is_empty() {
            offer.label = tenure_api::types::short(address.worker);
        }
        let registration = Box::new(worker::WorkerRegistration { program, offer, gpu_ids, moved });
        // The state machine must learn of the new stay before the handlers of an earlier stay end below. Their ends
        // would otherwise count as failures.
        self.tell(Input::Outside(address, OutsideInput::Register(registration)));
        if let Some(replaced) = replaced {
            self.hand_back_unserved(&mut table, replaced.address());
        }

        // Begin its lease, and start its watch. `vital` stops the node if that async task panics.
        let sign = self.record_sign_of_life(&mut table, &id, token)?;
        drop(table);
        tokio::spawn(vital("the watch of an HTTP worker", Arc::clone(self).watch(id.clone(), revocation, renewals)));
        Ok((id, sign))
    }

    /// Returns the defaults of a worker, if the cluster has not recorded them.
    pub(crate) fn undeclared(&self, id: &str) -> Option<(Address, KindDefaults)> {
        let table = self.table.lock();
        let stay = &table.workers.get(id)?.stay;
        (!stay.undeclared.is_empty()).then(|| (stay.address, stay.undeclared.clone()))
    }

    /// Notes that the cluster has recorded the defaults of this stay of a worker.
    pub(crate) fn note_declared(&self, id: &str, address: Address) {
        if let Some(HttpWorkerRecord { stay, .. }) = self.table.lock().workers.get_mut(id)
            && stay.address == address
        {
            stay.undeclared.clear();
        }
    }

    /// Records that a worker is alive. Returns its time to live.
    pub(crate) fn touch(&self, id: &str, token: Option<TokenHash>) -> Result<Duration, Diagnostic> {
        self.record_sign_of_life(&mut self.table.lock(), id, token).map(|sign| sign.ttl)
    }

    /// Records that a worker is alive, and waits until the node may send the response that renews the worker's lease.
    pub(crate) async fn renew(&self, id: &str, token: Option<TokenHash>) -> Result<Duration, Diagnostic> {
        let sign = self.record_sign_of_life(&mut self.table.lock(), id, token)?;
        sign.await_renewal(id).await
    }

    /// Waits until the attempts that a worker has brought from another node have their handlers here.
    async fn await_brought(&self, id: &str) {
        let Some(news) = self.table.lock().workers.get(id).map(|worker| Arc::clone(&worker.news)) else { return };
        loop {
            // Subscribe before the check, so that a handler that starts in between is not missed.
            let mut news = pin!(news.notified());
            news.as_mut().enable();
            let is_missing = {
                let HttpWorkerTable { workers, attempts, .. } = &*self.table.lock();
                let mut brought = workers.get(id).into_iter().flat_map(|it| &it.stay.brought);
                brought.any(|(fence, _)| attempts.get(*fence).is_none())
            };
            if !is_missing {
                return;
            }
            news.await;
        }
    }

    /// Handles an event of the state machine. `Ended` and `Silent` remove the worker from the table.
    pub(crate) fn hear(&self, address: Address, event: ExternalWorkerEvent) {
        let mut table = self.table.lock();
        let Some((id, HttpWorkerRecord { stay, .. })) = table.at(address) else { return };
        // The events that leave the worker registered return early. All others reach the removal below.
        match event {
            ExternalWorkerEvent::Renewed(number) => return drop(stay.renewed.send_replace(Ok(number))),
            ExternalWorkerEvent::Ended(Some(why)) => drop(stay.renewed.send_replace(Err(why))),
            ExternalWorkerEvent::Silent => {
                tracing::info!(worker = %address.worker, "an external worker stopped responding and was removed")
            }
            ExternalWorkerEvent::Ended(None) => {}
            ExternalWorkerEvent::Recall(through) => {
                let id = id.clone();
                return self.recall(&mut table, &id, through);
            }
            ExternalWorkerEvent::Start(_) => return,
        }
        let id = id.clone();
        self.remove_from(&mut table, &id);
    }

    /// Hands back prefetched attempts that have waited too long for a slot: those that the worker has not fetched, and
    /// whose fencing tokens are at most `through`.
    fn recall(&self, table: &mut HttpWorkerTable, id: &str, through: Fence) {
        if let Some(HttpWorkerRecord { stay, intake, .. }) = table.workers.get_mut(id) {
            intake.recall(through);
            let owner = stay.address;
            self.hand_back_unserved(table, owner);
        }
    }

    /// Passes a request of a worker on to the state machine. Fails if the worker is unknown, or has registered with
    /// another token.
    fn record_sign_of_life(
        &self,
        table: &mut HttpWorkerTable,
        id: &str,
        token: Option<TokenHash>,
    ) -> Result<SignOfLife, Diagnostic> {
        let worker = table.workers.get_mut(id).filter(|worker| worker.token == token).ok_or_else(|| unknown(id))?;
        let stay = &mut worker.stay;
        stay.signs_of_life += 1;
        let renewed = stay.renewed.subscribe();
        self.tell(Input::Outside(stay.address, OutsideInput::Heard(stay.signs_of_life)));
        Ok(SignOfLife { ttl: worker.ttl, number: stay.signs_of_life, renewed })
    }

    /// Refuses a worker that is invalid, or for which this node has no capacity.
    fn check(&self, table: &HttpWorkerTable, offer: &WorkerOffer) -> Result<(), Diagnostic> {
        let WorkerOffer { slots, kinds, labels, resources, .. } = offer;
        let invalid = |why: String| Err(Diagnostic::new(Code::Invalid, why));
        let over_quota = |why: String| Err(Diagnostic::new(Code::Quota, why).hint("register at another node"));

        // The offer must be valid.
        if kinds.is_empty() || *slots == 0 || *slots > SLOTS_MAX {
            return invalid(format!("a worker has at least one kind of task and 1 to {SLOTS_MAX} slots"));
        }
        if let Some(kind) = kinds.iter().find(|kind| kind.is_empty() || kind.len() > MAX_KIND) {
            return invalid(format!("the kind `{}` must have 1 to {MAX_KIND} bytes", kind.escape_debug()));
        }
        if let Some(kind) = kinds.intersection(&self.own_kinds).next() {
            return invalid(format!("this node runs the kind `{kind}` itself"));
        }
        if let Some(label) = labels.keys().find(|label| label.starts_with("tenure.")) {
            return invalid(format!("the label `{}` is reserved for Tenure", label.escape_debug()));
        }
        // The worker's labels count together with this node's own labels, and resources lower their limit.
        let label_count = self.own_labels.iter().chain(labels.keys()).collect_tree::<BTreeSet<_>>().len();
        let labels_max = offer.max_labels();
        if !resources.is_empty() && label_count > labels_max {
            return invalid(format!(
                "the worker and its node have {label_count} labels, but its resources leave only {labels_max}"
            ));
        }

        // This node must have capacity for it.
        let registered_slots: u32 =
            table.workers.values().filter(|worker| !worker.intake.is_closed).map(|worker| worker.intake.slots).sum();
        if table.workers.len() >= WORKERS_MAX || registered_slots + slots > ALL_SLOTS_MAX {
            return over_quota(format!(
                "a node has at most {WORKERS_MAX} HTTP workers with {ALL_SLOTS_MAX} slots together"
            ));
        }
        Ok(())
    }

    /// Watches a worker until its registration ends, and drains it if its token is revoked.
    async fn watch(self: Arc<Self>, id: String, revocation: BoxFuture<'static, ()>, mut renewals: RenewalReceiver) {
        // This future never resolves, so that the watch continues after the revocation.
        let revoked = revocation.map(|()| self.drain(&id)).then(|()| std::future::pending());
        // The wait ends at a refusal, or when the stay is removed and its sender is dropped.
        let ended = renewals.wait_for(Result::is_err).map(drop);
        tokio::select! {
            () = revoked => {}
            () = ended => {}
        }
    }
}

impl SignOfLife {
    /// Returns the time to live of the worker, as soon as the response may renew its lease.
    async fn await_renewal(self, id: &str) -> Result<Duration, Diagnostic> {
        let Self { ttl, number, mut renewed } = self;
        // Waits until this sign of life or a later one has renewed the lease, or until the worker is refused.
        let is_decided = |renewal: &Result<u64, Refused>| match renewal {
            Ok(last) => *last >= number,
            Err(_) => true,
        };
        let answer = renewed.wait_for(is_decided).await;
        // The outer error means that the stay was removed, and the inner one is the cluster's refusal.
        match answer.as_deref() {
            Ok(Ok(_)) => Ok(ttl),
            Ok(Err(Refused::SessionExpired)) | Err(_) => Err(unknown(id)),
            Ok(Err(Refused::Busy)) => Err(Diagnostic::new(
                Code::Busy,
                "this node is shutting down, or is still closing an earlier registration of the worker",
            )
            .hint("try again, here or at another node, and increase `moves` with every retry")),
            Ok(Err(why)) => Err(Error::from(why.clone()).into()),
        }
    }
}

/// Returns the error for a new worker that was removed before its lease began.
fn stalled_registration() -> Diagnostic {
    Diagnostic::new(Code::NoQuorum, "the cluster has not confirmed the registration within the worker's time to live")
        .hint("try again, here or at another node; `tenure status` shows slow disks and broken links")
}

/// Returns the public id of a worker. It is a hash of the worker's secret id and its token, so every node derives the
/// same id.
pub(crate) fn worker_id(secret: &str, token: Option<TokenHash>) -> NodeId {
    // The id is the first eight bytes of `hash(hash(secret) XOR token)`, and is never zero.
    let mut bytes = [0; 32];
    bytes.iter_mut().zip(secret.bytes()).for_each(|(byte, of_secret)| *byte = of_secret);
    let mut mixed = tenure_security::token_hash(&bytes);
    mixed.iter_mut().zip(token.map_or([0; 32], |token| token.0)).for_each(|(byte, of_token)| *byte ^= of_token);
    let hash = tenure_security::token_hash(&mixed);
    NodeId(hash.first_chunk().map_or(1, |first| u64::from_be_bytes(*first).max(1)))
}

/// Maximum number of HTTP workers of a node.
const WORKERS_MAX: usize = 1024;

/// Maximum number of slots of one worker, and of all HTTP workers of a node together.
pub(super) const SLOTS_MAX: u32 = 4096;
const ALL_SLOTS_MAX: u32 = 16_384;

/// The shortest and the longest time for which a worker may be silent.
const TTL_MIN: Duration = Duration::from_millis(500);
const TTL_MAX: Duration = Duration::from_mins(5);
