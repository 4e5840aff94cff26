//! The nodes that have a session in the cluster, as a stream of changes.
//!
//! # Invariants
//!
//! * A stream begins with a snapshot, and the later events bring it up to date. A state that lasted only for a moment
//!   may be skipped. Every reported state was true.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt as _};
use tenure_protocol::SessionId;
use tenure_state::{Query, WorkerView};

use crate::client::{Client, long};
use crate::error::Error;

/// A stream of the nodes that have a session. It begins with all of them and then reports changes. Created by
/// [`Client::members`], inside a node or in another process.
///
/// Without a quorum, there are no events. The stream continues when the quorum is back.
///
/// ```no_run
/// # use tenure::prelude::*;
/// use tenure::NodeEvent;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::connect("orders", ["127.0.0.1:7001"]).await?;
/// let mut members = client.members();
/// while let Some(event) = members.next().await {
///     match event? {
///         NodeEvent::Snapshot(all) => println!("{} nodes have a session", all.len()),
///         NodeEvent::Up(node) => println!("{} is up, incarnation {}", node.offer.label, node.incarnation),
///         NodeEvent::Changed(node) => println!("{} has {} slots now", node.offer.label, node.offer.slots),
///         NodeEvent::Down(node) => println!("{} gets no more tasks", node.offer.label),
///         _ => {}
///     }
/// }
/// # Ok(())
/// # }
/// ```
pub struct NodeSessions {
    events: Pin<Box<dyn Stream<Item = Result<NodeEvent, Error>> + Send>>,
}

/// A change of a node's session.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// # use tenure::NodeEvent;
/// if let Some(NodeEvent::Snapshot(all)) = client.members().next().await.transpose()? {
///     println!("{} nodes have a session", all.len());
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeEvent {
    /// All nodes that have a session. This is the first event.
    Snapshot(Vec<WorkerView>),
    /// The node opened a session. After a restart, the node opens a new one.
    Up(WorkerView),
    /// The node changed what it offers: its labels, slots or task types.
    Changed(WorkerView),
    /// The node's session ended, because the node shut down, restarted, or did not respond for too long. The attempts
    /// that ran on the node have ended, too.
    Down(WorkerView),
}

/// # Node membership
impl Client {
    /// Returns a stream of the nodes that have a session. The master gives work only to these nodes. The stream begins
    /// with all of them and then reports changes. [`Node::members`](struct.Node.html#method.members) lists the members
    /// that one node *sees*.
    #[must_use]
    pub fn members(&self) -> NodeSessions {
        NodeSessions::new(self.clone())
    }
}

impl NodeSessions {
    fn new(client: Client) -> Self {
        let following = Following { client, known: None, ready: VecDeque::new() };
        Self { events: Box::pin(futures_util::stream::unfold(Some(following), Following::next)) }
    }

    /// Returns the next event, or `None` after an error. Cancellation safe: the next call returns an event that was not
    /// returned.
    pub async fn next(&mut self) -> Option<Result<NodeEvent, Error>> {
        self.events.next().await
    }
}

impl Stream for NodeSessions {
    type Item = Result<NodeEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.events.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for NodeSessions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeSessions").finish_non_exhaustive()
    }
}

/// The state of a stream.
struct Following {
    client: Client,
    /// The last list that was reported; `None` before the first one.
    known: Option<Vec<WorkerView>>,
    /// The events that the stream has not returned yet.
    ready: VecDeque<NodeEvent>,
}

impl Following {
    async fn next(following: Option<Self>) -> Option<(Result<NodeEvent, Error>, Option<Self>)> {
        let mut following = following?;
        loop {
            if let Some(event) = following.ready.pop_front() {
                return Some((Ok(event), Some(following)));
            }
            let query = match &following.known {
                None => Query::Nodes,
                // The query waits until the checksum of the cluster's list differs from the checksum of the known list.
                Some(known) => Query::AwaitNodes { known: WorkerView::sum(known) },
            };
            match long(&following.client, query).await.and_then(|answer| Ok(answer.try_into()?)) {
                Ok(now) => following.learn(now),
                Err(error) => return Some((Err(error), None)),
            }
        }
    }

    fn learn(&mut self, now: Vec<WorkerView>) {
        match self.known.replace(now.clone()) {
            None => self.ready.push_back(NodeEvent::Snapshot(now)),
            Some(before) => self.ready.extend(differences(before, now)),
        }
    }
}

/// Returns the events that lead from one list to the other. Sessions that ended come first.
fn differences(before: Vec<WorkerView>, now: Vec<WorkerView>) -> impl Iterator<Item = NodeEvent> {
    let by_session = |views: Vec<WorkerView>| -> BTreeMap<SessionId, WorkerView> {
        views.into_iter().map(|view| (view.session, view)).collect()
    };
    let (mut before, now) = (by_session(before), by_session(now));
    let later: Vec<NodeEvent> = now
        .into_iter()
        .filter_map(|(session, view)| match before.remove(&session) {
            None => Some(NodeEvent::Up(view)),
            Some(earlier) => (earlier.offer != view.offer).then_some(NodeEvent::Changed(view)),
        })
        .collect();
    before.into_values().map(NodeEvent::Down).chain(later)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_protocol::{Incarnation, NodeId};
    use tenure_state::WorkerOffer;

    use super::*;

    fn view(session: u64, slots: u32, assigned: u32) -> WorkerView {
        let (node, incarnation, session) = (NodeId(session / 10), Incarnation(session), SessionId(session));
        let offer = WorkerOffer { slots, ..WorkerOffer::default() };
        WorkerView { node, incarnation, session, offer, ttl: Duration::from_secs(3), assigned }
    }

    #[test]
    fn a_difference_names_ends_before_beginnings_and_says_nothing_of_what_is_done() {
        let before = vec![view(10, 1, 0), view(20, 1, 0), view(30, 1, 0)];
        let now = vec![view(10, 1, 7), view(21, 1, 0), view(30, 4, 0)];
        let told: Vec<NodeEvent> = differences(before, now).collect();
        assert_eq!(
            told,
            [NodeEvent::Down(view(20, 1, 0)), NodeEvent::Up(view(21, 1, 0)), NodeEvent::Changed(view(30, 4, 0))]
        );
    }
}
