//! Checkpoints and progress in a cluster of version 3, which has them in keys and cannot check their fences.

use std::time::Duration;

use api::types::TaskProgress;
use bytes::Bytes;
use protocol::state::Progress;
use protocol::state::compat::{PROGRESS, checkpoint_key, progress_key, task_of_progress};
use protocol::{Attempt, Revision, TaskId};
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::error::Error;

/// The progress of an attempt, as its key stores it.
#[derive(Serialize, Deserialize)]
struct StoredProgress {
    attempt: u32,
    progress: TaskProgress,
}

pub(crate) async fn store_checkpoint(client: &Client, task: TaskId, state: Bytes) -> Result<(), Error> {
    client.kv().put(checkpoint_key(task), state).ttl(CHECKPOINT_KEPT).await.map(drop)
}

/// Stores a progress. Returns the revision of the write, if it has succeeded.
pub(crate) async fn store_progress(client: &Client, attempt: Attempt, progress: TaskProgress) -> Option<Revision> {
    let stored = serde_json::to_vec(&StoredProgress { attempt: attempt.number, progress }).ok()?;
    client.kv().put(progress_key(attempt.task), stored).ttl(PROGRESS_KEPT).await.ok()
}

/// Removes a progress, unless the next attempt has written its own. If this fails, the key expires.
pub(crate) async fn remove_progress(client: &Client, task: TaskId, written: Revision) {
    let _ = client.kv().delete(progress_key(task)).if_at(written).await;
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

/// The time for which a checkpoint is stored after its last change.
const CHECKPOINT_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// The time for which a progress is stored, if its attempt neither renews nor removes it.
pub(crate) const PROGRESS_KEPT: Duration = Duration::from_secs(600);

/// Maximum number of attempts whose progress is read.
const PROGRESS_MAX: u32 = 1_000;
