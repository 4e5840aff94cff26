//! Snapshots: images of the state that a replica saves, sends and installs, and frozen states for backups.

pub(super) mod erasure_cut;
pub(super) mod frozen_states;
pub(super) mod images;
pub(super) mod local_snapshots;
pub(super) mod snapshot_sender;
