//! A wrapper around an application's ractor actor, which runs each callback only while the host's session is valid.
//!
//! Suppose that a node is frozen until its session has expired, and the actor has started on another node. Killing the
//! old instance is not enough: when its process wakes up, it could run before the kill signal is sent. So the wrapper
//! checks the session before every poll of a callback.
//!
//! The *host* is the node that runs the actor. `life` is the state that this instance shares with its host, such as
//! whether it has started or failed.
//!
//! The `Actor` implementation at the end of this file passes every callback through `run_guarded`, which has the check.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SupervisionEvent};
use tenure_protocol::hosting::HostInput;
use tenure_state::SetPurpose;

use super::ActorCx;
use super::family::KillDescendantsOnDrop;
use super::life::{ActorLifecycle, CURRENT};
use crate::actors::host::HostSession;
use crate::coordination::guard::run_under;

/// The application's closure that makes an actor and its arguments.
pub(in crate::actors) type Make<A> = Arc<dyn Fn(ActorCx) -> (A, <A as Actor>::Arguments) + Send + Sync>;

/// The actor. It keeps the session alive, so the next instance starts only after this one is dropped.
pub(in crate::actors) struct GuardedActor<A> {
    actor: A,
    /// This node as a member of the set of the actor type's hosts: its session, and its connection to the host's code.
    member: HostSession,
    cx: ActorCx,
    life: Arc<ActorLifecycle>,
}

/// Calls the application's closure, and returns its actor in the wrapper, with the actor's arguments.
pub(in crate::actors) fn make<A: Actor>(
    make: &Make<A>,
    member: &HostSession,
    cx: ActorCx,
    life: Arc<ActorLifecycle>,
) -> Result<(GuardedActor<A>, A::Arguments), String> {
    // Calls through the context's client count as nested in the call that this instance is handling.
    let cx = cx.with_depth(life.depth.clone());
    let (actor, arguments) = catch_unwind(AssertUnwindSafe(|| make(cx.clone())))
        .map_err(|panic| format!("its closure panicked: {}", tenure_actors::panic_message(&*panic)))?;
    member.signals.callback_locks.lock().insert(Arc::as_ptr(&life.failure).addr(), life.failure.clone());
    Ok((GuardedActor { actor, member: member.clone(), cx, life }, arguments))
}

impl<A> Drop for GuardedActor<A> {
    fn drop(&mut self) {
        self.member.signals.callback_locks.lock().remove(&Arc::as_ptr(&self.life.failure).addr());
    }
}

type GuardedOutcome<T> = Result<T, ActorProcessingErr>;

impl<A> GuardedActor<A> {
    /// Runs a callback after which the actor continues, unless it fails or is interrupted.
    async fn guard<T>(
        &self,
        myself: ActorCell,
        callback: impl Future<Output = GuardedOutcome<T>>,
    ) -> GuardedOutcome<T> {
        // The actor's children are killed if the callback fails or is dropped. After a success, they stay.
        let mut children = KillDescendantsOnDrop(Some(myself));
        let is_post_stop = false;
        self.run_guarded(is_post_stop, callback).await.inspect(|_| children.0 = None)
    }

