//! Freshness: a replica serves waiting queries only while its copy of the state follows the leader (Q1 in
//! `docs/internals/rules.md`).
//!
//! A waiting query gets no response until something changes. At a node that has lost the leader, or whose disk hangs,
//! nothing ever changes, and the client would take the silence for a quiet cluster. So such a node refuses its waiting
//! queries, and the clients repeat them at another node.
//!
//! # Invariants
//!
//! * A query waits only if this node has applied everything that a leader had committed at some time within the last
//!   two election timeouts. An ordinary election is shorter than that, so it does not disturb watches.

use super::Replica;
use super::blocking_queries::BlockingQuery;
use crate::client::{Denied, Response};
use crate::effects::{Effects, Role};
use crate::types::{Index, Nanos};

/// The age of a replica's copy of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Freshness {
    /// The latest time at which the leader had committed nothing that this node lacks.
    as_of: Nanos,
    /// The oldest commit index that a leader has announced and that this node has not applied yet, with the time at
    /// which it was announced.
    goal: Option<(Index, Nanos)>,
}

impl Freshness {
    /// Gives a node that starts the same time to find a leader as a node that has just lost one.
    pub(super) fn new(now: Nanos) -> Self {
        Self { as_of: now, goal: None }
    }

    /// Records the commit index that the leader has announced.
    pub(super) fn note_commit(&mut self, now: Nanos, commit: Index, applied: Index) {
        // The first call clears an earlier goal that has been reached. The second clears the new goal if it is reached
        // already.
        self.note_applied(applied);
        self.goal.get_or_insert((commit, now));
        self.note_applied(applied);
    }

    fn note_applied(&mut self, applied: Index) {
        if let Some((_, announced)) = self.goal.take_if(|(commit, _)| *commit <= applied) {
            self.as_of = self.as_of.max(announced);
        }
    }
}

impl Replica {
    /// Refuses all waiting queries if the copy of this node is too old. Called at the end of every step.
    pub(super) fn end_stale_waits(&mut self, now: Nanos, effects: &mut Effects) {
        self.freshness.note_applied(self.consensus.applied());
        // A leader that loses its quorum steps down.
        if self.consensus.role() == Role::Leader {
            self.freshness = Freshness::new(now);
        }
        if now < self.waits_end_at() {
            return;
        }
        // Name no outdated leader. The client would turn to it, and probably could not reach it either.
        let leader = self.leader().filter(|_| self.is_master_fresh(now));
        for BlockingQuery { waiter, .. } in self.blocking_queries.take_all() {
            effects.send(waiter.from, Response { origin: waiter.origin, leader, result: Err(Denied::NotMaster) });
        }
    }

    /// Returns the time at which the waiting queries end, unless the copy is refreshed before.
    pub(super) fn waits_end_at(&self) -> Nanos {
        if self.blocking_queries.is_empty() || self.consensus.role() == Role::Leader {
            return Nanos::NEVER;
        }
        self.freshness.as_of + self.profile.election_timeout * 2
    }
}
