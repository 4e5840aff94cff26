//! The answer of a node.

use std::marker::PhantomData;

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::diagnostic::{Code, Diagnostic};
use crate::request::Raw;

/// An answer with a status below 400.
#[derive(Clone, Debug)]
pub struct Reply<A = Raw> {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The address of the node that answered.
    pub node: String,
    answer: PhantomData<fn() -> A>,
}

impl<A> Reply<A> {
    pub(super) fn new(status: StatusCode, headers: HeaderMap, body: Bytes, node: String) -> Self {
        Self { status, headers, body, node, answer: PhantomData }
    }

    pub(super) fn answering<B>(self) -> Reply<B> {
        Reply::new(self.status, self.headers, self.body, self.node)
    }

    /// Parses the body as the answer of the endpoint.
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
