//! How a command tells its worker that it waits for other tasks, so that it lends its slot.
//!
//! Each process that waits holds a shared lock on a file of the attempt. The system frees the lock when the process
//! ends, so a process that is killed leaves no wait behind.

use std::fs::{File, TryLockError};

/// The variable with the path of the file.
pub(super) const VARIABLE: &str = "TENURE_WAITING";

/// A wait of this process for other tasks. It ends when this is dropped.
#[doc(hidden)]
#[must_use]
pub struct Waiting {
    _lock: Option<File>,
}

impl Waiting {
    /// Begins a wait. It has no effect if this process does not belong to a task.
    #[doc(hidden)]
    pub fn begin() -> Self {
        let file = std::env::var_os(VARIABLE).and_then(|path| File::open(path).ok());
        Self { _lock: file.filter(|file| file.lock_shared().is_ok()) }
    }
}

/// Returns true if some process holds a lock on this file.
pub(super) fn is_locked(file: &File) -> bool {
    match file.try_lock() {
        Ok(()) => {
            let _ = file.unlock();
            false
        }
        Err(error) => matches!(error, TryLockError::WouldBlock),
    }
}
