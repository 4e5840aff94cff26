//! Claims: another cluster of the same name says that one of its voters belongs at this node's address (F44 in
//! `docs/internals/rules.md`).
//!
//! Suppose that the first node of a cluster is rebuilt with an empty disk while the other voters are unreachable. It
//! creates a second cluster. When the others find it at the address of their voter, they claim that address, and the
//! node yields: it stops, and keeps its data.
//!
//! # Invariants
//!
//! * Only the process that has created a cluster alone yields, and only while it is the single voter. A node that has
//!   started with data never does: the claim may come from a cluster that is obsolete, or that is itself the accident.

use crate::effects::{Effects, Event};
use crate::mutants::{Bug, is_on};
use crate::replica::Replica;
use crate::types::{ClusterId, Nanos};

impl Replica {
    /// Keeps this node from creating a cluster alone before the time `until`, so that the voters of an existing cluster
    /// can reach it first.
    pub fn listen_before_founding(&mut self, until: Nanos) {
        self.founding.listen_until(until);
    }

    /// Handles the claim of another cluster to this node's address.
    pub(in crate::replica) fn on_claimed(&mut self, cluster: ClusterId, effects: &mut Effects) {
        let is_only_voter = self.consensus.conf().is_some_and(|conf| conf.voters == [self.node]);
        let yields = self.founding.has_founded_alone() && is_only_voter;
        if yields && !is_on(Bug::IgnoresClaims) {
            self.is_broken = true;
            effects.publish.push(Event::Yielded { cluster });
        }
    }
}
