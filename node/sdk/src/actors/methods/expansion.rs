//! The items that the code of `#[tenure::actor]` names. Applications do not use them, and they may change.
//!
//! An *answer* is the result of a task or the reply of another actor, which is delivered to the asking actor as a later
//! message.

use std::fmt::Display;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use protocol::state::{ActorId, TurnEffect};
pub use serde;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

use super::MethodCall;
pub use super::invocation::Invocation;
use crate::actors::durable::encode;
use crate::actors::turn::TurnEffects;
use crate::actors::{ActorError, Address, CallError, DurableActor, MethodError, Pending};
use crate::error::Error;

/// The reply of any method.
pub type Reply = Box<RawValue>;

/// The result of a method.
///
/// Every serializable error is a [`MethodFailure`], as a rejection. Rust's coherence rules forbid a separate
/// implementation for `anyhow::Error`, because a later version of it might be serializable, too. So this trait has two
/// implementations, and the macro selects the implementation with [`Returned::IS_ANYHOW`].
pub trait MethodResult<const IS_ANYHOW: bool> {
    /// The reply.
    type Value: DeserializeOwned;
    /// The error that a caller gets.
    type Error: From<Error>;

    /// Returns the result of the turn.
    fn into_reply(self) -> Result<Reply, ActorError>;
}

impl<T: Serialize + DeserializeOwned, E: MethodFailure> MethodResult<false> for Result<T, E> {
    type Value = T;
    type Error = E::AtCaller;

    fn into_reply(self) -> Result<Reply, ActorError> {
        to_raw_value(&self.map_err(E::into_error)?)
            .map_err(|error| ActorError::new(format!("cannot convert the reply to JSON: {error}")))
    }
}

impl<T: Serialize + DeserializeOwned> MethodResult<true> for anyhow::Result<T> {
    type Value = T;
    type Error = Error;

    fn into_reply(self) -> Result<Reply, ActorError> {
        MethodResult::<false>::into_reply(self.map_err(ActorError::from))
    }
}

/// The error of a method.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the error of an actor's method",
    note = "a rejection needs `Serialize`, `Deserialize` and `Display`",
    note = "for other errors, return `ActorError` or `anyhow::Error`, and convert with `?` or `.map_err(ActorError::other)?`"
)]
pub trait MethodFailure {
    /// The error that a caller gets.
    type AtCaller: From<Error>;

    /// Returns the error of the turn.
    fn into_error(self) -> ActorError;
}

impl MethodFailure for ActorError {
    type AtCaller = Error;

    fn into_error(self) -> ActorError {
        self
    }
}

impl<R: DeserializeOwned> MethodFailure for MethodError<R> {
    type AtCaller = CallError<R>;

    fn into_error(self) -> ActorError {
        self.0
    }
}

#[diagnostic::do_not_recommend]
impl<R: Serialize + DeserializeOwned + Display> MethodFailure for R {
    type AtCaller = CallError<R>;

    fn into_error(self) -> ActorError {
        ActorError::reject(self)
    }
}

/// Detects at compile time that a return type is an alias of `Result`. Without this check, the method's error would be
/// recorded as a reply. For a `Result`, the inherent constants below hide the defaults in [`Plain`].
pub struct Returned<T>(PhantomData<T>);

impl<T, E> Returned<Result<T, E>> {
    /// False for a `Result`.
    pub const IS_PLAIN: bool = false;
}

impl<T> Returned<anyhow::Result<T>> {
    /// The error is an `anyhow::Error`.
    pub const IS_ANYHOW: bool = true;
}

/// The default constants of [`Returned`], for the types that have no inherent ones.
pub trait Plain {
    /// True for all other types.
    const IS_PLAIN: bool = true;
    /// The type has no error of `anyhow`.
    const IS_ANYHOW: bool = false;
}

impl<T> Plain for Returned<T> {}

/// A bound that holds only if both types are equal. It exists for its error message.
#[diagnostic::on_unimplemented(message = "the answer is `{Self}`, but this method takes `{T}`")]
pub trait IsAnswer<T> {}

impl<T> IsAnswer<T> for T {}

/// Stands in for the sending actor in a timer's message, which cannot have an answer.
pub enum NoAnswer {}

/// A message of a turn of the actor `A`, before its method is known.
pub struct Outgoing<'t, A> {
    effects: &'t mut TurnEffects,
    route: MessageRoute,
    asker: PhantomData<fn(A)>,
}

pub(super) enum MessageRoute {
    Actor(ActorId),
    Timer(Arc<str>, Duration),
}

impl<'t, A> Outgoing<'t, A> {
    pub(super) fn new(effects: &'t mut TurnEffects, route: MessageRoute) -> Self {
        Self { effects, route, asker: PhantomData }
    }

    /// Adds the message to the turn.
    pub fn send<X>(self, message: Invocation<impl Serialize>) -> Pending<'t, A, X> {
        self.effects.push(encode("message", &message).map(|body| match self.route {
            MessageRoute::Actor(to) => TurnEffect::Send(to, body),
            MessageRoute::Timer(name, after) => TurnEffect::SetTimer { name, after, body },
        }));
        Pending::last_of(self.effects)
    }
}

/// Prepares the call of a client.
pub fn call<A: DurableActor, T: DeserializeOwned, E>(
    to: &Address<A>,
    message: Invocation<impl Serialize>,
) -> MethodCall<T, E> {
    MethodCall::new(to.prepare(&message))
}

/// Makes the cluster send this message to the asking actor when the answer to `pending` is available.
pub fn await_with<A, X>(pending: Pending<'_, A, X>, message: Invocation<impl Serialize>) {
    pending.await_with(&message);
}
