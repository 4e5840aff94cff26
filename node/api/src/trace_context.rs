//! The names under which a W3C trace context travels to other programs.

/// The HTTP header with the span of the caller (W3C Trace Context).
pub const HEADER: &str = "traceparent";

/// The environment variable with the same content.
pub const VARIABLE: &str = "TRACEPARENT";
