//! A client's call of a method of a durable actor. It wraps a `Call`, and converts its error into the method's own
//! error type.

use std::marker::PhantomData;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use tenure_protocol::MessageId;

use crate::actors::Call;
use crate::error::Error;

/// The call of a method. Await it to get the reply `T` or the error `E`. It has the guarantees of a [`Call`].
#[must_use = "nothing is sent until this is awaited"]
#[derive(Debug)]
pub struct MethodCall<T, E = Error>(Call<T>, PhantomData<fn() -> E>);

impl<T, E> MethodCall<T, E> {
    pub(super) fn new(call: Call<T>) -> Self {
        Self(call, PhantomData)
    }

    /// Does the same as [`Call::once`].
    pub fn once(self, key: impl AsRef<str>) -> Self {
        Self::new(self.0.once(key))
    }

    /// Does the same as [`Call::keep`].
    pub fn keep(self, keep: Duration) -> Self {
        Self::new(self.0.keep(keep))
    }

    /// Does the same as [`Call::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        Self::new(self.0.timeout(timeout))
    }

    /// Turns the call into a message without a reply. Await it to store it in the mailbox.
    pub fn send(self) -> Call<MessageId> {
        self.0.without_reply()
    }
}

impl<T: 'static, E: From<Error> + 'static> IntoFuture for MethodCall<T, E> {
    type Output = Result<T, E>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.0.into_future().map_err(E::from).boxed()
    }
}
