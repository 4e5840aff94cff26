//! Receives the body of a request, within its size limit and the node's budget of bytes.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _};
use futures_util::StreamExt as _;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::tree;
use tenure_api::types::BODY_MAX;

use super::budget::{Budget, Reservation, SMALL_REQUEST};

/// The body of one request. It keeps its part of the budget until it is dropped.
pub(super) struct Upload<'a> {
    budget: &'a Budget,
    /// The largest size that the route accepts, in bytes.
    limit: usize,
    reservation: Option<Reservation>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(budget: &'a Budget, path: &str) -> Self {
        Self { budget, limit: if path == tree::IMPORT.route.path { IMPORT_MAX } else { BODY_MAX }, reservation: None }
    }

    /// Returns the whole body.
    pub(super) async fn receive(&mut self, body: Body) -> Result<Bytes, Diagnostic> {
        let declared = body.size_hint().exact().map(|len| usize::try_from(len).unwrap_or(usize::MAX));
        let mut stream = body.into_data_stream();
        let received = self.read(&mut stream, declared).await;
        if received.is_err() && !stream.is_end_stream() {
            // Most clients read the response only after they have sent everything. If the connection were closed now,
            // they would get a broken pipe instead of the reason.
            tokio::spawn(tokio::time::timeout(
                DISCARD_MAX,
                async move { while let Some(Ok(_)) = stream.next().await {} },
            ));
        }
        received
    }

    async fn read(&mut self, stream: &mut BodyDataStream, declared: Option<usize>) -> Result<Bytes, Diagnostic> {
        // A body without a declared length may grow to the limit.
        let expected = declared.unwrap_or(self.limit);
        let (mut parts, mut len) = (Vec::<Bytes>::new(), 0);
        loop {
            let known = declared.unwrap_or(len);
            if known > self.limit {
                return Err(Diagnostic::new(Code::TooLarge, format!("the body is larger than {} bytes", self.limit))
                    .hint("send smaller batches; store large payloads elsewhere and pass a reference"));
            }
            let part = if known <= SMALL_REQUEST {
                stream.next().await
            } else {
                Box::pin(self.next_large_part(stream, expected)).await?
            };
            let Some(part) = part else { break };
            let part = part.map_err(|error| Diagnostic::new(Code::Usage, format!("cannot read the body: {error}")))?;
            len += part.len();
            parts.push(part);
        }
        Ok(if parts.len() == 1 { parts.swap_remove(0) } else { Bytes::from(parts.concat::<u8>()) })
    }

    /// Returns the next part of a body that needs `expected` bytes of the budget.
    async fn next_large_part(
        &mut self,
        stream: &mut BodyDataStream,
        expected: usize,
    ) -> Result<Option<Result<Bytes, axum::Error>>, Diagnostic> {
        if self.reservation.is_none() {
            self.reservation = Some(self.budget.reserve(expected).await?);
        }
        tokio::select! {
            biased;
            part = stream.next() => Ok(part),
            () = self.budget.clone().stall_limit() => {
                Err(Diagnostic::new(Code::Busy, "the upload has stalled, and other clients need its memory")
                    .hint("send the request again"))
            }
        }
    }
}

/// The greatest size of a request that imports a tree of keys, in bytes. It is enough for the largest znode in base64.
const IMPORT_MAX: usize = tenure_protocol::wire::MAX_TREE_VALUE / 2 * 3;

/// Time for which the rest of a refused body is read and discarded.
const DISCARD_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, stream};

    use super::*;

    /// Returns the result for a body, or `None` if it has to wait.
    fn receive(budget: &Budget, body: Body) -> Option<Result<usize, Code>> {
        let received = Upload::new(budget, "/v1/tasks").receive(body).now_or_never()?;
        Some(received.map(|bytes| bytes.len()).map_err(|error| error.code))
    }

    fn declared(len: usize) -> Body {
        vec![0; len].into()
    }

    fn chunked(sizes: [usize; 2]) -> Body {
        Body::from_stream(stream::iter(sizes.map(|size| Ok::<_, !>(vec![0_u8; size]))))
    }

    #[tokio::test]
    async fn only_a_large_body_waits_for_the_budget() {
        let budget = Budget::default();
        let others = budget.reserve(64 << 20).await.unwrap();
        assert_eq!(receive(&budget, declared(SMALL_REQUEST)), Some(Ok(SMALL_REQUEST)));
        assert_eq!(receive(&budget, chunked([10, 20])), Some(Ok(30)));
        assert_eq!(receive(&budget, declared(SMALL_REQUEST + 1)), None);
        assert_eq!(receive(&budget, chunked([SMALL_REQUEST, 1])), None);
        drop(others);
        assert_eq!(receive(&budget, chunked([SMALL_REQUEST, 1])), Some(Ok(SMALL_REQUEST + 1)));
    }

    #[tokio::test]
    async fn a_body_beyond_the_limit_is_refused_as_soon_as_that_is_known() {
        let budget = Budget::default();
        assert_eq!(receive(&budget, declared(BODY_MAX + 1)), Some(Err(Code::TooLarge)));
        assert_eq!(receive(&budget, chunked([BODY_MAX, 1])), Some(Err(Code::TooLarge)));
        assert_eq!(receive(&budget, declared(BODY_MAX)), Some(Ok(BODY_MAX)));
    }
}
