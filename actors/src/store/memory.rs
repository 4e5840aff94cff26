//! The store in memory. Its data is lost when the process ends.
//!
//! It implements `LogStore`, like the store on disk, by applying each change to a `Durable`: the value with the log,
//! the votes and the snapshots that a node loads at its start. A snapshot is written and read in chunks. `place` is the
//! number of a chunk, and `last` identifies a snapshot by the last log entry that it covers.

use bytes::Bytes;
use tenure_protocol::durable::Durable;
use tenure_protocol::{Incarnation, LogId, NodeId};

use super::{LogStore, StoreChange, StoreError};

/// A store for `--ephemeral` nodes and tests. After a restart, the node has a new identity.
#[derive(Clone, Debug)]
pub struct MemoryStore {
    durable: Durable,
    /// The chunks of the node's own snapshot that is not complete yet.
    draft: Vec<Bytes>,
}

impl MemoryStore {
    /// Creates the store of a node that starts for the first time.
    #[must_use]
    pub fn new(node: NodeId, incarnation: Incarnation) -> Self {
        Self { durable: Durable::fresh(node, incarnation), draft: Vec::new() }
    }
}

impl LogStore for MemoryStore {
    fn load(&mut self) -> Result<Durable, StoreError> {
        Ok(self.durable.clone())
    }

    fn commit(&mut self, changes: &[StoreChange]) -> Result<bool, StoreError> {
        for change in changes {
            match change {
                StoreChange::Batch(batch) => {
                    // A snapshot from another node is newer than the one that this node is writing.
                    if batch.install.is_some() {
                        self.draft.clear();
                    }
                    self.durable.apply(batch);
                }
                // A chunk of the node's own snapshot. `whole` describes the snapshot, and comes with the last chunk.
                StoreChange::Save { place, chunk, whole } => {
                    if *place == 0 {
                        self.draft.clear();
                    }
                    assert_eq!(u32::try_from(self.draft.len()), Ok(*place), "an image has no gaps");
                    self.draft.push(chunk.clone());
                    if let Some(meta) = whole {
                        let chunks = std::mem::take(&mut self.draft);
                        self.durable.keep(meta.clone(), || chunks);
                    }
                }
                // The previous snapshot is not needed any more.
                StoreChange::Forget { last } => self.durable.forget(*last),
                // The version only keeps older builds from opening the data after a restart, which cannot happen here.
                StoreChange::Version(_) => {}
                // A chunk of a snapshot from another node. It has no effect until a batch installs that snapshot.
                StoreChange::Stage { last, place, chunk } => self.durable.stage(*last, *place, chunk.clone()),
            }
        }
        // `false` says that no unneeded data is left for later commits to remove.
        Ok(false)
    }

    fn read(&mut self, last: LogId, place: u32) -> Result<Option<(u32, Bytes)>, StoreError> {
        Ok(self.durable.chunk(last, place))
    }
}
