//! The gate for workers that have joined with a token: only admitted workers get links, and only to members that know
//! them.
//!
//! A *member* is a node with the cluster's secret. A worker with a join token has only a certificate, which stays valid
//! after an operator removes the worker. So a member looks up each worker in the list of the replicated state: when a
//! link opens (`refuse_role`), and again when the list changes (`open_gate`).
//!
//! # Invariants
//!
//! * The link to a worker ends as soon as the replicated state of this node says that the worker was removed.
//! * A node that does not hold the log accepts no worker, because it cannot know the removed ones.

use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::NodeId;
use tenure_state::WorkerList;
use tokio::sync::{mpsc, watch};

use super::credentials::CredentialsRequest;
use super::hello::Hello;
use super::{ClusterLinks, SharedLinkState};
use crate::links::link::Link;
use crate::links::{Closed, LinkRole, Refusal};

/// A member's view of the workers that have joined with a token.
#[derive(Debug)]
pub struct JoinGate {
    /// The workers, or `None` while this node does not hold the log.
    pub workers: watch::Receiver<Option<Arc<WorkerList>>>,
    /// Receives the requests of workers for credentials.
    pub requests: mpsc::Sender<CredentialsRequest>,
}

impl ClusterLinks {
    /// Starts to accept links and requests for credentials from workers. Must be called at most once.
    pub fn open_gate(&self, gate: JoinGate) {
        let mut workers = gate.workers.clone();
        assert!(self.shared.gate.set(gate).is_ok(), "a process has one gate");
        let shared = self.shared.clone();
        self.shared.spawn(async move {
            while workers.changed().await.is_ok() {
                let checked = workers.borrow().clone();
                shared.end_removed(&shared.table.links());
                // Pauses before the next check, but ends the pause as soon as a worker is removed or forgotten, or this
                // node gains or loses the log. It waits on a second receiver, so that the first one still reports the
                // changes that happen during the pause.
                let mut second_receiver = workers.clone();
                let removal = second_receiver.wait_for(|list| match (list, &checked) {
                    (Some(list), Some(checked)) => list.has_losses_since(checked),
                    _ => list.is_some() != checked.is_some(),
                });
                let _ = tokio::time::timeout(CHECK_PAUSE, removal).await;
            }
        });
    }
}

impl SharedLinkState {
    /// Returns a refusal if a process with our role may have no link to a process with the other side's role.
    pub(super) fn refuse_role(&self, theirs: &Hello) -> Option<Refusal> {
        match (self.table.identity.role, theirs.role) {
            (LinkRole::Node, LinkRole::Worker) => self.refuse_worker(theirs.node),
            (LinkRole::Worker, LinkRole::Worker | LinkRole::Client) | (LinkRole::Client, LinkRole::Worker) => {
                Some(Refusal::MembersOnly)
            }
            (LinkRole::Worker, LinkRole::Node)
            | (LinkRole::Node | LinkRole::Client, LinkRole::Node | LinkRole::Client) => None,
        }
    }

    fn refuse_worker(&self, node: NodeId) -> Option<Refusal> {
        let workers = self.gate.get().and_then(|gate| gate.workers.borrow().clone());
        match workers {
            None => Some(Refusal::NoLog),
            Some(workers) if workers.admitted.contains(&node) => None,
            Some(workers) if workers.removed.contains(&node) => Some(Refusal::Removed),
            Some(_) => Some(Refusal::UnknownWorker),
        }
    }

    /// Returns true if this process is a node that is known not to hold the log. Only such a node has a gate without a
    /// list of workers.
    pub(super) fn lacks_log(&self) -> bool {
        self.gate.get().is_some_and(|gate| gate.workers.borrow().is_none())
    }

    /// Closes each of these links whose worker is no longer admitted.
    pub(super) fn end_removed(&self, links: &[Arc<Link>]) {
        if self.table.identity.role != LinkRole::Node {
            return;
        }
        for link in links.iter().filter(|link| link.peer.role == LinkRole::Worker) {
            if let Some(why) = self.refuse_worker(link.peer.node) {
                tracing::info!(peer = %link.peer.node, %why, "the link to a worker ends");
                self.table.close(link, Closed::BySelf);
            }
        }
    }
}

/// The pause between two checks of all links, unless a worker is removed or forgotten.
/// Each join and each token changes the list.
const CHECK_PAUSE: Duration = Duration::from_secs(5);
