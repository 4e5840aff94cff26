//! The handling of files while a node shuts down. The state machine hands them over to other voters or to the output
//! store, and this module limits the time for that.

use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::files::Input;
use tenure_sdk::handler::outputs::OutputStore;
use tokio::time::timeout;

use super::{Files, delegate};

impl Files {
    /// Stops accepting files, and starts to hand over this node's files while its attempts end.
    pub(crate) fn begin_shutdown(&self) {
        self.step(Input::BeginShutdown);
    }

    /// Hands over the remaining files within about `time`, and logs a warning if the only copy of an output stays here.
    pub(crate) async fn finish_shutdown(self: &Arc<Self>, time: Duration) {
        let last_pass = delegate(Arc::downgrade(self), |files| async move { files.last_hand_over().await });
        let ended = timeout(time.max(SHUTDOWN_MIN), last_pass).await.ok().flatten();
        let obstacle = ended.unwrap_or_else(|| Some("the time for the shutdown has expired".into()));
        let outputs = self.machine().outputs_without_partner(self.driver.now());
        if let Some(obstacle) = obstacle.filter(|_| outputs > 0) {
            tracing::warn!(outputs, "this node stops with the only copy of some outputs: {obstacle}");
        }
    }

    /// Removes the files of an ephemeral node, because the erasure of a task could not reach them after the node has
    /// stopped.
    pub(crate) async fn remove_temporary(&self) {
        let _ = timeout(REMOVAL_MAX, self.on_disk(OutputStore::remove_temporary)).await;
    }

    /// Runs the final hand-over. Returns the reason why files remain, if any do.
    async fn last_hand_over(&self) -> Option<String> {
        let has_new_files = self.machine().has_new_files();
        if !(has_new_files || self.has_files().await) || self.peers.directory.others().is_empty() {
            return None;
        }
        self.call(|call| Input::FinishShutdown { call }).await.into_failure()
    }
}

/// Minimum time for the hand-over, even if the attempts have used up the whole time for the shutdown.
const SHUTDOWN_MIN: Duration = Duration::from_secs(2);

/// Time for which a shutdown waits for the removal of an ephemeral node's files.
const REMOVAL_MAX: Duration = Duration::from_secs(5);
