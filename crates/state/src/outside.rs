//! External workers: programs that are not nodes, and that fetch and run tasks through a node. Released and stored
//! names call them "outside" workers, as in [`Outside`].
//!
//! Suppose that a Python worker polls node A for tasks. It has its own id and its own session, like the worker of a
//! node. If A fails, the worker *moves*: it continues at node B with the same session, and keeps its attempts. Its
//! session counts these moves in the field that holds the incarnation of a node.
//!
//! The table `State::nodes` has the sessions of both nodes and external workers. The `holder` of each is a
//! `WorkerProcess`, which describes one process. For an external worker, `process.node` is the worker's own id,
//! `process.location()` is the node that it polls, `process.incarnation` is its number of moves, and `process.outside`
//! is set.
//!
//! `open_outside` opens and moves a session. Most other methods of `State` here answer queries about workers.
//!
//! # Invariants
//!
//! * A move keeps the session, and therefore all attempts. A move never opens a session, so a worker whose session has
//!   ended needs a new id.
//! * The number of moves never falls (D18 in `docs/internals/rules.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::bounds::{MAX_KIND, MAX_PAGE_BYTES, check_size, page_len};
use super::nodes::WorkerProcess;
use super::sessions::Session;
use super::{Answer, ClusterChange, Refused, State, WorkerOffer, WorkerView};
use crate::profile::Profile;
use crate::sorting::CollectTree as _;
use crate::types::{Attempt, Fence, Incarnation, NodeId, SessionId};
use crate::version::Version;

/// The process of an external worker, as it has described itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Program {
    /// The name of its machine. It may be empty.
    pub host: String,
    /// Its process id, if it has reported one.
    pub pid: Option<u32>,
    /// Its lease: the time for which it may run attempts after a heartbeat that got a response. By its own clock, it
    /// may use only the [shortened](crate::profile::shortened) time.
    pub ttl: Duration,
    /// True if it continues at another node when its node is lost. Otherwise its attempts are lost with that node.
    pub can_move: bool,
}

/// The facts that only the session of an external worker has.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outside {
    /// The node through which the worker reaches the cluster.
    pub via: NodeId,
    /// Its process.
    pub program: Program,
}

/// An external worker, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OutsideView {
    /// Its id, session, offer and load. The label of the offer is its name.
    pub worker: WorkerView,
    /// Its node and its process.
    pub outside: Outside,
    /// True if an operator has drained the worker, or has drained its node and the worker cannot move.
    pub is_drained: bool,
}

/// Some external workers, in the order of their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OutsidePage {
    /// The workers.
    pub workers: Vec<OutsideView>,
    /// The last worker that was visited, if there may be more.
    pub next: Option<NodeId>,
}

/// The session of an external worker, and the attempts that may run under it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OutsideAttempts {
    /// The session.
    pub session: SessionId,
    /// The attempts that are granted or stopping.
    pub attempts: Vec<(Attempt, Fence)>,
}

impl Program {
    /// Returns the time to live of its session. That covers a whole lease, and a margin in which leases are renewed
    /// without a master. A long lease already outlasts a failover, so it needs a smaller margin.
    #[must_use]
    pub fn session_ttl(&self, profile: &Profile) -> Duration {
        // The margin is the profile's session timeout minus half the lease, but at least half that timeout.
        let margin = profile.session.saturating_sub(self.ttl / 2).max(profile.session / 2);
        self.ttl.saturating_add(margin)
    }

    /// Refuses a description that exceeds a limit.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        check_size(self.host.len(), MAX_KIND)
    }
}

impl State {
    /// Opens, changes or moves the session of an external worker.
    pub(super) fn open_outside(
        &mut self,
        process: WorkerProcess,
        ttl: Duration,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.nodes.check(&process, ttl, self.rules().max_offered())?;
        // The worker's offer names the build of the node that it polls. That build must support the cluster version, or
        // it could not decode the worker's grants (V3 in `docs/internals/rules.md`).
        if self.rules().checks_builds_of_external_workers() {
            self.check_build(&process.offer)?;
        }
        let worker = process.node;
        let session = match self.nodes.of_node(worker) {
            // `process.incarnation` is the number of moves in the request, and `moves` the number in the session. A
            // request with fewer moves is outdated. `LAST_MOVE` marks a session from before a restore or a recovery.
            Some((session, moves)) if moves <= process.incarnation && moves != LAST_MOVE => {
                self.tasks.move_attempts(session, process.location());
                self.nodes.update(session, self.time, process, ttl);
                session
            }
            // Only a worker that has never moved may open a session.
            None if process.incarnation == Incarnation(0) => {
                self.revision = self.revision.next();
                self.nodes.open(self.revision, self.time, process, ttl)
            }
            _ => return Err(Refused::SessionExpired),
        };
        Ok(self.announce_session(worker, session, changes))
    }

    /// Prevents all external workers from resuming their sessions, after a restore or a recovery. The sessions stay in
    /// the state until they expire.
    pub(super) fn abandon_outside(&mut self) {
        let outside = self.nodes.sessions().iter().filter(|(_, session)| session.holder.outside.is_some());
        for (id, Session { ttl, holder, .. }) in outside.map(|(id, it)| (id, it.clone())).collect::<Vec<_>>() {
            self.nodes.update(id, self.time, WorkerProcess { incarnation: LAST_MOVE, ..holder }, ttl);
        }
    }

