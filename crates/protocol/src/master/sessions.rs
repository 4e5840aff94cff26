//! The master's handling of nodes: their links, and the sessions of their workers.
//!
//! A worker may run attempts only while it has a session. Suppose that a new worker connects:
//!
//! 1. It sends `Hello` with its offer. `on_hello` decides to open a session. This decision, an *opening*, stays in
//!    `openings` until the log has applied it.
//! 2. `on_node_opened` sees the applied entry, and calls `welcome`. That sends `Welcome`, and dispatches the worker's
//!    attempts.
//! 3. The worker regularly asks to renew its session. `on_renew` only notes the request, in the worker's field `asked`.
//! 4. `request_renewals` passes the requests of all workers together to the replica, which confirms renewals without
//!    waiting for the log. While a request is there, it is in the worker's field `proposed` instead of `asked`. When
//!    the replica has confirmed it, `on_renewed` sends another `Welcome`.
//! 5. The worker leaves with `Goodbye` (`on_goodbye`), or it is lost. Either way, `on_node_ended` sees the end of its
//!    session applied.
//!
//! Each request carries `sent`, the time at which the worker sent it, by the worker's own clock. This time is the value
//! of `asked` and `proposed`. The welcome repeats it, and the worker counts its lease from there.
//!
//! In identifiers, "outside" means an external worker. Such a worker has a `NodeId`, too, but no link: its `route`
//! names the node that relays its messages. Setting `needs_placement` makes the master look for tasks to assign again.
//!
//! # Invariants
//!
//! * The master welcomes a worker when the opening that the worker requested is applied, or when the replica has
//!   confirmed its renewal. An entry or a confirmation that is older than the request does not count.
//! * Nothing is dispatched to a worker that has not been welcomed on the current link.

use super::live_tasks::DispatchState;
use super::machine::Master;
use super::message::{Lease, ToWorker, WorkerRenewal};
use super::worker_state::{RelayNode, SessionChange, WorkerReport};
use crate::effects::{Effects, Event, LocalInput};
use crate::message::Body;
use crate::replica;
use crate::types::{ClusterTime, Fence, Nanos, NodeId, SessionId};
use crate::version::Version;
use crate::worker::Address;
use tenure_state::bounds::check_offer;
use tenure_state::{Begun, NodeSession, Refused, WorkerOffer};

impl Master {
    /// Handles a new link to a node, and announces the master to it.
    pub(super) fn on_link_up(&mut self, node: NodeId, effects: &mut Effects) {
        self.unlink_outside(node);
        self.relink(node, true);
        effects.send(node, ToWorker::Here { epoch: self.epoch });
    }

    /// Handles a broken link. The worker keeps its attempts, except those that were certainly never dispatched. On the
    /// next link, it repeats its requests.
    pub(super) fn on_link_down(&mut self, node: NodeId) {
        self.openings.remove(&node);
        self.relink(node, false);
        self.unlink_outside(node);
    }

    /// Treats the external workers at a node as unreachable, until that node sends messages for them again.
    fn unlink_outside(&mut self, node: NodeId) {
        for worker in self.outside_at(node) {
            self.openings.remove(&worker);
            self.relink(worker, false);
        }
    }

    /// Handles the hello of a worker. Its attempts are dispatched only after the welcome, because the worker would hand
    /// them back if its session has expired by its own clock.
    pub(super) fn on_hello(&mut self, now: Nanos, report: &WorkerReport, offer: WorkerOffer, effects: &mut Effects) {
        let &WorkerReport { node, incarnation, sent, .. } = report;
        let is_external = self.workers.get(&node).and_then(|worker| worker.outside()).is_some();
        if let Err(why) = check_offer(&offer).and_then(|()| if is_external { Ok(()) } else { check_release(&offer) }) {
            return self.send_if_linked(node, ToWorker::Refused { epoch: self.epoch, why }, effects);
        }
        let session_incarnation =
            self.workers.get(&node).and_then(|worker| worker.session.as_ref()).map(|session| session.incarnation);
        // Ignore a late hello from an earlier process of the node.
        if session_incarnation.is_some_and(|known| known > incarnation) {
            return;
        }
        if !is_external && session_incarnation.is_some_and(|known| known < incarnation) {
            // The node has restarted. The end of its old session will count as a worker's death against every task that
            // ran there. But some tasks must not be blamed for this death, and are called *spared*. Take their attempts
            // back first.
            self.take_back_spared(now, node);
        }

        // Record the hello. It shows that the worker is alive, and the worker now waits for a new welcome.
        let worker = self.workers.entry(node).or_default();
        // `greeted` is the process that has sent a hello on the current link.
        worker.greeted = Some(incarnation);
        worker.offer = offer;
        worker.is_welcome = false;
        worker.is_dead = false;
        worker.is_full = false;
        self.needs_placement = true;

        // If this process has a session already, the hello counts as a renewal, which is passed on without delay.
        if worker.session_of(incarnation).is_some() {
            worker.asked = Some(sent);
            self.renew_at = Some(now);
        }

        // Decide on an opening, unless the process has a session with this offer already.
        self.record_offer(now, node, Some(sent));
        // Compare the attempts that the worker holds with its grants, so that missing ones are dispatched again.
        self.reconcile(report, None, effects);
    }

