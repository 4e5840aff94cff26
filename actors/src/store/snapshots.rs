//! The snapshots in the redb file.
//!
//! A snapshot is too large for one commit, so it is written chunk by chunk, and a crash in between must leave the
//! previous snapshot intact. Each snapshot therefore gets a new number, its *generation*. The table `chunks` has one
//! row per chunk, whose key is the generation and the chunk's index (`place` in the code). The row `snapshot` in the
//! table `meta` names the current generation, and changes only when a new snapshot is complete.
//!
//! The store passes its changes to `change_snapshots`, and `Snapshots::apply` handles them:
//!
//! * `Save` adds a chunk to the `draft`, a snapshot of this node's own state. Its last chunk makes the draft current.
//! * `Stage` adds a chunk to the `staged` snapshot, which another node is sending. It becomes current only when a batch
//!   installs it.
//! * `Forget` says that no other node reads the `former` snapshot any more, the one before the current snapshot.
//!
//! All other generations are garbage, which `sweep_snapshots` removes a few chunks at a time. After a restart,
//! everything but the current snapshot is garbage. Throughout, `last` is the last log entry that a snapshot includes.
//!
//! # Invariants
//!
//! * The row `snapshot` names only a generation that has all its chunks. It is written in the transaction that
//!   completes or installs the snapshot.
//! * Within one process, a generation is used for only one snapshot.
//! * A commit removes only a limited part of the old chunks, however large a snapshot was.

use std::collections::BTreeSet;

use bytes::Bytes;
use redb::{ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};
use tenure_protocol::LogId;
use tenure_protocol::durable::{SnapMeta, Snapshot};

use super::record::{self, RowTable};
use super::tables::{TableReader, TableWriter};
use super::{StoreChange, StoreError};

/// The snapshots in the file.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The current snapshot.
    pub(super) current: Option<SnapshotRow>,
    /// The snapshot before it, while other nodes may read it.
    pub(super) former: Option<SnapshotRow>,
    /// The node's own snapshot that is being written.
    draft: Option<Partial>,
    /// The snapshot that is being received, with its last entry.
    staged: Option<(LogId, Partial)>,
    /// Generations whose chunks can be removed.
    garbage: BTreeSet<u64>,
    /// The next unused generation.
    next: u64,
}

/// The content of the row `snapshot`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotRow {
    /// The description of the snapshot.
    pub(super) meta: SnapMeta,
    /// The generation of its chunks.
    generation: u64,
    /// The number of its chunks.
    pub(super) count: u32,
}

/// A snapshot that is not complete.
#[derive(Clone, Copy, Debug)]
struct Partial {
    generation: u64,
    count: u32,
}

impl Snapshots {
    /// Reads the list of snapshots when the file is opened.
    pub(super) fn open(rows: &TableReader<'_>) -> Result<Self, StoreError> {
        let current: Option<SnapshotRow> = rows.row(SNAPSHOT)?;
        let chunks = rows.chunks()?;
        let mut garbage = BTreeSet::new();
        let mut next = 0;
        // Jumps from generation to generation, without reading all their chunks.
        while let Some(row) = chunks.range((next, 0)..).map_err(|error| rows.engine(error))?.next() {
            let (generation, _) = row.map_err(|error| rows.engine(error))?.0.value();
            garbage.insert(generation);
            next = generation.checked_add(1).ok_or_else(|| rows.corrupt("a snapshot has an invalid generation"))?;
        }
        if let Some(current) = &current {
            garbage.remove(&current.generation);
        }
        Ok(Self { current, garbage, next, ..Self::default() })
    }

    /// Returns true if no chunks are left to remove.
    pub(super) fn is_swept(&self) -> bool {
        self.garbage.is_empty()
    }

    /// Makes a complete snapshot the current one.
    fn make_current(&mut self, meta: SnapMeta, image: Partial) {
        self.discard_former();
        self.former = self.current.replace(SnapshotRow { meta, generation: image.generation, count: image.count });
    }

    /// Allows the snapshot before the current one to be removed.
    fn discard_former(&mut self) {
        self.garbage.extend(self.former.take().map(|former| former.generation));
    }

    /// Applies the changes in order. `put` writes a chunk.
    fn apply(
        &mut self,
        changes: &[StoreChange],
        mut put: impl FnMut(ChunkKey, &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        for change in changes {
            match change {
                StoreChange::Batch(batch) => {
                    if let Some(meta) = &batch.install {
                        self.install(meta);
                    }
                }
                StoreChange::Save { place, chunk, whole } => {
                    if *place == 0 {
                        self.garbage.extend(self.draft.take().map(|draft| draft.generation));
                        self.draft = Some(self.begin_generation());
                    }
                    let draft = self.draft.as_mut().expect("an image begins with its first chunk");
                    put(draft.next_key(*place), chunk)?;
                    // `whole` is set in the last chunk. A newer snapshot may have been installed meanwhile, and the
                    // draft is then garbage.
                    if let Some(meta) = whole {
                        let draft = self.draft.take().expect("it was there a line ago");
                        if meta.is_newer_than(self.current.as_ref().map(|current| &current.meta)) {
                            self.make_current(meta.clone(), draft);
                        } else {
                            self.garbage.insert(draft.generation);
                        }
                    }
                }
                StoreChange::Forget { last } => {
                    if self.former.as_ref().is_some_and(|former| former.meta.last == *last) {
                        self.discard_former();
                    }
                }
                StoreChange::Version(_) => {}
                StoreChange::Stage { last, place, chunk } => {
                    if *place == 0 {
                        self.garbage.extend(self.staged.take().map(|(_, staged)| staged.generation));
                        self.staged = Some((*last, self.begin_generation()));
                    }
                    let (staged_last, staged) = self.staged.as_mut().expect("an image begins with its first chunk");
                    assert_eq!(staged_last, last, "one image is staged at a time");
                    put(staged.next_key(*place), chunk)?;
                }
            }
        }
        Ok(())
    }

    /// Makes the received snapshot the current one. The node's own snapshots are older, and the log entries that would
    /// follow them are gone.
    fn install(&mut self, meta: &SnapMeta) {
        let staged = self.staged.take().filter(|(last, _)| *last == meta.last);
        let (_, staged) = staged.expect("an image is staged before it is installed");
        self.garbage.extend(self.draft.take().map(|draft| draft.generation));
        self.make_current(meta.clone(), staged);
        self.discard_former();
    }

    fn begin_generation(&mut self) -> Partial {
        let generation = self.next;
        self.next += 1;
        Partial { generation, count: 0 }
    }
}

impl Partial {
    /// Counts the next chunk, which must have the index `place`, and returns its key.
    fn next_key(&mut self, place: u32) -> ChunkKey {
        assert_eq!(place, self.count, "an image has no gaps");
        self.count += 1;
        (self.generation, place)
    }
}

impl TableReader<'_> {
    /// Reads a whole snapshot.
    pub(super) fn snapshot(&self, snapshot: SnapshotRow) -> Result<Snapshot, StoreError> {
        let chunks = (0..snapshot.count).map(|place| self.chunk(&snapshot, place)).collect::<Result<_, _>>()?;
        Ok(Snapshot { meta: snapshot.meta, chunks })
    }

