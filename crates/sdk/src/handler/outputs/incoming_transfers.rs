//! The files that other nodes are sending to this node, and the throttling of their writes.
//!
//! Suppose that another node copies a large output to this one. The file arrives in parts, which are appended to a
//! temporary file, the *draft*. After the last part, its length and hash are checked.
//!
//! The replicated log is on the same disk, and each of its commits waits behind all data that the kernel is writing.
//! Incoming files are therefore synced every [`SYNC_EVERY`] bytes, so that little data waits in memory. A pause follows
//! each sync, so that the log has the disk for at least half of the time.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use tenure_protocol::NodeId;
use tenure_protocol::files::{FileId, FileRef};

use super::bounds::disk_space;

/// The unfinished transfers to this node. The mutex around this value admits one writer at a time.
#[derive(Debug)]
pub(super) struct IncomingTransfers {
    transfers: HashMap<(NodeId, FileId), FileTransfer>,
    /// The number of bytes written since the last sync.
    unsynced: u64,
    /// The end of the pause after that sync.
    paused_until: Instant,
}

/// A file of which only the first parts have arrived.
#[derive(Debug)]
struct FileTransfer {
    draft: NamedTempFile,
    bytes: u64,
    hash: Sha256,
    last_write: Instant,
}

impl IncomingTransfers {
    pub(super) fn new() -> Self {
        Self { transfers: HashMap::new(), unsynced: 0, paused_until: Instant::now() }
    }

    /// Sleeps until the pause after the last sync has ended. Fails with `WouldBlock` if the request would then have
    /// waited for more than [`WAIT_MAX`].
    pub(super) fn wait_for_throttle(&self, requested_at: Instant) -> io::Result<()> {
        let pause = self.paused_until.saturating_duration_since(Instant::now());
        if requested_at.elapsed() + pause > WAIT_MAX {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        std::thread::sleep(pause);
        Ok(())
    }

    /// Drops the transfers that have received no part for [`IDLE_MAX`].
    pub(super) fn expire(&mut self) {
        self.transfers.retain(|_, transfer| transfer.last_write.elapsed() < IDLE_MAX);
    }

    /// Drops a transfer, if it exists.
    pub(super) fn abort(&mut self, from: NodeId, id: FileId) {
        self.transfers.remove(&(from, id));
    }

    /// Begins a transfer into an empty file.
    pub(super) fn begin(&mut self, from: NodeId, id: FileId, draft: NamedTempFile) -> io::Result<()> {
        self.expire();
        if self.transfers.len() >= TRANSFERS_MAX {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.transfers
            .insert((from, id), FileTransfer { draft, bytes: 0, hash: Sha256::new(), last_write: Instant::now() });
        Ok(())
    }

    /// Appends a part, unless it is a duplicate. Returns the draft once it is complete. An error ends the transfer.
    pub(super) fn append(
        &mut self,
        from: NodeId,
        file: FileRef,
        offset: u64,
        part: &[u8],
    ) -> io::Result<Option<NamedTempFile>> {
        let transfer = self.transfers.remove(&(from, file.id)).filter(|transfer| offset <= transfer.bytes);
        let mut transfer = transfer.ok_or_else(|| invalid(file.id, "lacks an earlier part"))?;
        if offset == transfer.bytes {
            transfer.draft.write_all(part)?;
            transfer.hash.update(part);
            (transfer.bytes, transfer.last_write) = (offset + part.len() as u64, Instant::now());
            self.throttle(transfer.draft.as_file(), part.len() as u64)?;
        }
        if transfer.bytes < file.bytes {
            self.transfers.insert((from, file.id), transfer);
            return Ok(None);
        }
        if transfer.bytes > file.bytes || <[u8; 32]>::from(transfer.hash.finalize()) != file.sha256 {
            return Err(invalid(file.id, "does not match its length and hash"));
        }
        Ok(Some(transfer.draft))
    }

    /// Starts to write new bytes to the disk, and syncs after every [`SYNC_EVERY`] bytes. One count covers all
    /// transfers, because the sync of one file also waits behind the bytes of the others.
    fn throttle(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        tenure_platform::system().drop_cache(file);
        self.unsynced += disk_space(bytes);
        if self.unsynced >= SYNC_EVERY {
            let begin = Instant::now();
            file.sync_data()?;
            self.unsynced = 0;
            // The pause lasts as long as the sync took, and the ends of two pauses are at least `SYNC_INTERVAL` apart.
            self.paused_until = (begin + begin.elapsed() * 2).max(self.paused_until + SYNC_INTERVAL);
        }
        Ok(())
    }
}

/// Returns the error for a file whose transfer is invalid.
pub(super) fn invalid(id: FileId, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{id} {why}"))
}

/// Maximum number of unfinished transfers.
const TRANSFERS_MAX: usize = 256;

/// The time without a part after which a transfer is dropped.
const IDLE_MAX: Duration = Duration::from_mins(1);

/// The longest time for which a part waits to be written. It is well below the sender's timeout.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Number of bytes between two syncs.
const SYNC_EVERY: u64 = 4 << 20;

/// The minimum interval between two syncs, which limits incoming files to 32 MiB/s.
const SYNC_INTERVAL: Duration = Duration::from_millis(125);
