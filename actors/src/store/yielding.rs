//! File access for the log. If the disk is full, a write evicts [spare files](super::spare) and is retried.

use std::ops::Bound;
use std::path::{Path, PathBuf};

use redb::{BackendError, StorageBackend};

use super::spare::retry_after_eviction;

/// A file of the log, whose writes may evict spare files.
#[derive(Debug)]
pub(super) struct Yielding<F> {
    file: F,
    /// The data directory, in which the spare files are.
    data: PathBuf,
}

impl<F> Yielding<F> {
    /// Wraps the open file that has this path.
    pub(super) fn new(file: F, path: &Path) -> Self {
        Self { file, data: path.parent().unwrap_or(path).to_path_buf() }
    }
}

impl<F: StorageBackend> StorageBackend for Yielding<F> {
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(retry_after_eviction(&self.data, || Ok(self.file.write(offset, data)?))?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(retry_after_eviction(&self.data, || Ok(self.file.set_len(len)?))?)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
