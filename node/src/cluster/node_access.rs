//! The interface through which the HTTP server and the diagnostics use a node, and the types that describe nodes.
//!
//! `NodeInternals` implements `NodeAccess` for a real node. The tests of the HTTP server have a fake node, which relies
//! on the default methods. The *control plane* is the actors that run consensus, and *alarms* are the problems that a
//! node publishes about itself through gossip.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tenure_actors::links::cluster::FileExchange;
use tenure_actors::{Inspection, StatusObserver};
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Secret, short};
use tenure_protocol::effects::Part;
use tenure_protocol::replica::{Stats, Status};
use tenure_protocol::{Incarnation, NodeId};
use tenure_sdk::client::Client;
use tenure_sdk::handler::task_logs::TaskLogs;
use tenure_security::JoinToken;
use tenure_state::Calendar;

use crate::cluster::alarms::Alarms;
use crate::cluster::reach::Reachability;
use crate::cluster::readiness_state::Readiness;
use crate::files::Files;
use crate::tasks::http_workers::HttpWorkers;

/// A node, as its HTTP server and its diagnostics see it.
pub(crate) trait NodeAccess: Send + Sync + 'static {
    /// Returns the node's identity.
    fn identity(&self) -> &NodeIdentity;
    /// Returns a client that sends its calls through this node.
    fn client(&self) -> Client;
    /// Returns the node's view of the cluster, read atomically, or `None` if its control plane does not respond.
    fn status(&self) -> BoxFuture<'_, Option<Status>>;
    /// Passes the status to an observer at about this interval, and returns as soon as this node does not lead.
    fn observe_while_leading(&self, _: Duration, _: StatusObserver) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Returns the cluster's statistics for the metrics, or `None` if this node does not hold the log or its control
    /// plane does not respond.
    fn stats(&self) -> BoxFuture<'_, Option<Stats>>;
    /// Runs an inspection on the state that this node has applied. Drops the inspection if this node does not hold the
    /// log.
    fn inspect(&self, inspection: Inspection);
    /// Returns the calendar of that state, without asking the actors. `None` if this node does not hold the log.
    fn calendar(&self) -> Option<Calendar>;
    /// Returns the members that this node sees, itself included.
    ///
    /// This node is first, and the others follow by id.
    fn members(&self) -> Vec<Member>;
    /// Returns the name of one node, like [`name_of`].
    fn name_of(&self, node: NodeId) -> String {
        name_of(&self.members(), node)
    }
    /// Returns the members that belong to another cluster of the same name, each with the id of that cluster.
    fn foreigners(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }
    /// Returns the name and the alarms of each member that has alarms. Of a member that is absent, only
    /// [`Alarms::sole_outputs`] is still reported.
    fn alarms(&self) -> Vec<(String, Alarms)> {
        Vec::new()
    }
    /// Returns the last alarms of a member, even if it is absent.
    fn last_alarms(&self, _node: NodeId) -> Alarms {
        Alarms::default()
    }
    /// Returns the other nodes as the links of this node see them.
    fn reach(&self) -> Reachability {
        Reachability::default()
    }
    /// Returns the secrets of this node, each with the members that do not know it.
    fn secrets(&self) -> Vec<Secret> {
        Vec::new()
    }
    /// Returns the names of the join list that cannot be looked up, each with the reason.
    fn unresolved_names(&self) -> Vec<(String, String)> {
        Vec::new()
    }
    /// Returns the cluster of this node, without asking its actors.
    fn cluster(&self) -> tenure_protocol::ClusterId {
        tenure_protocol::ClusterId::NONE
    }
    /// Returns true if a link has failed in the last seconds because a certificate was not valid at that time.
    fn suspects_clock_skew(&self) -> bool {
        false
    }
    /// Returns true if this node has dialled a node with another secret or cluster name in the last seconds.
    fn suspects_wrong_secret(&self) -> bool {
        false
    }
    /// Returns true if this node has joined with a token, and may therefore only ask what a submitter may.
    fn has_joined_with_token(&self) -> bool {
        false
    }
    /// Returns a new join token that names these addresses, or `None` if this node cannot issue certificates.
    fn join_token(&self, _addresses: Vec<String>) -> Option<JoinToken> {
        None
    }
    /// Lets the gossip of all nodes forget a removed member as soon as it is absent.
    fn forget_member(&self, _node: NodeId) {}
    /// Returns the members that store nothing on disk.
    fn ephemeral(&self) -> BTreeSet<NodeId>;
    /// Returns the readiness state of this node.
    fn readiness(&self) -> &Readiness;
    /// Returns the external workers that have registered at this node.
    fn http_workers(&self) -> &Arc<HttpWorkers>;
    /// Returns the output of the attempts that ran on this node.
    fn task_logs(&self) -> &TaskLogs;
    /// Returns the service that exchanges such output with other nodes, if this node has one.
    fn output(&self) -> Option<&FileExchange> {
        None
    }
    /// Returns the access to the stored outputs and failed logs of the cluster, if this node has one.
    fn files(&self) -> Option<&Arc<Files>> {
        None
    }
    /// Returns true if the node is shutting down.
    fn is_leaving(&self) -> bool;
    /// Returns the time since which the node cannot write, and answers from the data that it has. `None` if it can
    /// write.
    fn read_only_since(&self) -> Option<Instant> {
        None
    }
    /// Creates the cluster without these addresses of the join list, if this node is the one that waits to create it.
    fn found_without(&self, addresses: &[String]) -> Result<(), Diagnostic>;
}

