//! The members that a node sees by gossip, as a snapshot and as a stream of changes.
//!
//! # Invariants
//!
//! * A stream begins with a snapshot and then reports every change. A reader that is too slow gets a new snapshot
//!   instead of the events that were dropped.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tenure_membership::{MemberState, Membership, View, ViewEvent};
use tenure_protocol::NodeId;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::cluster::member_tags;
use crate::cluster::node_access::Member;

/// The members of the cluster as one node sees them through gossip, including the node itself.
///
/// ```no_run
/// use tenure::MemberEvent;
/// use tenure::prelude::*;
///
/// async fn follow(node: &Node) {
///     let mut members = node.members();
///     println!("{} nodes now", members.snapshot().len());
///     while let Some(event) = members.next().await {
///         match event {
///             MemberEvent::Snapshot(all) => println!("{} nodes", all.len()),
///             MemberEvent::Up(member) => println!("{} is alive", member.name),
///             MemberEvent::Suspect(member) => println!("{} missed a probe", member.name),
///             MemberEvent::Down(member) => println!("{} does not answer any more", member.name),
///             MemberEvent::Left(member) => println!("{} left the cluster", member.name),
///             _ => {} // the member's data changed, or it is no longer listed
///         }
///     }
/// }
/// ```
///
/// Created by [`Node::members`](crate::Node::members). [`snapshot`](Members::snapshot) returns the current list, and
/// the stream reports changes. The list is a hint and may be out of date. No lock or other coordination primitive
/// depends on it.
///
/// [`Client::members`](crate::Client::members) reports the nodes that have a session, and also works outside a node.
pub struct Members {
    membership: Membership,
    events: Pin<Box<dyn Stream<Item = MemberEvent> + Send>>,
}

/// A change of a member.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(node: Node) -> Result<(), Error> {
/// # use tenure::MemberEvent;
/// let mut members = node.members();
/// if let Some(MemberEvent::Snapshot(all)) = members.next().await {
///     println!("{} nodes", all.len());
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum MemberEvent {
    /// The current list of all members. It is the first event, and is sent again if the reader falls too far behind the
    /// individual changes.
    Snapshot(Vec<Member>),
    /// The member is alive: it is new, has restarted, responds again, or has refuted a suspicion.
    Up(Member),
    /// The member missed a probe.
    Suspect(Member),
    /// The member does not respond. It may be dead, disconnected, or only slow.
    Down(Member),
    /// The member left the cluster with a leave message.
    Left(Member),
    /// The member changed its name, its HTTP address or its role in the log.
    Changed(Member),
    /// The member was dropped from the list: it was absent for a long time, or it is absent and an operator has removed
    /// it.
    Forgotten(NodeId),
}

/// Distributes the membership events of a node to all its [`Members`] streams.
pub(crate) struct Sightings {
    /// The member list after all events that were sent. Its lock makes a snapshot and the subscription to later events
    /// atomic.
    view: Mutex<View>,
    events: broadcast::Sender<MemberEvent>,
}

impl Members {
    /// Returns the members that the node sees, itself first.
    #[must_use]
    pub fn snapshot(&self) -> Vec<Member> {
        member_tags::rows(&self.membership.members())
    }

    /// Returns the next event, or `None` when the node has stopped. Cancellation safe: the next call returns an event
    /// that was not returned.
    pub async fn next(&mut self) -> Option<MemberEvent> {
        self.events.next().await
    }
}

impl Stream for Members {
    type Item = MemberEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<MemberEvent>> {
        self.events.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Members").field("members", &self.snapshot().len()).finish_non_exhaustive()
    }
}

impl Sightings {
    /// Begins with the current member list.
    pub(crate) fn new(membership: &Membership) -> Self {
        Self { view: Mutex::new(View::clone(&membership.members())), events: broadcast::Sender::new(EVENT_BACKLOG_MAX) }
    }

    /// Applies an event and sends it to all streams.
    pub(crate) fn note(&self, event: &ViewEvent) {
        let mut view = self.view.lock();
        let is_wanted = self.events.receiver_count() > 0 && is_visible(event, &view);
        event.apply(&mut view);
        if is_wanted && let Some(event) = to_member_event(event, &view) {
            // The last stream may just have ended.
            let _ = self.events.send(event);
        }
    }

    /// Returns a new stream, which begins with a snapshot.
    pub(crate) fn members(self: &Arc<Self>, membership: &Membership) -> Members {
        let state = StreamState { sightings: Arc::downgrade(self), ready: VecDeque::new(), events: None };
        let events = futures_util::stream::unfold(state, StreamState::next);
        Members { membership: membership.clone(), events: Box::pin(events) }
    }

    /// Returns a snapshot, and a receiver for all later events.
    fn listen(&self) -> (MemberEvent, broadcast::Receiver<MemberEvent>) {
        let view = self.view.lock();
        (MemberEvent::Snapshot(member_tags::rows(&view)), self.events.subscribe())
    }
}

/// The state of a stream. It holds the [`Sightings`] weakly, so that the stream ends with the node.
struct StreamState {
    sightings: std::sync::Weak<Sightings>,
    ready: VecDeque<MemberEvent>,
    events: Option<broadcast::Receiver<MemberEvent>>,
}

