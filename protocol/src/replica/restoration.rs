//! Restoration: the state in a backup becomes a new cluster, after the disks of all voters were lost.
//!
//! This is a recovery (see [`super::recovery`]) without a log.

use crate::consensus::{EPOCH_MAX, INDEX_MAX};
use crate::durable::{Durable, SnapMeta};
use crate::state::State;

use super::RecoveredIdentity;
use super::numbering::Numbering;
use super::recovery::first_data;

/// The state in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedState {
    meta: SnapMeta,
    /// The wall clock when the backup was made, in milliseconds since 1970.
    unix_ms: u64,
    state: State,
}

impl SavedState {
    /// Returns the state with its position in the log of the old cluster. `unix_ms` is the wall clock when the backup
    /// was made. Returns `None` if no cluster can have reached this position.
    #[must_use]
    pub fn new(meta: SnapMeta, unix_ms: u64, state: State) -> Option<Self> {
        let is_sound = meta.last.epoch <= EPOCH_MAX && meta.last.index.0 <= INDEX_MAX;
        is_sound.then_some(Self { meta, unix_ms, state })
    }

    /// Returns the state.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the data of the only voter of a new cluster. `unix_ms` is the wall clock.
    #[must_use]
    pub fn succeeded_by(&self, new: RecoveredIdentity, unix_ms: u64) -> Durable {
        first_data(new, self.state.clone(), self.meta.last, Numbering::new(self.unix_ms, unix_ms))
    }
}
