//! The members of the cluster, as the exchange of files needs them.
//!
//! A node that copies or fetches a file of a task must know which other nodes are up, and at which addresses. The code
//! in `files` asks through the trait `Directory`, which this file implements from gossip and the links.

use std::collections::BTreeMap;

use tenure_actors::{KnownMaster, Traces, links};
use tenure_api::types::short;
use tenure_membership::Membership;
use tenure_protocol::NodeId;
use tokio::sync::watch;

use crate::cluster::member_tags;
use crate::cluster::node_access::{Member, Presence};
use crate::files::peers::{Directory, FilePeer};

/// The nodes that gossip lists or to which a link is up, without the nodes of other clusters with the same name.
///
/// Files travel over TCP, so a linked node is up even if gossip, which uses UDP, does not reach it.
pub(super) struct MemberDirectory {
    pub(super) membership: Membership,
    /// Lists the node's open links. It is unrelated to tracing.
    pub(super) traces: Traces,
    pub(super) mastership: watch::Receiver<KnownMaster>,
}

impl MemberDirectory {
    fn by_gossip(&self, member: &tenure_membership::Member) -> Option<FilePeer> {
        let is_ours = member_tags::foreign_cluster(member, self.mastership.borrow().cluster).is_none();
        let Member { node, incarnation, name, link, presence, .. } = member_tags::row(member);
        let (is_up, has_left) = (member.state.is_active(), presence == Presence::Left);
        is_ours.then_some(FilePeer { node, incarnation, name, link, is_up, has_left })
    }
}

impl Directory for MemberDirectory {
    fn peer(&self, node: NodeId) -> Option<FilePeer> {
        let listed = member_tags::member_in(&self.membership.members(), node).and_then(|member| self.by_gossip(member));
        if listed.as_ref().is_some_and(|peer| peer.is_up) {
            return listed;
        }
        match self.traces.links().iter().find(|link| link.node == node) {
            Some(link) => Some(with_link(listed, link)),
            None => listed,
        }
    }

    fn others(&self) -> Vec<FilePeer> {
        let view = self.membership.members();
        let listed = view.members.values().filter_map(|member| self.by_gossip(member));
        let mut peers = BTreeMap::from_iter(listed.map(|peer| (peer.node, peer)));
        for link in &self.traces.links() {
            let peer = with_link(peers.remove(&link.node), link);
            peers.insert(link.node, peer);
        }
        peers.into_values().collect()
    }
}

/// Combines what gossip lists about a node with the fact that a link to it is up. Gossip's entry is used if it says
/// that the node is up, or that the linked process, or a later one of that node, has left.
fn with_link(listed: Option<FilePeer>, link: &links::Peer) -> FilePeer {
    match listed {
        Some(peer) if peer.is_up || (peer.has_left && peer.incarnation >= link.incarnation) => peer,
        _ => FilePeer {
            node: link.node,
            incarnation: link.incarnation,
            name: listed.map_or_else(|| short(link.node), |peer| peer.name),
            link: link.addr,
            is_up: true,
            has_left: false,
        },
    }
}
