//! Ends requests and streams whose token is revoked or expires. This wraps all routes.
//!
//! Suppose that a client waits for a change of a key, and an operator revokes its token meanwhile. The check at the
//! beginning of the request is then not enough. A token has *ended* when it is revoked or has expired. The
//! `TokenHolder` watches for that, and a variable `end` is the error that tells why.
//!
//! # Invariants
//!
//! * A handler that waits is dropped when the node learns that its token has ended. The response is 401.
//! * The response to a read that has waited, and each part of a stream, is sent only after a look-up of the token that
//!   began when the data was ready. So a client gets nothing that happened after the revocation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _};
use axum::response::{IntoResponse as _, Response};
use futures_util::{StreamExt as _, stream};
use tenure_api::diagnostic::Diagnostic;
use tenure_sdk::error::Error;

use super::holder::{TokenHolder, unauthorized};
use crate::http::server::streams;

/// Returns the response of a handler, or an error if the token has ended.
pub(crate) async fn while_valid(
    holder: Arc<TokenHolder>,
    is_read: bool,
    handler: impl Future<Output = Response>,
) -> Response {
    let begun = Instant::now();
    let refuse = |end| problem(end).maybe_applied(!is_read).into_response();
    let response = tokio::select! {
        biased;
        response = handler => response,
        end = holder.ended() => return refuse(end),
    };
    let end = match is_read {
        true if begun.elapsed() > NO_WAIT_MAX => holder.confirm_now().await.err(),
        // The client learns of a change that it has made, for example the revocation of its own token.
        false if response.status().is_success() => None,
        _ => holder.end(),
    };
    match end {
        Some(end) => refuse(end),
        // A body of known size is complete. Any other body is a stream, which may outlive the token.
        None if response.body().size_hint().exact().is_some() => response,
        None => ending_with_token(holder, response),
    }
}

/// Returns a response whose stream ends with the token.
fn ending_with_token(holder: Arc<TokenHolder>, response: Response) -> Response {
    let has_events = streams::has_events(&response);
    response.map(|body| {
        let sending = RevocableStream { holder, parts: body.into_data_stream(), has_events };
        Body::from_stream(stream::unfold(Some(sending), |sending| async move { sending?.step().await }))
    })
}

/// A stream that is being sent.
struct RevocableStream {
    holder: Arc<TokenHolder>,
    parts: BodyDataStream,
    /// True if the parts are server-sent events.
    has_events: bool,
}

impl RevocableStream {
    /// Returns the next part, and the rest of the stream unless the token has ended.
    async fn step(mut self) -> Option<(Result<Bytes, axum::Error>, Option<Self>)> {
        let part = tokio::select! {
            biased;
            end = self.holder.ended() => Err(end),
            part = self.parts.next() => {
                let part = part?;
                self.holder.confirm_now().await.map(|()| part)
            }
        };
        Some(match part.map_err(problem) {
            Ok(part) => (part, Some(self)),
            Err(why) => (streams::last_part(why, self.has_events), None),
        })
    }
}

/// Returns the problem for the end of a token. Without a quorum, the token may be valid, and the client can try again.
fn problem(end: Error) -> Diagnostic {
    match end {
        Error::Denied(why) => unauthorized(&why),
        other => other.into(),
    }
}

/// A read that takes no longer than this has not waited. The look-up at its beginning is enough.
const NO_WAIT_MAX: Duration = Duration::from_millis(20);
