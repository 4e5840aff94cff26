//! Reachability: which other nodes this node can reach over its links. Gossip uses UDP and the links use TCP, so either
//! may fail while the other works.
//!
//! A node uses this to explain a missing quorum. If the other two of three voters refuse connections, they have
//! stopped. If they do not respond at all, this node may be the one that is cut off, and they may still be working
//! without it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tenure_protocol::NodeId;

use crate::cluster::node_access::{Member, Presence};

/// The other nodes as the links of this node see them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reachability {
    /// The nodes to which a link is up.
    pub(crate) linked: BTreeSet<NodeId>,
    /// The addresses that refuse connections. Their machines can be reached, so the nodes there have stopped.
    pub(crate) refusing: BTreeSet<SocketAddr>,
    /// The nodes that have been linked for a while although gossip does not reach them.
    pub(crate) without_gossip: WithoutGossip,
}

/// Nodes that gossip does not reach, with the addresses of their links.
pub(crate) type WithoutGossip = BTreeMap<NodeId, SocketAddr>;

impl Reachability {
    /// Returns true if the node responds to this node, by gossip or over a link.
    pub(crate) fn answers(&self, node: NodeId, members: &[Member]) -> bool {
        self.linked.contains(&node) || find(members, node).is_some_and(|member| member.presence == Presence::Alive)
    }

    /// Returns true if a node that does not respond is known to have stopped. Otherwise it may only be unreachable.
    pub(crate) fn has_stopped(&self, node: NodeId, members: &[Member]) -> bool {
        find(members, node)
            .is_some_and(|member| member.presence == Presence::Left || self.refusing.contains(&member.link))
    }

    /// Returns true if the voters that are out of reach are a majority, so that they may be working without this node.
    pub(crate) fn may_be_cut_off(&self, voters: &[NodeId], members: &[Member]) -> bool {
        let out_of_reach =
            voters.iter().filter(|voter| !self.answers(**voter, members) && !self.has_stopped(**voter, members));
        // After a restart, this node knows some voters only by the addresses of its join list. Each refusing address
        // that belongs to no known member is therefore taken for one such voter that has stopped.
        let unknown_voters = out_of_reach.clone().filter(|voter| find(members, **voter).is_none()).count();
        let unknown_refusing =
            self.refusing.iter().filter(|addr| members.iter().all(|member| member.link != **addr)).count();
        out_of_reach.count() - unknown_voters.min(unknown_refusing) > voters.len() / 2
    }

    /// Returns the state of a node for display. A node with a working link is alive, whatever gossip says.
    pub(crate) fn presence(&self, node: NodeId, by_gossip: Presence) -> Presence {
        let is_linked = self.without_gossip.contains_key(&node) && self.linked.contains(&node);
        if is_linked { Presence::Alive } else { by_gossip }
    }
}

fn find(members: &[Member], node: NodeId) -> Option<&Member> {
    members.iter().find(|member| member.node == node)
}

/// The remedy for a node that may be cut off. It suggests no recovery, which would create a second cluster.
pub(crate) const MAY_BE_CUT_OFF: &str = "this node may be the one that is cut off, while the other voters keep working: \
     check its network, and run `tenure status` on their machines";

#[cfg(test)]
pub(crate) mod tests {
    use tenure_protocol::Incarnation;
    use tenure_protocol::effects::Part;

    use super::*;

    pub(crate) const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    pub(crate) fn address(node: u64) -> SocketAddr {
        ([127, 0, 0, 1], 7400 + node as u16).into()
    }

    /// Returns the voters n1, n2 and so on.
    pub(crate) fn voters(presences: &[Presence]) -> Vec<Member> {
        let voter = |(number, presence): (u64, &Presence)| Member {
            node: NodeId(number),
            incarnation: Incarnation(17),
            name: format!("n{number}"),
            presence: *presence,
            link: address(number),
            http: None,
            part: Part::Voter,
            rtt: None,
        };
        (1..).zip(presences).map(voter).collect()
    }

    #[test]
    fn a_node_may_be_cut_off_only_if_a_majority_may_be_running_out_of_its_reach() {
        use Presence::{Alive, Left, Unreachable};
        let (alone, none) = (voters(&[Alive, Unreachable, Unreachable]), Reachability::default());
        assert!(none.may_be_cut_off(&VOTERS, &alone));
        assert!(none.may_be_cut_off(&VOTERS, &voters(&[Alive])), "it has restarted");
        assert!(!none.may_be_cut_off(&VOTERS, &voters(&[Alive, Left, Unreachable])));
        assert!(!none.may_be_cut_off(&VOTERS, &voters(&[Alive, Alive, Unreachable])));
        assert!(
            !Reachability { linked: [NodeId(2)].into(), ..Reachability::default() }.may_be_cut_off(&VOTERS, &alone)
        );
        let refused = Reachability { refusing: [address(2)].into(), ..Reachability::default() };
        assert!(!refused.may_be_cut_off(&VOTERS, &alone) && !refused.may_be_cut_off(&VOTERS, &voters(&[Alive])));
    }
}
