//! The durable storage of a node: its log, votes and snapshots.
//!
//! The trait [`LogStore`] reads everything once at the start and then makes changes durable in order. There are two
//! stores: [`DiskStore`] uses two files in the data directory, and [`MemoryStore`] is for `--ephemeral` nodes and
//! tests. A [`StoreThread`] owns the store and runs it on its own thread. It merges all queued changes into one commit,
//! and usually adds at most one chunk of the node's own snapshot to each.
//!
//! A *batch* is one write that the replica requests, such as new entries or a vote. A snapshot is stored as a series of
//! *chunks*, and `place` is the index of a chunk.
//!
//! # Invariants
//!
//! * A batch is acknowledged only after it is durable. After a crash it exists as a whole or not at all.
//! * The first error is permanent. After it, nothing is written and nothing is acknowledged. A failed fsync is never
//!   repeated, because the kernel may have dropped the pages that it could not write.
//! * A process builds only on data that is on the disk, whatever an earlier one has left in the page cache.
//! * One process at a time uses a directory. The identity in the directory is durable before another node learns of it.

use bytes::Bytes;
use tenure_protocol::LogId;
use tenure_protocol::durable::{Durable, Persist, SnapMeta};
use tenure_protocol::version::Version;

pub mod backup;
mod commit_times;
mod disk;
mod error;
mod inspect;
mod journal;
mod journal_file;
mod locked_directory;
mod memory;
mod mutants;
mod note;
mod page_cache;
mod privacy;
mod record;
mod recovery;
mod repair;
mod restoration;
mod salvage;
mod snapshots;
pub mod spare;
mod tables;
mod thread;
mod yielding;

pub use commit_times::CommitTimes;
pub use disk::DiskStore;
pub use error::StoreError;
pub use inspect::{StoredLog, inspect};
pub use memory::MemoryStore;
pub use note::NoteFile;
pub(crate) use note::NoteWritingStore;
pub use privacy::create_private_directory;
pub use recovery::{Recovery, RecoveryError, complete_recovery};
pub use repair::{Replaced, has_damaged_log, has_log, open_or_replace};
pub use restoration::{Restoration, RestoreError, restore};
pub use thread::{StoreEvent, StoreHandle, StoreThread};

/// A store for the data that a node needs after a restart.
pub trait LogStore: Send {
    /// Reads everything in the store. Called once, before the first commit.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the data cannot be read or has changed since it was written.
    fn load(&mut self) -> Result<Durable, StoreError>;

    /// Makes all `changes` durable, in order and in one step. After an error none of them may count as durable,
    /// although a restart may find them.
    ///
    /// Returns true if unneeded data is left. Each commit removes a part of it, also a commit without changes.
    ///
    /// # Errors
    ///
    /// [`StoreError`]. The first error is final, and every later call fails too.
    fn commit(&mut self, changes: &[StoreChange]) -> Result<bool, StoreError>;

    /// Reads one chunk of the current snapshot or of the one before it, and returns it with the number of chunks.
    /// Returns `None` if neither snapshot ends with `last`, or if it has no such chunk.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the data cannot be read or has changed since it was written.
    fn read(&mut self, last: LogId, place: u32) -> Result<Option<(u32, Bytes)>, StoreError>;
}

/// A change to make durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreChange {
    /// A batch of the replica.
    Batch(Persist),
    /// The next chunk of the node's own snapshot. Chunk zero begins a new one and drops an unfinished one. An installed
    /// snapshot also drops it, because it is newer.
    Save {
        /// The number of the chunk, counted from zero without gaps.
        place: u32,
        /// The chunk.
        chunk: Bytes,
        /// With the last chunk: the description of the snapshot. From then on it is the current one. The one before it
        /// can still be read by this process, until it is forgotten or replaced by the next.
        whole: Option<SnapMeta>,
    },
    /// Allows the store to remove the snapshot before the current one, if it ends with `last`.
    Forget {
        /// The last entry of that snapshot.
        last: LogId,
    },
    /// The version of the cluster. From then on, builds that do not support it refuse the data.
    Version(Version),
    /// The next chunk of a snapshot from another node. It has no effect until a batch installs the snapshot. Chunk zero
    /// drops an unfinished one.
    Stage {
        /// The last entry of the snapshot.
        last: LogId,
        /// The number of the chunk, counted from zero without gaps.
        place: u32,
        /// The chunk.
        chunk: Bytes,
    },
}

impl StoreChange {
    /// Returns the version of the cluster, if it changes.
    fn version(&self) -> Option<Version> {
        match self {
            Self::Version(version) => Some(*version),
            Self::Batch(_) | Self::Save { .. } | Self::Forget { .. } | Self::Stage { .. } => None,
        }
    }

    /// Returns the batch, if the change is one.
    fn batch(&self) -> Option<&Persist> {
        match self {
            Self::Batch(batch) => Some(batch),
            Self::Save { .. } | Self::Forget { .. } | Self::Version(_) | Self::Stage { .. } => None,
        }
    }
}

/// Returns the size of the commands in a batch, in bytes.
fn payload_bytes(batch: &Persist) -> usize {
    batch.append.iter().map(|entry| entry.payload.command_bytes()).sum()
}

#[cfg(test)]
mod tests;
