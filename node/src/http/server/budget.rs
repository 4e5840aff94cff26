//! The budget of bytes that all HTTP connections of a node share, for request bodies, responses and events.
//!
//! A large request body waits for its bytes before it is read, and keeps them until its response is ready. A large
//! response or event is already in memory when its size is known, so it cannot wait. It takes its bytes until it has
//! been sent, or is replaced by the error `busy`.
//!
//! # Invariants
//!
//! * The large bodies, responses and events in memory have at most [`TOTAL`] bytes together.
//! * Small ones take nothing from the budget, so renewals and releases never wait for it.
//! * Request bodies take at most [`UPLOADS`] bytes, so slow uploads alone never cause a response to be refused.
//! * While the budget is nearly used up, a client that moves no byte for [`STALL`] is disconnected.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::response::{IntoResponse as _, Response};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tenure_api::diagnostic::{Code, Diagnostic};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::streams;

/// The budget of a node. Each permit is one byte. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Budget {
    total: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    /// [`STALL`], or less in tests.
    stall: Duration,
}

/// The bytes of one request body. They are returned when this is dropped.
pub(super) struct Reservation {
    _permits: [OwnedSemaphorePermit; 2],
}

/// The mark of a response whose events were charged when they were made, because many streams share them.
#[derive(Clone, Copy)]
pub(crate) struct AlreadyCharged;

/// Bytes that hold their part of the budget.
struct Charged {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl Budget {
    /// Waits until there is room for a request body of `len` bytes. Bodies get their room in the order of their arrival.
    pub(super) async fn reserve(&self, len: usize) -> Result<Reservation, Diagnostic> {
        let len = u32::try_from(len).expect("the size of a body is limited");
        let take =
            async |from: &Arc<Semaphore>| from.clone().acquire_many_owned(len).await.expect("it is never closed");
        let both = async { Reservation { _permits: [take(&self.uploads).await, take(&self.total).await] } };
        tokio::time::timeout(WAIT_MAX, both).await.map_err(|_| busy("request body"))
    }

