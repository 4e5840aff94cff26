//! The files that `--results` has saved. They must be durable before the cluster may give up its copies.

use std::fs::File;
use std::path::PathBuf;

use futures_util::stream::{self, StreamExt as _};

/// A task with the files of its output.
#[derive(Clone)]
pub(super) struct Saved {
    pub(super) task: String,
    pub(super) files: Vec<PathBuf>,
}

/// Makes the files of tasks durable, and returns the tasks for which that has succeeded.
pub(super) async fn sync_tasks(batch: Vec<Saved>) -> Vec<String> {
    let synced = stream::iter(batch)
        .map(|Saved { task, files }| async move { (files.is_empty() || sync(files).await).then_some(task) });
    synced.buffered(SYNCS_MAX).filter_map(std::future::ready).collect().await
}

/// Makes files or directories durable. Returns false if that fails.
pub(super) async fn sync(paths: Vec<PathBuf>) -> bool {
    let all = move || paths.iter().all(|path| File::open(path).and_then(|file| file.sync_all()).is_ok());
    tokio::task::spawn_blocking(all).await.unwrap_or(false)
}

/// Maximum number of files that are synced at a time. A file system commits them together.
const SYNCS_MAX: usize = 16;
