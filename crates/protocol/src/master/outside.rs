//! The master's handling of external workers, which connect through a node. The master decides which node represents
//! each of them, and sends its messages through that node. For example, a Python worker polls node 2 over HTTP, and
//! node 2 talks to the master on its behalf. "Outside" in the identifiers is the older name for these workers.
//!
//! An external worker is treated like the worker of a node, with two exceptions:
//!
//! * The death of a node says nothing about the external workers that can move to another node. They lose their
//!   attempts only when their sessions end.
//! * A time limit starts when the program has fetched the attempt, so only the worker's node can tell when it has
//!   passed.
//!
//! If node 2 fails, the worker may continue at node 3, while messages from node 2 are still in flight. To tell which
//! node is the current one, the worker counts its *moves* from one node to another. Its *route* is its present node
//! together with that number.
//!
//! External workers share the master's tables with the workers of nodes. So the id of an external worker is a `NodeId`,
//! and its number of moves is an `Incarnation`. As for a node, the master answers a worker's *hello* with a *welcome*,
//! which confirms its session.
//!
//! # Invariants
//!
//! * The master listens only to the node that reports the highest number of moves for the worker. That node is welcomed
//!   after the number is in the log, so no later master listens to an earlier node (D18 in `docs/internals/rules.md`).

use super::machine::Master;
use super::message::ToWorker;
use super::worker_state::RelayNode;
use crate::effects::Effects;
use crate::message::Body;
use crate::mutants::{Bug, is_on};
use crate::types::{Incarnation, Nanos, NodeId};
use crate::worker::{Address, FromOutside, ToMaster};
use tenure_state::LiveTask;

impl Master {
    /// Handles a message that the node `via` sends for an external worker.
    ///
    /// Only a hello can change the worker's route. Any other message from another route is dropped. If it was a renewal
    /// or a refused hello, the sender is told that the master does not know the worker there.
    pub(super) fn on_outside(&mut self, now: Nanos, via: NodeId, message: FromOutside, effects: &mut Effects) {
        let FromOutside { sender: sender @ Address { worker: id, moves }, program, message } = message;
        let route = RelayNode { via, moves };
        let known_route = self.workers.get(&id).and_then(|worker| worker.route);
        // `program` describes the external worker's program. A hello counts only if it comes with that description.
        let is_hello = matches!(message, ToMaster::Hello { epoch, .. } if epoch == self.epoch) && program.is_some();
        if known_route != Some(route) {
            if is_hello && self.may_represent(sender) {
                self.reroute(id, route, effects);
            } else if is_on(Bug::HearsFormerNode) && known_route.is_some() && !is_hello {
                return self.on_message(now, id, moves, message, effects);
            } else {
                if is_hello || matches!(message, ToMaster::Renew { epoch, .. } if epoch == self.epoch) {
                    effects.send(via, Body::ToOutside(sender, ToWorker::Unknown { epoch: self.epoch }));
                }
                return;
            }
        }

        // The message has come by the worker's current route, so it is handled like a message from a node's worker.
        let worker = self.workers.entry(id).or_default();
        worker.is_linked = true;
        if let Some(program) = program {
            worker.program = Some(*program);
        }
        self.on_message(now, id, moves, message, effects);
    }

    /// Treats the loss of a node as evidence of the death of its external workers that cannot move to another node, and
    /// takes their attempts back (D5).
    pub(super) fn lose_outside_at(&mut self, now: Nanos, node: NodeId) {
        for id in self.outside_at(node) {
            let Some(worker) = self.workers.get_mut(&id) else { continue };
            let outside = worker.session.as_ref().and_then(|session| session.outside.as_ref());
            if outside.is_some_and(|outside| !outside.program.can_move) {
                // `greeted` records the worker's hello, so the worker would have to send a new one.
                (worker.is_dead, worker.greeted) = (true, None);
                self.grants_of(id).into_iter().for_each(|(fence, task)| self.take_back_from_the_dead(now, task, fence));
            }
        }
    }

    /// Returns the external workers that work through a node.
    pub(super) fn outside_at(&mut self, node: NodeId) -> Vec<NodeId> {
        self.workers.outside_at(node)
    }

    /// Puts the id of the worker into the grant of a task. For an external worker, the replicated state names only its
    /// node and its session. So the worker is looked up in `sessions`, which has the owner of each session.
    pub(super) fn with_worker(&self, mut task: LiveTask) -> LiveTask {
        if let Some(grant) = &mut task.assigned {
            grant.node = self.sessions.get(&grant.session).copied().unwrap_or(grant.node);
        }
        task
    }

    /// Forgets the external workers that have no session and will get none.
    pub(super) fn forget_outside(&mut self) {
        self.workers.retain(|id, worker| {
            // Keep the workers of nodes, which have no route. Keep an external worker if it has a session, if attempts
            // still take its slots, or if its session is about to be opened.
            worker.route.is_none()
                || worker.session.is_some()
                || worker.ledger.load() > 0
                || self.openings.get(id).is_some()
        });
    }

    /// Returns true if a node may begin to represent a worker: the worker is new, or has moved there with its session.
    fn may_represent(&self, Address { worker, moves }: Address) -> bool {
        let Some(known) = self.workers.get(&worker) else { return moves == Incarnation(0) };
        // `endings` has the sessions that the master is about to end.
        let has_live_session =
            known.session.as_ref().is_some_and(|session| self.endings.get(&session.session).is_none());
        has_live_session && known.route.is_some_and(|route| route.moves < moves)
    }

    /// Switches a worker to a new route. The former node is first told that it does not represent the worker any more.
    fn reroute(&mut self, id: NodeId, route: RelayNode, effects: &mut Effects) {
        if !is_on(Bug::HearsFormerNode) {
            self.send_if_linked(id, ToWorker::Unknown { epoch: self.epoch }, effects);
        }
        self.workers.entry(id).or_default().route = Some(route);
        // Treat the route as a new link, because dispatches through the former node may have been lost.
        self.relink(id, /* is_linked */ true);
    }
}
