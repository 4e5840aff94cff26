//! The members of the cluster, as the exchange of files needs them.

use actors::KnownMaster;
use membership::Membership;
use protocol::NodeId;
use tokio::sync::watch;

use crate::cluster::member_tags;
use crate::cluster::node_access::{Member, Presence};
use crate::files::peers::{Directory, Peer};

/// The members that gossip lists, without those of other clusters with the same name.
pub(super) struct GossipDirectory {
    pub(super) membership: Membership,
    pub(super) mastership: watch::Receiver<KnownMaster>,
}

impl GossipDirectory {
    fn peer_of(&self, member: &membership::Member) -> Option<Peer> {
        let is_ours = member_tags::foreign_cluster(member, self.mastership.borrow().cluster).is_none();
        let Member { node, incarnation, name, link, presence, .. } = member_tags::row(member);
        let (is_up, has_left) = (member.state.is_active(), presence == Presence::Left);
        is_ours.then_some(Peer { node, incarnation, name, link, is_up, has_left })
    }
}

impl Directory for GossipDirectory {
    fn peer(&self, node: NodeId) -> Option<Peer> {
        self.peer_of(member_tags::member_in(&self.membership.members(), node)?)
    }

    fn others(&self) -> Vec<Peer> {
        self.membership.members().members.values().filter_map(|member| self.peer_of(member)).collect()
    }
}
