//! File access for the journal. Data that was read is dropped from the page cache.
//!
//! The journal is the small file to which the store writes each commit (see `journal`). It accesses the file through
//! redb's trait `StorageBackend`, and this is the implementation for a real disk.
//!
//! The kernel keeps a file in memory in blocks that are as large as the reads and writes that loaded them. It writes a
//! block as a whole, even if only one byte has changed. So after a read of the whole file, a commit of 400 bytes could
//! write 1 MiB.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Instant;

use redb::{BackendError, StorageBackend};

/// The open file.
#[derive(Debug)]
pub(super) struct JournalFile(pub(super) File);

impl JournalFile {
    /// Drops the synced data from the page cache. If the kernel ignores this advice, commits are slow but correct.
    pub(super) fn drop_cache(&self) {
        tenure_platform::system().drop_cache(&self.0);
    }
}

impl StorageBackend for JournalFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read_exact_at(out, offset)?;
        self.drop_cache();
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let begun = Instant::now();
        // This does nothing unless a slow disk is being simulated.
        tenure_platform::conditions::delay_log_sync();
        self.0.sync_data()?;
        metrics::histogram!("tenure_store_sync_seconds").record(begun.elapsed());
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_all_at(data, offset)?)
    }
}
