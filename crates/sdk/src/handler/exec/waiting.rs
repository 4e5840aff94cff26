//! How a command tells its worker that it is waiting for other tasks.
//!
//! Suppose that a script runs as a task, submits a child task and waits for it. If the script occupied the worker's
//! only slot, the child could never start. So the worker lends the slot to other tasks during such a wait.
//!
//! Each process that waits holds a shared lock on a file of the attempt. The system frees the lock when the process
//! ends, so a process that is killed leaves no wait behind. To say which task it waits for, the process also locks a
//! marker file in a neighbouring directory.

use std::fs::{self, File, TryLockError};
use std::path::Path;

use tempfile::NamedTempFile;
use tenure_protocol::TaskId;

use super::handler::open;

/// The environment variable with the path of the file that waiting processes lock.
pub(super) const VARIABLE: &str = "TENURE_WAITING";

/// A wait of this process for other tasks. It ends when this is dropped.
#[doc(hidden)]
#[must_use]
pub struct WaitGuard {
    _lock: Option<File>,
    /// The task that this process waits for, and its locked marker file.
    awaited: Option<(TaskId, NamedTempFile)>,
}

impl WaitGuard {
    /// Begins a wait. It has no effect if this process does not belong to a task.
    #[doc(hidden)]
    pub fn begin() -> Self {
        let file = std::env::var_os(VARIABLE).and_then(|path| File::open(path).ok());
        Self { _lock: file.filter(|file| file.lock_shared().is_ok()), awaited: None }
    }

    /// Names the oldest task for which this process waits.
    #[doc(hidden)]
    pub fn name(&mut self, task: Option<TaskId>) {
        if task != self.awaited.as_ref().map(|(known, _)| *known) {
            self.awaited = task.and_then(|task| Some((task, marker(task)?)));
        }
    }
}

/// Creates and locks a file whose name is the number of a task, a dot and random letters.
fn marker(task: TaskId) -> Option<NamedTempFile> {
    let directory = Path::new(&std::env::var_os(VARIABLE)?).with_file_name(MARKERS);
    // An earlier wait may have created it.
    let _ = fs::create_dir(&directory);
    let file = NamedTempFile::with_prefix_in(format!("{}.", task.0), directory).ok()?;
    file.as_file().lock_shared().is_ok().then_some(file)
}

/// Returns the oldest task for which a process waits. `path` is the value of its [`VARIABLE`].
pub(super) fn awaited(path: &Path) -> Option<TaskId> {
    let markers = fs::read_dir(path.with_file_name(MARKERS)).ok()?.take(MARKERS_MAX).flatten();
    let live = markers.filter(|marker| is_locked(&marker.path()));
    live.filter_map(|marker| marker.file_name().to_str()?.split_once('.')?.0.parse().ok()).min().map(TaskId)
}

/// Returns true if some process holds a lock on this file.
pub(super) fn is_locked(path: &Path) -> bool {
    let Ok(file) = open(path) else { return false };
    match file.try_lock() {
        Ok(()) => {
            let _ = file.unlock();
            false
        }
        Err(error) => matches!(error, TryLockError::WouldBlock),
    }
}

/// The directory with a file for each wait.
const MARKERS: &str = ".waits";

/// Maximum number of files in that directory that one check reads.
const MARKERS_MAX: usize = 1_024;
