//! A W3C trace context, and the names under which it travels to other programs.

use axum::http::{HeaderMap, HeaderName, HeaderValue};

/// The HTTP header with the span of the caller (W3C Trace Context).
pub const HEADER: &str = "traceparent";

/// The environment variable with the same content.
pub const VARIABLE: &str = "TRACEPARENT";

/// The HTTP header with the data that tracing systems add to a trace.
pub const STATE_HEADER: &str = "tracestate";

/// The environment variable with the same content.
pub const STATE_VARIABLE: &str = "TRACESTATE";

/// A span as other programs see it.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The value of `traceparent`.
    pub parent: String,
    /// The value of `tracestate`.
    pub state: Option<String>,
}

impl Span {
    /// Returns the span that the headers of a request name.
    #[must_use]
    pub fn of_headers(headers: &HeaderMap) -> Option<Self> {
        let parent = headers.get(const { HeaderName::from_static(HEADER) })?.to_str().ok()?.to_owned();
        let states: Vec<_> = headers.get_all(STATE_HEADER).iter().filter_map(|state| state.to_str().ok()).collect();
        let state = (!states.is_empty()).then(|| states.join(","));
        Some(Self { parent, state })
    }

    /// Returns the span that the environment of this process names.
    #[must_use]
    pub fn of_environment() -> Option<Self> {
        Some(Self { parent: std::env::var(VARIABLE).ok()?, state: std::env::var(STATE_VARIABLE).ok() })
    }

    /// Returns the headers for a request, without values that a header cannot have.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, HeaderValue)> {
        let all = [(HEADER, Some(&self.parent)), (STATE_HEADER, self.state.as_ref())];
        all.into_iter().filter_map(|(name, value)| Some((name, value?.try_into().ok()?)))
    }

    /// Returns the variables for a command. `TRACESTATE` is set even if it is empty, so that the command does not
    /// inherit the value of this process.
    #[must_use]
    pub fn variables(&self) -> [(&'static str, String); 2] {
        [(VARIABLE, self.parent.clone()), (STATE_VARIABLE, self.state.clone().unwrap_or_default())]
    }
}
