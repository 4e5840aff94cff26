//! Updates of the tree of keys, for the ZooKeeper gateway, a server in the same process that answers reads from its own
//! copy.
//!
//! The *tree* is the ZooKeeper-style view of the keys. After each step of the replica, its driver takes a [`TreeNews`]
//! and passes it to the gateway. The news has both a new copy of the tree and the changes that led to it. So the
//! gateway can notify a client of a change before any read shows that change.
//!
//! # Invariants
//!
//! * The changes are complete and in order, unless the news says that some are missing.
//! * The news of a step must reach the gateway before the messages of that step leave the node. On the leader, the
//!   gateway answers reads from its copy for as long as the leader's lease lasts. Otherwise it could serve an older
//!   copy after a write was acknowledged (K6 in `docs/internals/rules.md`).

use crate::replica::Replica;
use crate::types::{Nanos, Revision};
use tenure_state::{ClusterChange, Tree, TreeChange};

/// The updates of the tree since the caller last took them.
#[derive(Clone, Debug, Default)]
pub struct TreeNews {
    /// The tree after the changes, if there are changes or its revision is new.
    pub tree: Option<Tree>,
    /// The changes, oldest first.
    pub changes: Vec<TreeChange>,
    /// True if changes are missing: the node has installed a snapshot, or the gateway was too slow.
    pub has_gap: bool,
    /// The time until which no newer tree can exist without further news. It is the end of the leader's lease, and zero
    /// on other nodes.
    pub current_until: Nanos,
}

/// The changes that the replica has not handed over yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replica) struct PendingTreeChanges {
    changes: Vec<TreeChange>,
    has_gap: bool,
    /// The revision of the last tree that was handed over.
    revision: Option<Revision>,
    /// True if this replica asks the leader to report each commit immediately, and not with its next message.
    pub(in crate::replica) is_eager: bool,
}

impl Replica {
    /// Begins to collect the changes of the tree. The caller must take them after every step. With `is_eager`, the
    /// leader is asked to report each commit immediately.
    pub fn follow_tree(&mut self, is_eager: bool) {
        self.tree_changes.get_or_insert_default().is_eager = is_eager;
    }

    /// Returns the news of the tree, if it is followed.
    pub fn take_tree_news(&mut self, now: Nanos) -> Option<TreeNews> {
        let revision = self.state.revision();
        let tree_changes = self.tree_changes.as_mut()?;
        let tree_changes = std::mem::replace(
            tree_changes,
            PendingTreeChanges {
                revision: Some(revision),
                is_eager: tree_changes.is_eager,
                ..PendingTreeChanges::default()
            },
        );
        // The lease vouches for this copy only if the copy has all committed entries.
        let has_applied_all = self.consensus.applied() >= self.consensus.commit() && !self.is_broken;
        Some(TreeNews {
            tree: (tree_changes.revision != Some(revision) || !tree_changes.changes.is_empty())
                .then(|| self.state.tree()),
            changes: tree_changes.changes,
            has_gap: tree_changes.has_gap,
            current_until: self.consensus.lease_until(now).filter(|_| has_applied_all).unwrap_or_default(),
        })
    }

    /// Moves the changes of the tree out of an entry's changes, and keeps them for the gateway.
    pub(in crate::replica) fn note_tree_changes(&mut self, changes: &mut Vec<ClusterChange>) {
        for change in changes.extract_if(.., |change| matches!(change, ClusterChange::Tree(_))) {
            if let (ClusterChange::Tree(change), Some(tree_changes)) = (change, &mut self.tree_changes) {
                tree_changes.changes.push(change);
            }
        }
    }

    /// Records that the state was replaced by a snapshot.
    pub(in crate::replica) fn note_tree_gap(&mut self) {
        if let Some(tree_changes) = &mut self.tree_changes {
            tree_changes.has_gap = true;
        }
    }
}

impl TreeNews {
    /// Appends a later update to this one. If too many changes wait, they are dropped and leave a gap.
    pub fn append(&mut self, mut later: Self) {
        self.changes.append(&mut later.changes);
        self.has_gap |= later.has_gap || self.changes.len() > CHANGES_MAX;
        if self.has_gap {
            self.changes = Vec::new();
        }
        self.tree = later.tree.or(self.tree.take());
        self.current_until = later.current_until;
    }
}

/// The number of changes that may wait for the gateway.
const CHANGES_MAX: usize = 256 * 1024;
