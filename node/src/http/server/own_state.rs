//! Short reads of the state that this node has applied. They see the same as a stale read, without the cost of a
//! client.

use std::time::Duration;

use tenure_state::State;
use tokio::sync::oneshot;

use crate::http::HttpState;

impl HttpState {
    /// Runs `read` as an [`tenure_actors::Inspection`]. `None` if this node does not hold the log, or does not respond
    /// in time.
    ///
    /// No token limits `read`. The caller shows the result only to a request that may see it.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, found) = oneshot::channel();
        self.node.inspect(Box::new(move |state: &State| drop(reply.send(read(state)))));
        tokio::time::timeout(TIMEOUT, found).await.ok()?.ok()
    }
}

/// Time limit for the response of the control thread.
const TIMEOUT: Duration = Duration::from_millis(500);
