//! A [`Diagnostic`] as an HTTP response: a problem document (RFC 9457).

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tenure_protocol::text::{MAX_REFUSAL, abridged};

use crate::diagnostic::{Diagnostic, RETRY_AFTER};

impl IntoResponse for Diagnostic {
    fn into_response(mut self) -> Response {
        self.message = abridged(&self.message, MAX_REFUSAL).into_owned();
        let status = status(&self);
        let mut response = (status, Json(self.to_problem())).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.is_retryable() {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(RETRY_AFTER.as_secs()));
        }
        response
    }
}

/// Returns a complete HTTP response as text, for a connection that the node rejects without reading its request.
pub fn unread(problem: &Diagnostic) -> String {
    let (status, body) = (status(problem), problem.to_problem().to_string());
    let retry =
        if problem.is_retryable() { format!("retry-after: {}\r\n", RETRY_AFTER.as_secs()) } else { String::new() };
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {PROBLEM}\r\n{retry}connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

pub(crate) fn status(problem: &Diagnostic) -> StatusCode {
    StatusCode::from_u16(problem.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// The content type of errors (RFC 9457).
pub(crate) const PROBLEM: &str = "application/problem+json";

/// The error message for a plain HTTP request to a port that requires HTTPS.
pub const ONLY_HTTPS: &str = "this address speaks only HTTPS";
