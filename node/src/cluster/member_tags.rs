//! The tags that members send by gossip, such as a node's name and role: their keys, and the functions that read them.
//! `gossip` writes them. A *row* is a member in the form that users see, the public type `Member`.

use tenure_api::types::short;
use tenure_membership::{MemberState, View};
use tenure_protocol::effects::Part;
use tenure_protocol::{ClusterId, NodeId};

use crate::cluster::node_access::{Member, Presence};

/// Returns the members of a view, this node first.
pub(crate) fn rows(view: &View) -> Vec<Member> {
    std::iter::once(&view.me).chain(view.members.values()).map(row).collect()
}

/// Returns the presence of each member, without a copy of its name and addresses.
pub(crate) fn presences(view: &View) -> impl Iterator<Item = (NodeId, Presence)> + Clone {
    std::iter::once(&view.me).chain(view.members.values()).map(|member| (member.node, presence(member)))
}

/// Returns one member, which may be this node.
pub(crate) fn member_in(view: &View, node: NodeId) -> Option<&tenure_membership::Member> {
    if node == view.me.node { Some(&view.me) } else { view.members.get(&node) }
}

/// Returns the name of a node for display, without a copy of all members.
pub(crate) fn name_in(view: &View, node: NodeId) -> String {
    let name = member_in(view, node).and_then(|member| member.tags.get(NAME)).filter(|name| !name.is_empty());
    name.cloned().unwrap_or_else(|| short(node))
}

/// Converts a member for display.
pub(crate) fn row(member: &tenure_membership::Member) -> Member {
    Member {
        node: member.node,
        incarnation: member.incarnation,
        name: member.tags.get(NAME).cloned().unwrap_or_else(|| short(member.node)),
        presence: presence(member),
        link: member.link,
        http: member.tags.get(HTTP).cloned(),
        part: part(member),
        rtt: member.rtt,
    }
}

fn presence(member: &tenure_membership::Member) -> Presence {
    match member.state {
        MemberState::Alive => Presence::Alive,
        MemberState::Suspect => Presence::Suspect,
        MemberState::Unreachable => Presence::Unreachable,
        MemberState::Left => Presence::Left,
    }
}

/// Returns the cluster of a member if it is another one than `ours`. Two clusters with the same name can receive each
/// other's gossip.
pub(crate) fn foreign_cluster(member: &tenure_membership::Member, ours: ClusterId) -> Option<&str> {
    let theirs = member.tags.get(CLUSTER)?;
    (ours != ClusterId::NONE && *theirs != ours.to_string()).then_some(theirs)
}

/// Returns the role that a member reports.
pub(crate) fn part(member: &tenure_membership::Member) -> Part {
    let reported = member.tags.get(PART).map(String::as_str);
    [Part::Learner, Part::Voter].into_iter().find(|part| reported == part_word(*part)).unwrap_or_default()
}

/// Returns the tag value for a role; `None` for a member without the log.
pub(crate) fn part_word(part: Part) -> Option<&'static str> {
    match part {
        Part::Outside => None,
        Part::Learner => Some("learner"),
        Part::Voter => Some(tenure_membership::VOTER),
    }
}

pub(crate) const NAME: &str = "name";
pub(crate) const HTTP: &str = "http";
pub(crate) const CLUSTER: &str = "cluster";
pub(crate) const PART: &str = tenure_membership::LOG_TAG;
/// The tag of an ephemeral node. It is spelled `forgetful` in gossip, and its value is empty.
pub(crate) const EPHEMERAL: &str = "forgetful";
/// The tag of a node that needs the log even if it is not a voter. The value is empty.
pub(crate) const OBSERVER: &str = "observer";
