//! The response to a request whose handler panics.
//!
//! A handler has no state of its own, so the node continues. Otherwise one request could stop every node that it is
//! sent to.

use std::panic::AssertUnwindSafe;

use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use futures_util::FutureExt as _;
use tenure_api::diagnostic::{Code, Diagnostic};

use super::entrance::NextLayer;

/// Passes a request on. If that panics, logs the request and responds with an internal error.
pub(crate) async fn answer(request: Box<Request>, next: impl NextLayer) -> Response {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    // The future has kilobytes, and each wrapper that owned it would copy it.
    let answer = std::pin::pin!(next.run(request));
    AssertUnwindSafe(answer).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!(%method, path = uri.path(), "the handler of a request has panicked");
        Diagnostic::new(Code::Internal, "the node hit a bug while it handled this request")
            .hint("its log has the details; please report them")
            .maybe_applied(!method.is_safe())
            .into_response()
    })
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};

    use super::*;

    #[tokio::test]
    async fn a_write_whose_handler_panics_may_have_been_applied() {
        async fn broken(_: Box<Request>) -> Response {
            panic!("a bug");
        }
        let response = answer(Box::new(Request::post("/").body(Body::empty()).unwrap()), broken).await;
        let status = response.status().as_u16();
        let problem = Diagnostic::from_problem(status, &to_bytes(response.into_body(), 4096).await.unwrap());
        assert_eq!((problem.code, problem.maybe_applied), (Code::Internal, true));
    }
}
