//! The workers' offers in the log. The master keeps each of them equal to the latest offer that the worker has sent.
//!
//! Suppose that a worker gets a new label. It sends a new `Hello` with its offer: its task types, labels, slots and
//! resources. `record_offer` then decides on an *opening*, the command that opens a worker's session or changes an open
//! one. The decision is *pending* in `self.openings` until the log has it. In the same way, `self.endings` has the
//! pending ends of sessions.
//!
//! An opening may not fit among the pending decisions, may be rejected, or may be overwritten by an older one that was
//! still in flight. So `correct_offer` compares the two offers again whenever the worker *reports* (with a
//! `Hello` or a renewal), and whenever the log changes the worker's session.
//!
//! The master also adds one part of its own to the recorded offer, `failing`, which reports the tasks that keep failing
//! at this worker (`record_failing`). That part is ignored when offers are compared.
//!
//! In identifiers, `outside` describes an external worker, and is `None` for a node. A `Welcome` is the master's
//! response to a `Hello`.
//!
//! # Invariants
//!
//! * As long as a worker reports, the log eventually holds the offer of its latest `Hello`.
//! * As long as a node reports, the time to live of its session follows the size of the cluster. Shortening it is safe,
//!   because the deadline of a session never moves back, and the worker uses the time to live of each individual
//!   `Welcome`.

use std::time::Duration;

use super::machine::Master;
use super::worker_state::SessionChange;
use crate::effects::Effects;
use crate::mutants::{Bug, is_on};
use crate::profile::stretch;
use crate::types::{Nanos, NodeId};
use tenure_state::bounds::{MAX_TTL, check_offer};
use tenure_state::{FailingScope, WorkerOffer};

impl Master {
    /// Decides to record the latest offer of a worker, unless its session has it and no other one is pending.
    ///
    /// `sent` is the time at which the worker sent its `Hello`, if the worker is waiting for a welcome.
    pub(super) fn record_offer(&mut self, now: Nanos, node: NodeId, sent: Option<Nanos>) {
        let Some(worker) = self.workers.get(&node) else { return };
        // `greeted` is the process that has sent a `Hello` on the current link.
        let Some(incarnation) = worker.greeted else { return };
        let is_latest =
            |it: &WorkerOffer| *it == worker.offer || it.without_failing() == worker.offer.without_failing();
        let is_recorded = worker.session_of(incarnation).is_some_and(|session| is_latest(&session.offer));
        // A pending opening with an older offer would overwrite the recorded one.
        let has_no_older_opening = self.openings.get(&node).is_none_or(|opening| is_latest(&opening.offer));
        if is_recorded && (has_no_older_opening || is_on(Bug::OverlooksPendingOffer)) {
            return;
        }
        let (offer, outside, at) = (worker.offer.clone(), worker.outside(), self.clock.time(now));
        self.decide_opening(node, SessionChange { incarnation, offer, outside, sent, at });
    }

    /// Corrects the offer and the time to live of a session. It opens no session, and revives none that is about to
    /// end.
    pub(super) fn correct_offer(&mut self, now: Nanos, node: NodeId) {
        // `present` returns the session only if it has not expired, and the worker is reachable.
        let session = self.workers.get(&node).and_then(|worker| worker.present(self.clock.time(now)));
        let is_not_ending = session.is_some_and(|session| self.endings.get(&session.session).is_none());
        if is_not_ending && !is_on(Bug::OverlooksPendingOffer) {
            self.record_offer(now, node, None);
            self.correct_ttl(now, node);
        }
    }

    /// Returns the time to live of a node's session in a cluster of this many nodes.
    pub(super) fn node_ttl(&self, nodes: usize) -> Duration {
        (self.profile.session * stretch(nodes)).min(MAX_TTL)
    }

