//! The response of a node.

use std::marker::PhantomData;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::diagnostic::{Code, Diagnostic};
use crate::request::RawResponse;

/// A successful response of a node. `A` is the type that the endpoint declares for its body.
#[derive(Clone, Debug)]
pub struct Reply<A = RawResponse> {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The address of the node that responded.
    pub node: String,
    /// The uptime of this machine before the request was sent to that node.
    sent_at: Duration,
    answer: PhantomData<fn() -> A>,
}

impl<A> Reply<A> {
    pub(super) fn new(status: StatusCode, headers: HeaderMap, body: Bytes, node: String, sent_at: Duration) -> Self {
        Self { status, headers, body, node, sent_at, answer: PhantomData }
    }

    /// Changes only the type as which [`Reply::answer`] parses the body.
    pub(super) fn answering<B>(self) -> Reply<B> {
        Reply::new(self.status, self.headers, self.body, self.node, self.sent_at)
    }

    /// Returns the time since the try that got this response began. If the response grants or renews a lease, the
    /// caller must count the lease from that moment. Earlier, failed tries do not shorten it.
    #[must_use]
    pub fn age(&self) -> Duration {
        tenure_platform::uptime().saturating_sub(self.sent_at)
    }

    /// Parses the body as the response of the endpoint.
    ///
    /// # Errors
    ///
    /// If the body is not the JSON of an `A`.
    pub fn answer(&self) -> Result<A, Diagnostic>
    where
        A: DeserializeOwned,
    {
        self.json()
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    ///
    /// If the body is not the JSON of a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Diagnostic> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Diagnostic::new(Code::Internal, format!("{} sent invalid JSON: {error}", self.node)))
    }

    /// Returns a header as text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}
