//! Tombstones: the last identities of nodes that have left or were declared down, and are not in the member list.
//!
//! Suppose that node A leaves while node B is frozen. When B resumes, it still gossips that A is alive. The tombstone
//! makes the gossip engine ignore that report. A member that really is alive returns with a greater *identity*: a
//! greater incarnation after a restart, or a greater `bump` if the same process joins again.
//!
//! # Invariants
//!
//! * There are at most [`MAX_TOMBSTONES`]. The oldest one is dropped first.

use std::collections::BTreeMap;

use tenure_protocol::{Incarnation, NodeId};

use crate::identity::Identity;

/// The greatest identity of a node that is known to have ended.
///
/// The derived order compares the fields from first to last, so a leave covers every `bump` of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tombstone {
    pub(crate) incarnation: Incarnation,
    /// True if the process has left, which ends all its identities.
    pub(crate) has_left: bool,
    /// The number of times that the process had been declared down and had joined again.
    bump: u32,
}

impl Tombstone {
    pub(crate) fn down(identity: &Identity) -> Self {
        Self { incarnation: identity.incarnation, has_left: false, bump: identity.bump }
    }

    pub(crate) fn left(incarnation: Incarnation) -> Self {
        Self { incarnation, has_left: true, bump: 0 }
    }
}

/// The tombstones, each with its position in the order of their creation.
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    by_node: BTreeMap<NodeId, (Tombstone, u64)>,
    by_age: BTreeMap<u64, NodeId>,
    next: u64,
}

impl Tombstones {
    /// Adds a tombstone, unless the node has a greater one.
    pub(crate) fn insert(&mut self, node: NodeId, tombstone: Tombstone) {
        if self.get(node) >= Some(tombstone) {
            return;
        }
        self.remove(node);
        self.by_node.insert(node, (tombstone, self.next));
        self.by_age.insert(self.next, node);
        self.next += 1;
        if self.by_age.len() > MAX_TOMBSTONES
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.by_node.remove(&oldest);
        }
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        if let Some((_, position)) = self.by_node.remove(&node) {
            self.by_age.remove(&position);
        }
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<Tombstone> {
        self.by_node.get(&node).map(|(tombstone, _)| *tombstone)
    }

    /// Returns the tombstone that shows that this identity has ended.
    pub(crate) fn covering(&self, identity: &Identity) -> Option<Tombstone> {
        self.get(identity.node).filter(|tombstone| *tombstone >= Tombstone::down(identity))
    }
}

/// Maximum number of tombstones. They cover more than a day with ten thousand departures.
const MAX_TOMBSTONES: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_tombstone_is_dropped_first() {
        let mut tombstones = Tombstones::default();
        let first = MAX_TOMBSTONES as u64;
        for node in (0..=first).rev() {
            tombstones.insert(NodeId(node), Tombstone::left(Incarnation(1)));
        }
        assert_eq!(tombstones.get(NodeId(first)), None);
        assert_eq!((tombstones.by_node.len(), tombstones.by_age.len()), (MAX_TOMBSTONES, MAX_TOMBSTONES));
    }
}