    /// Reads one chunk of a snapshot. A missing chunk is an error.
    pub(super) fn chunk(&self, snapshot: &SnapshotRow, place: u32) -> Result<Bytes, StoreError> {
        let key = (snapshot.generation, place);
        let corrupt_chunk =
            |what: String| self.corrupt(format!("chunk {place} of the snapshot at {}: {what}", snapshot.meta.last));
        let chunks = self.chunks()?;
        let row = chunks.get(key).map_err(|error| self.engine(error))?;
        let row = row.ok_or_else(|| corrupt_chunk(String::from("missing")))?;
        // `record::body` verifies the row's checksum, and returns the bytes after it.
        record::body::<ChunkKey>(&key, row.value()).map(Bytes::copy_from_slice).map_err(corrupt_chunk)
    }

    /// Returns the number of chunks and log entries that are stored but not needed.
    #[cfg(test)]
    pub(super) fn garbage(&self, extent: super::tables::Extent, snapshots: &Snapshots) -> Result<usize, redb::Error> {
        let chunks = self.chunks().expect("there is such a table");
        let needed = |key: ChunkKey| {
            snapshots.current.iter().chain(&snapshots.former).any(|snapshot| snapshot.generation == key.0)
        };
        let chunks =
            chunks.range((0, 0)..)?.filter(|row| row.as_ref().is_ok_and(|(key, _)| !needed(key.value()))).count();
        let entries = self.txn.open_table(super::tables::LOG)?.range(..=extent.base.index.0)?.count();
        Ok(chunks + entries)
    }

    fn chunks(&self) -> Result<redb::ReadOnlyTable<ChunkKey, &'static [u8]>, StoreError> {
        self.txn.open_table(CHUNKS).map_err(|error| self.engine(error))
    }
}

impl TableWriter<'_> {
    /// Creates the table `chunks` and the row `snapshot` in a new file.
    pub(super) fn found_snapshots(&self) -> Result<(), StoreError> {
        self.chunks()?;
        self.put(SNAPSHOT, &None::<SnapshotRow>)
    }

    /// Applies the changes that concern snapshots.
    pub(super) fn change_snapshots(
        &self,
        changes: &[StoreChange],
        snapshots: &mut Snapshots,
    ) -> Result<(), StoreError> {
        // Only a batch that installs no snapshot is certainly irrelevant here.
        let concerns_snapshots =
            |change: &StoreChange| !matches!(change, StoreChange::Batch(batch) if batch.install.is_none());
        if !changes.iter().any(concerns_snapshots) {
            return Ok(());
        }
        let mut chunks = self.chunks()?;
        let before = snapshots.current.clone();
        snapshots
            .apply(changes, |key, chunk| record::put(&mut chunks, key, chunk).map_err(|error| self.engine(error)))?;
        if snapshots.current != before {
            self.put(SNAPSHOT, &snapshots.current)?;
        }
        Ok(())
    }

    /// Removes a part of the chunks that are not needed any more.
    pub(super) fn sweep_snapshots(&self, snapshots: &mut Snapshots) -> Result<(), StoreError> {
        // `sweep` returns true once no chunk of the generation is left.
        if let Some(generation) = snapshots.garbage.first().copied()
            && self.sweep(&mut self.chunks()?, (generation, 0)..=(generation, u32::MAX), SWEEP_CHUNKS)?
        {
            snapshots.garbage.remove(&generation);
        }
        Ok(())
    }

    fn chunks(&self) -> Result<RowTable<'_, ChunkKey>, StoreError> {
        self.txn.open_table(CHUNKS).map_err(|error| self.engine(error))
    }
}

/// The generation of a snapshot and the index of a chunk in it.
type ChunkKey = (u64, u32);

const CHUNKS: TableDefinition<'_, ChunkKey, &'static [u8]> = TableDefinition::new("chunks");

/// The row for the current snapshot, if there is one: its generation and its description.
pub(super) const SNAPSHOT: &str = "snapshot";

/// The maximum number of chunks that one commit removes. A commit usually adds at most one chunk of the node's own
/// snapshot, so garbage is removed faster than it arises.
const SWEEP_CHUNKS: usize = 3;
