//! The loss of many nodes at the same time, such as a rack or a zone. A few unreachable nodes are normal in a large
//! cluster.

use std::collections::BTreeMap;

use tenure_protocol::NodeId;

use crate::cluster::node_access::Presence;

/// A share of unreachable members that is a problem.
pub(crate) struct MassLoss {
    pub(crate) down: usize,
    pub(crate) all: usize,
}

impl MassLoss {
    /// Counts the members of this cluster that have not left.
    pub(crate) fn among(
        members: impl Iterator<Item = (NodeId, Presence)> + Clone,
        foreigners: &BTreeMap<NodeId, String>,
    ) -> Option<Self> {
        let ours = members.filter(|(node, presence)| *presence != Presence::Left && !foreigners.contains_key(node));
        Self::new(ours.clone().filter(|(_, presence)| *presence == Presence::Unreachable).count(), ours.count())
    }

    /// Returns `None` if only a few are down.
    pub(crate) fn new(down: usize, all: usize) -> Option<Self> {
        (down >= DOWN_MIN && down * 100 >= all * DOWN_PERCENT).then_some(Self { down, all })
    }
}

/// The smallest number of unreachable nodes that is a problem.
const DOWN_MIN: usize = 10;

/// The smallest share of unreachable nodes that is a problem.
const DOWN_PERCENT: usize = 10;
