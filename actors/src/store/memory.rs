//! The store in memory. Its data is lost when the process ends.

use bytes::Bytes;
use protocol::durable::Durable;
use protocol::{Incarnation, LogId, NodeId};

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
                    if batch.install.is_some() {
                        self.draft.clear();
                    }
                    self.durable.apply(batch);
                }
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
                StoreChange::Forget { last } => self.durable.forget(*last),
                StoreChange::Version(_) => {}
                StoreChange::Stage { last, place, chunk } => self.durable.stage(*last, *place, chunk.clone()),
            }
        }
        Ok(false)
    }

    fn read(&mut self, last: LogId, place: u32) -> Result<Option<(u32, Bytes)>, StoreError> {
        Ok(self.durable.chunk(last, place))
    }
}
