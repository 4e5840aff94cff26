//! One worker as the master sees it: its session, its link and its attempts.
//!
//! A worker greets the master with `Hello`, which carries its *offer*: its task types, labels, slots and resources. The
//! master *welcomes* it by confirming its session. A *report* is a `Hello` or a renewal.
//!
//! # Invariants
//!
//! * The ledger, the list of the worker's attempts, has exactly the grants in flight and the applied grants that name
//!   this node, and its stopping attempts. That includes grants in flight for tasks that have no id yet.
//! * Nothing is dispatched to a worker before it was welcomed on the current link. By then, it knows its session.

use std::collections::BTreeSet;

use super::ledger::WorkerLedger;
use crate::types::{ClusterTime, Fence, Incarnation, Nanos, NodeId, SessionId};
use crate::worker::HeldGrant;
use tenure_state::{NodeSession, Outside, Program, WorkerOffer};

/// One worker as the master sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct WorkerState {
    /// Its session, if it has one.
    pub(super) session: Option<NodeSession>,
    /// The node through which an external worker is reached. `None` for the worker of a node.
    pub(super) route: Option<RelayNode>,
    /// The process of an external worker, from its last `Hello`.
    pub(super) program: Option<Program>,
    /// True if messages can reach it.
    pub(super) is_linked: bool,
    /// The incarnation that sent `Hello` on the current link, in this epoch.
    pub(super) greeted: Option<Incarnation>,
    /// The offer of that `Hello`. Placements use the one in the session, which follows it.
    pub(super) offer: WorkerOffer,
    /// True if it was told on this link, since its `Hello`, that its session is valid.
    pub(super) is_welcome: bool,
    /// True if there is evidence that the process of its session is dead, and no `Hello` has come since.
    pub(super) is_dead: bool,
    /// True if it has handed back an attempt since its last report, because it was full.
    pub(super) is_full: bool,
    pub(super) ledger: WorkerLedger,
    /// The number of hooks that it has got since its last other task.
    pub(super) hooks_in_a_row: u64,
    /// Grants whose dispatch was not sent, because the current link was congested.
    pub(super) unsent: BTreeSet<Fence>,
    /// True if it has given up an attempt that may have started, for example because its program stopped responding.
    pub(super) has_lost_attempt: bool,
    /// The time at which it sent a renewal that has not been passed to the replica yet, by its own clock.
    pub(super) asked: Option<Nanos>,
    /// The same time for a renewal that waits for the replica's confirmation.
    pub(super) proposed: Option<Nanos>,
}

/// The node that represents an external worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RelayNode {
    pub(super) via: NodeId,
    /// The number of times that the worker had moved to another node when it arrived at this one.
    pub(super) moves: Incarnation,
}

/// A session to open, or a change of an open one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SessionChange {
    pub(super) incarnation: Incarnation,
    pub(super) offer: WorkerOffer,
    /// `None` for the worker of a node.
    pub(super) outside: Option<Outside>,
    /// The time at which the worker asked for it, by its clock; `None` if the master itself changes the offer.
    pub(super) sent: Option<Nanos>,
    /// The time at which the request arrived, by cluster time.
    pub(super) at: ClusterTime,
}

/// The facts that every report of a worker contains.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct WorkerReport {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    /// All attempts that it holds.
    pub(super) held: Vec<HeldGrant>,
    /// The time at which it was sent, by the worker's clock.
    pub(super) sent: Nanos,
}

impl WorkerState {
    /// Returns its session, if this incarnation opened it.
    pub(super) fn session_of(&self, incarnation: Incarnation) -> Option<&NodeSession> {
        self.session.as_ref().filter(|session| session.incarnation == incarnation)
    }

    /// Returns the session under which it may get work at this time, regardless of its load.
    pub(super) fn present(&self, now: ClusterTime) -> Option<&NodeSession> {
        let session = self.session_of(self.greeted?)?;
        let is_fit = self.is_linked && !self.is_dead && session.deadline > now;
        is_fit.then_some(session)
    }

    /// Returns true if a grant under this session may be dispatched on the current link.
    pub(super) fn may_dispatch_under(&self, session: SessionId) -> bool {
        let current = self.greeted.and_then(|incarnation| self.session_of(incarnation));
        let is_current_session = current.is_some_and(|current| current.session == session);
        self.is_linked && self.is_welcome && !self.is_dead && is_current_session
    }

    /// Returns the node and the process of an external worker.
    pub(super) fn outside(&self) -> Option<Outside> {
        Some(Outside { via: self.route?.via, program: self.program.clone()? })
    }

    /// Returns the node at which its attempts run. `id` is its own id.
    pub(super) fn location(&self, id: NodeId) -> NodeId {
        self.route.map_or(id, |route| route.via)
    }

    /// Resets the facts about the link, because nothing that was sent on the earlier one is known to have arrived.
    pub(super) fn relink(&mut self, is_linked: bool) {
        self.is_linked = is_linked;
        self.greeted = None;
        self.is_welcome = false;
        self.unsent.clear();
        self.asked = None;
        self.proposed = None;
    }
}
