//! Members of the cluster as one node sees them, and the events that change this view.
//!
//! The view is a hint. It triggers work and helps to place it, but it never decides who holds a lock.
//!
//! # Invariants
//!
//! * `ViewEvent::apply` keeps a [`View`] up to date: a view to which all later events are applied equals the present view.
//! * A view has at most one member per node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::{Epoch, Incarnation, Nanos, NodeId};

/// Facts about a node that gossip carries to all others: its label, its HTTP address, its slots. Encoded, at most
/// [`MAX_TAGS`] bytes.
pub type Tags = BTreeMap<String, String>;

/// The longest encoding of a node's tags, in bytes.
pub const MAX_TAGS: usize = 512;

/// The tag of a member that holds the log. Newcomers learn these members first, and they stay listed longest.
pub const LOG_TAG: &str = "part";

/// The value of [`LOG_TAG`] for a voter. Every node reaches the voters, so they relay probes.
pub const VOTER: &str = "voter";

/// One member as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// The number of its process.
    pub incarnation: Incarnation,
    /// Its UDP address for gossip.
    pub addr: SocketAddr,
    /// The address at which it accepts links.
    pub link: SocketAddr,
    /// Its state.
    pub state: MemberState,
    /// The time of the last change of `state`, on the clock of this membership (see `Membership::now`).
    pub since: Nanos,
    /// Its tags. Empty until they have arrived, which an [`ViewEvent::TagsChanged`] reports.
    pub tags: Arc<Tags>,
    /// Round-trip time of the last direct probe from this node that the member answered.
    pub rtt: Option<Duration>,
}

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberState {
    /// The member answers probes.
    Alive,
    /// A node got no response from the member, but the member has not been declared down.
    Suspect,
    /// The member was declared down without a leave message.
    Unreachable,
    /// The member sent a leave message.
    Left,
}

impl MemberState {
    /// Returns true if the member is alive or only suspected.
    #[must_use]
    pub fn is_active(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// All members at one moment, as this node sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Grows with every event. Two views with the same version differ at most in round-trip times.
    pub version: u64,
    /// This node itself.
    pub me: Member,
    /// The other members, including those that are down or have left and are not yet forgotten.
    pub members: BTreeMap<NodeId, Member>,
    /// The master with the highest epoch that this node has heard of. This is a hint: only a check of the epoch is
    /// decisive.
    pub master: Option<(Epoch, NodeId)>,
    /// True if at least one other member is active.
    pub is_connected: bool,
}

impl View {
    /// Returns the other members that are alive or only suspected.
    pub fn active(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.state.is_active())
    }
}

/// A change of the view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ViewEvent {
    /// The whole view. It is the first event, and it comes again if a slow reader has missed events.
    Snapshot(Arc<View>),
    /// A member that was not known before.
    Joined(Member),
    /// A node got no response from this member.
    Suspected(NodeId),
    /// The suspected member is alive.
    Refuted(NodeId),
    /// The member was declared down. It may be dead, disconnected or only slow.
    Failed(Member),
    /// The member sent a leave message.
    Left(Member),
    /// The member has restarted. Every session of the old process has ended.
    Restarted {
        /// The incarnation of the old process.
        old: Incarnation,
        /// The member as it is now.
        new: Member,
    },
    /// A member that was down or had left is active again in the same process, or an alive member has a new address.
    Rejoined(Member),
    /// The tags of an active member arrived or changed. The member may be this node itself.
    TagsChanged(Member),
    /// The member is not listed any more: it was absent for long, or it is absent and an operator has removed it.
    Forgotten(NodeId),
    /// A master was announced whose epoch is higher than the known master's.
    Master {
        /// Its epoch.
        epoch: Epoch,
        /// The master.
        node: NodeId,
    },
    /// No other member is active.
    Isolated,
    /// The first other member is active.
    Connected,
    /// The process whose links listen at this address is ignored, because it has the identity of this node, or of
    /// another live member. The event is repeated every few seconds while messages of that process arrive.
    Copy(SocketAddr),
    /// Other nodes had declared this node down. It joins again under a renewed identity, with the same incarnation.
    SelfDeclaredDown,
}

impl ViewEvent {
    /// Applies this event to a view that was up to date before the event.
    pub fn apply(&self, view: &mut View) {
        match self {
            Self::Snapshot(whole) => {
                *view = View::clone(whole);
                return;
            }
            Self::Joined(member) | Self::Failed(member) | Self::Left(member) => put(view, member),
            Self::Restarted { new, .. } => put(view, new),
            Self::TagsChanged(member) if member.node == view.me.node => view.me = member.clone(),
            Self::Rejoined(member) | Self::TagsChanged(member) => put(view, member),
            Self::Suspected(node) => set_state(view, *node, MemberState::Suspect),
            Self::Refuted(node) => set_state(view, *node, MemberState::Alive),
            Self::Forgotten(node) => {
                view.members.remove(node);
            }
            Self::Master { epoch, node } => view.master = Some((*epoch, *node)),
            Self::Isolated => view.is_connected = false,
            Self::Connected => view.is_connected = true,
            Self::Copy(_) | Self::SelfDeclaredDown => {}
        }
        view.version += 1;
    }
}

fn put(view: &mut View, member: &Member) {
    view.members.insert(member.node, member.clone());
}

fn set_state(view: &mut View, node: NodeId, state: MemberState) {
    if let Some(member) = view.members.get_mut(&node) {
        member.state = state;
    }
}
