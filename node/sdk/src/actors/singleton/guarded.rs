//! An actor of the application, each of whose callbacks runs under the guard of a session.
//!
//! Killing an actor is not enough: after a pause of its process, it could run before the signal is sent.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use protocol::Fence;
use protocol::hosting::HostInput;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::sync::{Mutex, Notify};

use crate::actors::host::Member;
use crate::coordination::guard::run_under;

/// The actor. It keeps the session alive, so the next instance starts only after this one is dropped.
pub(super) struct Guarded<A> {
    pub(super) actor: A,
    pub(super) member: Member,
    pub(super) fence: Fence,
    pub(super) life: Arc<Life>,
}

/// The facts that the callbacks of an instance tell its node.
#[derive(Default)]
pub(super) struct Life {
    /// Notified when `post_start` has succeeded.
    pub(super) started: Notify,
    /// The error that has ended the instance. It is locked during each callback.
    failure: Mutex<Option<String>>,
}

impl Life {
    /// Returns the error that has ended the instance. It waits for the present callback, which may be unwinding.
    pub(super) async fn failure(&self) -> Option<String> {
        self.failure.lock().await.clone()
    }
}

type Outcome<T> = Result<T, ActorProcessingErr>;

impl<A> Guarded<A> {
    async fn guard<T>(&self, callback: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        let Member { kind, session, .. } = &self.member;
        let mut failure = self.life.failure.lock().await;
        let callback = AssertUnwindSafe(callback).catch_unwind();
        let caught = run_under(|| session.step(false), || session.lost(), callback).await?;
        let outcome =
            caught.unwrap_or_else(|panic| Err(format!("it panicked: {}", actors::panic_message(&*panic)).into()));
        outcome.inspect_err(|why| {
            tracing::warn!(%why, "{kind} has failed");
            *failure = Some(why.to_string());
            // ractor drops the mailbox before it changes the status, so the status would come too late.
            self.member.tell(HostInput::Ending(self.fence));
        })
    }
}

/// The blocks delay the calls, because a callback may do work before it returns its future.
impl<A: Actor> Actor for Guarded<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(&self, myself: ActorRef<A::Msg>, arguments: A::Arguments) -> Outcome<A::State> {
        self.guard(async { self.actor.pre_start(myself, arguments).await }).await
    }

    async fn post_start(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Outcome<()> {
        self.guard(async { self.actor.post_start(myself, state).await }).await.map(|()| self.life.started.notify_one())
    }

    async fn post_stop(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Outcome<()> {
        self.member.tell(HostInput::Ending(self.fence));
        self.guard(async { self.actor.post_stop(myself, state).await }).await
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
