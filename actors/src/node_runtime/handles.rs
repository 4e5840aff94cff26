//! Handles through which other threads reach the actors of a running node.
//!
//! The actors run on one thread of their own. The rest of the node, such as the HTTP server and the self-check, holds
//! these cheap, cloneable handles. `Traces` reads the links and the worker's session; it is unrelated to distributed
//! tracing. `StatusReader` talks to the election actor, `MembershipFeed` to the connector, and `WorkerFeed` to the
//! worker.

use std::collections::BTreeSet;
use std::time::Duration;

use ractor::ActorRef;
use tenure_protocol::effects::LocalInput;
use tenure_protocol::replica::{Stats, Status};
use tenure_protocol::{NodeId, SessionId, replica, worker};
use tenure_state::Outlook;
use tokio::sync::{oneshot, watch};

use crate::connector::{self, MemberUpdate};
use crate::mailbox::MailboxSender;
use crate::outbound::Outbound;
use crate::status_sampler::{StatusObserver, StatusSampler};
use crate::worker::Duty;
use crate::{election, links};

/// A view of a node's links and of its worker's session. Other nodes on the same machine watch this node's process, and
/// need these facts to end the session as soon as the process dies.
#[derive(Clone)]
pub struct Traces {
    pub(super) outbound: Outbound,
    pub(super) duty: watch::Sender<Duty>,
}

impl Traces {
    /// Returns the nodes that are linked, without the workers that have joined with a token.
    #[must_use]
    pub fn peers(&self) -> Vec<NodeId> {
        let peers = self.outbound.links().peers();
        peers.into_iter().filter(|peer| peer.role == links::LinkRole::Node).map(|peer| peer.node).collect()
    }

    /// Returns the other ends of all links to nodes, including workers that have joined with a token.
    #[must_use]
    pub fn links(&self) -> Vec<links::Peer> {
        self.outbound.links().peers().into_iter().filter(|peer| peer.role.is_node()).collect()
    }

    /// Returns the failing links, the failing dials and the packet loss.
    #[must_use]
    pub fn troubles(&self) -> links::Troubles {
        self.outbound.links().troubles()
    }

    /// Returns the session under which the node runs attempts, if it has one.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.duty.borrow().session
    }
}

/// Reads the status of a node.
#[derive(Clone)]
pub struct StatusReader {
    pub(super) election: MailboxSender<election::Message>,
}

impl StatusReader {
    /// Returns the status of the node and of its cluster, read in one step. `None` if the node has stopped.
    pub async fn status(&self) -> Option<Status> {
        let (reply, status) = oneshot::channel();
        self.election.send(election::Message::Status(reply));
        status.await.ok()
    }

    /// Passes the status to `observer` immediately, and then in the first step after each `interval`. Returns as soon
    /// as this node does not lead. A node has only one observer, so a later call ends an earlier one.
    pub async fn observe_while_leading(&self, interval: Duration, observer: StatusObserver) {
        let (reader, ended) = oneshot::channel();
        self.election.send(election::Message::SampleStatus(StatusSampler::new(interval, observer, reader)));
        let _ = ended.await;
    }

    /// Returns the numbers for the metrics, read in one step. `None` if the node does not hold the log or has stopped.
    pub async fn stats(&self) -> Option<Stats> {
        let (reply, stats) = oneshot::channel();
        self.election.send(election::Message::Stats(reply));
        stats.await.ok().flatten()
    }

    /// Runs an inspection on the state that stale reads see. Drops it if the node does not hold the log or has stopped.
    pub fn inspect(&self, inspection: election::Inspection) {
        self.election.send(election::Message::Inspect(inspection));
    }

    /// For a test cluster: returns the work that is due and the next timer. `None` unless the node is the master and
    /// has applied its log.
    pub async fn outlook(&self) -> Option<Outlook> {
        let (reply, outlook) = oneshot::channel();
        self.election.send(election::Message::Outlook(reply));
        outlook.await.ok().flatten()
    }

    /// Moves the time of a test cluster forward by `duration`, and its date by `date`. Returns false if there is no
    /// [outlook](Self::outlook).
    pub async fn skip_time(&self, duration: Duration, date: Duration) -> bool {
        let (reply, is_skipped) = oneshot::channel();
        self.election.send(election::Message::SkipTime { duration, date, reply });
        is_skipped.await.unwrap_or(false)
    }

    /// Returns a feed with the changes of the ZooKeeper tree. A node has only one feed, so an earlier feed gets no more
    /// changes.
    #[must_use]
    pub fn follow_tree(&self) -> crate::TreeFeed {
        let feed = crate::TreeFeed::default();
        // If this fails, the node is stopping and has no changes to report.
        self.election.send(election::Message::FollowTree(feed.clone()));
        feed
    }

    /// Passes on an operator's command to bootstrap the cluster without the nodes at these indexes of the join list.
    pub fn found_without(&self, places: BTreeSet<usize>) {
        // If this fails, the node is stopping and creates no cluster.
        let input = replica::Input::FoundWithout { places };
        self.election.send(election::Message::Step(input, links::Credit::default()));
    }
}

/// Passes updates about members to a node.
#[derive(Clone)]
pub struct MembershipFeed {
    pub(super) connector: ActorRef<connector::Message>,
}

impl MembershipFeed {
    /// Passes on one update.
    pub fn tell(&self, update: MemberUpdate) {
        // If this fails, the node is stopping and does not need the update.
        let _ = self.connector.cast(connector::Message::Update(update));
    }
}

/// Passes inputs to the worker of a node.
#[derive(Clone)]
pub struct WorkerFeed {
    pub(super) outbound: Outbound,
}

impl WorkerFeed {
    /// Passes on one input. It is dropped if the node has stopped.
    pub fn tell(&self, input: worker::Input) {
        self.outbound.deliver(LocalInput::Worker(input));
    }
}