    /// Returns true if the node of every external worker can decode grants of this cluster version.
    ///
    /// Two sources may show that: the build that the worker's offer names for its node, and the node's own session
    /// (`does_speak`). The first is needed because a worker's session may outlast the session of its node. Workers from
    /// a lost cluster are ignored, because they get no grants.
    #[doc(hidden)]
    pub fn outside_workers_speak(&self, version: Version) -> bool {
        let processes = self.nodes.sessions().iter().map(|(_, session)| &session.holder);
        processes
            .filter(|process| process.outside.is_some() && process.incarnation != LAST_MOVE)
            .all(|process| process.offer.speaks() >= version || self.does_speak(process.location(), version))
    }

    /// Returns true if an operator has drained this worker, or has drained its node and the worker cannot move.
    pub(super) fn is_drained(&self, process: &WorkerProcess) -> bool {
        let is_bound_to_node = !self.rules().lets_workers_leave_drained_nodes();
        self.pauses.drains(process.node, process.outside.as_ref())
            || (is_bound_to_node && self.pauses.is_drained(process.location()))
    }

    /// Returns the sessions of the nodes. Each includes the slots, kinds and attempts of its external workers.
    pub(super) fn node_views(&self) -> Vec<WorkerView> {
        let mut nodes = self.bare_node_views();
        let indexes: BTreeMap<NodeId, usize> = nodes.iter().map(|node| node.node).zip(0..).collect_tree();
        // The answer must fit into a message, so kinds are left out if the workers have too many different ones.
        let mut bytes_left =
            self.rules().max_offered().saturating_sub(nodes.iter().map(|node| node.offer.size()).sum());
        for (id, Session { holder: process, .. }) in
            self.nodes.sessions().iter().filter(|(_, one)| one.holder.outside.is_some())
        {
            // A worker is left out if the node that it polls has no session.
            let Some(&index) = indexes.get(&process.location()) else { continue };
            let node = &mut nodes[index];
            node.assigned = node.assigned.saturating_add(self.tasks.held_by(id));
            if !self.pauses.is_drained(process.node) {
                node.offer.slots = node.offer.slots.saturating_add(process.offer.slots);
            }
            for kind in &process.offer.kinds {
                if !node.offer.kinds.contains(kind)
                    && let Some(left) = bytes_left.checked_sub(WorkerOffer::size_of(kind))
                {
                    bytes_left = left;
                    node.offer.kinds.insert(kind.clone());
                }
            }
        }
        nodes
    }

    /// Answers [`Query::Offering`](super::Query::Offering): returns one worker that offers this kind, or else a few
    /// workers with different other kinds.
    pub(super) fn offering(&self, kind: &str) -> Vec<WorkerView> {
        /// This many offers of the largest size fit into a message.
        const OTHERS_MAX: usize = 20;

        // This query is only about the offers, so each view reports 0 assigned attempts.
        let sessions = self.nodes.sessions();
        if let Some((id, session)) = sessions.iter().find(|(_, it)| it.holder.offer.kinds.contains(kind)) {
            return vec![session.view(id, 0)];
        }
        // No worker offers the kind. Show what is offered instead, with only those workers that add a new kind.
        let mut kinds = BTreeSet::<&String>::new();
        let others = sessions.iter().filter_map(|(id, session)| {
            let count_before = kinds.len();
            kinds.extend(&session.holder.offer.kinds);
            (kinds.len() > count_before).then(|| session.view(id, 0))
        });
        others.take(OTHERS_MAX).collect()
    }

    /// Returns the nodes with only their own offers and attempts.
    pub(super) fn bare_node_views(&self) -> Vec<WorkerView> {
        let nodes = self.nodes.sessions().iter().filter(|(_, one)| one.holder.outside.is_none());
        nodes.map(|(id, session)| session.view(id, self.tasks.held_by(id))).collect()
    }

    /// Returns at most `limit` external workers with greater ids than `after`.
    pub(super) fn outside_page(&self, after: NodeId, limit: u32) -> OutsidePage {
        let (mut page, mut bytes) = (OutsidePage::default(), 0);
        for (id, session) in self.nodes.after(after) {
            let Some(outside) = session.holder.outside.clone() else { continue };
            if bytes > MAX_PAGE_BYTES || page.workers.len() >= page_len(limit).max(1) {
                page.next = page.workers.last().map(|view| view.worker.node);
                break;
            }
            bytes += session.holder.offer.size() + outside.program.host.len();
            let (worker, is_drained) = (session.view(id, self.tasks.held_by(id)), self.is_drained(&session.holder));
            page.workers.push(OutsideView { worker, outside, is_drained });
        }
        page
    }

    /// Returns the attempts of an external worker, if it has a session.
    pub(super) fn outside_attempts(&self, worker: NodeId) -> Option<OutsideAttempts> {
        let (session, _) = self.nodes.of_node(worker).filter(|&(_, moves)| moves != LAST_MOVE)?;
        // Return `None` if the session belongs to a node.
        self.nodes.sessions().get(session)?.holder.outside.as_ref()?;
        Some(OutsideAttempts { session, attempts: self.tasks.attempts_under(session) })
    }
}

/// The highest possible number of moves. It marks a session that its worker can never resume.
const LAST_MOVE: Incarnation = Incarnation(u64::MAX);
