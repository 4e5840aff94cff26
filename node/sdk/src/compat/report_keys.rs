//! Reports of attempts in old clusters, which store them in ordinary keys and do not check their fencing tokens. This
//! applies to checkpoints and progress in version 3, and to the output of a cancelled command up to version 7.
//!
//! A *report* is data that an attempt stores while it runs. Suppose that a handler saves a checkpoint. The SDK first
//! asks `report_keys::are_used` whether the cluster is that old, and if so, calls `store_checkpoint`, which writes a
//! key with a TTL. For outputs, the question is `report_keys::hold_outputs`: do these keys hold the outputs?
//!
//! The file covers progress, checkpoints and outputs, in this order. It asks for the cluster version in two ways.
//! `Client::has_reached` is true only if the cluster has certainly reached a version. `Client::speaks` also relies on
//! the builds of the nodes, if they are too old to report the cluster version.

use std::time::Duration;

use api::types::TaskProgress;
use bytes::Bytes;
use protocol::state::compat::{PROGRESS, checkpoint_key, output_key, progress_key, task_of_progress};
use protocol::state::{Progress, Query};
use protocol::version::Version;
use protocol::{Attempt, Fence, Revision, TaskId};
use serde::{Deserialize, Serialize};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::handler::effects::Effects;
use crate::handler::task_cx::TaskCx;

/// The progress of an attempt, as its key stores it.
#[derive(Serialize, Deserialize)]
struct StoredProgress {
    attempt: u32,
    progress: TaskProgress,
}

/// The key with the progress of one attempt.
pub(crate) struct ProgressKey {
    attempt: Attempt,
    /// The revision of the last write that has succeeded.
    written: Option<Revision>,
}

impl ProgressKey {
    pub(crate) fn new(attempt: Attempt) -> Self {
        Self { attempt, written: None }
    }

    /// Tries to store a progress. Returns false if the cluster is not known to use the key.
    pub(crate) async fn store(&mut self, client: &Client, progress: &TaskProgress) -> bool {
        if are_used(client).await != Ok(true) {
            return false;
        }
        let Attempt { task, number } = self.attempt;
        if let Ok(stored) = serde_json::to_vec(&StoredProgress { attempt: number, progress: progress.clone() }) {
            self.written = client.kv().put(progress_key(task), stored).ttl(PROGRESS_KEPT).await.ok().or(self.written);
        }
        true
    }

    /// Removes the progress, unless the next attempt has written its own. If this fails, the key expires.
    pub(crate) async fn remove(self, client: &Client) {
        if let Some(written) = self.written {
            let _ = client.kv().delete(progress_key(self.attempt.task)).if_at(written).await;
        }
    }
}

/// Waits for the change of a progress, or until its key must be written again so that it does not expire.
pub(crate) async fn until_renewal<E>(change: impl Future<Output = Result<(), E>>) -> Result<(), E> {
    tokio::time::timeout(PROGRESS_KEPT / 2, change).await.unwrap_or(Ok(()))
}

/// Returns true if the cluster is older than version 4, so that checkpoints and progress are stored in keys.
pub(crate) async fn are_used(client: &Client) -> Result<bool, Error> {
    Ok(!client.speaks(Version::V4).await?)
}

/// Writes a checkpoint into the key for its task.
pub(crate) async fn store_checkpoint(cx: &TaskCx, state: Bytes) -> Result<(), Error> {
    // An old cluster accepts the write even from an attempt that was replaced, so the attempt checks that itself.
    if cx.is_cancelled() {
        // Zero stands for "no holder", because the attempt does not know the fencing token of its successor.
        return Err(Error::NotHeld { current: Fence(0) });
    }
    cx.client().kv().put(checkpoint_key(cx.task()), state).ttl(CHECKPOINT_KEPT).await.map(drop)
}

/// Returns the query with which this cluster finds the checkpoint of a task.
pub(crate) async fn checkpoint_query(client: &Client, task: TaskId) -> Result<Query, Error> {
    Ok(if client.has_reached(Version::V4).await? { Query::Checkpoint(task) } else { Query::Get(checkpoint_key(task)) })
}

/// Deletes the checkpoint's key together with the attempt's result. The key may have been written before version 4.
pub(crate) fn remove_checkpoint(effects: &Effects, task: TaskId) {
    // If the attempt has reached the limit of its effects, the checkpoint stays until it expires.
    let _ = effects.delete(checkpoint_key(task));
}

/// Returns the progress of at most [`PROGRESS_MAX`] attempts.
pub(crate) async fn all_progress(client: &Client) -> Vec<(Attempt, Progress)> {
    let Ok(page) = client.kv().list(PROGRESS).limit(PROGRESS_MAX).await else { return Vec::new() };
    let known = page.entries.into_iter().filter_map(|(key, found)| {
        let stored: StoredProgress = serde_json::from_slice(&found.value).ok()?;
        let attempt = Attempt { task: task_of_progress(&key)?, number: stored.attempt };
        Some((attempt, Progress::new(stored.progress.fraction, &stored.progress.text)))
    });
    known.collect()
}

/// Returns true if the cluster is older than version 8, so that the outputs of cancelled commands are stored in keys.
pub(crate) async fn hold_outputs(client: &Client) -> Result<bool, Error> {
    Ok(!client.has_reached(Version::V8).await?)
}

pub(crate) async fn store_output(client: &Client, task: TaskId, output: Bytes) -> Result<(), Error> {
    client.kv().put(output_key(task), output).ttl(OUTPUT_KEPT).await.map(drop)
}

/// Returns the output of a cancelled command from its key. The key may still exist after the upgrade to version 8. A
/// client whose token is restricted to a prefix cannot read that key, and gets `None`.
pub(crate) async fn output(client: &Client, task: TaskId) -> Option<Bytes> {
    Some(client.kv().get(output_key(task)).await.ok()??.value)
}

/// The time for which the output of a cancelled command is stored.
const OUTPUT_KEPT: Duration = Duration::from_secs(3600);

/// The time for which a checkpoint is stored after its last change.
const CHECKPOINT_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// The time for which a progress is stored, if its attempt neither renews nor removes it.
const PROGRESS_KEPT: Duration = Duration::from_secs(600);

/// Maximum number of attempts whose progress is read.
const PROGRESS_MAX: u32 = 1_000;