    /// Handles a worker's request to renew its session. `seen` is the highest fencing token that the worker has seen.
    pub(super) fn on_renew(
        &mut self,
        now: Nanos,
        report: &WorkerReport,
        session: SessionId,
        seen: Fence,
        effects: &mut Effects,
    ) {
        let &WorkerReport { node, incarnation, sent, .. } = report;
        let worker = self.workers.entry(node).or_default();
        if worker.session_of(incarnation).is_none_or(|current| current.session != session) {
            self.send(node, ToWorker::Unknown { epoch: self.epoch }, effects);
            return;
        }
        worker.asked = Some(sent);
        self.renew_at.get_or_insert(now + self.profile.heartbeat);
        // Act on the report only if this process has sent its hello on the current link.
        if worker.greeted == Some(incarnation) {
            // A worker that has handed back an attempt because it was full may get attempts again after this report.
            self.needs_placement |= std::mem::take(&mut worker.is_full);
            // Update the offer and the TTL of the session if they are outdated, and dispatch lost attempts again.
            self.correct_offer(now, node);
            self.reconcile(report, Some(seen), effects);
        }
    }

    /// Handles the `Goodbye` of a worker, and decides to end its session. `begun` names the attempts that may have
    /// started there.
    pub(super) fn on_goodbye(&mut self, node: NodeId, session: SessionId, begun: Begun) {
        if self.sessions.get(&session) == Some(&node) {
            let begun = begun.bounded();
            let bytes = begun.size();
            self.endings.insert_sized(session, begun, bytes);
        }
    }

    /// Handles a session that the log has opened or changed, and welcomes the worker if it is waiting for this entry.
    pub(super) fn on_node_opened(&mut self, now: Nanos, session: NodeSession, effects: &mut Effects) {
        let (node, incarnation) = (session.node, session.incarnation);
        let (id, ttl, deadline, offer) = (session.session, session.ttl, session.deadline, session.offer.clone());
        if !self.sessions.contains_key(&id) {
            let name = if offer.label.is_empty() { String::new() } else { format!(" ({})", offer.label) };
            effects.note(format!("{node}{name} has opened a session with {} slots", offer.slots));
            // A new session begins without the failures that were counted against this node.
            self.faults.clear(node);
            // `flapping` tracks the workers that lose one session after another, and pauses them.
            if let Some(pause) = self.workers.flapping.on_opened(&session, self.clock.time(now)) {
                effects.publish.push(Event::Warning(format!(
                    "{node}{name} keeps losing contact with the master; for the next {} s, it gets only tasks that no \
                     other worker can run",
                    pause.as_secs()
                )));
            }
        }
        self.open(session);
        self.needs_placement = true;
        // Check later if the log must record that this node has begun or ceased to fail its tasks.
        self.has_faults_to_note = true;

        // The rest concerns the opening that the master has decided for this node, if there is one. It is finished if
        // this entry is that opening, or belongs to a newer process of the node.
        let Some(&SessionChange { incarnation: requested_incarnation, sent, at: requested_at, .. }) =
            self.openings.get(&node)
        else {
            return;
        };
        let is_requested_opening = requested_incarnation == incarnation
            && self.openings.get(&node).is_some_and(|opening| opening.offer == offer);
        if requested_incarnation < incarnation || is_requested_opening {
            self.openings.remove(&node);
        }

        // `sent` is set if a worker waits for a welcome. The worker will then count a full TTL from the time at which
        // it sent its hello, so the session must last at least that long. That is certain if it lasts a full TTL from
        // `requested_at`, the later time at which the hello arrived. An earlier entry with the same offer fails this
        // test.
        if let Some(sent) = sent
            && is_requested_opening
            && deadline >= requested_at + ttl
        {
            self.welcome(node, ToWorker::Welcome { epoch: self.epoch, incarnation, session: id, ttl, sent }, effects);
        }
    }

