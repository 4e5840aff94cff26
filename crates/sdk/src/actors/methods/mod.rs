//! Actors with methods: the types behind the attribute `#[tenure::actor]`.

mod call;
pub mod expansion;
mod invocation;

use std::time::Duration;

use tenure_state::ActorId;

pub use self::call::MethodCall;
use self::expansion::{MessageRoute, NoAnswer, Outgoing};
use super::{Address, DurableActor, Pending, Turn};
use crate::client::Client;

/// A durable actor with methods. The attribute `#[tenure::actor]` implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no actor methods",
    note = "put `#[tenure::actor]` on its `impl` block"
)]
pub trait ActorMethods: DurableActor {
    /// The public methods, for clients.
    type Handle: From<Address<Self>>;
    /// The public and internal methods, for a turn of the actor `A`.
    type Sender<'t, A>: From<Outgoing<'t, A>>;
    /// The methods that can receive an answer of the type `X`, which is the result of a task or the reply of another
    /// actor.
    type Answers<'t, X>: From<Pending<'t, Self, X>>;
}

/// # Calling the methods of durable actors
impl Client {
    /// Returns the handle of the durable actor with this key, as in `client.to::<Account>("ada").withdraw(5).await`.
    #[must_use]
    pub fn to<A: ActorMethods>(&self, key: impl AsRef<str>) -> A::Handle {
        self.actor::<A>(key).into()
    }
}

impl<A: DurableActor> Turn<A> {
    /// Begins a message to an actor, as in `turn.to::<Account>("bob").deposit(5)`.
    pub fn to<B: ActorMethods>(&mut self, key: impl AsRef<str>) -> B::Sender<'_, A> {
        Outgoing::new(&mut self.effects, MessageRoute::Actor(ActorId::durable(B::KIND, key.as_ref()))).into()
    }

    /// Does the same as [`set_timer`](Self::set_timer) for a method, as in `turn.timer("due", delay).expire()`.
    pub fn timer(&mut self, name: impl AsRef<str>, after: Duration) -> A::Sender<'_, NoAnswer>
    where
        A: ActorMethods,
    {
        Outgoing::new(&mut self.effects, MessageRoute::Timer(name.as_ref().into(), after)).into()
    }
}

impl<'t, A: ActorMethods, X> Pending<'t, A, X> {
    /// Chooses the method of this actor that gets the answer, as in `turn.task::<charge>(5).then().charged()`.
    pub fn then(self) -> A::Answers<'t, X> {
        self.into()
    }
}
