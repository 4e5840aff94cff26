//! Tells a node that is shutting down whether the whole cluster is stopping.
//!
//! If it is, the node waits for no response from the cluster, and lets the application's actors finish even after their
//! session has expired. A node that is merely cut off must never do that, because the other voters would start its
//! actors a second time. So the decision rests on leave messages, which an unreachable node does not send.
//!
//! # Invariants
//!
//! * The cluster counts as stopping only if the other voters that have not left are too few for a quorum, whether or
//!   not this node can reach them.

use std::time::Duration;

use tenure_membership::{MemberState, View};
use tenure_protocol::effects::Part;
use tenure_protocol::{ClusterId, Nanos, NodeId};

use crate::cluster::member_tags::{foreign_cluster, part};
use crate::cluster::node_access::Presence;

/// Returns true if so many voters have left that a quorum is impossible. `members` are the nodes that gossip knows.
pub(super) fn has_lost_quorum(own: NodeId, voters: &[NodeId], members: &[(NodeId, Presence)]) -> bool {
    let count = |presence| voters.iter().filter(|voter| members.contains(&(**voter, presence))).count();
    let (left, unreachable) = (count(Presence::Left), count(Presence::Unreachable));
    let is_quorum = |count: usize| 2 * count > voters.len();
    let remaining = voters.len() - left;
    let others = remaining.saturating_sub(usize::from(voters.contains(&own)));
    // At least one voter must have announced its leave. The voters that this node can reach, including itself, must be
    // too few for a quorum. And so must all other remaining voters, because the unreachable ones may still work.
    left > 0 && !is_quorum(remaining - unreachable) && !is_quorum(others)
}

/// Returns the voters according to their tags, for a node that has no log and so does not know the configuration. The
/// node's shutdown `began` at this time of the membership's clock, and `session` is the TTL of its actors' sessions.
///
/// A voter that has left keeps its tag after another node has replaced it, so only recent departures count. Omitting a
/// voter that has left can only make a quorum look more likely.
pub(super) fn voters_in_gossip(view: &View, cluster: ClusterId, began: Nanos, session: Duration) -> Vec<NodeId> {
    // `member.since` is the time at which this node learned of a departure. A departure counts if that was at most one
    // session TTL before the shutdown. But a node that has just started may have learned of old departures only a
    // moment ago, so it counts only those since its shutdown began.
    let has_just_started = began.since(view.me.since) < 2 * session;
    let departure_age_max = if has_just_started { Duration::ZERO } else { session };
    view.members
        .values()
        .filter(|member| part(member) == Part::Voter && foreign_cluster(member, cluster).is_none())
        .filter(|member| member.state != MemberState::Left || began.since(member.since) <= departure_age_max)
        .map(|member| member.node)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::node_access::Presence::{Alive, Left, Unreachable};

    /// The first voter has the id one.
    fn is_lost(own: NodeId, presences: &[Presence]) -> bool {
        let members = Vec::from_iter((1..).map(NodeId).zip(presences.iter().copied()));
        has_lost_quorum(own, &Vec::from_iter(members.iter().map(|member| member.0)), &members)
    }

    #[test]
    fn the_quorum_is_lost_when_the_remaining_voters_are_too_few() {
        assert!(is_lost(NON_VOTER, &[Alive, Left, Left]));
        assert!(is_lost(VOTER, &[Alive, Left, Left]));
        assert!(is_lost(VOTER, &[Alive, Left, Unreachable]));
        assert!(!is_lost(VOTER, &[Alive, Left, Alive]));
        assert!(!is_lost(NON_VOTER, &[]));
    }

    #[test]
    fn a_node_that_is_cut_off_expects_the_other_voters_to_continue() {
        assert!(!is_lost(NON_VOTER, &[Unreachable, Unreachable, Left]));
        assert!(!is_lost(VOTER, &[Alive, Unreachable, Unreachable]));
        assert!(!is_lost(VOTER, &[Alive, Unreachable, Unreachable, Unreachable, Left]));
    }

    const VOTER: NodeId = NodeId(1);
    const NON_VOTER: NodeId = NodeId(9);
}
