//! Bootstrap on a node that must never vote (`--never-vote`). The initial voters are the first nodes of the join list,
//! and a founder needs the promise of each. So such a node withholds its promise until it knows that it is not among
//! them.
//!
//! Suppose that an operator starts a spot instance with `--never-vote`, but puts it first in the join list of a new
//! cluster. The *founder*, the node that proposes the new cluster, would make it a voter. Before it proposes, the
//! founder collects a *promise* from each node, as in Paxos.

use super::{Effect, Founding};
use crate::types::NodeId;

impl Founding {
    /// Keeps this node out of the voters of a new cluster.
    pub(crate) fn never_vote(&mut self) {
        self.never_votes = true;
    }

    /// Returns the nodes that would vote in a new cluster, in the order of the join list. An item is `None` if the node
    /// at that address is not known yet.
    ///
    /// If an operator has excluded an address, the next one takes its place. Only the founder knows of the exclusion,
    /// so another node that becomes an initial voter in this way cannot decline. The first leader replaces it if it
    /// must not vote.
    pub(super) fn initial_voters(&self) -> impl Iterator<Item = Option<&NodeId>> {
        // `remaining` has the positions in the join list that are not excluded.
        self.remaining().take(usize::from(self.config.voters)).map(|place| self.resolved.get(&place))
    }

    /// Returns true if a new cluster might give this node a vote that it must not have. Stops the node if that is
    /// certain, because only the operator can change the join list.
    pub(super) fn declines(&self, effects: &mut Vec<Effect>) -> bool {
        if !self.never_votes {
            return false;
        }
        let own = &self.config.node;
        // With an empty join list, this node would found a cluster alone, as its only voter.
        let would_certainly_vote = self.config.list.is_empty() || self.initial_voters().any(|node| node == Some(own));
        if !would_certainly_vote {
            // This node may still be an initial voter at an address that is not resolved yet, unless it has found
            // itself later in the list. `listed` has the nodes of all resolved addresses that are not excluded.
            return self.initial_voters().any(|node| node.is_none()) && self.listed().all(|node| node != *own);
        }
        // If the cluster is known to exist already, no new one is created, so the node need not stop.
        if !self.exists {
            effects.push(Effect::Fatal(
                "this node has --never-vote, but would be a voter of a new cluster: give all nodes a --join list of \
                 nodes that may vote"
                    .into(),
            ));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;
    use crate::durable::{Ballot, Durable};
    use crate::founding::Config;
    use crate::types::{ClusterId, Incarnation, Nanos};

    const OWN: NodeId = NodeId(9);

    fn node(listed: usize, voters: u8, place: Option<usize>) -> Founding {
        let list = (0..listed).map(|at| format!("host{at}:7400")).collect();
        let retry = Duration::from_secs(1);
        let config = Config { node: OWN, name: "spot".into(), list, voters, cluster: ClusterId(1), retry };
        let mut founding = Founding::new(config, &Durable::fresh(OWN, Incarnation(1)), Nanos(0));
        founding.never_vote();
        if let Some(place) = place {
            founding.resolved(Nanos(0), place, OWN);
        }
        founding
    }

    #[test]
    fn f35_a_node_that_never_votes_creates_no_cluster() {
        for mut founding in [node(0, 1, None), node(1, 1, Some(0))] {
            let mut effects = Vec::new();
            founding.tick(Nanos(1), false, &mut effects);
            assert!(matches!(effects.last(), Some(Effect::Fatal(_))) && founding.genesis().is_none(), "{effects:?}");
        }
    }

    #[test]
    fn f35_a_node_that_never_votes_does_not_found_in_place_of_excluded_addresses() {
        let (mut founding, mut effects) = (node(4, 3, Some(3)), Vec::new());
        founding.found_without(Nanos(1), &[0, 1, 2].into(), &mut effects);
        founding.tick(Nanos(2), false, &mut effects);
        assert!(matches!(effects.last(), Some(Effect::Fatal(_))) && founding.genesis().is_none(), "{effects:?}");
    }

    #[test]
    fn f35_a_node_that_never_votes_promises_only_behind_the_voters() {
        let answer = |place| {
            let (mut founding, mut effects) = (node(4, 3, place), Vec::new());
            let question = founding.promise_request(Ballot { round: 1, node: NodeId(1) });
            founding.message(Nanos(1), NodeId(1), question, &mut effects);
            effects
        };
        assert!(answer(None).is_empty());
        assert_matches!(answer(Some(2))[..], [Effect::Fatal(_)]);
        assert_matches!(answer(Some(3))[..], [Effect::Promise(_), Effect::Send(..)]);
    }
}
