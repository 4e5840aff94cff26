//! The life of one instance of a singleton on the node that holds its grant.
//!
//! Suppose that three nodes offer to run the singleton `scheduler`. They form a replicated set, and the cluster grants
//! the singleton to one of them. That node starts the application's ractor actor, which is the *instance*, and passes
//! it the messages that were sent to the singleton. When the grant is revoked, the instance must end before another
//! node can start the next one.
//!
//! The decisions are made by the *host*, the state machine `ActorHost` on this node. It orders the start and the stop,
//! and fetches the messages from the log in batches. This file carries out these orders:
//!
//! 1. `SingletonCandidate` receives them, and spawns `run_instance` for each grant.
//! 2. `run_instance` calls `start`, then `SingletonInstance::serve` until the actor ends, and finally reports the end.
//!
//! `member` is this node's session in the set. `member.tell` sends an input to the host. The methods `watch_start` and
//! `watch_handlers` await a future, and report a problem to the cluster while it takes too long. `life` is the state
//! that the actor's callbacks share with this file: whether the actor has started, is ending, or has failed.
//!
//! # Invariants
//!
//! * The host is told of the stop only after the actor's task has ended, and after its replies.
//! * The actor gets a call only when it has handled the earlier messages, and only if the caller still waits.
//! * After an instance has ended without an order from the host, its node leaves the set of nodes that offer to run the
//!   singleton. So another node can run it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorRef, ActorStatus, Message};
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::hosting::HostInput;
use tenure_protocol::{Fence, MessageId};
use tenure_state::{
    ActorFailure, ActorId, ActorMessage, ActorQuery, MessageBatch, Query, ReplyState, ShardAction, TurnResult,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Singleton;
use crate::actors::host::{ActorRunner, HostFutures, HostSession, Hosted};
use crate::actors::plain::STOP_TIMEOUT;
use crate::actors::plain::envelope::EncodedReplyPort;
use crate::actors::plain::guarded::{self, Make};
use crate::actors::plain::life::ActorLifecycle;
use crate::actors::plain::message_in_flight::{self, Unmarked};
use crate::actors::plain::{ActorCx, envelope, family};
use crate::error::Error;

/// Returns a singleton, as a node hosts it.
pub fn hosted<A: Actor>(
    Singleton { name, version }: Singleton,
    make: impl Fn(ActorCx) -> (A, A::Arguments) + Send + Sync + 'static,
) -> Hosted {
    let make: Make<A> = Arc::new(make);
    Hosted::new(ActorId::singleton(&*name).kind, version, move |member| {
        Box::new(SingletonCandidate { make: make.clone(), member, batches: None, ended: None })
    })
}

/// A node's offer to run a singleton. It starts an instance when the node is granted the singleton.
struct SingletonCandidate<A: Actor> {
    /// The application's closure that creates the actor and its arguments.
    make: Make<A>,
    /// This node's session in the set of candidates.
    member: HostSession,
    /// The channel to the instance, which carries one batch at a time. The instance stops when this is dropped.
    batches: Option<mpsc::UnboundedSender<MessageBatch>>,
    /// Cancelled when the last instance has ended.
    ended: Option<CancellationToken>,
}

/// A running actor. It is killed, with all its descendants, when this is dropped.
struct SingletonInstance<M> {
    actor: ActorRef<M>,
    member: HostSession,
    life: Arc<ActorLifecycle>,
    /// One tokio task for each call, which waits for the actor's reply and passes it to the host.
    replies: JoinSet<()>,
    /// Cancelled when the actor is told to stop, so that it can move.
    moving: CancellationToken,
}

/// A call of the present batch that the actor has not got yet.
struct WaitingCall {
    reply: oneshot::Sender<Vec<u8>>,
    /// The end of the caller's wait. It is unknown before cluster version 12.
    deadline: Option<Instant>,
    /// Tells the task in `replies` whether the actor could decode the call. It closes when the caller stops waiting.
    passed: oneshot::Sender<Result<(), ActorFailure>>,
}

impl<A: Actor> ActorRunner for SingletonCandidate<A> {
    fn start(&mut self, fence: Fence, jobs: &mut HostFutures) {
        // The guard `end_signal` cancels the token `ended` when it is dropped.
        let (sender, batches) = mpsc::unbounded_channel();
        self.batches = Some(sender);
        let end_signal = self.ended.insert(CancellationToken::new()).clone().drop_guard();
        jobs.spawn(run_instance(self.make.clone(), fence, self.member.clone(), batches, end_signal));
    }

    fn run(&mut self, batch: MessageBatch, _: &mut HostFutures) {
        // A failed send is ignored: the instance has then ended, and `run_instance` reports that to the host.
        self.batches.as_ref().map(|batches| batches.send(batch));
    }

    fn stop(&mut self, _: Fence) {
        // Closing the channel ends the loop in `serve`, which then stops the actor.
        self.batches = None;
    }

    fn close(&mut self) -> BoxFuture<'static, ()> {
        self.batches = None;
        self.ended.take().map_or_else(|| async {}.boxed(), |ended| ended.cancelled_owned().boxed())
    }
}