    /// Handles the replica's response to a renewal. `lease` is `None` if the replica has not confirmed it.
    pub(super) fn on_renewed(
        &mut self,
        now: Nanos,
        WorkerRenewal { worker: node, session, sent }: WorkerRenewal,
        lease: Option<Lease>,
        effects: &mut Effects,
    ) {
        if let Some(lease) = lease {
            self.extend_session(now, session, lease.deadline);
        }
        let Some(worker) = self.workers.get_mut(&node) else { return };
        let Some(current) = worker.session.as_ref().filter(|current| current.session == session) else { return };
        let incarnation = current.incarnation;
        // Welcome the worker only if this response is for the renewal in flight, and the replica has confirmed it.
        let was_in_flight = worker.proposed.take_if(|proposed| *proposed == sent).is_some();
        if was_in_flight && let Some(Lease { ttl, .. }) = lease {
            self.welcome(node, ToWorker::Welcome { epoch: self.epoch, incarnation, session, ttl, sent }, effects);
        }
    }

    /// Records that a session lasts at least until this deadline.
    pub(super) fn extend_session(&mut self, now: Nanos, session: SessionId, deadline: ClusterTime) {
        let Some(&node) = self.sessions.get(&session) else { return };
        let Some(current) = self.workers.get_mut(&node).and_then(|worker| worker.session.as_mut()) else { return };
        // Placements have left the worker out if its session seemed to have ended.
        self.needs_placement |= current.deadline <= self.clock.time(now);
        current.deadline = current.deadline.max(deadline);
    }

    /// Handles a session that the log has ended, because its worker has left or was lost.
    pub(super) fn on_node_ended(&mut self, now: Nanos, session: SessionId) {
        // `endings` has the sessions that the master has decided to end, as after a goodbye. Other sessions were lost.
        let has_left = self.endings.remove(&session).is_some();
        let Some(node) = self.sessions.remove(&session) else { return };
        if !has_left {
            // The external workers of this node count as dead, too, unless they can move to another node.
            self.lose_outside_at(now, node);
        }
        if let Some(worker) = self.workers.get_mut(&node)
            && let Some(ended) = worker.session.take_if(|current| current.session == session)
        {
            (worker.asked, worker.proposed) = (None, None);
            // A worker that is lost again and again is *flapping*, and gets fewer tasks for a while. An external worker
            // also counts as lost after an orderly end, if it has given up an attempt that may have started.
            let is_lost = !has_left || (worker.has_lost_attempt && ended.outside.is_some());
            self.workers.flapping.on_ended(&ended, is_lost, self.clock.time(now), &self.profile);
        }
        // Even the loss of a worker can let other tasks start. A job may have reserved capacity for a task that only
        // this worker could run. And a task may have waited for this worker, because all others have declined it.
        self.needs_placement |= self.live_tasks.has_resources() || self.live_tasks.has_any_ready();
        self.forget_if_unused(node);
    }

    /// Passes the collected renewals to the replica, if their time has come.
    pub(super) fn request_renewals(&mut self, now: Nanos, effects: &mut Effects) {
        if self.renew_at.is_none_or(|at| now < at) {
            return;
        }
        // A renewal is deferred while an earlier one of the same worker is in flight.
        let (due, has_deferred) = self.workers.due_renewals();
        self.renew_at = has_deferred.then_some(now + self.profile.heartbeat);
        let mut renewals = Vec::new();
        for node in due {
            let worker = self.workers.entry(node).or_default();
            worker.proposed = worker.asked.take();
            if let (Some(current), Some(sent)) = (&worker.session, worker.proposed) {
                renewals.push(WorkerRenewal { worker: node, session: current.session, sent });
            }
        }
        if !renewals.is_empty() {
            effects.local.push(LocalInput::Replica(replica::Input::Renew { epoch: self.epoch, renewals }));
        }
    }