    /// Returns the same bytes of a response, which count against the budget until their last clone is dropped.
    pub(crate) fn charge(&self, bytes: Bytes) -> Result<Bytes, Diagnostic> {
        if bytes.len() <= SMALL_RESPONSE {
            return Ok(bytes);
        }
        let permit = self.total.clone().try_acquire_many_owned(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        Ok(Bytes::from_owner(Charged { bytes, _permit: permit.map_err(|_| busy("response"))? }))
    }

    /// Charges a response, or each of its parts if it is a stream.
    pub(super) fn charge_response(&self, response: Response, is_read: bool) -> Response {
        match response.body().size_hint().exact() {
            Some(len) if len <= SMALL_RESPONSE as u64 => response,
            Some(_) => self.charge_whole(response).unwrap_or_else(|why| why.maybe_applied(!is_read).into_response()),
            None if response.extensions().get::<AlreadyCharged>().is_some() => response,
            None => charge_parts(self.clone(), response),
        }
    }

    fn charge_whole(&self, response: Response) -> Result<Response, Diagnostic> {
        let (head, body) = response.into_parts();
        let bytes = axum::body::to_bytes(body, usize::MAX).now_or_never().and_then(Result::ok);
        Ok(Response::from_parts(head, self.charge(bytes.expect("a body of known size is in memory"))?.into()))
    }

    /// Resolves when a client that has moved no byte since the first poll must give up its memory.
    pub(super) async fn stall_limit(self) {
        loop {
            tokio::time::sleep(self.stall).await;
            if self.total.available_permits().min(self.uploads.available_permits()) < NEARLY_EMPTY {
                return;
            }
        }
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self { total: Arc::new(Semaphore::new(TOTAL)), uploads: Arc::new(Semaphore::new(UPLOADS)), stall: STALL }
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Returns a response whose stream ends at the first part for which there is no room.
fn charge_parts(budget: Budget, response: Response) -> Response {
    let has_events = streams::has_events(&response);
    response.map(|body| {
        Body::from_stream(stream::unfold(Some((budget, body.into_data_stream())), move |rest| async move {
            let (budget, mut parts) = rest?;
            Some(match parts.next().await?.map(|part| budget.charge(part)) {
                Ok(Ok(part)) => (Ok(part), Some((budget, parts))),
                Ok(Err(why)) => (streams::last_part(why, has_events), None),
                Err(error) => (Err(error), None),
            })
        }))
    })
}

fn busy(what: &str) -> Diagnostic {
    Diagnostic::new(Code::Busy, format!("this node has no memory left for a large {what}"))
        .cause("other clients are sending or receiving large amounts of data, or are slow")
        .hint("use another node, or try again later")
}

/// The whole budget, in bytes.
const TOTAL: usize = 128 << 20;

/// The part of the budget that request bodies may take, in bytes.
const UPLOADS: usize = TOTAL / 2;

/// The budget is nearly used up if fewer bytes are left. This is more than the largest request body.
const NEARLY_EMPTY: usize = 16 << 20;

/// The size of the largest small request body, in bytes.
pub(super) const SMALL_REQUEST: usize = 16 << 10;

/// The size of the largest small response or event, in bytes. The buffer of a socket takes this much immediately.
const SMALL_RESPONSE: usize = 64 << 10;

/// Time for which a request body waits for room. It lets several groups of stalled clients be disconnected.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Time for which a client may move no byte while others need its memory.
const STALL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use axum::http::{StatusCode, header};
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::http::server::upload::Upload;
    use crate::http::server::write_watch::WriteWatch;

    const MIB: usize = 1 << 20;

    fn bytes(len: usize) -> Bytes {
        vec![0; len].into()
    }

    #[tokio::test]
    async fn uploads_wait_for_each_other_and_leave_room_for_responses() {
        let budget = Budget::default();
        let first = budget.reserve(UPLOADS).await.unwrap();
        let mut second = Box::pin(budget.reserve(MIB));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(budget.charge(bytes(TOTAL - UPLOADS)).is_ok());
        drop(first);
        assert!(second.await.is_ok());
    }

    #[test]
    fn a_response_keeps_its_bytes_until_it_is_sent_and_only_large_ones_are_refused() {
        let budget = Budget::default();
        let respond = |len, is_read| budget.charge_response(bytes(len).into_response(), is_read);
        let unsent = respond(TOTAL, true);
        assert_eq!(respond(SMALL_RESPONSE, true).status(), StatusCode::OK);
        assert_eq!(respond(MIB, true).status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(respond(MIB, false).status(), StatusCode::GATEWAY_TIMEOUT, "a write may have been applied");
        drop(unsent);
        assert_eq!(respond(MIB, true).status(), StatusCode::OK);
    }

    /// Returns the result of a stalled transfer, after checking that it continues until others need its memory.
    async fn once_memory_is_scarce<T>(budget: &Budget, stalled: impl Future<Output = T>) -> T {
        let mut stalled = Box::pin(stalled);
        assert!(tokio::time::timeout(5 * budget.stall, &mut stalled).await.is_err(), "it ended without need");
        let _others = budget.charge(bytes(TOTAL - NEARLY_EMPTY + 1)).unwrap();
        stalled.await
    }

    fn with_short_stall() -> Budget {
        Budget { stall: Duration::from_millis(10), ..Budget::default() }
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_is_disconnected_when_others_need_memory() {
        let budget = with_short_stall();
        let (_client, server) = tokio::io::duplex(16);
        let (mut stream, _) = WriteWatch::new(server, budget.clone());
        let written = once_memory_is_scarce(&budget, stream.write_all(&[0; 17])).await;
        assert_eq!(written.unwrap_err().kind(), ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_stalled_upload_is_refused_when_others_need_memory() {
        let budget = with_short_stall();
        let parts = stream::iter([Ok::<_, !>(bytes(MIB))]).chain(stream::pending());
        let mut upload = Upload::new(&budget, "/v1/tasks");
        let received = once_memory_is_scarce(&budget, upload.receive(Body::from_stream(parts))).await;
        assert_eq!(received.unwrap_err().code, Code::Busy);
    }

    #[tokio::test]
    async fn a_stream_without_room_never_looks_complete() {
        let budget = Budget::default();
        let _others = budget.charge(bytes(TOTAL)).unwrap();
        let received = async |kind: &'static str| {
            let parts = stream::iter(["first\n\n".into(), bytes(MIB), "third\n\n".into()]).map(Ok::<Bytes, !>);
            let response = ([(header::CONTENT_TYPE, kind)], Body::from_stream(parts)).into_response();
            axum::body::to_bytes(budget.charge_response(response, true).into_body(), MIB).await
        };
        let events = String::from_utf8(received("text/event-stream").await.unwrap().into()).unwrap();
        assert!(events.starts_with("first\n\nevent: problem\n") && !events.contains("third"), "{events}");
        assert!(received("application/octet-stream").await.is_err());
    }
}
