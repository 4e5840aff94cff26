//! Restoration: the state in a backup becomes a new cluster, after the disks of all voters were lost.
//!
//! It works like a recovery from one surviving node (see [`super::recovery`]), except that a backup has only a state,
//! and no log entries to apply.

use crate::consensus::{EPOCH_MAX, INDEX_MAX};
use crate::durable::{Durable, SnapMeta};
use tenure_state::State;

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

    /// Returns the data with which the only voter of the new cluster starts. `unix_ms` is the current wall clock.
    #[must_use]
    pub fn succeeded_by(&self, new: RecoveredIdentity, unix_ms: u64) -> Durable {
        first_data(new, self.state.clone(), self.meta.last, Numbering::new(self.unix_ms, unix_ms))
    }
}
