//! The answer of a node.

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::diagnostic::{Code, Diagnostic};

/// An answer with a status below 400.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The address of the node that answered.
    pub node: String,
}

impl Reply {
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
