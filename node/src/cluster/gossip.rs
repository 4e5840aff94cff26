//! Connects membership with the rest of the node. Membership events become updates for the actors, and entries of the
//! member list that users see. This node's cluster, role and alarms are sent to the other members as tags, which are
//! pairs of strings that gossip spreads. A node's role in the log is its `Part`: voter, learner, or outside the log.
//!
//! The node starts membership with `start`, and then runs three background tasks: `forward_events` for incoming news,
//! `publish_tags` for outgoing news, and `follow_names` for changes of the join list. The other functions read the
//! current member list, which membership calls a `View`.
//!
//! A *foreign* member has the same cluster name as this node but another cluster id, for example after a recovery.
//! `KnownMaster` is what consensus on this node publishes: the cluster id, this node's role, the master and its epoch.
//! *Seeds* are the addresses at which gossip first looks for other members.
//!
//! # Invariants
//!
//! * Gossip never grants or ends a lock or another primitive. An update can only make a check happen earlier.
//! * A member of another cluster is shown to users, but this node does not link to it or count on it.
//! * A node reports that it is in a cluster only after its genesis is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;
use std::sync::Arc;

use tenure_actors::links::rebind::retry_while_in_use;
use tenure_actors::{JoinAddresses, KnownMaster, MemberUpdate, MembershipFeed};
use tenure_membership::{Config, EventStream, GossipTiming, MemberState, Membership, View, ViewEvent};
use tenure_protocol::effects::Part;
use tenure_protocol::{ClusterId, NodeId, Profile};
use tenure_sdk::error::StartError;
use tenure_security::{KeySet, Keyring, audit};
use tokio::sync::watch;

use crate::cluster::alarms::{Alarms, INTERVAL};
use crate::cluster::mass_loss::MassLoss;
use crate::cluster::member_file::SavedMember;
use crate::cluster::member_tags::{
    CLUSTER, EPHEMERAL, HTTP, NAME, OBSERVER, PART, foreign_cluster, part, part_word, presences, row, rows,
};
use crate::cluster::members::Sightings;
use crate::cluster::node_access::{Member, NodeIdentity};
use crate::cluster::secrets;
use crate::start_errors;

/// The settings of a node that membership needs.
pub(crate) struct GossipSettings<'a> {
    pub(crate) profile: Profile,
    /// The address to listen at.
    pub(crate) listen: SocketAddr,
    /// The addresses of the join list.
    pub(crate) join: &'a JoinAddresses,
    /// Members that were stored before the restart.
    pub(crate) known: &'a [SavedMember],
    pub(crate) keyring: Option<&'a Arc<Keyring>>,
    pub(crate) is_insecure: bool,
}

/// Starts membership at the same address as the links, but with UDP.
pub(crate) fn start(
    identity: &NodeIdentity,
    settings: &GossipSettings<'_>,
    tags: BTreeMap<String, String>,
) -> Result<(Membership, EventStream), StartError> {
    let config = Config {
        node: identity.node,
        incarnation: identity.incarnation,
        cluster: identity.cluster.clone(),
        bind: settings.listen,
        advertise: Some(identity.link),
        link: identity.link,
        seeds: seeds(settings.join, settings.known),
        timing: timing(settings.profile),
        tags,
        keyring: settings.keyring.cloned(),
        insecure: settings.is_insecure,
    };
    retry_while_in_use(|| Membership::start(config.clone())).map_err(start_errors::membership)
}

/// Passes new addresses of the join list to membership, as long as the node runs.
pub(crate) async fn follow_names(
    mut join: watch::Receiver<JoinAddresses>,
    known: Vec<SavedMember>,
    membership: Membership,
) {
    while join.changed().await.is_ok() {
        let seeds = seeds(&join.borrow_and_update(), &known);
        membership.set_seeds(seeds);
    }
}

