//! A request to a cluster, before a client has chosen a node for it.

use std::marker::PhantomData;
use std::time::Duration;

use axum::http::{self, HeaderValue, Method};
use bytes::Bytes;
use http_body_util::Full;
use serde::Serialize;

use crate::diagnostic::{Code, Diagnostic};

/// A response that is not JSON of one known type.
#[derive(Clone, Copy, Debug)]
pub enum RawResponse {}

/// A request whose response is an `A`. [`Endpoint::request`](crate::endpoint::Endpoint::request) creates one.
#[derive(Clone, Debug)]
pub struct Request<A = RawResponse> {
    pub(crate) method: Method,
    pub(crate) path: String,
    headers: Vec<(&'static str, String)>,
    pub(crate) body: Bytes,
    pub(crate) is_repeatable: bool,
    /// True if the client adds an idempotency key, where the node supports that.
    pub(crate) gets_key: bool,
    /// Time that a good response may take because the node waits for something.
    pub(crate) wait: Duration,
    answer: PhantomData<fn() -> A>,
}

impl Request {
    /// Reads a path.
    #[must_use]
    pub fn get(path: impl Into<String>) -> Self {
        Self { is_repeatable: true, ..Self::new(Method::GET, path) }
    }

    /// Writes to a path. The request is sent again only if it was certainly not executed, or if it is
    /// [`Request::repeatable`].
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: Vec::new(),
            body: Bytes::new(),
            is_repeatable: false,
            gets_key: false,
            wait: Duration::ZERO,
            answer: PhantomData,
        }
    }

    /// Posts to a path.
    #[must_use]
    pub fn post(path: impl Into<String>) -> Self {
        Self::new(Method::POST, path)
    }
}

impl<A> Request<A> {
    /// Returns the path with its query.
    #[must_use]
    pub fn target(&self) -> &str {
        &self.path
    }

    /// Adds a parameter to the query. An empty value is left out, as for a flag.
    pub(crate) fn parameter(mut self, name: &str, value: &str) -> Self {
        self.path.push(if self.path.contains('?') { '&' } else { '?' });
        self.path.push_str(name);
        if !value.is_empty() {
            self.path.push('=');
            // Commas separate the items of a list, and have no other meaning in a query.
            self.path.push_str(&escape(value).replace("%2C", ","));
        }
        self
    }

    /// Changes only the type of the expected response.
    pub(crate) fn answering<B>(self) -> Request<B> {
        let Self { method, path, headers, body, is_repeatable, gets_key, wait, .. } = self;
        Request { method, path, headers, body, is_repeatable, gets_key, wait, answer: PhantomData }
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn json(mut self, value: &impl Serialize) -> Self {
        self.body = serde_json::to_vec(value).expect("requests are plain data").into();
        self.header("content-type", "application/json")
    }

    /// Sets a body of plain bytes.
    #[must_use]
    pub fn bytes(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self.header("content-type", "application/octet-stream")
    }

    /// Adds a header. A value that no header can hold is refused when the request is sent.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// Marks the request as safe to repeat, because it carries an idempotency key or has the same effect each time.
    #[must_use]
    pub fn repeatable(mut self) -> Self {
        self.is_repeatable = true;
        self
    }

    /// Lets the client repeat a claim, or a write to keys or a queue, under a random idempotency key.
    #[must_use]
    pub fn with_random_key(mut self) -> Self {
        self.gets_key = true;
        self
    }

    /// Sets the time that a good response may take because the request asks the node to wait for something.
    #[must_use]
    pub fn waits(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Builds the HTTP request for the node at `origin`. The node is told to respond within `limit`.
    pub(crate) fn to_http(&self, origin: &str, limit: Duration) -> Result<http::Request<Full<Bytes>>, Diagnostic> {
        let mut message = http::Request::builder()
            .method(self.method.clone())
            .uri(format!("{origin}{}", self.path))
            .header("x-timeout-ms", limit.as_millis().to_string())
            .header(http::header::USER_AGENT, HeaderValue::from_static(concat!("tenure/", env!("CARGO_PKG_VERSION"))))
            // Without this header, a proxy may use any compression (RFC 9110, 12.5.3).
            .header(http::header::ACCEPT_ENCODING, HeaderValue::from_static("identity"))
            .body(Full::new(self.body.clone()))
            .map_err(|error| Diagnostic::new(Code::Usage, format!("`{origin}` is not an address: {error}")))?;
        for (name, value) in &self.headers {
            let value = HeaderValue::from_str(value).map_err(|_| {
                Diagnostic::new(Code::Usage, format!("`{}` cannot be sent in an HTTP header", value.escape_debug()))
            })?;
            message.headers_mut().insert(*name, value);
        }
        Ok(message)
    }
}

/// Escapes a part of a path or query: every character that has a meaning there.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_escape_what_has_a_meaning() {
        assert_eq!(escape("a/b c?ü"), "a%2Fb%20c%3F%C3%BC");
    }
}
