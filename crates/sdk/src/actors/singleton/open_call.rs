//! A call of a singleton on the side of its caller, which is withdrawn when the caller stops waiting.
//!
//! The cluster also ends a call when its timeout has passed. The withdrawal comes earlier, and covers a caller that
//! drops its future.

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_protocol::MessageId;

use crate::actors::call::ActorRequests;
use crate::error::Error;

/// A call that is withdrawn if this is dropped before the singleton has answered.
pub(super) struct OpenCall {
    requests: ActorRequests,
    /// Resolves to the id of the call, if the cluster accepts it. `None` when the call needs no withdrawal.
    accepted: Option<BoxFuture<'static, Option<MessageId>>>,
}

impl OpenCall {
    pub(super) fn new(
        requests: ActorRequests,
        accepted: impl Future<Output = Option<MessageId>> + Send + 'static,
    ) -> Self {
        Self { requests, accepted: Some(accepted.boxed()) }
    }

    /// Waits for the reply to the call, which the cluster has accepted with this id.
    pub(super) async fn reply(mut self, id: MessageId) -> Result<Bytes, Error> {
        let reply = self.requests.reply(id).await;
        if !matches!(reply, Err(Error::NoReply { .. })) {
            self.accepted = None;
        }
        reply
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        // Without a runtime, the call ends at its timeout.
        if let (Some(accepted), Ok(runtime)) = (self.accepted.take(), tokio::runtime::Handle::try_current()) {
            let requests = self.requests.clone();
            runtime.spawn(async move {
                if let Some(id) = accepted.await {
                    requests.withdraw(id).await;
                }
            });
        }
    }
}
