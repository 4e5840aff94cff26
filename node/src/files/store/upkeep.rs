//! The background work for a store: each node probes it, and the master deletes needless objects.
//!
//! # Invariants
//!
//! * An object is deleted only after a linearizable read has not found its task. The task was recorded before the object
//!   was listed, so a node that is behind or cut off deletes nothing.

use std::sync::Arc;
use std::time::Duration;

use actors::KnownMaster;
use actors::links::cluster::FileKind;
use futures_util::TryStreamExt as _;
use protocol::state::UploadKey;
use protocol::{ClusterId, NodeId};
use sdk::client::Client;
use sdk::error::Error;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::source::Source;
use super::{Store, StoreFault, TIMEOUT, file_of, within};
use crate::files::records;

impl Store {
    /// Does this work for as long as the node runs.
    pub(crate) async fn run(self, client: Client, me: NodeId, mut mastership: watch::Receiver<KnownMaster>) {
        let joined = mastership.wait_for(|now| now.cluster != ClusterId::NONE).await.map(|now| now.cluster);
        let Ok(cluster) = joined else { return };
        let sweeps = async {
            while mastership.wait_for(|now| now.is_master(me)).await.is_ok() {
                // After an error, the next pass tries again.
                let _ = self.sweep_paced(cluster, &client, PAUSE_PER_KEPT).await;
                sleep(SWEEP_PAUSE).await;
            }
        };
        tokio::join!(sweeps, self.probe_regularly(cluster, me));
    }

    /// Deletes the objects of all tasks without a record, without a pause.
    pub(crate) async fn sweep(&self, cluster: ClusterId, client: &Client) -> Result<(), String> {
        self.sweep_paced(cluster, client, Duration::ZERO).await
    }

    async fn sweep_paced(&self, cluster: ClusterId, client: &Client, pause_per_kept: Duration) -> Result<(), String> {
        let failed = |error: std::io::Error| {
            self.fail(&error);
            format!("the store cannot be used: {error}")
        };
        let mut pages = self.backend.list(cluster.to_string());
        while let Some(names) = within(TIMEOUT, pages.try_next()).await.map_err(failed)? {
            let needless = needless(&names, client).await.map_err(|error| error.to_string())?;
            let keys: Vec<String> = needless.iter().map(|name| format!("{cluster}/{name}")).collect();
            within(DELETE_TIMEOUT, self.backend.delete(keys)).await.map_err(failed)?;
            sleep(pause_per_kept * (names.len() - needless.len()) as u32).await;
        }
        Ok(())
    }

    async fn probe_regularly(&self, cluster: ClusterId, me: NodeId) {
        let mut fault = self.fault.subscribe();
        loop {
            self.probe(cluster, me).await;
            self.downloads.close_abandoned();
            let _ = timeout(PROBE_PAUSE - RETRY_PAUSE, fault.wait_for(Option::is_some)).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Writes and deletes an object, and notes the result.
    pub(super) async fn probe(&self, cluster: ClusterId, me: NodeId) {
        if self.fault() == Some(StoreFault::Denied) {
            let backend = Arc::clone(&self.backend);
            if let Ok(Err(why)) = spawn_blocking(move || backend.reload()).await {
                tracing::warn!("the old keys of the store stay in use: {why}");
            }
        }
        *self.siblings.lock() = None;
        let key = format!("{cluster}/{PROBE}{me}");
        let trial = async {
            self.backend.put(key.clone(), Source::of(&[0; PROBE_BYTES])).await?;
            self.backend.delete(vec![key]).await
        };
        if let Err(error) = within(TIMEOUT, trial).await {
            self.fail(&error);
        } else if self.fault.send_replace(None).is_some() {
            tracing::info!("the store works again");
        }
    }
}

/// Returns the names of the objects whose task or upload has no record, and of the probes that nodes have left behind.
async fn needless(names: &[String], client: &Client) -> Result<Vec<String>, Error> {
    let objects = names.iter().filter_map(|name| Some((file_of(name)?, name)));
    let (uploads, outputs): (Vec<_>, Vec<_>) = objects.partition(|(id, _)| id.kind == FileKind::Upload);
    let keys = Vec::from_iter(uploads.iter().map(|(id, _)| UploadKey::Id(id.attempt.task)));
    let tasks = Vec::from_iter(outputs.iter().map(|(id, _)| id.attempt.task));
    let mut is_recorded = Vec::from_iter(records::uploads(client, &keys).await?.iter().map(Option::is_some));
    is_recorded.extend(records::within_keep(client, &tasks).await?.iter().map(Option::is_some));
    let forgotten = uploads.into_iter().chain(outputs).zip(is_recorded).filter(|(_, is_recorded)| !is_recorded);
    let probes = names.iter().filter(|name| name.starts_with(PROBE));
    Ok(forgotten.map(|((_, name), _)| name).chain(probes).cloned().collect())
}

/// The beginning of the name of a probe.
const PROBE: &str = "probe-";

/// The length of a probe. A full file system may still keep a few bytes in an inode.
const PROBE_BYTES: usize = 8 << 10;

/// Pause between two probes of a store that works.
const PROBE_PAUSE: Duration = Duration::from_secs(60);

/// Pause between a failure and the next probe.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Pause between two sweeps. Providers charge for each listing.
const SWEEP_PAUSE: Duration = Duration::from_secs(15);

/// Pause for each object that stays. So a job that is kept costs the master little.
const PAUSE_PER_KEPT: Duration = Duration::from_millis(10);

/// Time limit for deleting the objects of one page.
const DELETE_TIMEOUT: Duration = Duration::from_secs(60);
