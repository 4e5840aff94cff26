//! The connector: the actor that decides which addresses this node dials. It drives the [`LinkPlan`] with the join list
//! and the updates from gossip. It also tells the state machines which members exist and which are suspected.
//!
//! Not every pair of nodes has a link: the links form a star around the nodes that store the log. The plan chooses the
//! members that this node dials, and this actor passes their addresses to the links. The *join list* has the addresses
//! or host names that the operator has given with `--join`.
//!
//! All of this is only a hint. No lease, lock or other coordination primitive depends on it.
//!
//! # Invariants
//!
//! * The actor never waits for a name server (see [`JoinNames`]).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tenure_protocol::effects::{LocalInput, Part};
use tenure_protocol::link_plan::LinkPlan;
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::{Incarnation, NodeId, replica};
use tokio::sync::watch;

use crate::fatal::Fatal;
use crate::join_names::{self, JoinAddresses, JoinNames};
use crate::links::{DialTarget, LinkRole};
use crate::outbound::Outbound;

/// An update about a member. It does not depend on the gossip protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberUpdate {
    /// A member is alive and listens for links.
    Here {
        /// The member.
        node: NodeId,
        /// The address of its links.
        link: SocketAddr,
        /// Its role in the log, as it reports it. `None` until it reports that it is in a cluster.
        part: Option<Part>,
        /// True if it reports that it loses its data when it restarts.
        is_ephemeral: bool,
        /// True if it reports that it needs the log also while it has no vote.
        is_observer: bool,
        /// A hash of its display name.
        name: u64,
    },
    /// A member from the list that this node saved before it restarted. It may have left since.
    Was {
        /// The member.
        node: NodeId,
        /// The address of its links at that time.
        link: SocketAddr,
    },
    /// A member does not answer probes.
    Suspected(NodeId),
    /// A member was declared dead. Its link is closed if no data arrives on it either.
    Down {
        /// The member.
        node: NodeId,
        /// The incarnation that was declared dead.
        incarnation: Incarnation,
    },
    /// A member has left with a leave message.
    Left(NodeId),
    /// Membership has forgotten a member that left, died long ago or was removed.
    Forgotten(NodeId),
    /// A cluster with the name of ours exists already.
    ClusterExists,
    /// A member reports that it is in another cluster with the same name.
    Foreign(NodeId),
    /// The process whose links listen at this address has the identity of this node, or of another live member.
    Copy(SocketAddr),
}

/// A message to the actor.
pub(crate) enum Message {
    /// An update from membership.
    Update(MemberUpdate),
    /// A link has shown which node is at an address.
    Identified {
        /// The address.
        addr: SocketAddr,
        /// The node at this address. It may be this node itself.
        node: NodeId,
    },
    /// A link to a node came up.
    LinkUp(NodeId),
    /// The link to a node has ended.
    LinkDown(NodeId),
    /// Begins the next round of the plan, which counts time in rounds of `LinkPlan::ROUND`.
    NextRound,
    /// The role of this node in the log. Sent when the node is in a cluster, and after each change.
    LogRole(Part),
    /// The voters according to the log of this node. Sent after each change.
    Voters(BTreeSet<NodeId>),
    /// Looks up the names of the join list at whose addresses no node answers.
    LookUp,
    /// The lookup of the name at this index of the join list is overdue.
    LookupIsLate(usize),
    /// A lookup has ended.
    LookedUp {
        /// The index of the name in the join list.
        index: usize,
        /// The addresses of the name, at least one, or the reason why there is none.
        answer: Result<Vec<SocketAddr>, String>,
    },
    /// Checks again the link of a member that was declared dead. At the first check, the link may not have been idle
    /// for long enough.
    RecheckLink(NodeId),
}

impl ractor::Message for Message {}

/// The actor. Its data is in [`ConnectorState`].
pub(crate) struct Connector;

pub(crate) struct ConnectorState {
    /// The way to the links and to the state machines of this node.
    outbound: Outbound,
    node: NodeId,
    fatal: Fatal,
    names: JoinNames,
    members: BTreeMap<NodeId, LiveMember>,
    plan: LinkPlan,
    is_in_cluster: bool,
    /// The node that answered at each address, while that address is a target or in the join list.
    identified: BTreeMap<SocketAddr, NodeId>,
}