impl StreamState {
    async fn next(mut self) -> Option<(MemberEvent, Self)> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some((event, self));
            }
            let received = match &mut self.events {
                Some(events) => events.recv().await,
                // A new stream is treated like one that has fallen behind, so it begins with a snapshot.
                None => Err(RecvError::Lagged(0)),
            };
            match received {
                Ok(event) => return Some((event, self)),
                Err(RecvError::Closed) => return None,
                Err(RecvError::Lagged(_)) => {
                    let (snapshot, events) = self.sightings.upgrade()?.listen();
                    self.events = Some(events);
                    self.ready.push_back(snapshot);
                }
            }
        }
    }
}

/// Returns false for a change of tags that [`Member`] does not show, such as the use of a disk. `view` does not contain
/// the change yet.
fn is_visible(event: &ViewEvent, view: &View) -> bool {
    let ViewEvent::TagsChanged(changed) = event else { return true };
    let shown = |member: &tenure_membership::Member| {
        let Member { name, http, part, .. } = member_tags::row(member);
        (name, http, part)
    };
    member_tags::member_in(view, changed.node).map(shown) != Some(shown(changed))
}

/// Converts a membership event for the application. `view` already contains the change.
fn to_member_event(event: &ViewEvent, view: &View) -> Option<MemberEvent> {
    let listed = |node: &NodeId| view.members.get(node).map(member_tags::row);
    Some(match event {
        ViewEvent::Snapshot(view) => MemberEvent::Snapshot(member_tags::rows(view)),
        ViewEvent::Joined(member) | ViewEvent::Rejoined(member) | ViewEvent::Restarted { new: member, .. } => {
            MemberEvent::Up(member_tags::row(member))
        }
        ViewEvent::Refuted(node) => MemberEvent::Up(listed(node)?),
        ViewEvent::Suspected(node) => MemberEvent::Suspect(listed(node)?),
        ViewEvent::Failed(member) => MemberEvent::Down(member_tags::row(member)),
        ViewEvent::Left(member) => MemberEvent::Left(member_tags::row(member)),
        // A change of tags is ignored if the member is down.
        ViewEvent::TagsChanged(member)
            if member.state == MemberState::Alive || member.state == MemberState::Suspect =>
        {
            MemberEvent::Changed(member_tags::row(member))
        }
        ViewEvent::Forgotten(node) => MemberEvent::Forgotten(*node),
        ViewEvent::TagsChanged(_)
        | ViewEvent::Master { .. }
        | ViewEvent::Isolated
        | ViewEvent::Connected
        | ViewEvent::Copy(_)
        | ViewEvent::SelfDeclaredDown => return None,
    })
}

/// Number of events that a reader may be behind before it gets a new snapshot.
const EVENT_BACKLOG_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::SocketAddr;

    use tenure_membership::Config;
    use tenure_protocol::Incarnation;

    use super::*;

    fn membership() -> Membership {
        let link = SocketAddr::from(([127, 0, 0, 1], 9));
        Membership::start(Config::loopback(NodeId(1), Incarnation(1), "test", link)).unwrap().0
    }

    fn other(membership: &Membership, state: MemberState) -> tenure_membership::Member {
        tenure_membership::Member { node: NodeId(2), state, ..membership.members().me.clone() }
    }

    #[tokio::test]
    async fn a_stream_begins_with_a_snapshot_and_tells_every_change_until_the_node_stops() {
        let membership = membership();
        let sightings = Arc::new(Sightings::new(&membership));
        let mut members = sightings.members(&membership);
        let Some(MemberEvent::Snapshot(all)) = members.next().await else { panic!("no snapshot") };
        assert_eq!(all.iter().map(|member| member.node).collect::<Vec<_>>(), [NodeId(1)]);
        let alive = other(&membership, MemberState::Alive);
        sightings.note(&ViewEvent::Joined(alive.clone()));
        sightings.note(&ViewEvent::Suspected(NodeId(2)));
        sightings.note(&ViewEvent::Refuted(NodeId(2)));
        sightings.note(&ViewEvent::Failed(other(&membership, MemberState::Unreachable)));
        sightings.note(&ViewEvent::Forgotten(NodeId(2)));
        assert_matches!(members.next().await, Some(MemberEvent::Up(member)) if member.node == NodeId(2));
        assert_matches!(members.next().await, Some(MemberEvent::Suspect(_)));
        assert_matches!(members.next().await, Some(MemberEvent::Up(_)));
        assert_matches!(members.next().await, Some(MemberEvent::Down(_)));
        assert_eq!(members.next().await, Some(MemberEvent::Forgotten(NodeId(2))));
        drop(sightings);
        assert_eq!(members.next().await, None);
    }

    #[tokio::test]
    async fn a_reader_that_is_too_slow_gets_a_snapshot_and_goes_on() {
        let membership = membership();
        let sightings = Arc::new(Sightings::new(&membership));
        let mut members = sightings.members(&membership);
        assert_matches!(members.next().await, Some(MemberEvent::Snapshot(_)));
        sightings.note(&ViewEvent::Joined(other(&membership, MemberState::Alive)));
        for _ in 0..EVENT_BACKLOG_MAX {
            sightings.note(&ViewEvent::Suspected(NodeId(2)));
            sightings.note(&ViewEvent::Refuted(NodeId(2)));
        }
        let Some(MemberEvent::Snapshot(all)) = members.next().await else { panic!("no snapshot") };
        assert_eq!(all.len(), 2);
        sightings.note(&ViewEvent::Left(other(&membership, MemberState::Left)));
        assert_matches!(members.next().await, Some(MemberEvent::Left(_)));
    }
}
