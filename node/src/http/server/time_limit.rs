//! The time limit of a request. It counts from the last part of the body, so a slow upload does not use it up.
//!
//! # Invariants
//!
//! * An upload extends the limit by at most one second for each [`RATE_MIN`] bytes. So a client cannot keep a
//!   connection by sending a trickle of bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http_body_util::BodyExt as _;
use tenure_api::client::RATE_MIN;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::millis;

use super::entrance::NextLayer;

/// Returns an error if the body of a request stalls for `limit`, or if its response takes that long.
pub(super) async fn bounded(limit: Duration, mut request: Box<Request>, next: impl NextLayer) -> Response {
    let (begin, is_read) = (Instant::now(), request.method().is_safe());
    // A body of at most `RATE_MIN` bytes would gain at most a second, so it is not tracked.
    let is_large = request.body().size_hint().upper().is_none_or(|size| size > RATE_MIN);
    let gained_ms = is_large.then(|| track_upload(request.body_mut(), begin));
    let mut answer = std::pin::pin!(next.run(request));
    let mut remaining = limit;
    while !remaining.is_zero() {
        if let Ok(response) = tokio::time::timeout(remaining, &mut answer).await {
            return response;
        }
        let gained = Duration::from_millis(gained_ms.as_ref().map_or(0, |gained| gained.load(Ordering::Relaxed)));
        remaining = (limit + gained).saturating_sub(begin.elapsed());
    }
    Diagnostic::new(Code::Deadline, format!("the request took longer than {limit:?}"))
        .maybe_applied(!is_read)
        .into_response()
}

/// Returns a counter of the milliseconds by which the upload extends the time limit. It grows while the body is read.
fn track_upload(body: &mut Body, begin: Instant) -> Arc<AtomicU64> {
    let gained_ms = Arc::new(AtomicU64::new(0));
    let (shared, mut bytes) = (gained_ms.clone(), 0);
    *body = Body::new(std::mem::take(body).inspect_frame(move |frame| {
        bytes += frame.data_ref().map_or(0, |part| part.len() as u64);
        shared.store(millis(begin.elapsed().min(Duration::from_secs(bytes / RATE_MIN))), Ordering::Relaxed);
    }));
    gained_ms
}

/// Time limit of a request. It is longer than every wait that a request can ask for.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(150);

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn a_slow_body_outlasts_the_limit_but_a_trickle_does_not() {
        let limit = Duration::from_millis(200);
        for (size, is_read) in [(10_000, true), (1, false)] {
            let parts = futures_util::stream::iter(0..30).then(move |_| async move {
                tokio::time::sleep(limit / 10).await;
                std::io::Result::Ok(vec![0_u8; size])
            });
            let read = |request: Box<Request>| async move {
                axum::body::to_bytes(request.into_body(), usize::MAX).await.unwrap().into_response()
            };
            let answer = bounded(limit, Box::new(Request::new(Body::from_stream(parts))), read).await;
            assert_eq!(answer.status().is_success(), is_read, "parts of {size} bytes");
        }
    }
}