/// A live member, as it describes itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LiveMember {
    link: SocketAddr,
    part: Option<Part>,
    is_ephemeral: bool,
    is_observer: bool,
    name: u64,
}

/// The arguments with which the actor starts.
pub(crate) struct Arguments {
    pub(crate) outbound: Outbound,
    pub(crate) node: NodeId,
    pub(crate) fatal: Fatal,
    pub(crate) join: Vec<String>,
    /// Publishes the addresses of the join list.
    pub(crate) known_addresses: watch::Sender<JoinAddresses>,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Connector {
    type Msg = Message;
    type State = ConnectorState;
    type Arguments = Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        arguments: Arguments,
    ) -> Result<ConnectorState, ActorProcessingErr> {
        let Arguments { outbound, node, fatal, join, known_addresses } = arguments;
        let names = JoinNames::new(join, known_addresses);
        if names.has_names() {
            myself.cast(Message::LookUp)?;
        }
        myself.cast(Message::NextRound)?;
        let (members, plan, identified) = Default::default();
        let mut state =
            ConnectorState { outbound, node, fatal, names, members, plan, is_in_cluster: false, identified };
        state.note_join_list();
        state.follow_plan();
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut ConnectorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Update(update) => {
                state.on_update(update);
                if let MemberUpdate::Down { node, .. } = update {
                    myself.send_after(SILENCE, move || Message::RecheckLink(node));
                }
            }
            Message::RecheckLink(node) => state.close_if_still_down(node),
            Message::Identified { addr, node } => state.on_identified(addr, node),
            Message::LinkUp(node) => state.plan.link_up(node),
            Message::LinkDown(node) => state.plan.link_down(node),
            Message::NextRound => {
                state.plan.next_round();
                myself.send_after(LinkPlan::ROUND, || Message::NextRound);
            }
            Message::LogRole(role) => {
                state.is_in_cluster = true;
                state.plan.set_part(role);
            }
            Message::Voters(voters) => state.plan.set_voters(voters),
            Message::LookUp => {
                state.look_up(&myself);
                myself.send_after(LOOKUP_INTERVAL, || Message::LookUp);
            }
            Message::LookupIsLate(index) => state.names.is_late(index, Instant::now()),
            Message::LookedUp { index, answer } => state.on_looked_up(index, answer),
        }
        state.follow_plan();
        Ok(())
    }
}

impl ConnectorState {
    fn on_update(&mut self, update: MemberUpdate) {
        match update {
            MemberUpdate::Here { node, link, part, is_ephemeral, is_observer, name } => {
                self.on_here(node, LiveMember { link, part, is_ephemeral, is_observer, name })
            }
            MemberUpdate::Was { node, link } => {
                if !self.members.contains_key(&node) {
                    // The member's name is not known. Its node id stands in for the hash of the name, and is unlikely
                    // to collide with the hash of another name.
                    let member = LiveMember { link, part: None, is_ephemeral: false, is_observer: false, name: node.0 };
                    let is_alive = false;
                    self.tell_member(node, member, is_alive);
                    self.plan.recall_member(node, link);
                }
            }
            MemberUpdate::Suspected(node) => {
                self.outbound.deliver(LocalInput::Replica(replica::Input::Suspected { node }))
            }
            MemberUpdate::Down { node, .. } => {
                self.on_gone(node);
                self.outbound.links().close_if_silent(node, SILENCE);
            }
            MemberUpdate::Left(node) => self.on_gone(node),
            MemberUpdate::Forgotten(node) => {
                self.on_gone(node);
                self.outbound.deliver(LocalInput::Replica(replica::Input::Forgotten { node }));
            }
            MemberUpdate::Foreign(node) => self.on_gone(node),
            MemberUpdate::Copy(addr) => self.outbound.links().check_history(addr),
            MemberUpdate::ClusterExists => self.outbound.deliver(LocalInput::Replica(replica::Input::ClusterExists)),
        }
    }

    fn on_here(&mut self, node: NodeId, member: LiveMember) {
        if node == self.node || self.members.insert(node, member) == Some(member) {
            return;
        }
        // Another member had this address before, so that member has ended.
        if let Some(replaced) = self.plan.note_member(node, member.link, member.part) {
            self.on_gone(replaced);
        }
        let is_alive = true;
        self.tell_member(node, member, is_alive);
    }