/// Returns the tags that this node sends to the other members. `secret_ids` lists the public ids of its secrets.
pub(crate) fn tags(
    identity: &NodeIdentity,
    cluster: ClusterId,
    part: Part,
    secret_ids: Option<String>,
) -> BTreeMap<String, String> {
    let mut tags = BTreeMap::from([(NAME.to_owned(), identity.name.clone())]);
    if let Some(http) = identity.http {
        tags.insert(HTTP.to_owned(), http.to_string());
    }
    if cluster != ClusterId::NONE {
        tags.insert(CLUSTER.to_owned(), cluster.to_string());
    }
    if let Some(word) = part_word(part) {
        tags.insert(PART.to_owned(), word.to_owned());
    }
    if identity.is_ephemeral {
        tags.insert(EPHEMERAL.to_owned(), String::new());
    }
    if identity.is_observer {
        tags.insert(OBSERVER.to_owned(), String::new());
    }
    if let Some(secret_ids) = secret_ids {
        tags.insert(secrets::TAG.to_owned(), secret_ids);
    }
    tags
}

/// Passes membership events to the actors and to the log.
pub(crate) async fn forward_events(
    mut events: EventStream,
    membership: Membership,
    membership_feed: MembershipFeed,
    mut mastership: watch::Receiver<KnownMaster>,
    sightings: Arc<Sightings>,
) {
    let mut forwarder = MemberEventForwarder {
        membership_feed,
        cluster: mastership.borrow_and_update().cluster,
        foreigners: BTreeSet::new(),
        reported: BTreeSet::new(),
    };
    loop {
        tokio::select! {
            event = events.next() => {
                let Some(event) = event else { return };
                log(&event);
                // Passes the event to the application's `Members` streams.
                sightings.note(&event);
                forwarder.forward(event);
            }
            // Members can be recognised as foreign only when this node is in a cluster itself.
            Ok(()) = mastership.changed() => {
                let cluster = mastership.borrow_and_update().cluster;
                if std::mem::replace(&mut forwarder.cluster, cluster) != cluster {
                    membership.members().active().for_each(|member| forwarder.report_present(member));
                }
            }
        }
    }
}

/// Converts membership events into updates for the actors.
struct MemberEventForwarder {
    membership_feed: MembershipFeed,
    /// The cluster of this node.
    cluster: ClusterId,
    /// Members of other clusters that were logged already.
    foreigners: BTreeSet<NodeId>,
    /// Members that the actors were told of, and that are not forgotten.
    reported: BTreeSet<NodeId>,
}

impl MemberEventForwarder {
    fn forward(&mut self, event: ViewEvent) {
        match event {
            ViewEvent::Snapshot(view) => self.catch_up(&view),
            ViewEvent::Joined(member)
            | ViewEvent::Rejoined(member)
            | ViewEvent::Restarted { new: member, .. }
            | ViewEvent::TagsChanged(member) => self.report_present(&member),
            ViewEvent::Suspected(node) => self.membership_feed.tell(MemberUpdate::Suspected(node)),
            ViewEvent::Failed(member) => {
                self.membership_feed.tell(MemberUpdate::Down { node: member.node, incarnation: member.incarnation });
            }
            ViewEvent::Left(member) => self.membership_feed.tell(MemberUpdate::Left(member.node)),
            ViewEvent::Copy(link) => self.membership_feed.tell(MemberUpdate::Copy(link)),
            ViewEvent::Forgotten(node) => {
                self.foreigners.remove(&node);
                self.reported.remove(&node);
                self.membership_feed.tell(MemberUpdate::Forgotten(node));
            }
            ViewEvent::Refuted(_)
            | ViewEvent::Master { .. }
            | ViewEvent::Isolated
            | ViewEvent::Connected
            | ViewEvent::SelfDeclaredDown => {}
        }
    }

    /// Reports a complete member list to the actors. Membership sends such a list in place of single events, so this
    /// also reports the members that have failed, left or been forgotten since they were last reported.
    fn catch_up(&mut self, view: &View) {
        for node in self.reported.clone() {
            match view.members.get(&node) {
                None if node != view.me.node => self.forward(ViewEvent::Forgotten(node)),
                Some(member) if member.state == MemberState::Left => self.forward(ViewEvent::Left(member.clone())),
                Some(member) if member.state == MemberState::Unreachable => {
                    self.forward(ViewEvent::Failed(member.clone()))
                }
                _ => {}
            }
        }
        view.active().for_each(|member| self.report_present(member));
    }

