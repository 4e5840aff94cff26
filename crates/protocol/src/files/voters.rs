//! The other voters, and the order in which they are offered a file.
//!
//! A node that needs a second copy of a file offers it to one voter after another. Some voters come last: a drained
//! voter may be switched off next, a voter that has recently failed to respond may be down, and a voter in the same
//! zone may fail together with this node. They still get a file that no other voter takes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Environment, PeerProcess};
use crate::mutants::{self, Bug};
use crate::{Nanos, NodeId};

/// The result of reading the voters. A fact that could not be read is missing, and its last value stays in use.
#[derive(Clone, Debug, Default)]
pub struct VoterFacts {
    /// The voters other than this node, up or not. They come from the replicated state, because a worker can choose its
    /// own gossip tags.
    pub others: Option<Vec<NodeId>>,
    /// The drains and the zones.
    pub details: Option<VoterDetails>,
}

/// The facts that make a voter a worse location for a file.
#[derive(Clone, Debug, Default)]
pub struct VoterDetails {
    /// The nodes that are drained.
    pub drained: BTreeSet<NodeId>,
    /// The zone of each voter that has one.
    pub zones: BTreeMap<NodeId, String>,
}

/// The last known facts about the other voters.
#[derive(Default)]
pub(super) struct Voters {
    /// The zone of this node.
    zone: Option<String>,
    others: Option<Vec<NodeId>>,
    details: VoterDetails,
    /// The drained nodes that the running hand-over has read. In a hand-over, this node gives its files away before it
    /// leaves. These drains are kept apart from `details`, which a later stale read could replace with older facts.
    confirmed_drains: BTreeSet<NodeId>,
    last_read: Nanos,
}

impl Voters {
    pub(super) fn new(zone: Option<String>) -> Self {
        Self { zone, ..Self::default() }
    }

    pub(super) fn update(&mut self, facts: &VoterFacts, now: Nanos) {
        self.others = facts.others.clone().or(self.others.take());
        if let Some(details) = &facts.details {
            self.details = details.clone();
        }
        self.last_read = now;
    }

    /// Returns true if the caller must read the facts again. Later callers use the old facts while that read is
    /// running.
    pub(super) fn begin_read(&mut self, max_age: Duration, now: Nanos) -> bool {
        let is_due = self.others.is_none() || now.since(self.last_read) >= max_age;
        if is_due {
            self.last_read = now;
        }
        is_due
    }

    /// Holds on to the drains of the last read, until [`Self::release_drains`].
    pub(super) fn confirm_drains(&mut self) {
        self.confirmed_drains = self.details.drained.clone();
    }

    pub(super) fn release_drains(&mut self) {
        self.confirmed_drains.clear();
    }

    /// Returns the other voters, or `None` before the first successful read.
    pub(super) fn others(&self) -> Option<&[NodeId]> {
        self.others.as_deref()
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.others().is_some_and(|others| others.contains(&node))
    }

    pub(super) fn is_drained(&self, node: NodeId) -> bool {
        !mutants::is_on(Bug::HandsOverToDrained)
            && (self.details.drained.contains(&node) || self.confirmed_drains.contains(&node))
    }

    /// Returns the other voters that are up, the best location for a copy first. `turn` picks the first among equally
    /// good ones.
    pub(super) fn ranked(&self, environment: &dyn Environment, turn: u64) -> Vec<PeerProcess> {
        let mut voters = Vec::from_iter(self.others.iter().flatten().filter_map(|node| environment.process(*node)));
        let first = turn.checked_rem(voters.len() as u64).unwrap_or(0);
        voters.rotate_left(first as usize);
        self.sort(&mut voters, self.zone.as_deref(), |node| environment.has_failed(node));
        voters
    }

    /// Sorts voters for a file whose other copy is at `holder`, the best first.
    pub(super) fn sort_beside(&self, voters: &mut [PeerProcess], holder: NodeId, environment: &dyn Environment) {
        self.sort(voters, self.zone_of(holder), |node| environment.has_failed(node));
    }

    /// Sorts the best voters first. Being drained weighs most, then a recent failure, and then being in `zone`, which
    /// is the zone of the file's other copy.
    fn sort(&self, voters: &mut [PeerProcess], zone: Option<&str>, has_failed: impl Fn(NodeId) -> bool) {
        voters.sort_by_cached_key(|&PeerProcess { node, .. }| {
            (self.is_drained(node), has_failed(node), zone.is_some() && self.zone_of(node) == zone)
        });
    }

    fn zone_of(&self, voter: NodeId) -> Option<&str> {
        self.details.zones.get(&voter).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Incarnation;

    #[test]
    fn drained_voters_come_last_and_voters_in_another_zone_first() {
        let zones = [(1, "west"), (2, "west"), (3, "east"), (4, "west")].map(|(id, zone)| (NodeId(id), zone.into()));
        let details = VoterDetails { drained: [NodeId(1)].into(), zones: zones.into() };
        let known = Voters { details, ..Voters::default() };
        for (zone, order) in [(Some("east"), [4, 5, 3, 2, 1]), (Some("west"), [3, 5, 4, 2, 1]), (None, [3, 4, 5, 2, 1])]
        {
            let mut voters = [1, 2, 3, 4, 5].map(|id| PeerProcess { node: NodeId(id), incarnation: Incarnation(1) });
            known.sort(&mut voters, zone, |node| node == NodeId(2));
            assert_eq!(voters.map(|voter| voter.node.0), order, "{zone:?}");
        }
    }
}
