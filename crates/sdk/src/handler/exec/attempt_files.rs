//! The creation and removal of a command's [`ReportFiles`] on other threads, because the disk may hang.
//!
//! These are the files through which the command reports its effects, its progress and its waits.

use std::path::PathBuf;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::timeout;

use super::handler::ReportFiles;
use super::runner::{not_started, try_spawn_blocking};
use crate::handler::task_error::TaskError;

/// The files of one attempt on a node. They are removed when this is dropped.
pub(super) struct ExecAttemptFiles(Option<ReportFiles>);

impl ExecAttemptFiles {
    /// Creates the files in this data directory. Declines the attempt if that fails, or takes longer than
    /// [`CREATION_TIMEOUT`].
    pub(super) async fn create(data: Option<PathBuf>) -> Result<Self, TaskError> {
        let creation = try_spawn_blocking(move || ReportFiles::create(data.as_deref()).map(|files| Self(Some(files))))?;
        let Ok(created) = timeout(CREATION_TIMEOUT, creation).await else {
            let why = format!("the node's disk hangs: the command's files were not created in {CREATION_TIMEOUT:?}");
            return Err(TaskError::retry(why).declining(true));
        };
        created?.map_err(|error| not_started("cannot create the command's files", &error))
    }

    pub(super) fn get(&self) -> &ReportFiles {
        self.0.as_ref().expect("only the removal takes the files")
    }

    /// Removes the files, and waits for that for at most [`REMOVAL_TIMEOUT`].
    pub(super) async fn remove(mut self) {
        let files = self.0.take();
        // After a timeout, the removal continues in the background.
        if let Ok(removal) = try_spawn_blocking(move || drop(files)) {
            let _ = timeout(REMOVAL_TIMEOUT, removal).await;
        }
    }
}

impl Drop for ExecAttemptFiles {
    fn drop(&mut self) {
        if let (Some(files), Ok(_)) = (self.0.take(), Handle::try_current()) {
            let _ = try_spawn_blocking(move || drop(files));
        }
    }
}

/// The time limit for creating the files. That needs no fsync, so a disk that is only slow stays far below it.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time by which the removal delays the end of an attempt.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);