    /// Reports to the actors that a member is present, or that it belongs to another cluster.
    fn report_present(&mut self, member: &tenure_membership::Member) {
        self.reported.insert(member.node);
        if let Some(theirs) = foreign_cluster(member, self.cluster) {
            if self.foreigners.insert(member.node) {
                let (name, ours) = (row(member).name, self.cluster);
                tracing::warn!(
                    node = %member.node,
                    addr = %member.link,
                    "{name} is ignored: it belongs to another cluster of this name, {theirs}, and not to this one, \
                     {ours}; {IF_RECOVERED}"
                );
            }
            return self.membership_feed.tell(MemberUpdate::Foreign(member.node));
        }
        let is_ephemeral = member.tags.contains_key(EPHEMERAL);
        let name = hash(&row(member).name);
        self.membership_feed.tell(MemberUpdate::Here {
            node: member.node,
            link: member.link,
            // The role is known only if the member's tags name a cluster.
            part: member.tags.contains_key(CLUSTER).then(|| part(member)),
            is_ephemeral,
            is_observer: member.tags.contains_key(OBSERVER),
            name,
        });
        // Tags may arrive later than the member itself. A member with a cluster id is in a cluster.
        if member.tags.contains_key(CLUSTER) {
            self.membership_feed.tell(MemberUpdate::ClusterExists);
        }
    }
}

/// Remedy for a node whose cluster was recovered without it. Both clusters log this, and it applies to one of them.
pub(crate) const IF_RECOVERED: &str = "if that cluster was made from the data of this one (`tenure node recover`, \
     `tenure backup restore`), move the data directories of this one aside, and let its nodes join that cluster";

/// Returns the members of other clusters with the same name, each with the id of its cluster.
pub(crate) fn foreigners(view: &View, ours: ClusterId) -> BTreeMap<NodeId, String> {
    let theirs = |member: &tenure_membership::Member| Some((member.node, foreign_cluster(member, ours)?.to_owned()));
    view.members.values().filter_map(theirs).collect()
}

/// Returns the name and the alarms of each member of this cluster that has alarms. For a member that is absent, only
/// [`Alarms::sole_outputs`] is still reported: the number of outputs of which it has the only copy.
pub(crate) fn alarms(view: &View, ours: ClusterId) -> Vec<(String, Alarms)> {
    let others =
        view.members.values().filter(|member| member.node != view.me.node && foreign_cluster(member, ours).is_none());
    let all = std::iter::once(&view.me).chain(others).map(|member| {
        let alarms = Alarms::from_tags(&member.tags);
        let is_absent = matches!(member.state, MemberState::Left | MemberState::Unreachable);
        (member, if is_absent { Alarms { sole_outputs: alarms.sole_outputs, ..Alarms::default() } } else { alarms })
    });
    all.filter(|(_, alarms)| *alarms != Alarms::default()).map(|(member, alarms)| (row(member).name, alarms)).collect()
}

/// Sends the cluster, the role, the secrets and the alarms of this node to the other members, and announces the master
/// if it is this node.
pub(crate) async fn publish_tags(
    identity: NodeIdentity,
    mut mastership: watch::Receiver<KnownMaster>,
    mut keys: Option<watch::Receiver<Arc<KeySet>>>,
    mut alarms: watch::Receiver<Alarms>,
    membership: Membership,
) {
    let mut published = tags(&identity, ClusterId::NONE, Part::Outside, secrets::tag(keys.as_mut()));
    let mut announced_epoch = None;
    loop {
        let known_master = *mastership.borrow_and_update();
        let mut tags = tags(&identity, known_master.cluster, known_master.part, secrets::tag(keys.as_mut()));
        let is_voter = known_master.part == Part::Voter;
        let nodes_down = if is_voter { mass_loss(&membership.members(), known_master.cluster) } else { None };
        let own_alarms = alarms.borrow_and_update().clone();
        // Thousands of workers would keep gossip busy with their disk usage. So a node without the log publishes its
        // usage only when its disk is nearly full, which the alarm `disk_percent` shows.
        let disk_use =
            own_alarms.disk_use.filter(|_| known_master.part != Part::Outside || own_alarms.disk_percent.is_some());
        tags.extend(Alarms { nodes_down, disk_use, ..own_alarms }.tags());
        if tags != published {
            published.clone_from(&tags);
            if let Err(error) = membership.set_tags(tags) {
                tracing::warn!(%error, "cannot tell the other members the cluster of this node");
            }
        }
        // If this node was down when it was removed, the announcement of the removal named its previous process. So it
        // repeats the announcement for this process.
        if known_master.is_removed {
            membership.remove(identity.node);
        }
        // The master announces itself once in each epoch.
        if known_master.is_master(identity.node)
            && announced_epoch.replace(known_master.epoch) != Some(known_master.epoch)
        {
            membership.announce_master(known_master.epoch, identity.node);
        }
        tokio::select! {
            changed = mastership.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Ok(()) = alarms.changed() => {}
            // A voter also wakes periodically, to count the unreachable members again.
            () = tokio::time::sleep(INTERVAL), if is_voter => {}
            () = secrets::changed(keys.as_mut()) => {}
        }
    }
}