    /// Runs a callback while the session is valid.
    ///
    /// While the whole cluster shuts down, no session is renewed, but no successor can start either until the other
    /// voters return. A callback that has begun may then finish, and `post_stop` may begin.
    async fn run_guarded<T>(
        &self,
        is_post_stop: bool,
        callback: impl Future<Output = GuardedOutcome<T>>,
    ) -> GuardedOutcome<T> {
        // A callback has begun once it has passed a check of the session. `post_stop` counts as begun from the start.
        let has_begun = AtomicBool::new(is_post_stop);
        // This is the exception for a shutdown of the whole cluster. The token `no_quorum` is cancelled when this node
        // is leaving, and so many voters have left that the cluster cannot respond.
        let is_exempt = || has_begun.load(Ordering::Relaxed) && self.member.signals.no_quorum.is_cancelled();
        let HostSession { kind, session, .. } = &self.member;
        // A reader of the failure, and a node that shuts down, wait for this lock until the callback has ended.
        let mut failure = self.life.failure.lock().await;

        // The check returns the time until the next check is due. An exempt callback gets one second at a time.
        let check = || {
            // Only the session matters here, not a claim that could end before it.
            let has_claim_ended = false;
            let validity =
                session.check_validity(has_claim_ended).inspect(|_| has_begun.store(true, Ordering::Relaxed));
            validity.or_else(|lost| if is_exempt() { Ok(Duration::from_secs(1)) } else { Err(lost) })
        };
        // This resolves when the session is lost, but never for an exempt callback.
        let lost = || async {
            let why = session.lost().await;
            if is_exempt() { std::future::pending().await } else { why }
        };

        // The task-local `CURRENT` tells the code in the callback which instance it belongs to.
        let callback = CURRENT.scope(self.life.clone(), AssertUnwindSafe(callback).catch_unwind());
        // `run_under` calls `check` before each poll of the callback, and gives up if that fails or `lost` resolves.
        // The instance then takes no more messages. `pauses` are the freezes that a test cluster simulates.
        let caught = run_under(session.pauses(), check, lost, callback).await.inspect_err(|_| self.close_intake())?;

        // The callback has ended. A panic counts as an error, and an error ends the instance.
        let outcome = caught
            .unwrap_or_else(|panic| Err(format!("it panicked: {}", tenure_actors::panic_message(&*panic)).into()));
        outcome.inspect_err(|why| {
            // The host of sharded actors logs the failure, and limits the lines for a start that keeps failing.
            if kind.purpose == SetPurpose::Singleton {
                tracing::warn!(kind = &*kind.name, key = ?self.cx.key(), %why, "an actor has failed");
            }
            *failure = Some(why.to_string());
            self.end();
        })
    }

    /// Notes that the instance takes no more messages.
    fn close_intake(&self) {
        // ractor has not dropped the mailbox yet, because this is only called from a callback.
        let has_mailbox = true;
        self.life.close(has_mailbox);
    }

    /// Notes that the instance takes no more messages. For a singleton, also tells the host that it is ending.
    fn end(&self) {
        self.close_intake();
        if self.member.kind.purpose == SetPurpose::Singleton {
            self.life.ending.notify_one();
            self.member.tell(HostInput::Ending(self.cx.fence()));
        }
    }
}

/// Each callback is called inside an `async` block, and so only after the check of the session, because a callback may
/// do work before it returns its future.
#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<A: Actor> Actor for GuardedActor<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(&self, myself: ActorRef<A::Msg>, arguments: A::Arguments) -> GuardedOutcome<A::State> {
        self.guard(myself.get_cell(), async { self.actor.pre_start(myself, arguments).await }).await
    }

    async fn post_start(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> GuardedOutcome<()> {
        self.guard(myself.get_cell(), async { self.actor.post_start(myself, state).await }).await?;
        self.life.started.notify_one();
        Ok(())
    }

    async fn post_stop(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> GuardedOutcome<()> {
        let _children = KillDescendantsOnDrop(Some(myself.get_cell()));
        self.end();
        let is_post_stop = true;
        self.run_guarded(is_post_stop, async { self.actor.post_stop(myself, state).await }).await?;
        self.life.has_stopped_in_order.store(true, Ordering::Release);
        Ok(())
    }

    async fn handle(&self, myself: ActorRef<A::Msg>, message: A::Msg, state: &mut A::State) -> GuardedOutcome<()> {
        let cell = myself.get_cell();
        let handle = async {
            // This lets the host find out whether the actor has begun to handle the message that it was given.
            self.life.on_handler();
            self.actor.handle(myself, message, state).await
        };
        self.guard(cell, handle).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> GuardedOutcome<()> {
        self.guard(myself.get_cell(), async { self.actor.handle_supervisor_evt(myself, event, state).await }).await
    }
}
