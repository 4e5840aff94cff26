//! The reason why a node is not in a working cluster yet. Some of these states end only if an operator acts, so the
//! operator is told.
//!
//! Suppose that three nodes are listed in `--join`, and only two are started. The *founder*, the node at the first
//! address, needs an answer from every address before it creates the cluster, so both nodes wait. This module tells
//! them what they wait for: here the founder waits for the third address, and the other node waits for the founder.

use serde::{Deserialize, Serialize};

use super::Founding;

/// The event that a node waits for, while it is in no cluster or has never heard from a master.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BootstrapWait {
    /// This node creates the cluster. These addresses of the join list must answer first.
    Answers(Vec<String>),
    /// The node at this address creates the cluster, because it is the first of the join list.
    Founder(String),
    /// A cluster with the same name exists already. This node creates none, and waits until a master admits it.
    Master,
    /// This node is an initial voter of its cluster, but it has never heard from a master. It waits for a majority of
    /// the voters.
    Majority {
        /// The first address of the join list, if it belongs to another node. If that node is lost, a new node at this
        /// address passes on the genesis.
        founder: Option<String>,
    },
}

impl Founding {
    /// Returns the event that this node waits for. `None` if it waits for nothing. Call it only while the node has not
    /// seen a working cluster.
    #[must_use]
    pub fn waits_for(&self) -> Option<BootstrapWait> {
        let address = |position: usize| self.config.list[position].clone();
        // `remaining` returns the positions in the join list, without those that an operator has excluded. The first of
        // them belongs to the founder.
        let first = self.remaining().next();

        // This node has accepted the initial state of a cluster. If it is a voter there, it waits for the other voters.
        if let Some(genesis) = &self.genesis {
            let founder = first.filter(|_| !self.is_founder()).map(address);
            return genesis.voters.contains(&self.config.node).then_some(BootstrapWait::Majority { founder });
        }
        // A cluster with the same name is known to exist.
        if self.exists {
            return Some(BootstrapWait::Master);
        }

        // No cluster exists yet. The founder waits for answers, and all other nodes wait for the founder.
        let first = first?;
        if !self.is_founder() {
            return Some(BootstrapWait::Founder(address(first)));
        }
        let unanswered: Vec<String> =
            self.remaining().filter(|position| !self.has_answered(*position)).map(address).collect();
        (!unanswered.is_empty()).then_some(BootstrapWait::Answers(unanswered))
    }

    /// Returns true if the node at this position of the join list has done what this founder currently asks of it.
    fn has_answered(&self, position: usize) -> bool {
        // `resolved` has the id of the node at each address that a link has reached.
        let Some(node) = self.resolved.get(&position) else { return false };
        // A founder first asks all nodes to promise its ballot (`bid`), and `clean` lists the nodes that have. It then
        // asks the initial voters to accept its genesis (`proposal`), and `confirmed` lists the nodes that have.
        match (&self.proposal, &self.bid) {
            (Some(proposal), _) => self.confirmed.contains(node) || !proposal.voters.contains(node),
            (None, Some(bid)) => bid.clean.contains(node),
            (None, None) => true,
        }
    }
}