/// Returns the number of unreachable members of this cluster, if they are many.
fn mass_loss(view: &View, ours: ClusterId) -> Option<u16> {
    MassLoss::among(presences(view), &foreigners(view, ours))?.down.try_into().ok()
}

/// Returns the visible members, this node first.
pub(crate) fn members(membership: &Membership) -> Vec<Member> {
    rows(&membership.members())
}

/// Returns the members that store nothing on disk, according to their tags.
pub(crate) fn ephemeral(membership: &Membership) -> BTreeSet<NodeId> {
    let view = membership.members();
    let all = std::iter::once(&view.me).chain(view.members.values());
    all.filter(|member| member.tags.contains_key(EPHEMERAL)).map(|member| member.node).collect()
}

/// Returns a hash of a node's name, by which the actors recognise nodes with equal names. It is stable only within one
/// process.
fn hash(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

fn log(event: &ViewEvent) {
    let name = |member: &tenure_membership::Member| row(member).name;
    record_in_audit_log(event);
    match event {
        ViewEvent::Failed(member) => tracing::warn!(node = %member.node, "{} does not answer any more", name(member)),
        ViewEvent::Left(member) => tracing::info!(node = %member.node, "{} left", name(member)),
        ViewEvent::Restarted { new, .. } => tracing::info!(node = %new.node, "{} has restarted", name(new)),
        ViewEvent::Rejoined(member) => tracing::info!(node = %member.node, "{} answers again", name(member)),
        // The others may have left gracefully. Each one that has failed gets a warning of its own.
        ViewEvent::Isolated => tracing::info!("no other member answers"),
        other => tracing::debug!(?other, "membership"),
    }
}

/// Writes the members that join, leave or fail to the audit log.
fn record_in_audit_log(event: &ViewEvent) {
    let id_and_name = |member: &tenure_membership::Member| (member.node.to_string(), row(member).name);
    let event = match event {
        ViewEvent::Joined(member) | ViewEvent::Rejoined(member) | ViewEvent::Restarted { new: member, .. } => {
            let ((node, name), address) = (id_and_name(member), member.link.to_string());
            audit::AuditEvent::NodeJoined { node, name, address }
        }
        ViewEvent::Left(member) => {
            let (node, name) = id_and_name(member);
            audit::AuditEvent::NodeLeft { node, name }
        }
        ViewEvent::Failed(member) => {
            let (node, name) = id_and_name(member);
            audit::AuditEvent::NodeLost { node, name }
        }
        _ => return,
    };
    audit::record(&event);
}

/// Returns the addresses at which this node looks for others. The addresses of the join list come first, because
/// membership uses only a limited number.
fn seeds(join: &JoinAddresses, known: &[SavedMember]) -> Vec<SocketAddr> {
    let mut seen = BTreeSet::new();
    let all = join.addresses.iter().copied().chain(known.iter().map(|known| known.gossip));
    all.filter(|addr| seen.insert(*addr)).collect()
}

/// Returns the timers of gossip for a profile.
pub(crate) fn timing(profile: Profile) -> GossipTiming {
    if profile == Profile::DEV {
        GossipTiming::DEV
    } else if profile == Profile::WAN {
        GossipTiming::WAN
    } else {
        GossipTiming::LAN
    }
}
