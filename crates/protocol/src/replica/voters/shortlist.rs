//! The shortlist: the members among which the leader chooses voters, at a cost that does not grow with the cluster.
//!
//! The leader regularly *checks* if the set of voters should change, for example because a voter has died. It then
//! needs the best *spare* nodes, those that could become voters, but it cannot rank thousands of nodes each time.
//! `known_nodes.rs` ranks the nodes that this file selects.
//!
//! Each check looks at the next [`WINDOW`] linked nodes, in a circle, and at the best ones of earlier checks. So the
//! leader of a small cluster sees every node in every check, and the leader of 4,096 nodes sees each one within 32
//! checks.

use std::collections::BTreeMap;

use crate::types::NodeId;

/// The best spare nodes so far, and the position of the search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Shortlist {
    best_so_far: Vec<NodeId>,
    /// The id at which the window begins.
    window_start: u64,
}

impl Shortlist {
    /// Returns the nodes for this check. A node may occur twice.
    pub(super) fn nodes<T>(&self, links: &BTreeMap<NodeId, T>) -> impl Iterator<Item = NodeId> {
        self.nodes_from_window_start(links).take(WINDOW).chain(self.best_so_far.iter().copied())
    }

    /// Moves the window on, and keeps `KEPT` of the nodes in `best_first`, which come with their zones: the best one of
    /// each zone, then the second best of each zone, and so on.
    pub(super) fn advance<'a, T>(
        &mut self,
        links: &BTreeMap<NodeId, T>,
        best_first: impl Iterator<Item = (NodeId, Option<&'a str>)>,
    ) {
        let next = self.nodes_from_window_start(links).nth(WINDOW);
        self.window_start = next.map_or(0, |node| node.0);
        let mut seen_per_zone = BTreeMap::new();
        let mut ranked: Vec<(usize, NodeId)> = Vec::new();
        for (node, zone) in best_first {
            let count = seen_per_zone.entry(zone).or_insert(0);
            ranked.push((*count, node));
            *count += 1;
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        self.best_so_far = ranked.into_iter().take(KEPT).map(|(_, node)| node).collect();
    }

    /// Returns all linked nodes in the order of their ids. It begins at the window, and wraps around.
    fn nodes_from_window_start<T>(&self, links: &BTreeMap<NodeId, T>) -> impl Iterator<Item = NodeId> {
        let window_start = NodeId(self.window_start);
        links.range(window_start..).chain(links.range(..window_start)).map(|(node, _)| *node)
    }
}

/// The number of links that one check looks at.
const WINDOW: usize = 128;

/// The number of nodes that are kept between checks: enough to replace all voters, however they are spread over zones.
const KEPT: usize = 32;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_only_node_of_a_zone_is_found_among_thousands_with_bounded_checks() {
        let links: BTreeMap<NodeId, u8> = (0..4096).map(|node| (NodeId(node), 0)).collect();
        let (mut shortlist, rare) = (Shortlist::default(), NodeId(4000));
        for check in 0..100 {
            let seen: BTreeSet<NodeId> = shortlist.nodes(&links).collect();
            assert!(seen.len() <= WINDOW + KEPT && (check < 32 || seen.contains(&rare)), "check {check}");
            shortlist.advance(&links, seen.into_iter().map(|node| (node, Some(if node == rare { "b" } else { "a" }))));
        }
    }
}
