//! Reads and raises the cluster version. A node *speaks* a version if its build supports it.

use super::State;
use crate::mutants::{Bug, is_on};
use crate::types::{Incarnation, NodeId};
use crate::version::Version;
use crate::{Answer, Refused, WorkerOffer};

impl State {
    /// Returns the version of the cluster.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the number of nodes with a session that speak this version, and the number of all nodes with a session.
    /// External workers do not count.
    #[must_use]
    pub fn speakers(&self, version: Version) -> (usize, usize) {
        let nodes =
            || self.nodes.sessions().iter().map(|(_, session)| &session.holder).filter(|run| run.outside.is_none());
        (nodes().filter(|run| run.offer.speaks() >= version).count(), nodes().count())
    }

    /// Returns true if this node has a session and speaks this version.
    #[must_use]
    pub fn does_speak(&self, node: NodeId, version: Version) -> bool {
        let session = self.nodes.of_node(node).and_then(|(session, _)| self.nodes.sessions().get(session));
        session.is_some_and(|session| session.holder.offer.speaks() >= version)
    }

    /// Returns the incarnation to which the session of a node belongs.
    #[must_use]
    pub fn session_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.nodes.of_node(node).map(|(_, incarnation)| incarnation)
    }

    /// Raises the version by one. A repetition changes nothing (V1 in `docs/internals/rules.md`).
    #[doc(hidden)]
    pub fn raise(&mut self, version: Version) -> Result<Answer, Refused> {
        if version > self.version.next() {
            return Err(Refused::Invalid(format!("version {version} does not follow version {}", self.version)));
        }
        self.rise_to(version);
        Ok(Answer::Ok)
    }

    /// Returns true if a worker accepts tasks. A worker that is shutting down offers zero `slots`, but may still accept
    /// the children of its running tasks.
    pub(super) fn has_slots(&self, offer: &WorkerOffer) -> bool {
        if self.rules().counts_slots_for_children() { offer.capacity() > 0 } else { offer.slots > 0 }
    }

    /// Refuses a node that cannot read the log of this cluster (V3).
    pub(super) fn check_build(&self, offer: &WorkerOffer) -> Result<(), Refused> {
        let (speaks, release) = (offer.speaks(), offer.release());
        if speaks >= self.version || is_on(Bug::AdmitsOldBuilds) {
            return Ok(());
        }
        let (ours, what) = (self.version, "and this node's release");
        Err(Refused::Invalid(format!("the cluster has version {ours}, {what} {release} speaks only up to {speaks}")))
    }
}
