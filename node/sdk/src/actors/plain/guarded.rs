//! An actor of the application, each of whose callbacks runs under the guard of a session.
//!
//! Killing an actor is not enough: after a pause of its process, it could run before the signal is sent.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use protocol::hosting::HostInput;
use protocol::state::{ActorFailure, SetPurpose};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, Message, SupervisionEvent};
use tokio::sync::{Mutex, Notify, oneshot};

use super::{ActorCx, envelope};
use crate::actors::host::Member;
use crate::coordination::guard::run_under;

/// The application's closure that makes an actor and its arguments.
pub(in crate::actors) type Make<A> = Arc<dyn Fn(ActorCx) -> (A, <A as Actor>::Arguments) + Send + Sync>;

/// The actor. It keeps the session alive, so the next instance starts only after this one is dropped.
pub(in crate::actors) struct Guarded<A> {
    actor: A,
    member: Member,
    cx: ActorCx,
    life: Arc<Life>,
}

/// The facts that the callbacks of an instance tell its node.
#[derive(Default)]
pub(in crate::actors) struct Life {
    /// Notified when `post_start` has succeeded.
    pub(in crate::actors) started: Notify,
    /// The error that has ended the instance. It is locked during each callback.
    failure: Mutex<Option<String>>,
    /// True if the instance takes no more messages. ractor drops the mailbox before it changes the actor's status.
    is_ending: AtomicBool,
    has_started: AtomicBool,
}

/// Calls the application's closure, and returns its actor under a guard.
pub(in crate::actors) fn make<A: Actor>(
    make: &Make<A>,
    member: &Member,
    cx: ActorCx,
    life: Arc<Life>,
) -> Result<(Guarded<A>, A::Arguments), String> {
    let (actor, arguments) = catch_unwind(AssertUnwindSafe(|| make(cx.clone())))
        .map_err(|panic| format!("its closure panicked: {}", actors::panic_message(&*panic)))?;
    Ok((Guarded { actor, member: member.clone(), cx, life }, arguments))
}

/// Returns a channel that closes when the actor has handled all that is in its mailbox, or has ended. For that, it gets
/// a call that cannot be decoded, which ractor drops in its turn. A count of handled messages would include those that
/// the actor sends itself.
///
/// Returns `None` if `M` has no such call.
pub(in crate::actors) fn handled<M: Message>(actor: &ActorCell) -> Option<oneshot::Receiver<Vec<u8>>> {
    let (port, dropped) = oneshot::channel();
    let _ = actor.send_serialized(envelope::undecodable::<M>(port.into())?);
    Some(dropped)
}

impl Life {
    /// Returns the life of an instance that could not be made.
    pub(in crate::actors) fn failed(why: String) -> Self {
        Self { failure: Mutex::new(Some(why)), ..Self::default() }
    }

    /// Returns the error that has ended the instance. It waits for the present callback, which may be unwinding.
    pub(in crate::actors) async fn failure(&self) -> Option<String> {
        self.failure.lock().await.clone()
    }

    /// Returns true if the instance has come so far as to take messages.
    pub(in crate::actors) fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Acquire)
    }

    pub(in crate::actors) fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Acquire)
    }

    /// Waits for the reply to a call that was `passed` to the instance, or returns the reason why there is none.
    pub(in crate::actors) async fn reply(
        self: Arc<Self>,
        passed: Result<(), ActorFailure>,
        reply: oneshot::Receiver<Vec<u8>>,
    ) -> Result<Bytes, ActorFailure> {
        passed?;
        match reply.await {
            Ok(reply) => Ok(reply.into()),
            Err(_) => Err(ActorFailure::Failed(match self.failure().await {
                Some(why) => format!("the actor has failed: {why}"),
                None => "the actor has dropped the call".into(),
            })),
        }
    }
}

type Outcome<T> = Result<T, ActorProcessingErr>;

impl<A> Guarded<A> {
    async fn guard<T>(&self, callback: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        self.guard_unless(|| false, callback).await
    }

    /// Runs a callback while the session is valid, or while `is_exempt` returns true.
    async fn guard_unless<T>(
        &self,
        is_exempt: impl Fn() -> bool,
        callback: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        let Member { kind, session, .. } = &self.member;
        let mut failure = self.life.failure.lock().await;
        let check =
            || session.step(false).or_else(|lost| if is_exempt() { Ok(Duration::from_secs(1)) } else { Err(lost) });
        let lost = || async {
            let why = session.lost().await;
            if is_exempt() { std::future::pending().await } else { why }
        };
        let caught = run_under(session.pauses(), check, lost, AssertUnwindSafe(callback).catch_unwind()).await?;
        let outcome =
            caught.unwrap_or_else(|panic| Err(format!("it panicked: {}", actors::panic_message(&*panic)).into()));
        outcome.inspect_err(|why| {
            tracing::warn!(kind = &*kind.name, key = ?self.cx.key(), %why, "an actor has failed");
            *failure = Some(why.to_string());
            self.end();
        })
    }

    fn end(&self) {
        self.life.is_ending.store(true, Ordering::Release);
        // The host of sharded actors reads the flag instead.
        if self.member.kind.purpose == SetPurpose::Singleton {
            self.member.tell(HostInput::Ending(self.cx.fence()));
        }
    }
}

/// The blocks delay the calls, because a callback may do work before it returns its future.
#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<A: Actor> Actor for Guarded<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(&self, myself: ActorRef<A::Msg>, arguments: A::Arguments) -> Outcome<A::State> {
        self.guard(async { self.actor.pre_start(myself, arguments).await }).await
    }

    async fn post_start(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Outcome<()> {
        self.guard(async { self.actor.post_start(myself, state).await }).await?;
        self.life.has_started.store(true, Ordering::Release);
        self.life.started.notify_one();
        Ok(())
    }

    async fn post_stop(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Outcome<()> {
        self.end();
        // While the whole cluster shuts down, no session is renewed, but no successor can start either until
        // the other voters return.
        let is_last = || self.member.signals.no_quorum.is_cancelled();
        self.guard_unless(is_last, async { self.actor.post_stop(myself, state).await }).await
    }

    async fn handle(&self, myself: ActorRef<A::Msg>, message: A::Msg, state: &mut A::State) -> Outcome<()> {
        self.guard(async { self.actor.handle(myself, message, state).await }).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> Outcome<()> {
        self.guard(async { self.actor.handle_supervisor_evt(myself, event, state).await }).await
    }
}