    /// Enters a session that the log has opened or changed into the master's tables. For an external worker, the
    /// session's incarnation is the number of its moves between nodes.
    pub(super) fn open(&mut self, mut session: NodeSession) {
        self.sessions.insert(session.session, session.node);
        let worker = self.workers.entry(session.node).or_default();
        // An external worker is reached through the node of its latest move.
        if worker.route.is_none_or(|route| route.moves < session.incarnation) {
            worker.route = session.outside.as_ref().map(|it| RelayNode { via: it.via, moves: session.incarnation });
        }
        // The replica may already have confirmed a later renewal, so the deadline must not move back.
        if let Some(known) = worker.session.as_ref().filter(|known| known.session == session.session) {
            session.deadline = session.deadline.max(known.deadline);
        }
        // If the session replaces a different one, forget the old session and its pending renewals.
        if let Some(old) = worker.session.replace(session)
            && worker.session.as_ref().is_some_and(|new| new.session != old.session)
        {
            self.sessions.remove(&old.session);
            worker.asked = None;
            worker.proposed = None;
        }
    }

    /// Sends a message to a worker if it has a link. Otherwise the message is dropped, and is sent again after the next
    /// hello.
    pub(super) fn send_if_linked(&self, node: NodeId, message: ToWorker, effects: &mut Effects) {
        if self.workers.get(&node).is_some_and(|worker| worker.is_linked) {
            self.send(node, message, effects);
        }
    }

    /// Sends a message to the worker of a node, or to the node of an external worker.
    pub(super) fn send(&self, worker: NodeId, message: ToWorker, effects: &mut Effects) {
        match self.workers.get(&worker).and_then(|known| known.route) {
            Some(RelayNode { via, moves }) => effects.send(via, Body::ToOutside(Address { worker, moves }, message)),
            None => effects.send(worker, message),
        }
    }

    /// Tells a worker that its session is valid. Then dispatches the grants under this session that were not sent on
    /// this link.
    fn welcome(&mut self, node: NodeId, welcome: ToWorker, effects: &mut Effects) {
        self.send_if_linked(node, welcome, effects);
        let Some(worker) = self.workers.get_mut(&node) else { return };
        let was_welcome = std::mem::replace(&mut worker.is_welcome, true);
        if was_welcome {
            return;
        }
        for (_, task) in self.grants_of(node) {
            self.dispatch(task, effects);
        }
    }

    /// Records that the link to a worker has come up or has broken. Dispatches on the earlier link may have been lost.
    pub(super) fn relink(&mut self, node: NodeId, is_linked: bool) {
        self.workers.entry(node).or_default().relink(is_linked);
        for (fence, task) in self.grants_of(node) {
            match self.live_tasks.granted(task) {
                // In all three states, the grant was sent on the earlier link. Whether the worker has received it is
                // unknown.
                Some((_, _, DispatchState::OnThisLink | DispatchState::Missing | DispatchState::Again)) => {
                    self.live_tasks.set_dispatch(task, DispatchState::Earlier)
                }
                // The worker has never heard of this grant, so the task can safely go to another one.
                Some((_, _, DispatchState::Never)) if !is_linked => self.take_back_unheard(task, fence),
                _ => {}
            }
        }
        self.forget_if_unused(node);
    }

    /// Forgets a worker that has no link, no session and no grants.
    pub(super) fn forget_if_unused(&mut self, node: NodeId) {
        if let Some(worker) = self.workers.get(&node)
            && !worker.is_linked
            && worker.session.is_none()
            && worker.ledger.load() == 0
        {
            self.workers.remove(&node);
        }
    }
}

/// Refuses a node whose build cannot reach the floor. The state refuses it a new session, but the node may still have
/// one from before the rise to the floor (V3).
fn check_release(offer: &WorkerOffer) -> Result<(), Refused> {
    if offer.speaks() >= Version::FLOOR {
        return Ok(());
    }
    Err(Refused::Invalid(format!("this node's release {} is too old for the cluster: upgrade it", offer.release())))
}