/// Runs one instance from its start to its end, and reports that end to the host. Dropping `end_signal` tells
/// `SingletonCandidate::close` that the actor has ended.
async fn run_instance<A: Actor>(
    make: Make<A>,
    fence: Fence,
    member: HostSession,
    batches: mpsc::UnboundedReceiver<MessageBatch>,
    end_signal: DropGuard,
) -> Result<(), Error> {
    // Start the actor, unless the session may have expired. The argument `false` says that no claim has ended, so only
    // the session is checked.
    member.session.check_validity(false).map_err(|_| Error::SessionExpired { maybe_applied: false })?;
    let (mut instance, mut task) =
        member.watch_start(fence, Box::pin(start(make, fence, &member))).await.map_err(Error::Invalid)?;

    // Serve messages until the actor ends. The watchdog never returns, but may kill the actor.
    let watchdog = kill_if_stop_hangs(instance.actor.get_cell(), instance.life.clone(), fence, &member);
    // This future yields false if the actor's task ends before `serve` has stopped the actor. `after_start` runs
    // `serve`, and meanwhile clears any problem that was reported about the start.
    let serve_until_end = async {
        tokio::select! {
            _ = &mut task => false,
            () = member.after_start(instance.serve(batches)) => task.await.is_ok(),
        }
    };
    let has_stopped_as_ordered = tokio::select! {
        has_stopped_as_ordered = serve_until_end => has_stopped_as_ordered,
        never = watchdog => match never {},
    };

    // The actor has ended. `Ending` makes the host leave further messages in the log for the next instance. The last
    // replies get a moment to arrive.
    drop(end_signal);
    member.tell(HostInput::Ending(fence));
    let _ = tokio::time::timeout(LAST_REPLIES_TIMEOUT, std::mem::take(&mut instance.replies).join_all()).await;
    if !has_stopped_as_ordered {
        tracing::warn!(%fence, "{} has stopped on its own, and is being restarted", member.kind);
        // Give up the grant and leave the set. This is unrelated to ractor's `drain`.
        member.change(ShardAction::Drain).await?;
    }
    member.tell(HostInput::Stopped(fence));
    Ok(())
}

/// Kills an actor that keeps the next instance from starting, in two cases: its `post_stop` hangs, or its handler keeps
/// running while a node with a newer version of the singleton waits for the grant. Both get `STOP_TIMEOUT`. During a
/// shutdown, the node's time limit for the shutdown applies instead.
async fn kill_if_stop_hangs(actor: ActorCell, life: Arc<ActorLifecycle>, fence: Fence, member: &HostSession) -> ! {
    let overdue_action = tokio::select! {
        biased;
        () = life.ending.notified() => {
            tokio::time::sleep(STOP_TIMEOUT).await;
            "finished `post_stop`"
        }
        // This call includes the wait for `STOP_TIMEOUT`.
        () = member.holds_up_newer_version(fence) => "made way for a newer version",
    };
    if !member.signals.leaving.is_cancelled() {
        tracing::warn!("{} has not {overdue_action} within {STOP_TIMEOUT:?}, and is killed", member.kind);
        family::kill(&actor);
    }
    std::future::pending().await
}

