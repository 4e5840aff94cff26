//! The input of an endpoint: the query and the body of its requests.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;

use crate::diagnostic::Diagnostic;
use crate::request::Request;

/// The query and the body of a request, as a handler gets them. The macro `query!` implements this for query structs.
pub trait Input: Sized {
    /// The value that a caller gives.
    type Sent;

    /// True if the node reads the body of a request.
    const HAS_BODY: bool = false;

    /// Adds a caller's value to a request.
    fn write(sent: &Self::Sent, request: Request) -> Request;

    /// Reads the query. The body is passed on as it is.
    ///
    /// # Errors
    ///
    /// If a parameter is unknown or invalid.
    fn read(query: &str, body: Result<Bytes, Diagnostic>) -> Result<Self, Diagnostic>;
}

/// No input. The node ignores a query and a body.
impl Input for () {
    type Sent = ();

    fn write((): &(), request: Request) -> Request {
        request
    }

    fn read(_: &str, _: Result<Bytes, Diagnostic>) -> Result<Self, Diagnostic> {
        Ok(())
    }
}

/// A body with the JSON of a `T`. The handler parses it, because its limits and its hints depend on the endpoint.
pub struct UnparsedBody<T> {
    /// The body, or the reason why it has not arrived as a whole.
    pub bytes: Result<Bytes, Diagnostic>,
    content: PhantomData<fn() -> T>,
}

impl<T> UnparsedBody<T> {
    /// Returns the body for a handler that parses the same JSON into a type of its own.
    #[must_use]
    pub fn read_as<U>(self) -> UnparsedBody<U> {
        UnparsedBody { bytes: self.bytes, content: PhantomData }
    }
}

impl<T: Serialize> Input for UnparsedBody<T> {
    type Sent = T;

    const HAS_BODY: bool = true;

    fn write(sent: &T, request: Request) -> Request {
        request.json(sent)
    }

    fn read(_: &str, bytes: Result<Bytes, Diagnostic>) -> Result<Self, Diagnostic> {
        Ok(Self { bytes, content: PhantomData })
    }
}

/// A body of any bytes, with the query `Q`.
pub struct Upload<Q> {
    /// The query.
    pub query: Q,
    /// The body, or the reason why it has not arrived as a whole.
    pub bytes: Result<Bytes, Diagnostic>,
}

impl<Q: Input> Input for Upload<Q> {
    type Sent = (Q::Sent, Bytes);

    const HAS_BODY: bool = true;

    fn write((query, bytes): &Self::Sent, request: Request) -> Request {
        Q::write(query, request).bytes(bytes.clone())
    }

    fn read(query: &str, bytes: Result<Bytes, Diagnostic>) -> Result<Self, Diagnostic> {
        Ok(Self { query: Q::read(query, Ok(Bytes::new()))?, bytes })
    }
}
