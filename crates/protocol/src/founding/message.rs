//! The messages for the bootstrap of a cluster. The module `founding` describes the protocol.
//!
//! The *founder* is the node that tries to create the cluster. As in Paxos, it first collects promises for its ballot
//! (`Found`), and then asks the nodes to accept the cluster's initial state (`Genesis`).

use serde::{Deserialize, Serialize};

use crate::durable::{Ballot, Genesis};
use crate::types::{ClusterId, Epoch, NodeId};

/// A message about the creation of a cluster, or about a cluster that exists.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks the receiver for the promise that the sender may create the cluster. If lost, the sender asks again. If
    /// repeated, it is answered again.
    Found {
        /// The cluster's name.
        name: String,
        /// The join list, in order.
        list: Vec<String>,
        /// The number of voters that the cluster should have.
        voters: u8,
        /// The founder's ballot, durable at the founder.
        ballot: Ballot,
    },
    /// The response to [`Message::Found`], or the refusal of a [`Message::Genesis`].
    FoundReply {
        /// The ballot of the message that this answers.
        ballot: Ballot,
        /// The content of the response.
        answer: FoundAnswer,
    },
    /// Asks the receiver to accept this genesis, unless it has promised a higher ballot. If lost, it is sent again. If
    /// repeated, nothing changes.
    Genesis(Genesis),
    /// A genesis from a leader that was elected by it. A majority has accepted this genesis, so the receiver accepts it
    /// whatever it has promised.
    Established(Genesis),
    /// Confirms that the sender is in this cluster.
    GenesisReply {
        /// The genesis that the sender has accepted, so that a founder can pass on exactly this one.
        genesis: Genesis,
    },
    /// Tells nodes without the log that the sender is the current master. They learn it in no other way. Sent again in
    /// every renewal period.
    Leads {
        /// The master's epoch.
        epoch: Epoch,
    },
    /// Tells a node that an operator has removed it from the cluster, so it must stop. Sent instead of `Leads`. If
    /// lost, it is sent again. The receiver believes it when it comes again after at least one renewal period.
    Removed,
}

impl Message {
    /// Returns the round of the ballot in this message, or zero if there is none that matters.
    pub(super) fn round(&self) -> u64 {
        let ballot = match self {
            Self::Found { ballot, .. } | Self::FoundReply { answer: FoundAnswer::Promised(ballot), .. } => *ballot,
            Self::Genesis(genesis) | Self::Established(genesis) => genesis.ballot,
            Self::FoundReply { answer: FoundAnswer::Member { genesis, .. }, .. } => genesis.ballot,
            Self::FoundReply { .. } | Self::GenesisReply { .. } | Self::Leads { .. } | Self::Removed => {
                Ballot::default()
            }
        };
        ballot.round
    }
}

/// The response of a node to a founder.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FoundAnswer {
    /// The node is in a cluster already. The founder must create none, and pass on this genesis.
    Member {
        /// The cluster.
        cluster: ClusterId,
        /// The genesis of that cluster.
        genesis: Genesis,
    },
    /// The node was started with another cluster name, join list or number of voters. The founder must stop.
    Mismatch {
        /// The cluster name of that node.
        name: String,
        /// The join list of that node.
        list: Vec<String>,
        /// The number of voters at that node.
        voters: u8,
    },
    /// The node has promised a higher ballot. The founder must try again above it.
    Promised(Ballot),
    /// The node is in no cluster, and promises to accept no genesis with a smaller ballot. Sent when this promise is
    /// durable.
    Clean(NodeId),
}
