//! Session renewals, which the leader confirms from memory. A slow disk or a heavy entry therefore ends no session.
//!
//! Suppose that a worker renews its session while each fsync takes a second.
//!
//! 1. The leader checks that the session exists, and that no `Expire` which it has already proposed will end it.
//! 2. It puts the renewal at the beginning of its next log entry, so the renewal precedes every later `Expire`.
//! 3. It confirms the renewal as soon as a quorum has acknowledged a message that was sent after the request arrived.
//!    Followers acknowledge heartbeats without waiting for their disks.
//!
//! If the entry is committed, the session has its new deadline. Otherwise the log continues with a new epoch, which
//! gives every session its full time to live (F10). Step 3 proves that this epoch began after the request was sent.
//!
//! # Invariants
//!
//! * A session does not expire before the deadline of a confirmed renewal (F41).
//! * A session that is reported as ended does not exist. While its expiry is only proposed, the client must retry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::Replica;
use super::batch::WaitingRequest;
use crate::client::Denied;
use crate::effects::{Effects, LocalInput};
use crate::master::{self, Lease, WorkerRenewal};
use crate::mutants::{Bug, is_on};
use crate::types::{ClusterTime, Epoch, Index, Nanos, NodeId, SessionId};
use tenure_state::{Answer, Command, State};

/// The renewals that this node has accepted as the leader of the current epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Renewals {
    /// The sessions that the next entry renews.
    unrecorded: BTreeSet<SessionId>,
    /// The promised deadlines that the applied state may not have yet.
    promised: BTreeMap<SessionId, ClusterTime>,
    /// The master has proposed the expiry of all sessions with deadlines up to this time.
    expired_up_to: ClusterTime,
    /// For each worker whose time to live is set by entries that may not be applied yet: the shortest of these times,
    /// and the index of the last such entry.
    pending_ttls: BTreeMap<NodeId, (Duration, Index)>,
    /// The responses that wait for a quorum, with the arrival times of their requests, oldest first.
    unconfirmed: VecDeque<(Nanos, Confirmation)>,
}

/// The response to a request for renewals.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Confirmation {
    Client { waiter: WaitingRequest, ended: Vec<SessionId> },
    Workers { epoch: Epoch, leases: Vec<(WorkerRenewal, Option<Lease>)> },
}

impl Renewals {
    /// Renews a session at this time. Returns `None` if the session has ended or is about to.
    pub(super) fn renew(&mut self, session: SessionId, now: ClusterTime, state: &State) -> Option<Lease> {
        let (ttl, recorded) = state.session_lifetime(session)?;
        let deadline = self.promised.get(&session).map_or(recorded, |&promised| promised.max(recorded));
        if deadline <= self.expired_up_to {
            return None;
        }
        self.promised.insert(session, now + ttl);
        self.unrecorded.insert(session);
        Some(Lease { ttl, deadline: now + ttl })
    }

    /// Records that the master has proposed to end the sessions with deadlines up to this time.
    pub(super) fn note_expiry(&mut self, before: ClusterTime) {
        self.expired_up_to = self.expired_up_to.max(before);
    }

    /// Returns true if the next entry has sessions to renew.
    pub(super) fn has_unrecorded(&self) -> bool {
        !self.unrecorded.is_empty()
    }

    /// Returns the command with which the next entry begins, if there are sessions to renew.
    pub(super) fn command(&self) -> Option<Command> {
        self.has_unrecorded().then(|| Command::Renew { sessions: self.unrecorded.iter().copied().collect() })
    }

    /// Records that the entry at `index` was appended to the log. It begins with the last [command](Self::command), if
    /// there was one. `ttls` are the times to live that the entry sets for workers.
    pub(super) fn on_appended(&mut self, index: Index, ttls: Vec<(NodeId, Duration)>, applied: Index, state: &State) {
        self.pending_ttls.retain(|_, &mut (_, last)| last > applied);
        for (worker, ttl) in ttls {
            let pending = self.pending_ttls.entry(worker).or_insert((ttl, index));
            *pending = (pending.0.min(ttl), index);
        }
        if self.has_unrecorded() {
            self.unrecorded.clear();
            // A promise can be forgotten once the applied state has caught up with it.
            let is_ahead =
                |session, promised| state.session_lifetime(session).is_some_and(|(_, recorded)| recorded < promised);
            self.promised.retain(|&session, &mut promised| is_ahead(session, promised));
        }
    }

