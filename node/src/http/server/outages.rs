//! Outages end the streams and long polls of a node, so that their clients can turn to another node.
//!
//! A client cannot tell a quiet cluster from a node that is cut off. So while any request waits, the node checks that
//! it has recently heard from the master. If it has not, it tries a linearizable read, which may go through any other
//! node. If that read fails too, all waits end with the error `no-quorum`. A node that has lost only its link to the
//! master therefore keeps serving its clients, through another voter.
//!
//! Requests with `?stale` have asked for the node's own state, and keep waiting.

use std::future::pending;
use std::time::Duration;

use axum::http::HeaderMap;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_api::diagnostic::Diagnostic;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::error::Error;
use tenure_state::Query;
use tokio::sync::{Notify, watch};

use super::stale;
use crate::http::HttpState;

/// The connection between the waiting requests of a node and its checks for outages.
#[derive(Default)]
pub(crate) struct Outages {
    /// Tells the waiting requests about each failed check. It is closed while no request waits.
    failures: watch::Sender<Option<Diagnostic>>,
    /// Notified when a request begins to wait.
    new_wait: Notify,
}

impl HttpState {
    /// Returns a future that completes with the cause when this node next fails to reach a master.
    pub(crate) fn outage(&self, headers: &HeaderMap) -> BoxFuture<'static, Diagnostic> {
        if stale::is_requested(headers) {
            return pending().boxed();
        }
        let mut checks = self.outages.failures.subscribe();
        self.outages.new_wait.notify_one();
        async move {
            let why = checks.changed().await.ok().and_then(|()| checks.borrow().clone());
            match why {
                Some(why) => why,
                None => pending().await,
            }
        }
        .boxed()
    }

    /// Like [`Self::answer`], for a call that waits for a change. An outage ends the wait with an error.
    pub(crate) async fn await_change<T>(
        &self,
        headers: &HeaderMap,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Diagnostic> {
        tokio::select! {
            biased;
            answer = self.answer(call) => answer,
            why = self.outage(headers) => Err(why),
        }
    }
}

/// Checks for outages until the future is dropped.
pub(crate) async fn detect(state: HttpState) {
    let client = state.node.client();
    // The time is enough for an ordinary election, which should end no wait.
    let timeout = (client.profile().election_timeout * 4).max(TIMEOUT_MIN);
    let client = client.timeout(timeout);
    let Outages { failures, new_wait } = &state.outages;
    loop {
        while failures.is_closed() {
            new_wait.notified().await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
        if failures.is_closed() || state.node.status().await.is_some_and(|status| status.master_fresh) {
            continue;
        }
        // The key does not matter. The read only tests for a quorum.
        if let Err(Error::NoQuorum { waited, .. }) = client.read(Query::Get(String::new())).await {
            failures.send_replace(Some(state.no_quorum(waited).await));
        }
    }
}

/// The pause between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The shortest time without a master that counts as an outage.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