    /// Decides to record the session of a node again, if its time to live does not suit the size of the cluster.
    fn correct_ttl(&mut self, now: Nanos, node: NodeId) {
        let Some(session) = self.workers.get(&node).and_then(|worker| worker.session.as_ref()) else { return };
        // A large cluster multiplies the profile's time to live by a *stretch* factor. The factor of a cluster that is
        // a quarter larger is accepted, too, so the sessions stay as they are while the size fluctuates around a
        // threshold. `stretch_of` returns the factor of a given time to live.
        let nodes = self.workers.nodes();
        let factor = |nodes| self.profile.stretch_of(self.node_ttl(nodes));
        let suits = (factor(nodes)..=factor(nodes + nodes / 4)).contains(&self.profile.stretch_of(session.ttl));
        if !suits && session.outside.is_none() && self.openings.get(&node).is_none() {
            let (incarnation, offer, at) = (session.incarnation, session.offer.clone(), self.clock.time(now));
            self.decide_opening(node, SessionChange { incarnation, offer, outside: None, sent: None, at });
        }
    }

    /// Updates `failing` in the recorded offers: sets it for each worker on which, or on whose GPUs, tasks keep
    /// failing, and clears it for those that have recovered.
    ///
    /// For example, if the tasks of one job keep failing at n2, the offer of n2 gets such a *failure report*, so that
    /// every node can show it. The report is stored in three fields: `failing` names the task type, and `failing_scope`
    /// and `failing_submitter` narrow it down, here to that job.
    pub(super) fn record_failing(&mut self, now: Nanos, effects: &mut Effects) {
        // The flag is set whenever the master's records of failures may have changed. They are compared at most once
        // in each renewal interval.
        if !self.has_faults_to_note || now < self.note_faults_at {
            return;
        }
        self.has_faults_to_note = false;
        self.note_faults_at = now + self.profile.renewal;

        // Compare the current failure report about each worker with the one in its recorded offer.
        let at = self.clock.time(now);
        let (mut reports, mut updates) = (self.faults.failing(at), Vec::new());
        let should_record = |scope: &FailingScope| *scope != FailingScope::default();
        for (&node, worker) in self.workers.iter() {
            let Some(session) = &worker.session else { continue };

            // Split the report into the three fields. All are `None` if nothing fails at this worker.
            let report = reports.remove(&node);
            let failing_submitter = report.as_ref().and_then(|report| report.submitter.clone());
            let (failing, scope) = report.map(|report| (report.failing, report.scope)).unzip();
            let (failing, failing_scope) = (failing.map(Box::new), scope.filter(should_record).map(Box::new));

            // Two reports count as the same if they began at the same time, and have the same scope and submitter.
            let has_same_start =
                session.offer.failing.as_ref().map(|it| it.since) == failing.as_ref().map(|it| it.since);
            let recorded_origin = (&session.offer.failing_scope, &session.offer.failing_submitter);
            if has_same_start && recorded_origin == (&failing_scope, &failing_submitter) {
                continue;
            }

            // An opening would revive a session that is about to end, so try again later.
            if worker.present(at).is_none() || self.endings.get(&session.session).is_some() {
                self.has_faults_to_note = true;
                continue;
            }
            // `as_stored` truncates a long failure message, as the encoding of the log does.
            let offer = WorkerOffer { failing, failing_scope, failing_submitter, ..session.offer.without_failing() }
                .as_stored();
            let log_line = offer.failing_in_words().unwrap_or_else(|| format!("{} gets all tasks again", offer.label));
            if check_offer(&offer).is_ok() && self.openings.get(&node).is_none() {
                let (incarnation, outside) = (session.incarnation, worker.outside());
                updates.push((
                    node,
                    SessionChange { incarnation, offer, outside, sent: None, at },
                    format!("{node}: {log_line}"),
                ));
            }
        }

        // Record the offers that have changed.
        for (node, opening, log_line) in updates {
            effects.note(log_line);
            self.decide_opening(node, opening);
        }
    }

    /// Makes this opening the pending one of a node, unless a newer process has one, or an equal one is recent.
    fn decide_opening(&mut self, node: NodeId, opening: SessionChange) {
        if let Some(known) = self.openings.get(&node) {
            let is_same = known.incarnation == opening.incarnation && known.offer == opening.offer;
            let is_recent = opening.at < known.at + self.profile.session;
            if known.incarnation > opening.incarnation || (is_same && is_recent) {
                return;
            }
            self.openings.remove(&node);
        }
        let bytes = opening.offer.size();
        self.openings.insert_sized(node, opening, bytes);
    }
}