/// Makes the actor, and runs its `pre_start` and `post_start`. Returns it with its task.
async fn start<A: Actor>(
    make: Make<A>,
    fence: Fence,
    member: &HostSession,
) -> Result<(SingletonInstance<A::Msg>, JoinHandle<()>), String> {
    let (cx, life) = (ActorCx::new(member, member.kind.name.clone(), fence), Arc::<ActorLifecycle>::default());
    // `guarded` is the application's actor in a wrapper, which records in `life` what happens in its callbacks.
    let (guarded, arguments) = guarded::make(&make, member, cx, life.clone())?;
    if let Ok((actor, mut task)) = Actor::spawn(None, guarded, arguments).await {
        let (replies, moving) = (JoinSet::new(), CancellationToken::new());
        let instance = SingletonInstance { actor, member: member.clone(), life: life.clone(), replies, moving };
        let has_started = tokio::select! {
            biased;
            () = life.started.notified() => true,
            _ = &mut task => false,
        };
        if has_started {
            tracing::info!(%fence, "{} runs on this node", member.kind);
            // The first batch has one message, because the speed of the actor is not known yet.
            member.tell(HostInput::Capacity(1));
            member.tell(HostInput::Started(fence));
            return Ok((instance, task));
        }
    }
    Err(life.failure().await.unwrap_or_else(|| "it was stopped during its start".into()))
}

impl<M: Message> SingletonInstance<M> {
    /// Passes batches on, and then stops the actor. The next batch stays in the log until the actor has handled one.
    async fn serve(&mut self, mut batches: mpsc::UnboundedReceiver<MessageBatch>) {
        while let Some(MessageBatch { fence, stamp, messages, .. }) = batches.recv().await {
            let began = Instant::now();
            let calls =
                messages.iter().map(|message| message.is_call.then(|| self.open_call(fence, message))).collect();
            self.member.watch_handlers(self.pass_all(&messages, calls)).await;
            // Ask for the next batch, unless the actor has begun to stop on its own.
            if self.actor.get_status() < ActorStatus::Draining {
                // Size the next batch so that it takes about `BATCH_TIME` at the speed of this one.
                let growth = BATCH_TIME.div_duration_f64(began.elapsed()).min(GROWTH_MAX);
                self.member.tell(HostInput::Capacity((messages.len() as f64 * growth) as usize));
                // `stamp` identifies the batch. Only durable actors report `turns`, because the cluster stores their
                // state.
                self.member.tell(HostInput::Ran { fence, stamp, turns: None });
            }
            // Forget the tokio tasks whose replies have been passed on.
            while self.replies.try_join_next().is_some() {}
        }

        // Stop the actor once its mailbox is empty. ractor's `drain` does the same, but is only the fallback, because a
        // draining actor fails when it sends itself a message.
        let is_empty = self.member.watch_handlers(self.await_empty_mailbox()).await;
        self.moving.cancel();
        if is_empty {
            self.actor.stop(None);
        } else {
            let _ = self.actor.drain();
        }
    }

    /// Waits until the actor has handled all that is in its mailbox. Returns false immediately if that cannot be
    /// determined.
    async fn await_empty_mailbox(&self) -> bool {
        // The marker is a call that the actor cannot decode. ractor drops it when all earlier messages are handled,
        // which closes its reply channel. So an error from that channel is the expected signal.
        match message_in_flight::mark::<M>(&self.actor.get_cell()) {
            Ok(marker) => marker.await.is_err(),
            Err(why) => why == Unmarked::Closed,
        }
    }