    /// Renews the session of a worker. An earlier entry may shorten its time to live before the renewal is applied.
    fn renew_worker(&mut self, renewal: WorkerRenewal, now: ClusterTime, state: &State) -> Option<Lease> {
        let lease = self.renew(renewal.session, now, state)?;
        let ttl = self.pending_ttls.get(&renewal.worker).map_or(lease.ttl, |&(ttl, _)| ttl.min(lease.ttl));
        self.promised.insert(renewal.session, now + ttl);
        Some(Lease { ttl, deadline: now + ttl })
    }
}

impl Replica {
    /// Handles a client's request to renew sessions, on the leader.
    pub(super) fn renew_for_client(
        &mut self,
        waiter: WaitingRequest,
        mut sessions: Vec<SessionId>,
        effects: &mut Effects,
    ) {
        // Until the first entry of this epoch is applied, the state may lack sessions.
        if self.mastering.is_none() {
            return self.respond(waiter, Err(Denied::NotMaster), effects);
        }
        if self.renewals.unconfirmed.len() >= UNCONFIRMED_MAX {
            return self.respond(waiter, Err(Denied::Busy), effects);
        }
        // Only the master decides whether a node is alive.
        sessions.retain(|&session| !self.state.is_node_session(session));
        let time = self.consensus.cluster_time(self.now);
        // Renew all sessions, and keep those that could not be renewed. If one of them still exists, its expiry is only
        // proposed, so the client must retry.
        sessions.retain(|&session| self.renewals.renew(session, time, &self.state).is_none());
        if sessions.iter().any(|&session| self.state.has_session(session)) {
            return self.respond(waiter, Err(Denied::Busy), effects);
        }
        self.renewals.unconfirmed.push_back((self.now, Confirmation::Client { waiter, ended: sessions }));
    }

    /// Handles the master's request to renew the sessions of workers.
    pub(super) fn renew_for_master(&mut self, epoch: Epoch, renewals: Vec<WorkerRenewal>) {
        if self.mastering != Some(epoch) {
            return;
        }
        let time = self.consensus.cluster_time(self.now);
        let leases = renewals.into_iter().map(|it| (it, self.renewals.renew_worker(it, time, &self.state))).collect();
        self.renewals.unconfirmed.push_back((self.now, Confirmation::Workers { epoch, leases }));
    }

    /// Renews sessions whose owners have not asked for it. The master does that after an outage, for workers that may
    /// still return.
    pub(super) fn prolong_sessions(&mut self, sessions: Vec<SessionId>) {
        let time = self.consensus.cluster_time(self.now);
        for session in sessions {
            self.renewals.renew(session, time, &self.state);
        }
    }

    /// Sends the responses to the requests that arrived before the last message that a quorum has acknowledged.
    pub(super) fn confirm_renewals(&mut self, effects: &mut Effects) {
        if self.renewals.unconfirmed.is_empty() {
            return;
        }
        if is_on(Bug::RenewalsWaitForDisks) && self.consensus.applied() < self.consensus.last().index {
            return;
        }
        let acknowledged =
            if is_on(Bug::RenewsWithoutQuorum) { self.now } else { self.consensus.acknowledged_until(self.now) };
        while let Some((_, confirmation)) = self.renewals.unconfirmed.pop_front_if(|(at, _)| *at <= acknowledged) {
            match confirmation {
                Confirmation::Client { waiter, ended } => self.respond(waiter, Ok(Answer::Renewed { ended }), effects),
                Confirmation::Workers { epoch, leases } => {
                    effects.local.push(LocalInput::Master(master::Input::Renewed { epoch, leases }));
                }
            }
        }
    }

    /// Forgets all renewals, because this node's leadership has ended.
    pub(super) fn abandon_renewals(&mut self, effects: &mut Effects) {
        for (_, confirmation) in std::mem::take(&mut self.renewals).unconfirmed {
            if let Confirmation::Client { waiter, .. } = confirmation {
                self.respond(waiter, Err(Denied::NotMaster), effects);
            }
        }
    }
}

/// The number of requests that may wait for a quorum. Further requests of clients are refused as `Busy`.
const UNCONFIRMED_MAX: usize = 65_536;
