//! The two methods with which an HTTP handler calls the cluster.
//!
//! `client` returns an SDK client with the request's permissions and time limit. `answer` awaits a call of that client,
//! and converts its error for the response. If no master has responded in time, it adds what this node knows about the
//! reason.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName};
use futures_util::future::BoxFuture;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::parent;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::handler::slot::Slot;

use super::{auditing, stale};
use crate::http::HttpState;
use crate::http::access::admission;

impl HttpState {
    /// Returns a client with the permissions of the request and its time limit (`X-Timeout-Ms`). The default is five
    /// seconds.
    pub(crate) fn client(&self, headers: &HeaderMap) -> Client {
        let timeout = timeout_of(headers);
        // If the request comes from a running attempt, the client names that attempt as the parent of its tasks.
        let slot = Slot::default().held_by(parent::of_headers(headers));
        // `limited` checks the permissions of the request, and the witness writes calls to the audit log.
        let client =
            admission::limited(self.node.client()).timeout(timeout).lending(slot).witnessed_by(auditing::witness);
        if stale::is_requested(headers) { client.stale() } else { client }
    }

    /// Waits for a response. If there is none, the error explains the problem.
    pub(crate) async fn answer<T>(&self, call: impl IntoFuture<Output = Result<T, Error>>) -> Result<T, Diagnostic> {
        match call.await {
            Ok(answer) => Ok(answer),
            Err(error) => Err(self.explain_error(error).await),
        }
    }

    /// Explains an error. This part of [`Self::answer`] is compiled once, and not for each of its callers.
    fn explain_error(&self, error: Error) -> BoxFuture<'_, Diagnostic> {
        Box::pin(async move {
            match error {
                Error::NoQuorum { maybe_applied, waited, .. } => {
                    self.no_quorum(waited).await.maybe_applied(maybe_applied)
                }
                Error::Busy => self.node.client().busy(),
                error => error.into(),
            }
        })
    }

    /// Returns the reason why there is no working master, as far as this node knows it.
    pub(crate) async fn no_quorum(&self, waited: Duration) -> Diagnostic {
        let Some(status) = self.node.status().await else { return crate::http::cluster::status::not_running() };
        self.node.explain_no_master(&status, &format!("no master answered within {waited:.1?}"))
    }
}

/// Returns the time limit of a request.
pub(super) fn timeout_of(headers: &HeaderMap) -> Duration {
    let asked = headers.get(TIMEOUT_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    asked.map_or(TIMEOUT, Duration::from_millis).min(TIMEOUT_MAX)
}

const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("x-timeout-ms");

/// Time limit for the cluster's response, if the request does not set one.
const TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_mins(1);
