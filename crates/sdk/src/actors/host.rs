//! The Tokio tasks with which a node hosts the actors of its application, one task for each actor type (`kind`).
//!
//! Suppose that three nodes register the actor type `Account`. Each node opens a session, and joins the type's set of
//! hosts with it. The cluster divides the type's shards among these sessions, and each node runs the actors of its
//! shards. A node that shuts down first *drains*: it hands its shards over to the other hosts.
//!
//! `ActorHosts::start` spawns one task for each type. Read its code from the outside in:
//!
//! 1. `Hosted::host_until_leaving` repeats the next two steps, with one session after another.
//! 2. `Hosted::join` opens a `HostSession`, and joins the set of hosts with it.
//! 3. `Hosted::serve` hosts the actors until that session ends. Sharded actors bring their own loop for this. Durable
//!    actors and singletons use `HostSession::drive`.
//! 4. `drive` runs the state machine `ActorHost`, and carries out its *orders*: fetch messages from the mailboxes, run
//!    a batch of them, report the turns to the cluster. An `ActorRunner` calls the application's code.
//!
//! Steps 3 and 4 return the reason for their end as an `Error`. After a drain, that is `Error::NotFound`, which is no
//! failure here: it says that the session is not in the set of hosts any more.
//!
//! # Shutting down
//!
//! After `cordon`, the node takes no further shards. If `is_last_host`, it first serves the other leaving nodes. In
//! `quiesce`, the actors finish their work, and the singletons stop. In `drain`, it gives up its shards. These talk to
//! each hosting task through a `HostLifecycle` (`signals`). Its cancellation tokens serve as one-time signals, and
//! cancel nothing: `joined.cancel()` announces that the node has joined, and `joined.cancelled()` waits for that
//! announcement. The usual order is:
//!
//! | signal | sender | meaning |
//! |---|---|---|
//! | `joined` | the hosting task | it has joined the set of hosts, or was refused |
//! | `cordoned` | the node | the hosting task must take no further shards |
//! | `quiescing` | the node | sharded actors must finish their work |
//! | `leaving` | the node | the hosting task must hand its shards over |
//! | `left` | the hosting task | the node may exit without the cluster counting a running turn as a crash |
//! | `ended` | the hosting task | it has returned |
//!
//! A host of durable actors sends `left` when the cluster has moved all its shards, or when it returns. Singletons and
//! sharded actors have no turns to hand over, so their hosts send it as soon as they start.
//!
//! Several `watch` channels are used only to wait for a group: each member of the group holds a receiver, and the
//! sender's `closed()` resolves when the last of them has been dropped.
//!
//! # Invariants
//!
//! * Handlers run on the runtime of the application, never on the thread of the control plane.
//! * All work of a host is dropped when its session ends. The node then joins again with a new one.
//! * The node ends the session of a singleton or of sharded actors only after their last instance has been dropped.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _, future};
use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::backoff::Backoff;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::hosting::{ActorHost, HostInput, HostOrder};
use tenure_protocol::{Fence, SessionId};
use tenure_state::bounds::MAX_SHARDS;
use tenure_state::{
    ActorQuery, Answer, KindSettings, Mail, MessageBatch, Operation, Query, SetId, SetPurpose, ShardAction,
    ShardOperation, UnexpectedAnswer,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{mismatch, spread};
use crate::client::{Client, ClientInternals as _, polling, until_answered};
use crate::coordination::session::Session;
use crate::coordination::shards::look;
use crate::error::Error;

/// A kind of durable or sharded actor, or a singleton, with its code.
#[derive(Clone)]
pub struct Hosted {
    /// The name of the actor type, which also identifies its set of hosts.
    pub kind: SetId,
    /// The version that the application has declared for the type. The nodes with the highest version host it.
    version: u32,
    shards: u32,
    /// True if the session may end on evidence that this node has died.
    fast_release: bool,
    driver: SessionDriver,
}

/// The code that hosts the actors for the life of one session.
#[derive(Clone)]
enum SessionDriver {
    /// Durable actors and singletons: the mailboxes are in the replicated state, and an [`ActorHost`] makes the
    /// decisions.
    Log(Arc<NewRunner>),
    /// Sharded actors: messages come over the links. The function returns the reason for its end.
    #[cfg_attr(not(feature = "ractor-0-16"), expect(dead_code, reason = "only sharded actors use it"))]
    Links(Arc<dyn Fn(HostSession) -> BoxFuture<'static, Error> + Send + Sync>),
}

type NewRunner = dyn Fn(HostSession) -> Box<dyn ActorRunner> + Send + Sync;

/// The code of the application, for the life of one session. It carries out the [`HostOrder`]s of the same names.
/// `start` and `stop` apply to the instance of a singleton, which is identified by its fencing token.
pub(super) trait ActorRunner: Send {
    fn start(&mut self, _: Fence, _: &mut HostFutures) {}

    fn run(&mut self, batch: MessageBatch, futures: &mut HostFutures);

    fn stop(&mut self, _: Fence) {}

    /// Stops the actors gracefully, as far as that is possible without the cluster, and waits for them.
    fn close(&mut self) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}

/// The requests and handlers that a host has in progress. An error in one of them ends the host.
pub(super) type HostFutures = JoinSet<Result<(), Error>>;

/// The inputs for the host, which are the results of its `HostFutures`. Their number is bounded, because each one
/// follows from an order of the host.
type HostInputReceiver = mpsc::UnboundedReceiver<HostInput>;

/// A session in the set of hosts of one kind.
#[derive(Clone)]
pub(super) struct HostSession {
    pub(super) client: Client,
    pub(super) kind: SetId,
    pub(super) version: u32,
    /// The name of this node.
    pub(super) node: Arc<str>,
    pub(super) session: Session,
    pub(super) signals: Arc<HostLifecycle>,
    inputs: mpsc::UnboundedSender<HostInput>,
    /// Keeps [`end_when_unused`] waiting. Each instance of an actor has a clone of this struct.
    _in_use: watch::Receiver<()>,
}

/// The hosts of one node. Dropping this stops them immediately.
#[derive(Debug, Default)]
pub struct ActorHosts {
    tasks: JoinSet<()>,
    kinds: Vec<Arc<HostLifecycle>>,
}

/// The progress of a node in joining the hosts of its kinds.
#[derive(Debug)]
pub struct Joining(Vec<Arc<HostLifecycle>>);

/// The steps in the life of the host of one kind. Each token is cancelled at its step.
#[derive(Debug, Default)]
pub(super) struct HostLifecycle {
    /// True for a kind of durable actor.
    is_durable: bool,
    is_singleton: bool,
    /// The node has joined the hosts, or the cluster has refused that.
    joined: CancellationToken,
    /// The reason why the node has never hosted the kind, while that reason is a quota.
    quota_refusal: Mutex<Option<String>>,
    /// The node has begun to shut down. It keeps its shards for its tasks, but takes no further ones.
    cordoned: CancellationToken,
    /// The host's session holds a receiver until the cluster has responded to its cordon.
    cordoning: watch::Sender<()>,
    /// The set of hosts, once this node is cordoned in it.
    cordoned_in: OnceLock<SetId>,
    /// Set when the node is about to leave. The host of sharded actors holds a receiver until it has *quiesced*, which
    /// means that the work of its actors has come to an end.
    pub(super) quiescing: watch::Sender<bool>,
    /// The longest wait for that host to quiesce. It is zero for the other kinds of actor.
    pub(super) quiescing_max: Mutex<Duration>,
    /// The node is shutting down, and must hand its shards over.
    pub(super) leaving: CancellationToken,
    /// The node has stopped hosting the kind.
    ended: CancellationToken,
    /// The cluster will not take the end of a running turn for a crash, because the node has left the set of hosts.
    /// Singletons and sharded actors send this signal from the start.
    left: CancellationToken,
    /// The node is leaving, and so many voters have left that the cluster cannot respond.
    pub(super) no_quorum: CancellationToken,
    /// The session under which a singleton runs on this node, while it does.
    running: watch::Sender<Option<SessionId>>,
    /// Each running batch of a durable actor holds a receiver of this channel.
    pub(super) turns: Mutex<watch::Sender<()>>,
    /// The lock of each instance of a singleton or a sharded actor, by the address of the lock.
    pub(super) callback_locks: Mutex<HashMap<usize, CallbackLock>>,
}

/// The lock that an instance holds during each of its callbacks. It guards the error that has ended the instance.
pub(super) type CallbackLock = Arc<tokio::sync::Mutex<Option<String>>>;

impl ActorHosts {
    /// Begins to host these kinds on the current runtime, for the node with this name.
    pub fn start(client: &Client, node: &str, kinds: impl IntoIterator<Item = Hosted>) -> Self {
        let (mut hosts, mut singletons) = (Self::default(), Vec::new());
        for hosted in kinds {
            let (is_durable, is_singleton) =
                (is_durable_kind(&hosted.kind), hosted.kind.purpose == SetPurpose::Singleton);
            let signals = Arc::new(HostLifecycle { is_durable, is_singleton, ..HostLifecycle::default() });
            if is_singleton {
                singletons.push((hosted.kind.clone(), signals.running.subscribe()));
            }
            if matches!(hosted.driver, SessionDriver::Links(_)) {
                let settings = KindSettings { version: hosted.version, host: Some((node.into(), hosted.shards)) };
                let report = mismatch::report(client.clone(), hosted.kind.clone(), settings, || true);
                hosts.tasks.spawn(signals.leaving.clone().run_until_cancelled_owned(report).map(drop));
            }
            hosts.kinds.push(signals.clone());
            hosts.tasks.spawn(hosted.host_until_leaving(client.clone(), node.into(), signals));
        }
        // The first node to start gets all singletons. `spread` later gives some of them up to other nodes.
        if singletons.len() > 1 {
            let spread = spread::run(client.clone(), node.into(), singletons);
            let leaving = hosts.singletons().next().expect("there are several").leaving.clone();
            hosts.tasks.spawn(leaving.run_until_cancelled_owned(spread).map(drop));
        }
        hosts
    }

    fn singletons(&self) -> impl Iterator<Item = &Arc<HostLifecycle>> {
        self.kinds.iter().filter(|kind| kind.is_singleton)
    }

    /// Waits until the node has joined the hosts of each kind, or was refused. Cancellation safe.
    pub async fn joined(&self) {
        future::join_all(self.kinds.iter().map(|kind| kind.joined.cancelled())).await;
    }

    /// Returns a way to check the progress of joining without waiting. `None` if the node has no kinds.
    #[must_use]
    pub fn joining(&self) -> Option<Joining> {
        (!self.kinds.is_empty()).then(|| Joining(self.kinds.clone()))
    }

    /// Asks the cluster to give this node no further shards or singletons. Its actors keep running.
    pub fn cordon(&self) {
        self.kinds.iter().for_each(|kind| kind.cordoned.cancel());
    }

    /// Returns true if one of this node's kinds has only leaving hosts. It must follow [`Self::cordon`].
    ///
    /// It reads each set after the node's own cordon, so of several hosts that leave together, at least one gets true.
    pub async fn is_last_host(&self, client: &Client) -> bool {
        let answers = future::join_all(self.kinds.iter().map(async |kind| {
            kind.cordoning.closed().await;
            let Some(set) = kind.cordoned_in.get() else { return false };
            // A cordoned member is shown as draining.
            look(client, set, None).await.is_ok_and(|set| set.members.iter().all(|member| member.is_draining))
        }));
        answers.await.contains(&true)
    }

    /// Waits for the handlers of all actors that are running, and not for those that begin meanwhile.
    pub async fn await_running_handlers(&self) {
        self.await_running_turns(|_| true).await;
    }

    async fn await_running_turns(&self, is_awaited: impl Fn(&HostLifecycle) -> bool) {
        let (mut turns, mut callbacks) = (Vec::new(), Vec::<CallbackLock>::new());
        for kind in &self.kinds {
            if is_awaited(kind) {
                // Later turns subscribe to the fresh channel that `take` leaves behind. The old channel closes when the
                // last of the running turns has dropped its receiver.
                turns.push(std::mem::take(&mut *kind.turns.lock()));
                callbacks.extend(kind.callback_locks.lock().values().filter(|lock| lock.try_lock().is_err()).cloned());
            }
        }
        // The locks are fair, so a callback that begins later does not prolong the wait.
        let callbacks = future::join_all(callbacks.into_iter().map(|lock| lock.lock_owned().map(drop)));
        callbacks.await;
        future::join_all(turns.iter().map(watch::Sender::closed)).await;
    }

    /// Lets the actors finish their work before the node gives up any shard. Cancellation safe.
    ///
    /// The sharded actors keep running throughout, because the other actors may call them, and no other node may be
    /// left to host them. After each phase, `flush` delivers the messages that were sent to sharded actors meanwhile.
    pub async fn quiesce<F: Future>(&self, flush: impl Fn() -> F) {
        let mut limit = self.kinds.iter().map(|kind| *kind.quiescing_max.lock()).max().unwrap_or_default();
        // Only sharded actors set a limit. Without them, there is something to wait for only if a running turn of a
        // durable actor may still call a singleton.
        if limit.is_zero() && self.singletons().next().is_some() && self.kinds.iter().any(|kind| kind.is_durable) {
            limit = RUNNING_TURNS_MAX;
        }
        let steps = async {
            // The sharded actors finish their work. Each of their hosts then drops its receiver, and the channel
            // closes.
            self.kinds.iter().for_each(|kind| kind.quiescing.send_modify(|is_quiescing| *is_quiescing = true));
            future::join_all(self.kinds.iter().map(|kind| kind.quiescing.closed())).await;
            // A host does not know the handlers of timers, and a slow handler may outlast its refusal of new work.
            self.await_running_turns(|kind| !kind.is_durable && !kind.is_singleton).await;
            flush().await;

            // The running turns of durable actors finish.
            self.await_running_turns(|kind| kind.is_durable).await;
            flush().await;

            // The singletons stop last, because the work above may have called them. Their `post_stop` can still call
            // sharded actors.
            self.singletons().for_each(|kind| kind.leaving.cancel());
            let ended = future::join_all(self.singletons().map(|kind| kind.ended.cancelled()));
            ended.await;
            flush().await;
        };
        if !limit.is_zero() {
            let _ = tokio::time::timeout(limit, steps).await;
        }
    }

    /// Hands all actors over to other nodes, and completes the batches in progress within `time`. When `no_quorum`
    /// resolves, nothing is handed over any more, but singletons and sharded actors still stop gracefully.
    ///
    /// 1. Singletons and sharded actors are told to leave.
    /// 2. When they have ended, or after half of `time`, the durable actors are told to leave. They are last because a
    ///    `post_stop` may save its state in one of them. The other half of `time` remains for their own batches.
    /// 3. The node waits up to `LEAVE_MAX` for the cluster to move the shards of the durable actors.
    ///
    /// Returns as soon as all hosting tasks have ended. Otherwise it aborts them when `time` has passed and step 3 has
    /// ended. So it can take longer than `time` if `time / 2 + LEAVE_MAX` is longer.
    pub async fn drain(mut self, time: Duration, no_quorum: impl Future) {
        // Step 1. `cancel()` sends a signal, and `cancelled()` waits for it.
        let non_durable = Vec::from_iter(self.kinds.iter().filter(|kind| !kind.is_durable));
        non_durable.iter().for_each(|kind| kind.leaving.cancel());
        let non_durable_ended = future::join_all(non_durable.iter().map(|kind| kind.ended.cancelled()));
        let all_left = future::join_all(self.kinds.iter().map(|kind| kind.left.cancelled()));

        // Steps 2 and 3.
        let leave_with_durable = async {
            let _ = tokio::time::timeout(time / 2, non_durable_ended).await;
            self.kinds.iter().for_each(|kind| kind.leaving.cancel());
            // This wait may go beyond `time`, so that the cluster does not take the exit for a crash.
            let _ = tokio::time::timeout(LEAVE_MAX, all_left).await;
        };
        let on_lost_quorum = async {
            no_quorum.await;
            self.kinds.iter().for_each(|kind| kind.leaving.cancel());
            self.kinds.iter().for_each(|kind| kind.no_quorum.cancel());
            future::pending().await
        };
        tokio::select! {
            // All hosting tasks have ended.
            () = async { while self.tasks.join_next().await.is_some() {} } => {}
            // Both `time` and step 3 have ended.
            _ = future::join(tokio::time::sleep(time), leave_with_durable) => {}
            // This branch never completes. It only tells the hosting tasks that the quorum is lost.
            () = on_lost_quorum => {}
        }
        self.tasks.shutdown().await;
    }
}

/// Returns true for a type of durable actor. The cluster rejects everything that a former host of such a type does, so
/// the host's session may safely end early.
fn is_durable_kind(kind: &SetId) -> bool {
    kind.purpose == SetPurpose::Actors
}

impl Joining {
    /// Returns the reason why a deployment must not continue with the next node: this node has not joined the hosts of
    /// a kind yet, or a quota keeps it out.
    ///
    /// Other refusals do not count, because they may end only when the deployment continues. For example, a node with a
    /// new number of shards can join only after all other hosts have left.
    pub fn obstacle(&self) -> Option<String> {
        if !self.0.iter().all(|kind| kind.joined.is_cancelled()) {
            return Some("this node does not host its actors yet".into());
        }
        self.0.iter().find_map(|kind| kind.quota_refusal.lock().clone())
    }
}

impl Hosted {
    pub(super) fn new(
        kind: SetId,
        version: u32,
        runner: impl Fn(HostSession) -> Box<dyn ActorRunner> + Send + Sync + 'static,
    ) -> Self {
        let (shards, fast_release) = (kind.purpose.count().unwrap_or(1), is_durable_kind(&kind));
        Self { kind, version, shards, fast_release, driver: SessionDriver::Log(Arc::new(runner)) }
    }

    #[cfg(feature = "ractor-0-16")]
    pub(super) fn sharded(
        kind: SetId,
        settings: tenure_protocol::sharding::HostSettings,
        fast_release: bool,
        serve: impl Fn(HostSession) -> BoxFuture<'static, Error> + Send + Sync + 'static,
    ) -> Self {
        let (version, shards) = (settings.version, settings.shards);
        Self { kind, version, shards, fast_release, driver: SessionDriver::Links(Arc::new(serve)) }
    }

    /// Refuses the kinds of a node if a name is invalid, or is used twice.
    pub fn check(all: &[Self]) -> Result<(), Diagnostic> {
        for (index, Self { kind, shards, .. }) in all.iter().enumerate() {
            let refusal = |why: &str| Diagnostic::new(Code::Config, format!("cannot host {kind}: {why}"));
            kind.check().map_err(|why| refusal(&why.to_string()))?;
            if !(1..=MAX_SHARDS).contains(shards) {
                return Err(refusal(&format!("the number of shards must be 1 to {MAX_SHARDS}, not {shards}")));
            }
            if all[..index].iter().any(|earlier| earlier.kind == *kind) {
                return Err(refusal("this kind of actor is registered twice"));
            }
        }
        Ok(())
    }

    /// Hosts the kind until the node leaves, with one session after the other.
    async fn host_until_leaving(self, client: Client, node: Arc<str>, signals: Arc<HostLifecycle>) {
        let HostLifecycle { joined, quota_refusal, leaving, left, ended, .. } = &*signals;
        // A drop guard sends its signal when this function returns or is aborted.
        let _ended = ended.clone().drop_guard();
        let _left = if is_durable_kind(&self.kind) {
            // `drive` normally sends `left` earlier, when the cluster has moved the shards.
            Some(left.clone().drop_guard())
        } else {
            // Singletons and sharded actors have no turns to hand over, so `drain` need not wait for this signal.
            left.cancel();
            None
        };
        // `endings` has the Tokio tasks that close the sessions of this loop once no actor uses them.
        let (mut pause, mut endings) = (BACKOFF.first, JoinSet::new());
        let mut has_hosted = false;
        loop {
            // Forget the finished ones among these tasks.
            while endings.try_join_next().is_some() {}

            // Join with a new session, and host the actors until it ends.
            let began = Instant::now();
            let why = match leaving.run_until_cancelled(self.join(&client, &node, &signals, &mut endings)).await {
                Some(Ok((host_session, inputs))) => {
                    has_hosted = true;
                    *quota_refusal.lock() = None;
                    joined.cancel();
                    self.serve(host_session, inputs).await
                }
                Some(Err(why)) => why,
                // The node is leaving.
                None => return,
            };

            // A refusal for lack of quota makes the node report that it is not ready (`Joining::obstacle`), but only if
            // it has never hosted the kind. All nodes must join again after an outage, so a full cluster could
            // otherwise take all of them out of their load balancer.
            if !has_hosted && !why.is_retryable() {
                *quota_refusal.lock() =
                    matches!(why, Error::Quota(_)).then(|| format!("this node cannot host {}: {why}", self.kind));
                joined.cancel();
            }
            // `NotFound` is the normal end after a drain.
            if why != Error::NotFound && !leaving.is_cancelled() {
                tracing::warn!(%why, "this node does not host {} at the moment", self.kind);
            }

            // Wait before the next session. The pause grows as long as the sessions are short.
            pause = if began.elapsed() > BACKOFF.longest { BACKOFF.first } else { BACKOFF.after(pause) };
            leaving.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }

    /// Opens a session, and joins the set of hosts with it. Adds the task that will end the session to `endings`.
    async fn join(
        &self,
        client: &Client,
        node: &Arc<str>,
        signals: &Arc<HostLifecycle>,
        endings: &mut JoinSet<()>,
    ) -> Result<(HostSession, HostInputReceiver), Error> {
        #[cfg(feature = "ractor-0-16")]
        if matches!(self.driver, SessionDriver::Links(_)) && client.backend().router().is_none() {
            return Err(super::sharded::no_links());
        }
        let opening = client.session(client.profile().application_session()).label(&*self.kind.name);
        let session = if self.fast_release { opening.fast_release() } else { opening }.await?;
        // Each clone of `host_session` has a receiver, so the session ends only when no actor can use it any more.
        let (users, in_use) = watch::channel(());
        endings.spawn(end_when_unused(session.clone(), users));
        let (sender, inputs) = mpsc::unbounded_channel();
        let host_session = HostSession {
            client: client.clone(),
            kind: self.kind.clone(),
            version: self.version,
            node: node.clone(),
            session,
            signals: signals.clone(),
            inputs: sender,
            _in_use: in_use,
        };
        // Do not join with a session that has expired by this node's clock. The cluster may still accept it, and would
        // then move shards from healthy hosts to one that cannot run their actors.
        tokio::select! {
            biased;
            _ = host_session.session.lost() => return Err(Error::SessionExpired { maybe_applied: false }),
            joined = host_session.join_when_ready(self.shards) => joined?,
        }
        Ok((host_session, inputs))
    }

    /// Hosts the kind under one session, and returns the reason for the end. [`Error::NotFound`] follows a drain.
    async fn serve(&self, host_session: HostSession, inputs: HostInputReceiver) -> Error {
        // When the node shuts down, ask the cluster to move the shards of this session to other hosts.
        let mut futures = HostFutures::new();
        let (session_to_drain, leaving, session) =
            (host_session.clone(), host_session.signals.leaving.clone(), host_session.session.clone());
        futures.spawn(async move {
            leaving.cancelled().await;
            session_to_drain
                .change(ShardAction::Drain)
                .await
                .or_else(ignore_if_left)
                .map(|()| session_to_drain.tell(HostInput::Draining))
        });

        futures.spawn(host_session.clone().cordon_at_shutdown().map(Ok));

        // When the session is lost, end the host with an error.
        let no_quorum = host_session.signals.no_quorum.clone();
        futures.spawn(async move {
            session.lost().await;
            if no_quorum.is_cancelled() {
                // The cluster is shutting down, so let the actors stop gracefully. `GuardedActor`, which wraps their
                // callbacks, still checks the session: it allows only `post_stop` and the callbacks that have begun.
                return Ok(());
            }
            Err(Error::SessionExpired { maybe_applied: false })
        });

        // Host the actors. An error of one of the futures above ends this, too.
        let why = match &self.driver {
            SessionDriver::Log(runner) => {
                let host = ActorHost::new(self.kind.clone(), host_session.session.id(), self.version);
                host_session.drive(host, runner(host_session.clone()), futures, inputs).await
            }
            SessionDriver::Links(serve) => {
                drop(inputs);
                tokio::select! {
                    Err(why) = join_all(&mut futures) => why,
                    why = serve(host_session.clone()) => why,
                }
            }
        };
        host_session.signals.running.send_replace(None);
        if is_durable_kind(&self.kind) {
            // End the session immediately. `end_when_unused` would wait for a turn that blocks its thread, which is
            // unnecessary because the cluster rejects the turns of a former host.
            host_session.session.end_in_background();
        }
        why
    }
}

impl HostSession {
    /// Changes this session's membership in the set of hosts. Retries until the cluster responds.
    pub(super) async fn change(&self, action: ShardAction) -> Result<(), Error> {
        let operation = ShardOperation { set: self.kind.clone(), session: self.session.id(), action };
        self.request(CallWork::Write(Operation::Shards(operation))).await
    }

    /// Returns a fencing token for the next instance of a sharded actor. `grant` is the token with which this session
    /// was granted the actor's shard. The new token is greater, and stays valid as long as that grant.
    ///
    /// Returns `None` if the session has lost the shard. Retries until the cluster responds.
    #[cfg(feature = "ractor-0-16")]
    pub(super) async fn next_token(&self, grant: Fence) -> Result<Option<Fence>, Error> {
        let action = ShardAction::NextToken(grant);
        let operation = ShardOperation { set: self.kind.clone(), session: self.session.id(), action };
        match self.request::<tenure_protocol::Revision>(CallWork::Write(Operation::Shards(operation))).await {
            Ok(token) => Ok(Some(token.into())),
            Err(Error::NotFound) => Ok(None),
            Err(why) => Err(why),
        }
    }

    /// Cordons this session when the node begins to shut down. A refusal changes nothing: the session has left the set,
    /// or the cluster has not reached version 12.
    async fn cordon_at_shutdown(self) {
        let _cordoning = self.signals.cordoning.subscribe();
        self.signals.cordoned.cancelled().await;
        let operation =
            ShardOperation { set: self.kind.clone(), session: self.session.id(), action: ShardAction::Cordon };
        if let Ok(revision) = self.request(CallWork::Write(Operation::Shards(operation))).await {
            self.tell(HostInput::Cordoned(revision));
            self.signals.cordoned_in.get_or_init(|| self.kind.clone());
        }
    }

    /// Joins the set of hosts, which has `count` shards, as soon as this node can run the actors.
    async fn join_when_ready(&self, count: u32) -> Result<(), Error> {
        self.catch_up().await?;
        // A session's time counts from the request that opened it. If that request has waited for the end of a
        // partition, the session may be about to expire. Its first renewal is then already in flight.
        let began = Instant::now();
        while self.session.expires_in() < self.session.ttl() / 3 {
            polling::pause(began.elapsed(), JOIN_POLL).await;
        }
        self.change(ShardAction::Join { count, value: self.node.clone(), version: self.version }).await
    }

    /// Waits until the state of this node contains the session, whose id is the revision that has opened it. A host
    /// reads the mailboxes from that state, so its actors would stand still while the node receives a snapshot.
    async fn catch_up(&self) -> Result<(), Error> {
        let (local, began) = (self.client.clone().stale(), Instant::now());
        while local.status().await?.revision.0 < self.session.id().0 {
            polling::pause(began.elapsed(), JOIN_POLL).await;
        }
        Ok(())
    }

    /// Passes an input to the host, unless it has ended.
    pub(super) fn tell(&self, input: HostInput) {
        let _ = self.inputs.send(input);
    }

    /// Spawns a future whose result is an input of the host.
    pub(super) fn spawn(
        &self,
        futures: &mut HostFutures,
        next_input: impl Future<Output = Result<HostInput, Error>> + Send + 'static,
    ) {
        let host_session = self.clone();
        futures.spawn(async move { next_input.await.map(|input| host_session.tell(input)) });
    }

    /// Runs the host until it has ended or one of its `futures` fails, and returns the reason.
    async fn drive(
        &self,
        mut host: ActorHost,
        mut runner: Box<dyn ActorRunner>,
        mut futures: HostFutures,
        mut inputs: HostInputReceiver,
    ) -> Error {
        // `arrived` has the inputs that were received in the previous iteration. `Left` means that the session is not
        // in the set of hosts any more.
        let (signals, mut arrived) = (&self.signals, Vec::new());
        loop {
            if arrived.contains(&HostInput::Left) && signals.leaving.is_cancelled() {
                signals.left.cancel();
            }
            arrived.drain(..).for_each(|input| host.step(input));
            if host.has_ended() {
                return Error::NotFound;
            }

            // Carry out its orders, and wait for their results, which are the next inputs.
            host.take_orders().for_each(|order| self.carry_out(order, &mut *runner, &mut futures));
            tokio::select! {
                biased;
                () = signals.no_quorum.cancelled() => {
                    runner.close().await;
                    return Error::NotFound;
                }
                Err(why) = join_all(&mut futures) => return why,
                _ = inputs.recv_many(&mut arrived, usize::MAX) => {}
            }
            // A batch has just finished (`Ran`), and others are still in progress. Yield once, so that those that are
            // about to finish can do so. All of them are then reported in one write.
            if matches!(arrived.last(), Some(HostInput::Ran { .. })) && host.batches() > arrived.len() {
                tokio::task::yield_now().await;
                arrived.extend(std::iter::from_fn(|| inputs.try_recv().ok()));
            }
        }
    }

    fn carry_out(&self, order: HostOrder, runner: &mut dyn ActorRunner, futures: &mut HostFutures) {
        match order {
            HostOrder::Start(fence) => {
                self.signals.running.send_replace(Some(self.session.id()));
                runner.start(fence, futures);
            }
            HostOrder::Run(batch) => runner.run(batch, futures),
            HostOrder::Stop(fence) => runner.stop(fence),
            HostOrder::Fetch(fetch) => {
                let query = Query::Actors(ActorQuery::Mail(fetch));
                let mail = self.request::<Option<Mail>>(CallWork::Read(query, Consistency::Linearizable));
                self.spawn(futures, async move { Ok(mail.await?.map_or(HostInput::Left, HostInput::Mail)) });
            }
            HostOrder::Report(number, operation) => {
                let verdicts = self.request(CallWork::Write(Operation::Actors(operation)));
                self.spawn(futures, async move { Ok(HostInput::ReportVerdicts(number, verdicts.await?)) });
            }
            HostOrder::Release(operation) => {
                futures.spawn(
                    self.request(CallWork::Write(Operation::Shards(operation)))
                        .or_else(async |why| ignore_if_left(why)),
                );
            }
        }
    }

    pub(super) fn request<T>(&self, work: CallWork) -> impl Future<Output = Result<T, Error>> + use<T>
    where
        T: TryFrom<Answer, Error = UnexpectedAnswer>,
    {
        let client = self.client.clone();
        async move { Ok(until_answered(&client, work).await?.try_into()?) }
    }
}

/// Ends a session when the last clone of its [`HostSession`] has been dropped. Retries until the cluster responds.
///
/// The cluster's time stands still without a quorum, and a new master gives each session a full TTL. So a session that
/// this node has lost during an outage would otherwise keep its shards for that long after the quorum has returned.
async fn end_when_unused(session: Session, users: watch::Sender<()>) {
    users.closed().await;
    while session.clone().close_and_confirm().await.is_err_and(|why| why.is_retryable()) {
        tokio::time::sleep(END_PAUSE).await;
    }
}

/// Treats [`Error::NotFound`] as success: a repeated request gets it after the session has left the set. The host may
/// still have turns to complete.
pub(super) fn ignore_if_left(why: Error) -> Result<(), Error> {
    if why == Error::NotFound { Ok(()) } else { Err(why) }
}

/// Waits until all futures have ended, or one has failed. Cancellation safe.
pub(super) async fn join_all(futures: &mut HostFutures) -> Result<(), Error> {
    while let Some(ended) = futures.join_next().await {
        ended.map_err(|panic| Error::Invalid(panic.to_string()))??;
    }
    Ok(())
}

/// The time that a node has to release its shards, also if its drain time is shorter.
const LEAVE_MAX: Duration = Duration::from_secs(2);

/// The longest time for which the singletons of a node without sharded actors wait for running turns.
const RUNNING_TURNS_MAX: Duration = Duration::from_secs(30);

/// The shortest pause between two checks of whether this node is ready to join.
const JOIN_POLL: Duration = Duration::from_millis(2);

/// The pause after a failed request to end a session.
const END_PAUSE: Duration = Duration::from_secs(1);

/// The shortest and the longest pause before a node joins again. It doubles while the sessions are short.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn the_wait_for_handlers_covers_the_running_callback_and_not_the_next() {
        let (kind, [busy, idle]) = (Arc::<HostLifecycle>::default(), <[CallbackLock; 2]>::default());
        kind.callback_locks.lock().extend([(1, busy.clone()), (2, idle.clone())]);
        let hosts = ActorHosts { kinds: vec![kind], ..ActorHosts::default() };
        let running = busy.lock().await;
        let mut wait = pin!(hosts.await_running_handlers());
        assert!(wait.as_mut().now_or_never().is_none());

        let _begun_later = idle.lock().await;
        let mut next = pin!(busy.lock());
        assert!(next.as_mut().now_or_never().is_none());
        drop(running);
        wait.await;
    }
}
