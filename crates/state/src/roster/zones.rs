//! Zones, and the offers in which nodes announce them. A zone is a group of nodes that may fail together.

use crate::types::NodeId;
use crate::{State, WorkerOffer, WorkerView};

impl WorkerOffer {
    /// The name of the label that holds the zone by default.
    pub const ZONE: &str = "zone";

    /// Returns the zone of the node, if it has one.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        let name = self.zone_label.as_deref().unwrap_or(Self::ZONE);
        self.labels.get(name).map(String::as_str).filter(|zone| !zone.is_empty())
    }
}

impl State {
    /// Returns the offer in the session of a node.
    #[doc(hidden)]
    pub fn announced_by(&self, node: NodeId) -> Option<&WorkerOffer> {
        let (id, _) = self.nodes.of_node(node)?;
        Some(&self.nodes.sessions().get(id)?.holder.offer)
    }

    /// Returns the sessions of the voters, without their attempts.
    pub(crate) fn voter_views(&self) -> Vec<WorkerView> {
        let sessions = self.roster.voters.iter().filter_map(|node| self.nodes.of_node(*node));
        sessions.filter_map(|(id, _)| Some(self.nodes.sessions().get(id)?.view(id, 0))).collect()
    }
}

/// Returns the zone that has a majority of `voters` voters, and its number of them. `zones` has one item for each voter
/// with a known zone. Returns `None` for fewer than three voters, because no placement lets them survive a failure.
#[must_use]
pub fn majority_zone<'a>(zones: &[&'a str], voters: usize) -> Option<(&'a str, usize)> {
    let mut counted = zones.iter().map(|zone| (*zone, zones.iter().filter(|other| *other == zone).count()));
    counted.find(|(_, count)| voters >= 3 && *count > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_zones_of_three_or_more_voters_make_a_majority() {
        assert_eq!(majority_zone(&["b", "a", "a"], 3), Some(("a", 2)));
        for (zones, voters) in [(&["a", "a", "b", "b", "c"][..], 5), (&["a"], 3), (&["a"], 1), (&[], 3)] {
            assert_eq!(majority_zone(zones, voters), None, "{zones:?}");
        }
    }

    #[test]
    fn the_log_keeps_the_zone_and_the_refusal_to_vote() {
        let labels = [("zone", "a"), ("rack", "7")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let plain = WorkerOffer { labels, ..WorkerOffer::default() };
        let other = WorkerOffer { never_votes: true, zone_label: Some("rack".into()), ..plain.clone() };
        assert_eq!((plain.zone(), other.zone()), (Some("a"), Some("7")));
        assert_eq!(other.as_stored(), other);
    }
}
