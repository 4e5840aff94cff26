//! The probes by which each node finds out whether its store works.
//!
//! A probe writes a test object to the output store, and deletes it. After a fault, such as a missing mount, uploads
//! fail immediately instead of waiting for a timeout. Only a successful probe ends that state.

use std::sync::Arc;
use std::time::Duration;

use tenure_actors::KnownMaster;
use tenure_protocol::{ClusterId, NodeId};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::source::CheckedSource;
use super::{Store, StoreFault, TIMEOUT, with_timeout};

impl Store {
    /// Probes the store for as long as the node runs.
    pub(crate) async fn probe_regularly(self, me: NodeId, mut mastership: watch::Receiver<KnownMaster>) {
        let joined = mastership.wait_for(|now| now.cluster != ClusterId::NONE).await.map(|now| now.cluster);
        let Ok(cluster) = joined else { return };
        let mut fault = self.fault.subscribe();
        loop {
            self.probe(cluster, me).await;
            self.downloads.close_abandoned();
            // The two waits add up to `PROBE_PAUSE`. A fault ends the first one, so that a probe follows after
            // `RETRY_PAUSE`.
            let _ = timeout(PROBE_PAUSE - RETRY_PAUSE, fault.wait_for(Option::is_some)).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Writes and deletes an object, and notes the result.
    pub(super) async fn probe(&self, cluster: ClusterId, me: NodeId) {
        // The credentials may have been rotated, so read them again.
        if self.fault() == Some(StoreFault::Denied) {
            let backend = Arc::clone(&self.backend);
            if let Ok(Err(why)) = spawn_blocking(move || backend.reload()).await {
                tracing::warn!("the old keys of the store stay in use: {why}");
            }
        }
        // Expires the cached list of other clusters' directories.
        *self.other_clusters.lock() = None;
        let key = format!("{cluster}/{PROBE}{me}");
        let trial = async {
            self.backend.put(key.clone(), CheckedSource::from_bytes(&[0; PROBE_BYTES])).await?;
            self.backend.delete(vec![key]).await
        };
        if let Err(error) = with_timeout(TIMEOUT, trial).await {
            self.record_fault(&error);
        } else if self.fault.send_replace(None).is_some() {
            tracing::info!("the store works again");
        }
    }
}

/// The name prefix of a probe object.
pub(super) const PROBE: &str = "probe-";

/// The length of a probe. A tiny object could succeed on a full file system, which may keep a few bytes in the inode.
const PROBE_BYTES: usize = 8 << 10;

/// Pause between two probes of a store that works.
const PROBE_PAUSE: Duration = Duration::from_mins(1);

/// Pause between a failure and the next probe.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
