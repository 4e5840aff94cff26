//! The errors of handlers and of their callers. A *rejection* is final, and any other failure may be tried again.

use std::any::Any;
use std::fmt::{self, Display};
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state::ActorFailure;

use super::durable::encode;
use crate::error::Error;
use crate::handler::conversions::text_with_causes;

/// The failure of a handler. The turn changes nothing, and a caller gets the error message.
///
/// `?` converts any error type, an error of `anyhow`, a `Box<dyn Error>` or a string into an `ActorError`, including
/// its causes. To allow these conversions, the type does not implement `Error` itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActorError(pub(super) ActorFailure);

/// The error of a method that can both reject a message with an `R`, and fail.
///
/// `?` turns an `R` that implements `Error` into a rejection, and any other error into a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodError<R>(pub(super) ActorError, PhantomData<fn() -> R>);

/// The error of a call that the actor may reject with an `R`. [`Error`] converts into it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError<R> {
    /// The actor has rejected the message, which has changed nothing.
    #[error("{0}")]
    Rejected(R),
    /// Any other error. This includes a rejection that cannot be decoded as an `R`, for example because it comes from
    /// newer code.
    #[error(transparent)]
    Other(Error),
}

impl ActorError {
    /// Creates a failure with this error message. The retry policy of the actor type decides whether the message is
    /// retried.
    #[must_use]
    pub fn new(message: impl Into<String>) -> Self {
        Self(ActorFailure::Failed(message.into()))
    }

    /// Creates a failure from an error that `?` does not convert, as in `.map_err(ActorError::other)?`.
    #[must_use]
    pub fn other(error: impl Display) -> Self {
        Self::new(format!("{error:#}"))
    }

    /// Creates a rejection. A rejected message is never retried, and a caller gets the reason as
    /// [`CallError::Rejected`].
    #[must_use]
    pub fn reject(reason: impl Serialize + Display) -> Self {
        let text = reason.to_string();
        encode("rejection", &reason).map_or_else(Self::new, |reason| Self(ActorFailure::Rejected { text, reason }))
    }
}

impl<'a, E: Into<Box<dyn std::error::Error + 'a>>> From<E> for ActorError {
    fn from(error: E) -> Self {
        Self::new(text_with_causes(&*error.into()))
    }
}

impl Display for ActorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<R: Serialize + Display> MethodError<R> {
    /// Creates a rejection.
    #[must_use]
    pub fn reject(reason: R) -> Self {
        ActorError::reject(reason).into()
    }
}

impl<R> From<ActorError> for MethodError<R> {
    fn from(error: ActorError) -> Self {
        Self(error, PhantomData)
    }
}

impl<R: Serialize + Display + 'static, E: std::error::Error + 'static> From<E> for MethodError<R> {
    fn from(error: E) -> Self {
        match (&error as &dyn Any).downcast_ref::<R>() {
            Some(reason) => ActorError::reject(reason).into(),
            None => ActorError::from(error).into(),
        }
    }
}

impl<R> Display for MethodError<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<R: DeserializeOwned> From<Error> for CallError<R> {
    fn from(error: Error) -> Self {
        let Error::Actor(ActorFailure::Rejected { reason, .. }) = &error else { return Self::Other(error) };
        serde_json::from_slice(reason).map_or(Self::Other(error), Self::Rejected)
    }
}
