//! The creation and removal of a command's [`ReportFiles`] on threads that may block, because the disk may hang.
//!
//! These are the files through which the command reports its effects, its progress and its waits. Usually the thread
//! that starts the command creates them just before the start, and the handler only checks later that this has ended.
//!
//! # Invariants
//!
//! * If the handler has given up on the files, their creation fails even if the disk recovers. So the command of an
//!   attempt that was declined for that reason never starts.
//! * Each attempt gets a new directory. An earlier command may have left a daemon that works in its directory, or a
//!   container that has mounted it. The node cannot detect these, and they would follow the directory to a new name.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::time::timeout;

use super::handler::ReportFiles;
use super::runner::{not_started, try_spawn_blocking};
use crate::handler::task_error::TaskError;

/// The files of one attempt on a node. They are removed when this is dropped.
pub(super) struct ExecAttemptFiles {
    /// The data directory of the node.
    data: Option<PathBuf>,
    /// The time at which the creation began.
    began: OnceLock<Instant>,
    /// The files once they exist, or `None` if the handler has given up on them before that.
    files: OnceLock<Option<ReportFiles>>,
}

impl ExecAttemptFiles {
    /// Describes files in this data directory, which do not exist yet.
    pub(super) fn new(data: Option<PathBuf>) -> Arc<Self> {
        Arc::new(Self { data, began: OnceLock::new(), files: OnceLock::new() })
    }

    /// Returns the files, if they have been created.
    pub(super) fn get(&self) -> Option<&ReportFiles> {
        self.files.get()?.as_ref()
    }

    /// Returns the files, and creates them on this thread if necessary. Declines the attempt if that fails.
    pub(super) fn get_or_create(&self) -> Result<&ReportFiles, TaskError> {
        if self.files.get().is_none() {
            self.began.get_or_init(Instant::now);
            let created = ReportFiles::create(self.data.as_deref());
            let files = created.map_err(|error| not_started("cannot create the command's files", &error))?;
            // If the handler has given up meanwhile, this removes the files again.
            let _ = self.files.set(Some(files));
        }
        self.get().ok_or_else(disk_hangs)
    }

    /// Creates the files on another thread. Declines the attempt if that fails, or takes longer than
    /// [`CREATION_TIMEOUT`].
    pub(super) async fn create(self: Arc<Self>) -> Result<(), TaskError> {
        let creation = try_spawn_blocking(move || self.get_or_create().map(|_| ()))?;
        timeout(CREATION_TIMEOUT, creation).await.map_err(|_| disk_hangs())??
    }

    /// Gives up on the files and declines the attempt, if their creation has lasted for [`CREATION_TIMEOUT`] at `now`.
    pub(super) fn give_up_if_overdue(&self, now: Instant) -> Result<(), TaskError> {
        let is_overdue = self.began.get().is_some_and(|began| now >= *began + CREATION_TIMEOUT);
        if is_overdue && self.files.get_or_init(|| None).is_none() { Err(disk_hangs()) } else { Ok(()) }
    }

    /// Removes the files, and waits for that for at most [`REMOVAL_TIMEOUT`]. If an abandoned start still refers to
    /// them, they are removed after it has ended.
    pub(super) async fn remove(self: Arc<Self>) {
        let Some(files) = Arc::into_inner(self).and_then(|mut last| last.files.take().flatten()) else { return };
        // After a timeout, the removal continues in the background.
        if let Ok(removal) = try_spawn_blocking(move || drop(files)) {
            let _ = timeout(REMOVAL_TIMEOUT, removal).await;
        }
    }
}

impl Drop for ExecAttemptFiles {
    fn drop(&mut self) {
        if let (Some(files), Ok(_)) = (self.files.take().flatten(), Handle::try_current()) {
            let _ = try_spawn_blocking(move || drop(files));
        }
    }
}

fn disk_hangs() -> TaskError {
    let why = format!("the node's disk hangs: the command's files were not created in {CREATION_TIMEOUT:?}");
    TaskError::retry(why).declining(true)
}

/// The time limit for creating the files. That needs no fsync, so a disk that is only slow stays far below it.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time by which the removal delays the end of an attempt.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_were_given_up_start_no_command() {
        let (files, began) = (ExecAttemptFiles::new(None), Instant::now());
        assert!(files.give_up_if_overdue(began + 2 * CREATION_TIMEOUT).is_ok(), "the creation has not begun");
        files.began.set(began).unwrap();
        assert!(files.give_up_if_overdue(began + CREATION_TIMEOUT / 2).is_ok());
        assert_eq!(files.give_up_if_overdue(began + CREATION_TIMEOUT).unwrap_err().decline(), Some(true));
        assert_eq!(files.get_or_create().err().and_then(|error| error.decline()), Some(true));
    }

    #[test]
    fn files_that_exist_are_never_given_up() {
        let files = ExecAttemptFiles::new(None);
        assert!(files.get_or_create().is_ok());
        assert!(files.give_up_if_overdue(Instant::now() + CREATION_TIMEOUT).is_ok());
        assert!(files.get().is_some());
    }
}