    fn on_gone(&mut self, node: NodeId) {
        if let Some(member) = self.members.remove(&node) {
            let is_alive = false;
            self.tell_member(node, member, is_alive);
        }
        self.plan.remove_member(node);
    }

    /// Tells the replica the address and the properties of a member, and whether it is alive.
    fn tell_member(&self, node: NodeId, member: LiveMember, is_alive: bool) {
        let LiveMember { link: address, is_ephemeral, is_observer, name, .. } = member;
        self.outbound.deliver(LocalInput::Replica(replica::Input::Member {
            node,
            address,
            name,
            is_alive,
            is_ephemeral,
            is_observer,
        }));
    }

    /// Closes the link of a member that is still declared dead, if the link is silent. Dialling again is faster than
    /// waiting, because the kernel retransmits lost data at growing intervals.
    fn close_if_still_down(&self, node: NodeId) {
        if !self.members.contains_key(&node) {
            self.outbound.links().close_if_silent(node, SILENCE);
        }
    }

    /// Notes the node at an address, and tells the replica which entries of the join list lead to that node.
    fn on_identified(&mut self, addr: SocketAddr, node: NodeId) {
        self.identified.insert(addr, node);
        for (index, _) in self.names.chosen().filter(|(_, chosen)| *chosen == addr) {
            self.outbound.deliver(LocalInput::Replica(replica::Input::Resolved { place: index, node }));
        }
    }

    /// Starts the lookups that are due.
    fn look_up(&mut self, myself: &ActorRef<Message>) {
        let is_linked = self.outbound.links().peers().iter().any(|peer| peer.role == LinkRole::Node);
        let pause = if is_linked && self.is_in_cluster { LOOKUP_INTERVAL_IN_CLUSTER } else { LOOKUP_INTERVAL };
        let answering = self.answering();
        for (index, name) in self.names.due(Instant::now(), pause, &answering) {
            let myself = myself.clone();
            tokio::spawn(self.fatal.guard("the lookup of a name", async move {
                // A message is refused only if the node is stopping.
                let answer = join_names::look_up(name, || drop(myself.cast(Message::LookupIsLate(index)))).await;
                let _ = myself.cast(Message::LookedUp { index, answer });
            }));
        }
    }

    fn on_looked_up(&mut self, index: usize, answer: Result<Vec<SocketAddr>, String>) {
        let answering = self.answering();
        let Some(addr) = self.names.on_answer(index, answer, Instant::now(), &answering) else { return };
        if let Some(&node) = self.identified.get(&addr) {
            self.outbound.deliver(LocalInput::Replica(replica::Input::Resolved { place: index, node }));
        }
        self.note_join_list();
    }

    /// Returns the addresses at which this node or a linked one has answered.
    fn answering(&self) -> BTreeSet<SocketAddr> {
        let peers = self.outbound.links().peers();
        let is_here = |node: NodeId| node == self.node || peers.iter().any(|peer| peer.node == node);
        self.identified.iter().filter(|(_, node)| is_here(**node)).map(|(addr, _)| *addr).collect()
    }

    fn note_join_list(&mut self) {
        self.plan.set_join_list(self.names.chosen().map(|(_, addr)| addr));
    }

    /// Carries out the changes of the plan: sets the *targets*, the addresses that the links dial, and closes the links
    /// that are not needed any more.
    fn follow_plan(&mut self) {
        let links = self.outbound.links();
        links.set_voter_addresses(self.plan.voter_addresses().collect_tree());
        if let Some(targets) = self.plan.take_targets() {
            let listed: BTreeSet<SocketAddr> = self.names.chosen().map(|(_, addr)| addr).collect_tree();
            self.identified.retain(|addr, _| targets.contains_key(addr) || listed.contains(addr));
            links.set_targets(targets.into_iter().map(|(addr, node)| DialTarget { addr, node }).collect());
        }
        self.plan.take_needless().into_iter().for_each(|node| links.close(node));
    }
}

/// Time without data after which the link of a member that was declared dead is closed. A healthy leader sends
/// heartbeats forty times as often.
const SILENCE: Duration = Duration::from_secs(2);

/// Pause between two lookups of a name at whose address no node answers.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// The same pause while this node is in a cluster and linked to another node. The name may belong to a node that has
/// left permanently. But other nodes may have moved together, and then only their names lead to them.
const LOOKUP_INTERVAL_IN_CLUSTER: Duration = Duration::from_secs(30);