    /// Passes the messages of a batch to the actor, and waits until it has handled them. `calls` has an item for each.
    async fn pass_all(&self, messages: &[ActorMessage], calls: Vec<Option<WaitingCall>>) {
        for (index, (message, call)) in messages.iter().zip(calls).enumerate() {
            let Some(WaitingCall { reply, deadline, passed }) = call else {
                let _ = self.pass(message, None);
                continue;
            };
            // A call cannot be taken back out of the actor's mailbox, so it waits here for its turn.
            if index > 0 {
                self.await_empty_mailbox().await;
            }
            let port = match deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
                _ if passed.is_closed() => continue,
                Some(Duration::ZERO) => continue,
                Some(time_left) => (reply, time_left).into(),
                None => reply.into(),
            };
            let _ = passed.send(self.pass(message, Some(port)));
        }
        self.await_empty_mailbox().await;
    }

    /// Decodes a message from the log, with `port` for its reply, and puts it into the actor's ractor mailbox.
    fn pass(&self, message: &ActorMessage, port: Option<EncodedReplyPort>) -> Result<(), ActorFailure> {
        envelope::open(&message.body, self.member.version, port)
            .map(|message| drop(self.actor.cast(message)))
            .inspect_err(|why| tracing::warn!(%why, "a message for {} is dropped", self.member.kind))
    }

    /// Spawns the task that gives the host the reply to a call, or the reason why there is none. The task ends without
    /// either if the caller stops waiting, which closes the reply port.
    fn open_call(&mut self, fence: Fence, &ActorMessage { id, time_left, .. }: &ActorMessage) -> WaitingCall {
        let ((reply, replied), (passed, was_passed)) = (oneshot::channel(), oneshot::channel());
        let (member, life, actor) = (self.member.clone(), self.life.clone(), self.actor.get_cell());
        // Only a cluster that limits the time of calls can record a move.
        let moving = time_left.map(|_| self.moving.clone());
        let deadline = time_left.map(|time_left| Instant::now() + time_left);
        let result = async move {
            let result: TurnResult = life.clone().reply(was_passed.await.unwrap_or(Ok(())), replied).await;
            if result.is_ok() || !moving.is_some_and(|moving| moving.is_cancelled()) {
                return result;
            }
            let _ = actor.wait(None).await;
            if life.has_stopped_in_order() { Err(ActorFailure::Moved) } else { result }
        };
        self.replies.spawn(async move {
            tokio::select! {
                // After the deadline, the port has closed by its timeout, which is no failure of the actor.
                result = result => if deadline.is_none_or(|deadline| Instant::now() < deadline) {
                    member.tell(HostInput::Reply(fence, id, result));
                },
                () = await_withdrawal(&member, id) => {}
            }
        });
        WaitingCall { reply, deadline, passed }
    }
}

/// Waits until the cluster has dropped a call, because its caller has withdrawn it or its timeout has passed.
async fn await_withdrawal(member: &HostSession, id: MessageId) {
    tokio::time::sleep(WATCH_DELAY).await;
    let query = Query::Actors(ActorQuery::Reply(ActorId::singleton(member.kind.name.clone()), id));
    if member.request::<ReplyState>(CallWork::Read(query, Consistency::Linearizable)).await != Ok(ReplyState::Unknown) {
        std::future::pending::<()>().await;
    }
}

impl<M> Drop for SingletonInstance<M> {
    fn drop(&mut self) {
        family::kill(&self.actor.get_cell());
    }
}

/// The time that a batch should take, judged by the last one. An orderly stop must wait for it, and a crash loses it.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// The greatest factor by which a batch is longer than the last one.
const GROWTH_MAX: f64 = 4.0;

/// The time after which the host begins to watch whether the caller of an unanswered call still waits. That takes a
/// query, which most calls do not need.
const WATCH_DELAY: Duration = Duration::from_millis(50);

/// The time to wait for replies after the end of an actor, which may have given their ports to other tasks.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
