//! The configuration of the log, and the description of a snapshot. The state records both.

use serde::{Deserialize, Serialize};

use crate::types::{ClusterTime, LogId, NodeId};

/// A configuration of the log: its voters and learners. Every list is sorted and has no duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConfState {
    /// The voters, or the incoming half of a joint configuration.
    pub voters: Vec<NodeId>,
    /// The outgoing half of a joint configuration; empty outside one.
    pub outgoing: Vec<NodeId>,
    /// The nodes that hold the log without a vote.
    pub learners: Vec<NodeId>,
    /// Outgoing voters that become learners when the joint configuration is left.
    pub learners_next: Vec<NodeId>,
}

/// The description of a snapshot: the last entry that it covers, and the configuration at that entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapMeta {
    /// The last entry that the snapshot covers.
    pub last: LogId,
    /// The cluster time of that entry. Later entries never have an earlier time. This bound is needed when the entry
    /// itself is no longer held.
    pub time: ClusterTime,
    /// The configuration at that entry (C1, S1 in `docs/internals/rules.md`).
    pub conf: ConfState,
}

impl SnapMeta {
    /// Returns true if this snapshot covers more entries than `held`, or if there is no other.
    #[must_use]
    pub fn is_newer_than(&self, held: Option<&Self>) -> bool {
        held.is_none_or(|held| held.last.index < self.last.index)
    }
}
