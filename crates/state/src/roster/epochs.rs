//! The latest epochs of the committed log, each with its first entry.
//!
//! Nodes compare these to notice that they hold different histories of one cluster, for example after disks were
//! restored or cloned. The state keeps them because a snapshot replaces the entries themselves.
//!
//! # Invariants
//!
//! * The list has no gaps: an epoch lasts until the next one in the list begins.
//! * The list is empty below version 12, and has at most [`EPOCHS_MAX`] epochs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::State;
use crate::digest::{Sum, Tag, fingerprint};
use crate::image::Item;
use crate::types::LogId;
use crate::version::Version;

/// The beginning of an epoch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EpochStart {
    /// The first entry. For the epoch in which the cluster reached version 12, it is the entry that raised the version.
    pub first: LogId,
    /// The random number of the epoch's leader, if the first entry has one.
    pub nonce: Option<u64>,
}

/// The latest epochs, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    starts: Arc<Vec<EpochStart>>,
    digest: Sum,
}

impl State {
    /// Returns the latest epochs of the applied log, oldest first.
    #[must_use]
    pub fn epochs(&self) -> &[EpochStart] {
        &self.epochs.starts
    }

    /// Records that an entry has been applied. `nonce` is its random number, if it is the first entry of its epoch.
    #[inline]
    pub fn note_entry(&mut self, id: LogId, nonce: Option<u64>) {
        if self.version >= Version::V12 && self.epochs.precede(id) {
            self.epochs.push(EpochStart { first: id, nonce });
        }
    }
}

impl Epochs {
    pub(crate) fn digest(&self) -> u64 {
        self.digest.value()
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = Item> + use<> {
        Vec::clone(&self.starts).into_iter().map(Item::Epoch)
    }

    /// Adds an epoch of a snapshot image. Returns false if it is out of order, or one too many.
    pub(crate) fn restore(&mut self, start: EpochStart) -> bool {
        let is_valid = self.precede(start.first) && self.starts.len() < EPOCHS_MAX;
        self.push(start);
        is_valid
    }

    /// Returns true if an epoch that begins with this entry follows all known ones.
    #[inline]
    fn precede(&self, id: LogId) -> bool {
        self.starts.last().is_none_or(|last| last.first.epoch < id.epoch && last.first.index < id.index)
    }

    fn push(&mut self, start: EpochStart) {
        let starts = Arc::make_mut(&mut self.starts);
        if starts.len() == EPOCHS_MAX {
            self.digest.remove(fingerprint(Tag::Epoch, &starts.remove(0)));
        }
        self.digest.add(fingerprint(Tag::Epoch, &start));
        starts.push(start);
    }
}

/// The number of epochs that are remembered. Two histories that have parted can be told apart for this many elections.
pub const EPOCHS_MAX: usize = 128;