/// The identity of a running node. It does not change until the node stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeIdentity {
    /// The node's id.
    pub(crate) node: NodeId,
    /// The incarnation of the node.
    pub(crate) incarnation: Incarnation,
    /// The cluster's name.
    pub(crate) cluster: String,
    /// The node's name, for display.
    pub(crate) name: String,
    /// The address at which other nodes reach this node.
    pub(crate) link: SocketAddr,
    /// The address of its HTTP server, if it has one.
    pub(crate) http: Option<SocketAddr>,
    /// The task types that the node has handlers for.
    pub(crate) kinds: BTreeSet<String>,
    /// True if the node stores nothing on disk.
    pub(crate) is_ephemeral: bool,
    /// True if the node needs the log even while it is not a voter, because it serves the ZooKeeper clients.
    pub(crate) is_observer: bool,
    /// True if the node must never become a voter.
    pub(crate) never_votes: bool,
}

/// A node as another node sees it through gossip. This is a hint and may be out of date. No lock or other coordination
/// primitive depends on it.
///
/// ```no_run
/// # use tenure::prelude::*;
/// use tenure::Member;
/// # async fn example(node: Node) {
/// let slowest = node.members().snapshot().into_iter().max_by_key(|member| member.rtt);
/// if let Some(Member { name, rtt: Some(rtt), .. }) = slowest {
///     println!("a probe of {name} takes {rtt:?}");
/// }
/// # }
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// The node's id.
    pub node: NodeId,
    /// The incarnation of the node. It grows with every restart.
    pub incarnation: Incarnation,
    /// The node's name, for display.
    pub name: String,
    /// The node's state, according to gossip.
    pub presence: Presence,
    /// The address at which other nodes reach it.
    pub link: SocketAddr,
    /// The address of its HTTP server, if it has one.
    pub http: Option<String>,
    /// The node's role in the log, as the node reports it.
    pub part: Part,
    /// The round-trip time of a probe.
    pub rtt: Option<Duration>,
}

/// The state of a node, according to gossip.
///
/// ```no_run
/// # use tenure::prelude::*;
/// use tenure::Presence;
/// # async fn example(node: Node) {
/// let here = node.members().snapshot().into_iter().filter(|member| member.presence == Presence::Alive);
/// println!("{} nodes answer", here.count());
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The node responds to probes.
    Alive,
    /// The node missed a probe.
    Suspect,
    /// The node does not respond.
    Unreachable,
    /// The node left the cluster with a leave message.
    Left,
}

impl Presence {
    /// Returns the state as one word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Unreachable => "unreachable",
            Self::Left => "left",
        }
    }
}

/// Returns the name of a node for display: its own name if it is known, or else the short form of its id.
///
/// `members` must be in the order in which a node lists them: itself first, and then the others by id.
#[doc(hidden)]
#[must_use]
pub fn name_of(members: &[Member], node: NodeId) -> String {
    let member = match members {
        [] => None,
        [own, ..] if own.node == node => Some(own),
        [_, others @ ..] => others.binary_search_by_key(&node, |member| member.node).ok().map(|index| &others[index]),
    };
    let name = member.map(|member| member.name.clone());
    name.filter(|name| !name.is_empty()).unwrap_or_else(|| short(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_a_thousand_nodes_is_found_by_its_id() {
        let member = |number: u64| Member {
            node: NodeId(number),
            incarnation: Incarnation(1),
            name: format!("n{number}"),
            presence: Presence::Alive,
            link: SocketAddr::from(([127, 0, 0, 1], 1)),
            http: None,
            part: Part::Outside,
            rtt: None,
        };
        let members: Vec<Member> = std::iter::once(500).chain(0..500).chain(501..1000).map(member).collect();
        assert!(members.iter().all(|member| name_of(&members, member.node) == member.name));
        assert_eq!(name_of(&members, NodeId(1000)), short(NodeId(1000)));
    }
}
